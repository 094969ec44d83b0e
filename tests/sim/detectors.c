/* The simulated hosts of the detector of degraded nodes. See detectors.h. */
#include "tests/sim/detectors.h"

#include "base/check.h"
#include "base/number.h"
#include "core/protocol.h"

#include <stdlib.h>
#include <string.h>

#define WORKERS_RECONNECT_MS 3000 /* at most */

struct detector_packet {
    struct detector_packet *next;
    struct gossip_HEARTBEAT message;
    uint8_t reports[];
};

/* The nodes' monotonic clocks are unrelated. */
static uint64_t clock_of(const struct detector_node *n)
{
    return n->all->now_ms + n->view.self * UINT64_C(7654321);
}

static void send_datagram(void *arg, uint16_t member, const struct gossip *g)
{
    struct detector_node *n = arg;
    struct detectors *all = n->all;
    struct slice reports = g->u.HEARTBEAT.reports;
    uint64_t steps = 1 + n->faults.to[member].delay_ms / DETECTORS_STEP_MS;

    if (rand_below(&all->rand, 100) < n->faults.to[member].loss_percent)
        return;
    struct detector_packet **slot =
        &all->wheel[(all->now_ms / DETECTORS_STEP_MS + steps) % DETECTORS_WHEEL];
    struct detector_packet *p = malloc(sizeof *p + reports.len);

    ASSERT(p != NULL && steps < DETECTORS_WHEEL);
    p->message = g->u.HEARTBEAT;
    p->message.reports.data = memcpy(p->reports, reports.data, reports.len);
    p->next = *slot; /* so a burst arrives in reverse order */
    *slot = p;
}

void detectors_restart(struct detectors *all, unsigned node)
{
    struct detector_node *n = &all->nodes[node];

    degraded_init(&n->detector, &(struct degraded_host){n, send_datagram}, &n->view, all->now_ms,
                  rand_next(&all->rand));
    n->tick_ms = all->now_ms + rand_below(&all->rand, DEGRADED_TICK_MS);
}

struct detectors *detectors_new(unsigned count, uint64_t seed)
{
    struct detectors *all = calloc(1, sizeof *all + count * sizeof *all->nodes);

    ASSERT(all != NULL && count <= DETECTORS_MAX);
    rand_seed(&all->rand, seed);
    all->count = count;
    for (unsigned i = 0; i < count; i++) {
        struct detector_node *n = &all->nodes[i];

        n->all = all;
        n->inbox_end = &n->inbox;
        n->view.self = (uint16_t)i;
        n->view.member_count = (uint16_t)count;
        for (unsigned m = 0; m < count; m++)
            n->view.members[m] =
                (struct member){.id.b = {(uint8_t)(m + 1)}, .protocol = PROTOCOL_NEWEST};
        ASSERT(degraded_applies(&n->view));
        detectors_restart(all, i);
    }
    return all;
}

static void free_packets(struct detector_packet *p)
{
    for (struct detector_packet *next; p != NULL; p = next) {
        next = p->next;
        free(p);
    }
}

void detectors_free(struct detectors *all)
{
    for (unsigned i = 0; i < DETECTORS_WHEEL; i++)
        free_packets(all->wheel[i]);
    for (unsigned i = 0; i < all->count; i++)
        free_packets(all->nodes[i].inbox);
    free(all);
}

void detectors_inject(struct detectors *all, enum gray_fault fault, unsigned node, unsigned other)
{
    struct detector_faults *f = &all->nodes[node].faults;

    if (fault <= GRAY_SLOW_DISK)
        f->sync_ms = fault == GRAY_HUNG_DISK ? DETECTORS_HUNG_MS : GRAY_SYNC_MS;
    for (unsigned i = 0; fault == GRAY_LOSS && i < all->count; i++)
        f->to[i].loss_percent = all->nodes[i].faults.to[node].loss_percent = GRAY_LOSS_PERCENT;
    if (fault >= GRAY_BROKEN_LINK) {
        f->to[other].refused = true;
        f->to[other].loss_percent = 100;
    }
    if (fault == GRAY_BROKEN_LINK)
        all->nodes[other].faults.to[node] = f->to[other];
}

void detectors_heal(struct detectors *all)
{
    for (unsigned i = 0; i < all->count; i++)
        all->nodes[i].faults = (struct detector_faults){0};
}

/* Syncs that follow each other, and need `sync_ms` each. */
static uint32_t sample_syncs(struct detector_sync *s, bool runs, uint64_t sync_ms, uint64_t now_ms)
{
    if (!runs || s->started_ms == 0)
        *s = (struct detector_sync){.started_ms = runs ? now_ms : 0};
    else if (now_ms - s->started_ms >= sync_ms)
        *s = (struct detector_sync){now_ms, sync_ms};
    return runs ? (uint32_t)max_u64(s->took_ms, now_ms - s->started_ms) : 0;
}

static void tick_node(struct detectors *all, struct detector_node *n)
{
    const struct detector_faults *f = &n->faults;
    uint16_t self = n->view.self;
    /* The hardest case: an avoided node gets no writes that would show its disk. */
    bool is_loaded = !ring_is_degraded(&n->view, self) || f->log_sync_ms > 0;
    struct degraded_sample sample = {
        .log_sync_ms =
            sample_syncs(&n->log, is_loaded, max_u64(f->sync_ms, f->log_sync_ms), all->now_ms),
        .probe_sync_ms =
            sample_syncs(&n->probe, degraded_wants_probe(&n->detector), f->sync_ms, all->now_ms)};

    for (unsigned i = 0; i < all->count; i++) {
        struct detector_node *peer = &all->nodes[i];

        if (f->to[i].refused || peer->faults.to[self].refused)
            n->down_until_ms[i] = peer->down_until_ms[self] =
                all->now_ms + rand_below(&all->rand, WORKERS_RECONNECT_MS);
        sample.unreachable[i] = all->now_ms <= n->down_until_ms[i] || peer->faults.frozen;
        n->segments[i].sent += f->to[i].per_tick.sent;
        n->segments[i].lost += f->to[i].per_tick.lost;
        sample.segments[i] = n->segments[i];
    }
    sample.unreachable[all->count] = f->misses_remote;
    degraded_tick(&n->detector, &sample, clock_of(n));
    n->tick_ms = all->now_ms + DEGRADED_TICK_MS + f->lag_ms;
}

static bool step_node(struct detectors *all, struct detector_node *n)
{
    bool is_due = all->now_ms >= n->tick_ms, changed = false;

    if (n->faults.frozen || (!is_due && (n->faults.lag_ms > 0 || n->inbox == NULL)))
        return false;
    for (const struct detector_packet *p = n->inbox; p != NULL; p = p->next)
        ASSERT(degraded_receive(&n->detector, &n->view.members[p->message.from].id, &p->message,
                                clock_of(n)) == 0);
    free_packets(n->inbox);
    n->inbox = NULL;
    n->inbox_end = &n->inbox;
    if (is_due)
        tick_node(all, n);
    for (unsigned i = 0; i < all->count; i++) {
        uint8_t cause = (uint8_t)degraded_cause_of(&n->detector, (uint16_t)i);

        changed |= cause != n->view.members[i].degraded;
        n->view.members[i].degraded = cause;
    }
    return changed;
}

bool detectors_run(struct detectors *all, uint64_t ms)
{
    bool changed = false;

    for (uint64_t end_ms = all->now_ms + ms; all->now_ms < end_ms;) {
        all->now_ms += DETECTORS_STEP_MS;
        struct detector_packet **slot =
            &all->wheel[all->now_ms / DETECTORS_STEP_MS % DETECTORS_WHEEL];

        for (struct detector_packet *p; (p = *slot) != NULL;) {
            struct detector_node *to = &all->nodes[p->message.to];

            *slot = p->next;
            p->next = NULL;
            *to->inbox_end = p;
            to->inbox_end = &p->next;
        }
        for (unsigned i = 0; i < all->count; i++)
            changed |= step_node(all, &all->nodes[i]);
    }
    return changed;
}
