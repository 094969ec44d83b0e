/* See remote_gaps.h. Runs in antientropyd and in the simulator. */
#include "core/available/antientropy/remote_gaps.h"

#include "base/check.h"
#include "base/number.h"
#include "core/available/antientropy/remote_impl.h"
#include "core/planted.h"

/* While gaps are younger than this, a round waits for the regular exchanges. Otherwise it would repeat without a pause. */
#define QUIET_US 1000000u

static bool is_running(const struct remote_gaps *g)
{
    return g->closed.mono_us != g->began.mono_us;
}

/* Only later sync times count. */
static uint64_t since_ms(const struct remote *r, uint32_t partition, unsigned slot)
{
    const struct remote_slot *s = &r->slot[slot];

    if (COORD_BUG(GAP_CLOSED_BEFORE))
        return s->since_ms;
    return max_u64(max_u64(s->gaps.began.wall_ms, s->since_ms),
                   r->vnodes[partition].in[slot].reopened_ms);
}

static bool is_carried(const struct remote *r, uint32_t partition, unsigned slot)
{
    const struct remote_replicas *in = &r->vnodes[partition].in[slot];
    unsigned agreed = 0;

    for (uint8_t i = 0; i < in->count; i++)
        agreed += in->peer[i].agreed_ms > since_ms(r, partition, slot);
    return agreed >= remote_half_of(in);
}

static bool is_complete(const struct remote *r, unsigned slot, remote_gaps_holds_fn *holds,
                        void *arg)
{
    for (uint32_t p = 0; p < r->partitions; p++)
        if (!is_carried(r, p, slot) &&
            (remote_keeps(r, p) || (holds(arg, p) && !COORD_BUG(GAP_IGNORES_FALLBACKS))))
            return false;
    return true;
}

void remote_gaps_tick(struct remote *r, uint8_t dc, uint64_t gap_us, remote_gaps_holds_fn *holds,
                      void *arg, struct remote_time now)
{
    unsigned slot = remote_find_slot(r, r->view->datacenters[dc].id);

    ASSERT(slot < REMOTE_SLOTS);
    struct remote_gaps *g = &r->slot[slot].gaps;

    if (is_running(g) && is_complete(r, slot, holds, arg))
        g->closed = g->began;
    if (!is_running(g) && gap_us >= g->began.mono_us)
        g->began = (struct remote_time){now.mono_us, remote_note_time(r, now.wall_ms)};
    g->last_us = gap_us;
    g->urgent = g->closed.mono_us == 0 || gap_us + QUIET_US <= now.mono_us;
    ASSERT(g->closed.mono_us <= g->began.mono_us);
}

struct remote_time remote_gaps_closed(const struct remote *r, uint8_t dc)
{
    unsigned slot = remote_find_slot(r, r->view->datacenters[dc].id);

    ASSERT(slot < REMOTE_SLOTS);
    return r->slot[slot].gaps.closed;
}

void remote_gaps_reopen(struct remote *r, uint32_t partition, unsigned slot)
{
    if (!remote_keeps(r, partition))
        return;
    r->vnodes[partition].in[slot].reopened_ms = r->newest_ms;
    r->slot[slot].gaps.closed = (struct remote_time){0};
}

bool remote_gaps_is_open(const struct remote *r, uint32_t partition, unsigned slot)
{
    const struct remote_gaps *g = &r->slot[slot].gaps;

    return g->last_us >= g->began.mono_us || (is_running(g) && !is_carried(r, partition, slot));
}

/* Only the vnodes that this node keeps have regular exchanges. */
uint64_t remote_gaps_needs_ms(const struct remote *r, uint32_t partition, unsigned slot)
{
    const struct remote_gaps *g = &r->slot[slot].gaps;

    if (!is_running(g) || r->state != DATACENTER_ACTIVE ||
        !datacenter_serves(remote_datacenter(r, slot)) ||
        (!g->urgent && remote_keeps(r, partition)) || is_carried(r, partition, slot))
        return 0;
    return since_ms(r, partition, slot);
}
