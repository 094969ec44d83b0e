/* Whether a ring's partitions give every worker a fair share of its node's vnodes. Pure. */
#ifndef CLOCKWISE_CORE_RING_BALANCE_H
#define CLOCKWISE_CORE_RING_BALANCE_H

#include "core/ring/ring.h"

/* With this many vnodes per worker, a difference of one or two hardly matters. */
#define RING_BALANCE_VNODES 8

struct ring_balance {
    uint32_t workers;      /* of all members that may own partitions */
    uint32_t idle_workers; /* those without a vnode */
    /* The member whose busiest worker is furthest above that member's mean, and the vnodes of its workers. */
    uint16_t member;
    uint32_t fewest, most;
    /* A worker has no vnode, or over a third more than its node's mean. Never if database 0 is linearizable,
     * because vnodes hold nothing then. */
    bool uneven;
    /* The partition count to bootstrap with: the ring's own unless it is uneven and a larger one exists. */
    uint32_t recommended;
};

/* Judge the table that the ring moves to. v->next must have been filled. O(Q * n + workers). */
void ring_balance_judge(const struct ring_view *v, struct ring_balance *out);

#endif
