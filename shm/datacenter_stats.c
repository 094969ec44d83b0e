/* See datacenter_stats.h. Only reads. */
#include "shm/datacenter_stats.h"

#include "base/number.h"
#include "core/available/handoff/ship_gaps.h"
#include "shm/repair_seg.h"
#include "shm/worker_seg.h"

#include <string.h>

/* The links notice a cut sooner than gossip does, and also one that blocks only the peer ports. */
static bool is_reached(const struct datacenter_sources *from, uint16_t member)
{
    bool has_workers = false;

    for (uint32_t i = 0; i < LIMIT_WORKERS; i++) {
        if (from->workers[i] == NULL)
            continue;
        if (atomic_load(&from->workers[i]->peers[member].unreachable) == 0)
            return true;
        has_workers = true;
    }
    return !has_workers;
}

static void count_nodes(const struct datacenter_sources *from, struct datacenter_stats *out)
{
    const struct ring_view *v = from->view;

    for (uint8_t dc = 1; dc < datacenter_count(v); dc++)
        out[dc].cut_off = true;
    for (uint16_t i = 0; i < ring_node_count(v); i++) {
        const struct member *m = &v->members[i];
        struct datacenter_stats *s = &out[m->site];

        s->nodes += m->state != MEMBER_LEFT;
        s->nodes_up += m->state < MEMBER_FAULTY;
        if (s->cut_off && m->state < MEMBER_FAULTY && is_reached(from, i))
            s->cut_off = false;
    }
}

static void add_repair(const struct datacenter_sources *from, struct datacenter_stats *out)
{
    struct repair_datacenters repair;

    if (from->repair == NULL || !segment_mapped(&from->repair->segment) ||
        repair_seg_read_datacenters(from->repair, &repair) != 0)
        return;
    if (datacenter_stats_is_changing(&from->view->datacenters[0])) {
        out[0].vnodes = repair.partitions;
        out[0].vnodes_done = repair.partitions_done;
    }
    for (uint32_t i = 0; i < repair.count && i < LIMIT_DATACENTERS - 1; i++) {
        uint8_t dc = datacenter_find(from->view, repair.remote[i].id);

        if (dc == DATACENTER_NONE)
            continue;
        out[dc].sync_age_ms = repair.remote[i].sync_age_ms;
        out[dc].closed_us = repair.remote[i].closed_us;
        out[dc].repair_bytes_out = repair.remote[i].bytes_out;
        out[dc].repair_bytes_in = repair.remote[i].bytes_in;
    }
}

static void add_links(struct datacenter_stats *s, const struct worker_body *worker, uint64_t id)
{
    for (int i = 0; worker != NULL && i < LIMIT_DATACENTERS - 1; i++) {
        const struct worker_remote *row = &worker->remotes[i];
        uint64_t round_trip_us = row->round_trip_us;

        if (row->datacenter != id)
            continue;
        s->link_bytes_out += row->bytes_out;
        s->link_bytes_in += row->bytes_in;
        if (round_trip_us != 0 && (s->round_trip_us == 0 || round_trip_us < s->round_trip_us))
            s->round_trip_us = round_trip_us;
    }
}

/* Every worker must have published its row for the reader's rings. */
static void set_lag(const struct datacenter_sources *from, uint8_t dc, struct datacenter_stats *s)
{
    const struct ring_view *v = from->view;
    uint64_t watermark_ms =
        ship_gaps_watermark(s->shipping.oldest_ms, s->shipping.reset_us, s->closed_us);
    uint64_t now_ms = ship_gaps_time_ms(from->now_us);

    if (v->groups.db0_linearizable || v->self == RING_NO_OWNER)
        return;
    s->lag_unknown =
        watermark_ms == SHIP_WATERMARK_UNKNOWN ||
        s->shipping.topology != v->members[v->self].workers * ship_gaps_topology(v, dc);
    if (s->lag_unknown) /* an alert that reads only lag_ms still fires */
        s->lag_ms = max_u64(shipping_lag_ms(&s->shipping, now_ms), s->sync_age_ms);
    else if (watermark_ms != SHIP_WATERMARK_NOW)
        s->lag_ms = watermark_ms < now_ms ? now_ms - watermark_ms : 1;
}

void datacenter_stats_read(const struct datacenter_sources *from,
                           struct datacenter_stats out[LIMIT_DATACENTERS])
{
    const struct ring_view *v = from->view;

    memset(out, 0, LIMIT_DATACENTERS * sizeof *out);
    count_nodes(from, out);
    add_repair(from, out);
    for (uint8_t dc = 1; dc < datacenter_count(v); dc++) {
        struct datacenter_stats *s = &out[dc];

        for (uint32_t i = 0; i < LIMIT_WORKERS; i++) {
            shipping_add(&s->shipping, from->workers[i], v->datacenters[dc].id);
            add_links(s, from->workers[i], v->datacenters[dc].id);
        }
        set_lag(from, dc, s);
        s->suspends_tombstones =
            !v->groups.db0_linearizable &&
            (s->cut_off || s->nodes_up < s->nodes || s->sync_age_ms > DATACENTER_STALE_SYNC_MS);
    }
}
