/* Claim: the walk that counts. Like the cheapest walk round the ring (claim_walk.c) it remembers, for each sequence
 * of the last n - 1 owners, the cheapest way to have come there, but keeps ways apart that have given members
 * different numbers of partitions. Prices lead to nearly the right numbers, and often jump over them; from there
 * this finds the table that has them, whatever has to be exchanged for it.
 *
 * A way remembers who got more and who got fewer partitions than in the table it began with, a few of each: what
 * differs by more all at once is beyond its sight, and may be reached in several laps. */
#include "base/check.h"
#include "core/ring/claim_beam.h"

#include <string.h>

enum {
    LAPS = 16,
    FRESH_LAPS = 10, /* of them begin with the table that was given, the others with the best one */
    WORK = 2 << 20,  /* ways looked at in all laps, or a few more; */
    MOST_WORK = 4 * WORK /* where members still have too much or too little */
};

/* Costs are in these units. */
enum {
    TASTE = 1,         /* another owner than in the table */
    ZONE = 16,         /* a zone too close to itself */
    MOVE = 128,        /* a partition that changes hands */
    EXCESS = 64 * MOVE /* one that a member has too many or lacks */
};

enum { EXCESS_WORTH = 2 * LIMIT_PARTITIONS }; /* of such a one when tables are compared */

struct round {
    const struct claim_table *t;
    const uint16_t *before;
    const uint32_t *low, *high;
    const uint16_t *table;
    uint32_t has[LIMIT_MEMBERS]; /* in the table */
    struct claim_beam beam;
};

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
static int difference(const struct claim_way *y, uint8_t m)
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
static bool pass(const struct round *r, struct claim_way *y, uint16_t from, uint16_t to,
                 int32_t *cost)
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
        if (y->count == CLAIM_DIFFER)
            return false;
        enter(y->more, y->count, (uint8_t)to);
        enter(y->fewer, y->count, (uint8_t)from);
        y->count++;
    }
    return true;
}

/* Who might own partition p: all, where members are few; else its owners in both tables, and others in turn. */
static uint32_t find_candidates(const struct round *r, uint32_t p, uint16_t *member)
{
    uint32_t members = r->t->members, count = 1;

    member[0] = r->table[p];
    if (r->before[p] < members && r->high[r->before[p]] > 0 && r->before[p] != member[0])
        member[count++] = r->before[p];
    for (uint32_t i = 0; i < members && count < CLAIM_BRANCHES; i++) {
        uint16_t m = (uint16_t)((p * CLAIM_BRANCHES + i) % members);

        if (r->high[m] > 0 && m != member[0] && m != r->before[p])
            member[count++] = m;
    }
    return count;
}

static void advance(void *arg, uint32_t p, const bool *ahead)
{
    struct round *r = arg;
    uint16_t member[CLAIM_BRANCHES], now = r->table[p];
    uint32_t count = find_candidates(r, p, member);

    for (uint32_t i = 0; i < r->beam.way_count; i++) {
        for (uint32_t k = 0; k < count; k++) {
            uint16_t m = member[k];
            struct claim_way way = r->beam.ways[i];
            int32_t zones = 0;

            if (ahead[m] || !claim_may_follow(r->t, way.recent, m, &zones))
                continue;
            if (m != now && !pass(r, &way, now, m, &way.cost))
                continue;
            way.cost += ZONE * zones + MOVE * (m != r->before[p]) + TASTE * (m != now);
            claim_beam_offer(&r->beam, i, m, way);
        }
    }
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
    struct round r = {.t = t,
                      .before = before,
                      .low = low,
                      .high = high,
                      .beam = {.t = t,
                               .width = CLAIM_WAYS,
                               .buckets = CLAIM_BUCKETS,
                               .bucket_bits = 2,
                               .advance = advance,
                               .arg = &r}};
    uint16_t first[LIMIT_PARTITIONS], table[LIMIT_PARTITIONS];
    uint32_t least = weigh(&r, t->owner);

    memcpy(first, t->owner, t->q * sizeof first[0]);
    for (uint32_t i = 0; i < LAPS && least > enough; i++) {
        if (r.beam.work >= (least < EXCESS_WORTH ? WORK : MOST_WORK))
            break;
        const uint16_t *from = i < FRESH_LAPS ? first : t->owner;

        memcpy(table, from, t->q * sizeof table[0]);
        weigh(&r, from);
        r.table = from;
        claim_beam_lap(&r.beam, (uint32_t)((uint64_t)(i * 0x9e3779b1u) * t->q >> 32), false, table);

        uint32_t wrong = weigh(&r, table);

        if (wrong < least)
            memcpy(t->owner, table, t->q * sizeof table[0]);
        least = wrong < least ? wrong : least;
    }
}
