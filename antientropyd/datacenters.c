/* Repair with the other data centres: begins the exchanges that core/available/antientropy/remote.h asks for, divides the
 * bandwidth between them and shipping, and publishes how they stand. Runs in antientropyd; reads the workers' segments. */
#include "antientropyd/antientropyd.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/number.h"
#include "core/available/antientropy/remote_gaps.h"

#include <stdlib.h>

enum {
    MANY_HINTS = 500,
    SESSION_BANDWIDTH = 128 << 10, /* of datacenter_bandwidth for each exchange at a time */
    LEAST_SHARE = 8,               /* shipping leaves repair this fraction of the limit, */
    LEAST_BYTES = 16 << 10,        /* ... and so much a second: less would time exchanges out */
};

struct remote_time datacenters_now(void)
{
    return (struct remote_time){.mono_us = clock_mono_us(), .wall_ms = clock_wall_ms()};
}

static struct remote_conf remote_conf_of(const struct conf *conf)
{
    return (struct remote_conf){.interval_ms = conf->limits.repair_interval_ms,
                                .hint_age_ms = conf->limits.hint_age_ms,
                                .request_timeout_ms = conf->cluster.request_timeout_ms};
}

void datacenters_init(struct antientropyd *a)
{
    struct remote_conf conf = remote_conf_of(&a->conf);

    remote_init(&a->remote, &conf, a->vnodes.partitions, rand_id());
}

void datacenters_reload(struct antientropyd *a)
{
    a->remote.conf = remote_conf_of(&a->conf);
}

int datacenters_view(struct antientropyd *a)
{
    if (remote_needs_table(&a->remote, &a->view)) {
        void *table = calloc(1, remote_table_size(&a->remote));

        if (table == NULL)
            return -ERR_NOMEM;
        remote_set_table(&a->remote, table);
    }
    remote_set_view(&a->remote, &a->view, &a->index, datacenters_now());
    return 0;
}

/* ---- exchanges ---- */

uint32_t datacenters_concurrency(const struct antientropyd *a)
{
    uint64_t limit = a->conf.limits.datacenter_bandwidth_bytes, count = limit / SESSION_BANDWIDTH;

    if (limit == 0 || count > REMOTE_CONCURRENCY)
        return REMOTE_CONCURRENCY;
    return count > 2 ? (uint32_t)count : 2;
}

void datacenters_begin_due(struct antientropyd *a)
{
    struct remote_time now = datacenters_now();
    uint32_t first = a->remote_at;

    for (uint32_t i = 0; a->view.remote_count > 0 && i < a->vnodes.partitions; i++) {
        uint32_t p = (first + i) & (a->vnodes.partitions - 1);
        bool has_vnode = a->vnodes.info[p].surplus ||
                         (a->view.self != RING_NO_OWNER && ring_keeps(&a->index, p, a->view.self));
        uint16_t member = has_vnode ? remote_next(&a->remote, p, now) : RING_NO_OWNER;

        if (member == RING_NO_OWNER)
            continue;
        int rc = a->view.members[member].repair_port != 0 ? session_begin(a, p, member)
                                                          : -ERR_UNAVAILABLE;

        if (rc == -ERR_BUSY) {
            a->remote_at = p;
            return;
        }
        if (rc != 0 && rc != -ERR_AGAIN)
            remote_not_begun(&a->remote, p, &a->view.members[member].id, rc, now);
    }
}

/* ---- shipping goes first ---- */

static uint64_t growth(uint64_t before, uint64_t now)
{
    return now > before ? now - before : 0; /* a worker that restarts counts from 0 */
}

static struct shipping read_shipping(const struct antientropyd *a, uint8_t dc)
{
    struct shipping s = {0};

    for (uint32_t i = 0; i < a->conf.node.workers; i++)
        if (segment_mapped(&a->workers[i].segment))
            shipping_add(&s, a->workers[i].body, a->view.datacenters[dc].id);
    return s;
}

/* Hints in flight are no backlog, however many: it takes more than half a second to ship one. */
static void watch_shipping(struct antientropyd *a)
{
    uint64_t bytes = 0;

    for (uint8_t dc = 1; dc < datacenter_count(&a->view); dc++) {
        struct shipping s = read_shipping(a, dc);

        if (s.objects >= MANY_HINTS && 2 * s.objects > growth(a->shipped[dc], s.shipped))
            remote_note_hints(&a->remote, dc, datacenters_now());
        a->shipped[dc] = s.shipped;
        bytes += s.shipped_bytes;
    }
    a->shipping_rate = growth(a->shipped_bytes, bytes);
    a->shipped_bytes = bytes;
}

uint64_t datacenters_bandwidth(const struct antientropyd *a)
{
    uint64_t limit = a->conf.limits.datacenter_bandwidth_bytes;
    uint64_t share = growth(a->shipping_rate, limit);

    if (share < limit / LEAST_SHARE)
        share = limit / LEAST_SHARE;
    if (share < LEAST_BYTES)
        share = LEAST_BYTES;
    return min_u64(limit != 0 ? share : UINT64_MAX, a->conf.limits.repair_bandwidth_bytes);
}

/* ---- ticks ---- */

static void publish(struct antientropyd *a)
{
    struct repair_datacenters d = {.count = a->view.remote_datacenters,
                                   .partitions_done = a->progress.done,
                                   .partitions = a->progress.all};
    uint64_t now_ms = clock_wall_ms();

    for (uint8_t dc = 1; dc < datacenter_count(&a->view); dc++) {
        struct repair_datacenter *row = &d.remote[dc - 1];

        row->id = a->view.datacenters[dc].id;
        row->sync_age_ms = now_ms - remote_oldest_sync_ms(&a->remote, dc, now_ms);
        row->closed_us = a->gaps_closed_us[dc] = remote_gaps_closed(&a->remote, dc).mono_us;
        peers_datacenter_bytes(a->peers, row->id, &row->bytes_out, &row->bytes_in);
    }
    repair_seg_publish_datacenters(&a->repair, &d);
}

static bool holds_vnode(void *arg, uint32_t partition)
{
    return round_has_vnode(arg, partition);
}

void datacenters_close_gaps(struct antientropyd *a)
{
    if (a->view.epoch == 0 || a->view.groups.db0_linearizable)
        return;
    for (uint8_t dc = 1; dc < datacenter_count(&a->view); dc++) {
        uint64_t gap_us = read_shipping(a, dc).gap_us;

        if (gap_us != 0) /* a worker has seen this data centre */
            remote_gaps_tick(&a->remote, dc, gap_us, holds_vnode, a, datacenters_now());
        if (remote_gaps_closed(&a->remote, dc).mono_us != a->gaps_closed_us[dc])
            publish(a);
    }
}

void datacenters_tick(struct antientropyd *a)
{
    if (a->view.epoch == 0 || a->view.datacenters[0].state == DATACENTER_ACTIVE_ALONE)
        return;
    watch_shipping(a);
    for (uint32_t p = 0; p < a->vnodes.partitions; p++)
        round_pass_on(a, p);
    progress_tick(a);
    publish(a);
}
