/* See ship_gaps.h. Runs in workers, in the readers of their segments, and in the simulator. */
#include "core/available/handoff/ship_gaps.h"

#include "base/check.h"
#include "base/hash.h"
#include "base/number.h"
#include "core/planted.h"
#include "core/ring/datacenter.h"

/* The state matters because a draining data centre gets no hints, and its leave may be cancelled. */
uint64_t ship_gaps_topology(const struct ring_view *v, uint8_t dc)
{
    ASSERT(dc > 0 && dc < datacenter_count(v));
    const struct ring_datacenter *d = &v->datacenters[dc];
    const uint64_t words[] = {v->epoch, hash64(v->proposer.b, NODE_ID_BYTES),
                              d->epoch, hash64(d->proposer.b, NODE_ID_BYTES),
                              d->state, datacenter_list_hash(v)};

    return hash64(words, sizeof words) | 1;
}

void ship_gaps_follow(struct ship_gaps *g, const struct ring_view *v, uint8_t dc, uint64_t now_us)
{
    uint64_t topology = ship_gaps_topology(v, dc);
    bool changed = topology != g->topology;

    /* A node that returns may have lost a write and its hint, while this one has the only other copy. */
    for (uint16_t i = 0; i < v->member_count; i++) {
        bool faulty = v->members[i].state == MEMBER_FAULTY;

        changed |= g->was_faulty[i] && !faulty;
        g->was_faulty[i] = faulty;
    }
    if (changed && !(COORD_BUG(GAP_IGNORES_START) && g->topology == 0))
        ship_gaps_reset(g, now_us);
    g->topology = topology;
}

void ship_gaps_reset(struct ship_gaps *g, uint64_t now_us)
{
    ASSERT(now_us >= g->reset_us);
    g->reset_us = now_us;
}

void ship_gaps_drop(struct ship_gaps *g, uint64_t write_ms, uint64_t now_us)
{
    ASSERT(now_us >= g->dropped_us);
    if (COORD_BUG(GAP_IGNORES_DROP))
        return;
    g->dropped_ms = ship_gaps_earlier(g->dropped_ms, write_ms);
    g->dropped_us = now_us;
}

void ship_gaps_close(struct ship_gaps *g, uint64_t closed_us)
{
    if (g->dropped_us < closed_us)
        g->dropped_ms = 0;
}

uint64_t ship_gaps_watermark(uint64_t oldest_ms, uint64_t reset_us, uint64_t closed_us)
{
    if (closed_us <= reset_us)
        return SHIP_WATERMARK_UNKNOWN;
    return oldest_ms == 0 ? SHIP_WATERMARK_NOW : max_u64(oldest_ms, ship_gaps_time_ms(closed_us));
}
