/* Claim: the walk that counts. Like the cheapest walk round the ring (claim_walk.c) it remembers, for each sequence
 * of the last n - 1 owners, the cheapest way to have come there, but keeps ways apart that have given members
 * different numbers of partitions. Prices lead to nearly the right numbers, and often jump over them; from there
 * this finds the table that has them, whatever has to be exchanged for it.
 *
 * A way remembers who got more and who got fewer partitions than in the table it began with, a few of each: what
 * differs by more all at once is beyond its sight, and may be reached in several laps. */
#include "base/check.h"
#include "core/ring/claim_impl.h"

#include <string.h>

enum {
    WAYS = 256,   /* remembered at a partition */
    BRANCHES = 8, /* owners tried after each of them */
    SLOTS = 2 * WAYS * BRANCHES,
    BUCKETS = 4096,
    LAPS = 16,
    FRESH_LAPS = 10, /* of them begin with the table that was given, the others with the best one */
    WORK = 2 << 20,  /* ways looked at in all laps, or a few more; */
    MOST_WORK = 4 * WORK, /* where members still have too much or too little */
    DIFFER = 4            /* partitions that a way may have given to others than the table */
};

/* Costs are in these units. */
enum {
    TASTE = 1,         /* another owner than in the table */
    ZONE = 16,         /* a zone too close to itself */
    MOVE = 128,        /* a partition that changes hands */
    EXCESS = 64 * MOVE /* one that a member has too many or lacks */
};

enum { EXCESS_WORTH = 2 * LIMIT_PARTITIONS }; /* of such a one when tables are compared */

struct tally {
    uint8_t count;
    uint8_t more[DIFFER], fewer[DIFFER]; /* members, sorted; 0 beyond count */
};

struct way {
    uint64_t recent; /* the last n - 1 owners, a byte for each, the last one lowest */
    struct tally tally;
    uint8_t from; /* the way at the partition before */
    int32_t cost;
};

struct round {
    const struct claim_table *t;
    const uint16_t *before;
    const uint32_t *low, *high;
    const uint16_t *table;
    uint32_t has[LIMIT_MEMBERS]; /* in the table */
    uint32_t way_count, next_count;
    uint32_t work;
    struct way ways[WAYS], next[WAYS * BRANCHES];
    uint16_t slots[SLOTS]; /* hash table: recent owners and tally -> index in next */
    uint8_t from[LIMIT_PARTITIONS][WAYS], owner[LIMIT_PARTITIONS][WAYS];
};

_Static_assert(LIMIT_MEMBERS <= 256 && LIMIT_REPLICAS <= 8, "recent owners fit 64 bits");
_Static_assert(WAYS <= 256, "a way's number fits a byte");

/* Take m out of a sorted list, if it is there. */
static bool strike(uint8_t *list, uint32_t count, uint8_t m)
{
    uint32_t at = 0;

    while (at < count && list[at] != m)
        at++;
    if (at == count)
        return false;
    for (; at + 1 < count; at++)
        list[at] = list[at + 1];
    list[count - 1] = 0;
    return true;
}

/* Put m into a sorted list. */
static void enter(uint8_t *list, uint32_t count, uint8_t m)
{
    uint32_t at = count;

    for (; at > 0 && list[at - 1] > m; at--)
        list[at] = list[at - 1];
    list[at] = m;
}

/* How many partitions more than in the table m got on the way. */
static int difference(const struct tally *y, uint8_t m)
{
    int sum = 0;

    for (uint32_t i = 0; i < y->count; i++)
        sum += (y->more[i] == m) - (y->fewer[i] == m);
    return sum;
}

/* How many partitions m has too many or lacks, with so many more than in the table. */
static int32_t excess(const struct round *r, uint16_t m, int more)
{
    return claim_excess(r->t, (int)r->has[m] + more, r->low[m], r->high[m]);
}

/* A partition goes to `to` and not to `from`. False if that is more than a tally can hold. */
static bool pass(const struct round *r, struct tally *y, uint16_t from, uint16_t to, int32_t *cost)
{
    int had = difference(y, (uint8_t)from), got = difference(y, (uint8_t)to);

    *cost += EXCESS * (excess(r, from, had - 1) - excess(r, from, had) + excess(r, to, got + 1) -
                       excess(r, to, got));

    bool less = strike(y->more, y->count, (uint8_t)from);
    bool more = strike(y->fewer, y->count, (uint8_t)to);

    /* What was struck on one side only makes room there for the other member. */
    if (less && more) {
        y->count--;
    } else if (less) {
        enter(y->more, y->count - 1u, (uint8_t)to);
    } else if (more) {
        enter(y->fewer, y->count - 1u, (uint8_t)from);
    } else {
        if (y->count == DIFFER)
            return false;
        enter(y->more, y->count, (uint8_t)to);
        enter(y->fewer, y->count, (uint8_t)from);
        y->count++;
    }
    return true;
}

static bool same(const struct way *a, const struct way *b)
{
    return a->recent == b->recent && memcmp(&a->tally, &b->tally, sizeof a->tally) == 0;
}

/* Remember a way, unless a cheaper one led to the same owners and tally. */
static void offer(struct round *r, const struct way *way)
{
    uint64_t more = 0;

    memcpy(&more, way->tally.more, DIFFER);
    memcpy((char *)&more + DIFFER, way->tally.fewer, DIFFER);

    uint64_t mixed = (way->recent ^ more * 0xff51afd7ed558ccdu) * 0x9e3779b97f4a7c15u;
    uint32_t at = (uint32_t)(mixed >> 40) % SLOTS;

    while (r->slots[at] != UINT16_MAX && !same(&r->next[r->slots[at]], way))
        at = (at + 1) % SLOTS;
    if (r->slots[at] == UINT16_MAX)
        r->slots[at] = (uint16_t)r->next_count++;
    else if (r->next[r->slots[at]].cost <= way->cost)
        return;
    r->next[r->slots[at]] = *way;
}

/* Go on with the cheapest ways. */
static void select_ways(struct round *r)
{
    uint16_t bucket[BUCKETS] = {0};
    int32_t least = INT32_MAX;
    uint32_t below = 0, limit = 0;

    for (uint32_t i = 0; i < r->next_count; i++)
        least = r->next[i].cost < least ? r->next[i].cost : least;
    for (uint32_t i = 0; i < r->next_count; i++) {
        uint32_t b = (uint32_t)(r->next[i].cost - least) / 4;

        bucket[b < BUCKETS ? b : BUCKETS - 1]++;
    }
    while (limit < BUCKETS && below + bucket[limit] <= WAYS)
        below += bucket[limit++];
    r->way_count = 0;
    for (int rest = 0; rest < 2; rest++) {
        for (uint32_t i = 0; i < r->next_count && r->way_count < WAYS; i++) {
            struct way way = r->next[i];

            way.cost -= least;
            if (((uint32_t)way.cost / 4 >= limit) == rest)
                r->ways[r->way_count++] = way;
        }
    }
}

/* Who might own partition p: all, where members are few; else its owners in both tables, and others in turn. */
static uint32_t find_candidates(const struct round *r, uint32_t p, uint16_t *member)
{
    uint32_t members = r->t->members, count = 1;

    member[0] = r->table[p];
    if (r->before[p] < members && r->high[r->before[p]] > 0 && r->before[p] != member[0])
        member[count++] = r->before[p];
    for (uint32_t i = 0; i < members && count < BRANCHES; i++) {
        uint16_t m = (uint16_t)((p * BRANCHES + i) % members);

        if (r->high[m] > 0 && m != member[0] && m != r->before[p])
            member[count++] = m;
    }
    return count;
}

/* From all ways to partition p. `ahead` are owners that stay and are less than n ahead. */
static void advance(struct round *r, uint32_t p, const bool *ahead)
{
    uint64_t mask = ((uint64_t)1 << 8 * (r->t->n - 1)) - 1;
    uint16_t member[BRANCHES], now = r->table[p];
    uint32_t count = find_candidates(r, p, member);

    r->next_count = 0;
    memset(r->slots, 0xff, sizeof r->slots);
    for (uint32_t i = 0; i < r->way_count; i++) {
        for (uint32_t k = 0; k < count; k++) {
            uint16_t m = member[k];
            struct way way = r->ways[i];
            int32_t zones = 0;

            if (ahead[m] || !claim_may_follow(r->t, way.recent, m, &zones))
                continue;
            if (m != now && !pass(r, &way.tally, now, m, &way.cost))
                continue;
            way.cost += ZONE * zones + MOVE * (m != r->before[p]) + TASTE * (m != now);
            way.from = (uint8_t)i;
            way.recent = (way.recent << 8 | m) & mask;
            offer(r, &way);
            r->work++;
        }
    }
    select_ways(r);
}

/* Walk once round the ring, beginning at partition `start`, and let the table be the cheapest way. The n - 1 owners
 * before the start stay, so that the ends meet. */
static void lap(struct round *r, uint32_t start, uint16_t *table)
{
    uint32_t q = r->t->q, n = r->t->n, steps = q - (n - 1), best = 0;

    r->ways[0] = (struct way){0};
    r->way_count = 1;
    for (uint32_t d = n - 1; d > 0; d--)
        r->ways[0].recent = r->ways[0].recent << 8 | table[(start - d) & (q - 1)];
    for (uint32_t i = 0; i < steps; i++) {
        bool ahead[LIMIT_MEMBERS] = {false};

        for (uint32_t k = steps; k < i + n && k < q; k++)
            ahead[table[(start + k) & (q - 1)]] = true;
        advance(r, (start + i) & (q - 1), ahead);
        if (r->way_count == 0)
            return; /* the ends do not meet; another start may do */
        for (uint32_t k = 0; k < r->way_count; k++) {
            r->from[i][k] = r->ways[k].from;
            r->owner[i][k] = r->ways[k].recent & 0xff;
        }
    }
    for (uint32_t k = 1; k < r->way_count; k++)
        best = r->ways[k].cost < r->ways[best].cost ? k : best;
    for (uint32_t i = steps; i-- > 0; best = r->from[i][best])
        table[(start + i) & (q - 1)] = r->owner[i][best];
}

/* Judge a table: partitions that somebody has too many or lacks count most, then those that move. */
static uint32_t weigh(struct round *r, const uint16_t *table)
{
    uint32_t wrong = 0;

    memset(r->has, 0, sizeof r->has);
    for (uint32_t p = 0; p < r->t->q; p++) {
        r->has[table[p]]++;
        wrong += table[p] != r->before[p];
    }
    for (uint16_t m = 0; m < r->t->members; m++)
        wrong += (uint32_t)excess(r, m, 0) * EXCESS_WORTH;
    return wrong;
}

void claim_tally(struct claim_table *t, const uint16_t *before, const uint32_t *low,
                 const uint32_t *high, uint32_t enough)
{
    struct round r = {.t = t, .before = before, .low = low, .high = high};
    uint16_t first[LIMIT_PARTITIONS], table[LIMIT_PARTITIONS];
    uint32_t least = weigh(&r, t->owner);

    memcpy(first, t->owner, t->q * sizeof first[0]);
    for (uint32_t i = 0; i < LAPS && least > enough; i++) {
        if (r.work >= (least < EXCESS_WORTH ? WORK : MOST_WORK))
            break;
        const uint16_t *from = i < FRESH_LAPS ? first : t->owner;

        memcpy(table, from, t->q * sizeof table[0]);
        weigh(&r, from);
        r.table = from;
        lap(&r, (uint32_t)((uint64_t)(i * 0x9e3779b1u) * t->q >> 32), table);

        uint32_t wrong = weigh(&r, table);

        if (wrong < least)
            memcpy(t->owner, table, t->q * sizeof table[0]);
        least = wrong < least ? wrong : least;
    }
}
