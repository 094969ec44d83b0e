/* Claim: exchanges that keep owners apart. Of two members a and b, follow their partitions round the ring as long as
 * the next is less than n away: a chain. Where its ends are, nobody of the two is near, so within it a and b can change
 * places, and whoever was apart still is (a Kempe chain of the ring's colouring). A chain of odd length also passes a
 * partition from one to the other.
 *
 * Many such exchanges at random, at first also some that make things worse, then fewer and fewer (annealing), find
 * tables that no small step leads to. */
#include "base/check.h"
#include "base/rand.h"
#include "core/ring/claim_impl.h"

#include <string.h>

enum {
    TRIES = 1 << 19, /* exchanges looked at */
    LONGEST = 512    /* partitions of a chain */
};

/* Costs are in these units. */
enum {
    ZONE = 8,  /* a zone too close to itself */
    MOVE = 64, /* a partition that changes hands */
    HOTTEST = MOVE
};

enum { EXCESS_WORTH = 2 * LIMIT_PARTITIONS }; /* of such a one when tables are compared */

struct exchange {
    const struct claim_table *t;
    const uint16_t *before;
    const uint32_t *low, *high;
    uint32_t has[LIMIT_MEMBERS];
    uint32_t moved, excess;
    int32_t excess_cost;
    uint32_t length;
    uint16_t chain[LONGEST];
};

static int32_t excess_of(const struct exchange *x, uint16_t m, int more)
{
    return claim_excess(x->t, (int)x->has[m] + more, x->low[m], x->high[m]);
}

/* Follow a chain from partition p on, one way (step 1) or the other (-1). False if it is too long. */
static bool extend(struct exchange *x, uint32_t p, uint16_t a, uint16_t b, uint32_t step)
{
    const struct claim_table *t = x->t;
    uint32_t mask = t->q - 1, at = p;

    for (uint32_t d = 1; d < t->n; d++) {
        uint32_t next = (at + d * step) & mask;

        if (t->owner[next] != a && t->owner[next] != b)
            continue;
        if (next == p)
            return true; /* all round the ring */
        if (x->length == LONGEST)
            return false;
        x->chain[x->length++] = (uint16_t)next;
        at = next;
        d = 0;
    }
    return true;
}

static bool find_chain(struct exchange *x, uint32_t p, uint16_t a, uint16_t b)
{
    x->length = 1;
    x->chain[0] = (uint16_t)p;
    if (!extend(x, p, a, b, 1))
        return false;
    if (x->length > 1) {
        uint32_t gap = (p - x->chain[x->length - 1]) & (x->t->q - 1);

        if (gap < x->t->n)
            return true;
    }
    return extend(x, p, a, b, -1u);
}

/* Let a and b change places in the chain. Returns by how much fewer or more zones are too close. */
static int32_t turn(struct exchange *x, uint16_t a, uint16_t b)
{
    int32_t zones = 0;

    for (uint32_t i = 0; i < x->length; i++) {
        uint32_t p = x->chain[i];
        uint16_t from = x->t->owner[p], to = from == a ? b : a;

        if (x->t->zone_n > 1)
            zones += (int32_t)(claim_cost_at(x->t, p, to) % CLAIM_REPEAT) -
                     (int32_t)(claim_cost_at(x->t, p, from) % CLAIM_REPEAT);
        x->t->owner[p] = to;
    }
    return zones;
}

static void try_one(struct exchange *x, struct rand *r, uint32_t heat)
{
    uint64_t lot = rand_next(r);
    uint32_t p = lot & (x->t->q - 1);
    uint16_t a = x->t->owner[p], b = x->before[p];
    int more = 0, moved = 0;

    if (b == a || lot >> 63 || b >= x->t->members || x->high[b] == 0)
        b = (uint16_t)((lot >> 16 & 0xffff) * x->t->members >> 16);
    if (b == a || x->high[b] == 0 || !find_chain(x, p, a, b))
        return;
    for (uint32_t i = 0; i < x->length; i++) {
        uint16_t from = x->t->owner[x->chain[i]], old = x->before[x->chain[i]];

        more += from == a ? 1 : -1;
        moved += (from == old) - ((from == a ? b : a) == old);
    }
    int32_t off =
        excess_of(x, a, -more) + excess_of(x, b, more) - excess_of(x, a, 0) - excess_of(x, b, 0);
    int32_t worse = x->excess_cost * off + MOVE * moved;
    int32_t most = (int32_t)(heat * (uint32_t)__builtin_ctzll(lot >> 32 | 1u << 20)) / 16;

    if (worse > most)
        return;
    int32_t zones = turn(x, a, b);

    if (worse + ZONE * zones > most) {
        turn(x, a, b);
        return;
    }
    x->has[a] -= (uint32_t)more;
    x->has[b] += (uint32_t)more;
    x->moved += (uint32_t)moved;
    x->excess += (uint32_t)off;
}

static uint32_t weigh(struct exchange *x)
{
    memset(x->has, 0, sizeof x->has);
    x->moved = x->excess = 0;
    for (uint32_t p = 0; p < x->t->q; p++) {
        x->has[x->t->owner[p]]++;
        x->moved += x->t->owner[p] != x->before[p];
    }
    for (uint16_t m = 0; m < x->t->members; m++)
        x->excess += (uint32_t)excess_of(x, m, 0);
    return x->excess * EXCESS_WORTH + x->moved;
}

void claim_chain(struct claim_table *t, const uint16_t *before, const uint32_t *low,
                 const uint32_t *high, uint32_t enough)
{
    static const int32_t costs[] = {64 * MOVE, 3 * MOVE};
    struct exchange x = {.t = t, .before = before, .low = low, .high = high};
    uint16_t best[LIMIT_PARTITIONS];
    uint32_t least = weigh(&x);
    struct rand r;

    memcpy(best, t->owner, t->q * sizeof best[0]);
    rand_seed(&r, t->q);
    for (int round = 0; round < 2; round++) {
        x.excess_cost = costs[round];
        for (uint32_t left = TRIES; left > 0 && least > enough; left--) {
            try_one(&x, &r, 16 * HOTTEST * (left >> 10) / (TRIES >> 10));

            uint32_t wrong = x.excess * EXCESS_WORTH + x.moved;

            if (wrong >= least)
                continue;
            least = wrong;
            memcpy(best, t->owner, t->q * sizeof best[0]);
        }
        memcpy(t->owner, best, t->q * sizeof best[0]);
        weigh(&x);
    }
}
