/* See purge_guard.h. */
#include "core/available/antientropy/purge_guard.h"

#include "core/planted.h"

/* The earliest sync time: it marks a peer as consulted, and claims none of its writes. */
enum { CONSULTED_MS = 1 };

static bool is_guarded(const struct exchange_side *side)
{
    return !side->remote && (side->stale || side->flags & EXCHANGE_SURPLUS) &&
           !COORD_BUG(PURGE_UNGUARDED);
}

void purge_guard_describe(const struct horizon *taken, const struct ring_view *view,
                          const struct ring_walk *walk, const struct node_id *peer,
                          struct exchange_side *side)
{
    for (uint8_t i = 0; i < walk->primaries && is_guarded(side); i++) {
        const struct member *m = &view->members[walk->member[i]];

        side->needs_watermark |= walk->member[i] != view->self && m->state < MEMBER_FAULTY &&
                                 !node_id_equal(&m->id, peer) &&
                                 horizon_agreement(taken, &m->id) == 0;
    }
}

void purge_guard_ended(struct horizon *taken, const struct node_id *peer, const struct exchange *x)
{
    const struct exchange_side *mine = exchange_mine(x);
    bool has_given = mine->flags & EXCHANGE_SURPLUS && exchange_outcome(x) == EXCHANGE_AGREEMENT;

    if (is_guarded(mine) && (has_given || exchange_peer_lacks_watermark(x)))
        horizon_agreed(taken, mine->vnode, peer, CONSULTED_MS);
}
