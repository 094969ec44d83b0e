/* Claim: spread each member's vnodes evenly over its workers. The worker of a partition is fixed
 * (ring_worker_of), so the only freedom is which partitions a member owns. Two members swap partitions when that
 * lowers the sum of the squares of their workers' loads, and costs none of the goals that come first in claim.h.
 *
 * The owner of partition p is taken to hold the replicas of p and of the n - 1 partitions before it. That is exact
 * unless the walk skips an owner for its zone. */
#include "core/ring/claim_impl.h"

#include <string.h>

enum {
    /* A worker within this percentage of its node's mean, rounded outward, is even enough. */
    VNODE_SLACK = 5,
    OWNED_SLACK = 25,
    PASSES = 16,
    TRIES = 4 << 20, /* swaps that are considered in all */
};

struct loads {
    struct claim_table t;
    const struct ring_view *v;
    const uint16_t *before;
    /* By member and worker. Cluster clients send a partition's requests to its owner, so owning is load too. */
    uint16_t vnodes[LIMIT_MEMBERS][LIMIT_WORKERS], owned[LIMIT_MEMBERS][LIMIT_WORKERS];
};

static uint16_t workers_of(const struct loads *l, uint16_t m)
{
    uint16_t workers = l->v->members[m].workers;

    return workers >= 1 && workers <= LIMIT_WORKERS ? workers : 1;
}

/* Add 1 or -1. Returns by how much the square grows. */
static int32_t bump(uint16_t *count, int by)
{
    int32_t growth = 2 * *count * by + 1;

    *count = (uint16_t)(*count + by);
    return growth;
}

static int32_t account(struct loads *l, uint32_t p, uint16_t m, int by)
{
    uint16_t workers = workers_of(l, m);
    int32_t growth = bump(&l->owned[m][ring_worker_of(p, workers)], by);

    for (uint32_t d = 0; d < l->t.n; d++)
        growth += bump(&l->vnodes[m][ring_worker_of((p - d) & (l->t.q - 1), workers)], by);
    return growth;
}

/* Move the loads of a, which x owns, to y, and those of b to x. */
static int32_t account_swap(struct loads *l, uint32_t a, uint16_t x, uint32_t b, uint16_t y)
{
    int32_t growth = account(l, a, x, -1);

    growth += account(l, b, y, -1);
    growth += account(l, a, y, 1);
    return growth + account(l, b, x, 1);
}

static bool strays(const uint16_t *counts, uint32_t workers, uint32_t slack_percent)
{
    uint32_t sum = 0, fewest = UINT32_MAX, most = 0;

    for (uint32_t w = 0; w < workers; w++) {
        sum += counts[w];
        fewest = counts[w] < fewest ? counts[w] : fewest;
        most = counts[w] > most ? counts[w] : most;
    }
    return (fewest + 1) * workers * 100 <= sum * (100 - slack_percent) ||
           most * workers * 100 >= sum * (100 + slack_percent) + workers * 100;
}

static bool is_uneven(const struct loads *l, uint16_t m)
{
    return strays(l->vnodes[m], workers_of(l, m), VNODE_SLACK) ||
           strays(l->owned[m], workers_of(l, m), OWNED_SLACK);
}

static void exchange(uint16_t *owner, uint32_t a, uint32_t b)
{
    uint16_t x = owner[a];

    owner[a] = owner[b];
    owner[b] = x;
}

static bool swap_if_evener(struct loads *l, uint32_t a, uint32_t b)
{
    struct claim_table *t = &l->t;
    uint16_t x = t->owner[a], y = t->owner[b], had_a = l->before[a], had_b = l->before[b];

    if (x == y || (y != had_a) + (x != had_b) > (x != had_a) + (y != had_b))
        return false;
    uint32_t cost = claim_cost_at(t, a, x) + claim_cost_at(t, b, y);

    exchange(t->owner, a, b);
    if (claim_cost_at(t, a, y) + claim_cost_at(t, b, x) <= cost) {
        if (account_swap(l, a, x, b, y) < 0)
            return true;
        account_swap(l, a, y, b, x);
    }
    exchange(t->owner, a, b);
    return false;
}

void claim_even(const struct ring_view *v, uint16_t *owner)
{
    struct loads l = {.v = v, .before = v->owner};
    uint32_t offset = 0;
    bool any = true;

    claim_table_init(&l.t, v, owner);
    if (l.t.owning <= v->n)
        return; /* every member has a vnode of every partition */
    for (uint32_t p = 0; p < l.t.q; p++)
        account(&l, p, owner[p], 1);
    uint32_t share = TRIES / PASSES >> v->q_bits, most_tries = share < l.t.q ? share : l.t.q;

    for (int pass = 0; pass < PASSES && any; pass++) {
        any = false;
        for (uint32_t a = 0; a < l.t.q; a++) {
            uint32_t tries = is_uneven(&l, owner[a]) ? most_tries : 0;

            /* An odd step visits every partition, and jumps around the ring. */
            for (; tries > 0; tries--) {
                offset += 0x9e3779b1u;
                if (swap_if_evener(&l, a, offset & (l.t.q - 1)))
                    break;
            }
            any |= tries > 0;
        }
    }
}
