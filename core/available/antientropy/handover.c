/* See handover.h. */
#include "core/available/antientropy/handover.h"

#include "base/check.h"
#include "base/number.h"
#include "core/planted.h"

static_assert(LIMIT_REPLICAS <= 8, "primaries_up has a bit for each primary");

/* The age of a write is known only to the millisecond. */
static uint64_t time_before_us(uint64_t now_us, uint64_t age_ms)
{
    return age_ms + 1 < now_us / 1000 ? now_us - (age_ms + 1) * 1000 : 0;
}

void handover_note_view(struct handover *h, const struct ring_view *view,
                        const struct ring_walk *walk)
{
    uint8_t up = 0;

    for (uint8_t i = 0; i < walk->primaries; i++)
        if (view->members[walk->member[i]].state < MEMBER_FAULTY)
            up |= (uint8_t)(1U << i);
    if ((up & ~h->primaries_up) != 0)
        h->goal_us = 0;
    h->primaries_up = up;
}

void handover_note_vnode(struct handover *h, const struct ring_view *view,
                         const struct ring_walk *walk, uint64_t vnode, uint64_t unhinted_us)
{
    if (h->given.vnode != vnode) {
        horizon_reset(&h->given, vnode);
        h->goal_us = 0;
    }
    if (unhinted_us == 0 || h->goal_us == 0 || handover_given_us(h, view, walk) > h->goal_us)
        h->goal_us = unhinted_us;
}

bool handover_is_due(const struct handover *h, const struct node_id *peer)
{
    return h->goal_us != 0 && horizon_agreement(&h->given, peer) <= h->goal_us;
}

bool handover_needs_flush(const struct handover *h, uint64_t now_us, uint64_t buffered_ms)
{
    return time_before_us(now_us, buffered_ms) <= h->goal_us;
}

void handover_note_exchange(struct handover *h, const struct node_id *peer,
                            const struct exchange *x, uint64_t began_us)
{
    const struct exchange_side *mine = exchange_mine(x);

    ASSERT(exchange_outcome(x) != EXCHANGE_RUNNING);
    if (exchange_outcome(x) != EXCHANGE_AGREEMENT || mine->remote ||
        (mine->flags & EXCHANGE_SURPLUS) == 0)
        return;
    ASSERT(mine->as_of_ms <= mine->now_ms);
    horizon_agreed(&h->given, mine->vnode, peer,
                   time_before_us(began_us, mine->now_ms - mine->as_of_ms));
}

uint64_t handover_given_us(const struct handover *h, const struct ring_view *view,
                           const struct ring_walk *walk)
{
    uint64_t oldest_us = walk->primaries > 0 ? UINT64_MAX : 0;

    for (uint8_t i = 0; i < walk->primaries; i++) {
        uint64_t given_us = horizon_agreement(&h->given, &view->members[walk->member[i]].id);

        if (given_us != 0 && COORD_BUG(HANDED_OVER_TO_ONE))
            return given_us;
        oldest_us = min_u64(oldest_us, given_us);
    }
    return oldest_us;
}
