/* What the files of claim share: a table under construction and what is wrong with it. */
#ifndef CLOCKWISE_CORE_CLAIM_IMPL_H
#define CLOCKWISE_CORE_CLAIM_IMPL_H

#include "core/ring/claim.h"

enum {
    CLAIM_COMPACT = 4,  /* up to so many members per replica each keeps its partitions in runs */
    CLAIM_SPARE = 4,    /* who can do without so many of Q / n at most needs almost all */
    CLAIM_REPEAT = 1000 /* one repeated member outweighs all repeated zones nearby */
};

/* A table under construction and what its cost depends on. */
struct claim_table {
    uint32_t q;
    uint32_t n;      /* members that should differ: v->n, or all there are */
    uint32_t zone_n; /* zones that should differ */
    uint32_t owning; /* members that may own anything */
    uint16_t members;
    bool compact;                 /* members keep their partitions in runs, n apart */
    uint16_t zone[LIMIT_MEMBERS]; /* number of a member's zone */
    uint16_t *owner;
};

static inline bool claim_may_own(const struct member *m)
{
    return m->state != MEMBER_LEFT && m->going == MEMBER_STAYS && m->weight > 0;
}

void claim_table_init(struct claim_table *t, const struct ring_view *v, uint16_t *owner);

/* Cost of `member` at partition p, given the partitions around it: CLAIM_REPEAT for each that is its own
 * and less than n away, 1 for each of its zone that is too close. */
uint32_t claim_cost_at(const struct claim_table *t, uint32_t p, uint16_t member);

/* A table from nothing. `target` is what each member should own; another lot gives another table. */
void claim_table_found(struct claim_table *t, const uint32_t *target, uint32_t lot);

/* What a member may own, where rounding leaves a choice: from low to high. LIMIT_MEMBERS entries each. Loose: also
 * one partition beside a share that is a whole number. A member whose share is all that it may own needs the one
 * less: with it, its partitions can lie in more than one way. */
void claim_bounds(const struct ring_view *v, bool loose, uint32_t *low, uint32_t *high);

/* The table in which owners are n apart, members have from low to high partitions, or almost, and which
 * differs the least from `before`, or in no more than `enough` partitions: into t->owner. There must be more
 * members than t->n, and that more than 1. Thorough and slow: some tenths of a second, and two megabytes of
 * stack. */
void claim_walk(struct claim_table *t, const uint16_t *before, const uint32_t *low,
                const uint32_t *high, uint32_t enough);

/* Improve t->owner, in which owners are n apart, until members have from low to high partitions and no more than
 * `enough` differ from `before`, or nothing better is found. Owners stay n apart. What holds for claim_walk holds here. */
void claim_tally(struct claim_table *t, const uint16_t *before, const uint32_t *low,
                 const uint32_t *high, uint32_t enough);

/* Likewise, by exchanges of two members along the ring, thousands of them at random but always the same. Owners stay as
 * far apart as they are. */
void claim_chain(struct claim_table *t, const uint16_t *before, const uint32_t *low,
                 const uint32_t *high, uint32_t enough);

/* Swap partitions of a finished table until each member's workers hold about as many vnodes as each other. No
 * member's count changes, no repeat is added, and no more partitions differ from v->owner than before. */
void claim_even(const struct ring_view *v, uint16_t *owner);

/* How wrong it is that somebody has so many partitions and not from low to high. What a member lacks that needs almost
 * all it may own counts more: it gets that only if its partitions lie in one row, and whole stretches of the ring would
 * have to move for it. */
static inline int32_t claim_excess(const struct claim_table *t, int has, uint32_t low,
                                   uint32_t high)
{
    if (has < (int)low)
        return ((int)low - has) * (t->n * (low + CLAIM_SPARE) >= t->q ? CLAIM_SPARE : 1);
    return has > (int)high ? has - (int)high : 0;
}

/* Is m not among the recent owners, a byte for each, the last one lowest? Adds to `zones` how many of them are in its
 * zone and too close. */
static inline bool claim_may_follow(const struct claim_table *t, uint64_t recent, uint16_t m,
                                    int32_t *zones)
{
    for (uint32_t d = 1; d < t->n; d++, recent >>= 8) {
        uint16_t other = recent & 0xff;

        if (other == m)
            return false;
        *zones += d < t->zone_n && other < t->members && t->zone[other] == t->zone[m];
    }
    return true;
}

#endif
