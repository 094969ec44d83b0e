/* Claim: who should own how much, and founding tables, by construction. Later tables are planned in
 * claim_plan.c. Runs in gossipd and in the administrator's tools. */
#include "core/ring/claim.h"

#include "base/check.h"
#include "base/err.h"
#include "base/rand.h"
#include "core/ring/claim_impl.h"

#include <string.h>

enum {
    STRETCHES = 16, /* a small ring is laid out in so many stretches at most, */
    STRETCH = 4,    /* with so many partitions for each member at least */
    MIX_ROUNDS = 8, /* random swaps tried per partition of a founding table */
    REPAIR_PASSES = 4,
    ZONE_TRIES = 128 /* partitions that one with a repeated zone is tried against */
};

static bool view_usable(const struct ring_view *v)
{
    if (v->q_bits < 3 || v->q_bits > 12 || v->n < 1 || v->n > LIMIT_REPLICAS ||
        v->member_count > LIMIT_MEMBERS)
        return false;
    for (uint16_t m = 0; m < v->member_count; m++)
        if (claim_may_own(&v->members[m]))
            return true;
    return false;
}

static uint32_t count_owning(const struct ring_view *v)
{
    uint32_t count = 0;

    for (uint16_t m = 0; m < v->member_count; m++)
        count += claim_may_own(&v->members[m]);
    return count;
}

void claim_table_init(struct claim_table *t, const struct ring_view *v, uint16_t *owner)
{
    uint32_t owning = count_owning(v), zones = 0;

    t->q = 1u << v->q_bits;
    t->n = v->n < owning ? v->n : owning;
    t->owning = owning;
    t->compact = owning <= CLAIM_COMPACT * t->n;
    t->members = v->member_count;
    t->owner = owner;
    for (uint16_t m = 0; m < v->member_count; m++) {
        uint16_t same = 0;

        while (same < m && !(claim_may_own(&v->members[same]) &&
                             strcmp(v->members[same].zone, v->members[m].zone) == 0))
            same++;
        t->zone[m] = same < m ? t->zone[same] : m;
        zones += same == m && claim_may_own(&v->members[m]);
    }
    t->zone_n = t->n < zones ? t->n : zones;
}

uint32_t claim_cost_at(const struct claim_table *t, uint32_t p, uint16_t member)
{
    uint32_t cost = 0;

    for (uint32_t d = 1; d < t->n; d++) {
        uint16_t around[2] = {t->owner[(p + d) & (t->q - 1)], t->owner[(p - d) & (t->q - 1)]};

        for (int side = 0; side < 2; side++) {
            if (around[side] == RING_NO_OWNER)
                continue;
            if (around[side] == member)
                cost += CLAIM_REPEAT;
            if (d < t->zone_n && t->zone[around[side]] == t->zone[member])
                cost++;
        }
    }
    return cost;
}

/* Exchange two partitions if that lowers the cost (or, with `even`, does not raise it). */
static bool swap_if_better(struct claim_table *t, uint32_t a, uint32_t b, bool even)
{
    uint16_t at_a = t->owner[a], at_b = t->owner[b];

    if (at_a == at_b)
        return false;
    uint32_t before = claim_cost_at(t, a, at_a) + claim_cost_at(t, b, at_b);

    t->owner[a] = at_b;
    t->owner[b] = at_a;
    uint32_t after = claim_cost_at(t, a, at_b) + claim_cost_at(t, b, at_a);

    if (after < before || (even && after == before))
        return true;
    t->owner[a] = at_a;
    t->owner[b] = at_b;
    return false;
}

void claim_judge(const struct ring_view *v, const uint16_t *owner, struct claim_quality *out)
{
    uint16_t copy[LIMIT_PARTITIONS];
    struct claim_table t;

    memset(out, 0, sizeof *out);
    if (!view_usable(v))
        return;
    claim_table_init(&t, v, copy);
    for (uint32_t p = 0; p < t.q; p++)
        copy[p] = owner[p] < v->member_count ? owner[p] : RING_NO_OWNER;
    for (uint32_t p = 0; p < t.q; p++) {
        uint32_t cost = copy[p] == RING_NO_OWNER ? 0 : claim_cost_at(&t, p, copy[p]);

        out->repeats += cost / CLAIM_REPEAT;
        out->zone_repeats += cost % CLAIM_REPEAT;
        out->moved += owner[p] != v->owner[p];
    }
    out->repeats /= 2; /* each pair was met from both ends */
    out->zone_repeats /= 2;
}

/* Share out q partitions by weight, nobody above `cap`: shares[m] in units of 2^-20 partitions.
 * Members above the cap get the cap; the others share what is left, until nobody is above it. */
static void compute_shares(const struct ring_view *v, uint32_t q, uint32_t cap, uint64_t *shares)
{
    bool capped[LIMIT_MEMBERS] = {false};
    uint64_t left = q, weight = 0;
    bool again = true;

    for (uint16_t m = 0; m < v->member_count; m++)
        weight += claim_may_own(&v->members[m]) ? v->members[m].weight : 0;
    while (again) {
        uint64_t round_left = left, round_weight = weight;

        again = false;
        for (uint16_t m = 0; m < v->member_count; m++) {
            shares[m] = capped[m] ? (uint64_t)cap << 20 : 0;
            if (capped[m] || !claim_may_own(&v->members[m]))
                continue;
            shares[m] = (round_left << 20) * v->members[m].weight / round_weight;
            if (shares[m] > (uint64_t)cap << 20) {
                shares[m] = (uint64_t)cap << 20;
                capped[m] = again = true;
                left -= cap;
                weight -= v->members[m].weight;
            }
        }
        again = again && weight > 0;
    }
}

/* The most that anybody may own. */
static uint32_t cap_of(const struct ring_view *v)
{
    uint32_t q = 1u << v->q_bits, owning = count_owning(v);
    uint32_t n = v->n < owning ? v->n : owning;

    return q / n * owning >= q ? q / n : (q + owning - 1) / owning;
}

/* Is it m rather than `best` that gets one of the partitions left over by rounding down? */
static bool rounds_up_before(const uint64_t *shares, const uint32_t *has, uint16_t m, uint16_t best)
{
    bool keeps_m = has[m] > shares[m] >> 20, keeps_best = has[best] > shares[best] >> 20;

    if (keeps_m != keeps_best)
        return keeps_m;
    return (shares[m] & 0xfffff) > (shares[best] & 0xfffff);
}

int claim_targets(const struct ring_view *v, uint32_t *target)
{
    uint64_t shares[LIMIT_MEMBERS];
    uint32_t has[LIMIT_MEMBERS] = {0};
    bool rounded[LIMIT_MEMBERS] = {false};

    if (!view_usable(v))
        return -ERR_INVAL;
    uint32_t q = 1u << v->q_bits, cap = cap_of(v);
    uint32_t left = q;

    compute_shares(v, q, cap, shares);
    for (uint32_t p = 0; p < q; p++)
        if (v->owner[p] < v->member_count)
            has[v->owner[p]]++;
    memset(target, 0, LIMIT_MEMBERS * sizeof target[0]);
    for (uint16_t m = 0; m < v->member_count; m++)
        left -= target[m] = (uint32_t)(shares[m] >> 20);
    while (left > 0) {
        uint16_t best = RING_NO_OWNER;

        for (uint16_t m = 0; m < v->member_count; m++)
            if (claim_may_own(&v->members[m]) && !rounded[m] && target[m] < cap &&
                (best == RING_NO_OWNER || rounds_up_before(shares, has, m, best)))
                best = m;
        ASSERT(best != RING_NO_OWNER);
        rounded[best] = true;
        target[best]++;
        left--;
    }
    return 0;
}

/* A stretch of the ring that is laid out by itself, and how many partitions of it each member gets. */
struct stretch {
    uint32_t from, len, blocks;
    uint32_t count[LIMIT_MEMBERS];
};

/* Share out a stretch: to each member the same part of what it has to get of the rest of the ring, where
 * `blocks` are left, and nobody more than there are blocks in it. */
static void share_stretch(struct stretch *s, uint32_t *left, uint32_t blocks, uint16_t members)
{
    uint32_t rest = s->len;

    for (uint16_t m = 0; m < members; m++)
        rest -= s->count[m] = left[m] * s->blocks / blocks;
    for (uint32_t least = blocks / 2; rest > 0; least = 0) {
        for (uint16_t m = 0; m < members && rest > 0; m++) {
            uint32_t more = left[m] * s->blocks % blocks >= least && s->count[m] < left[m] &&
                            s->count[m] < s->blocks;

            s->count[m] += more;
            rest -= more;
        }
    }
    for (uint16_t m = 0; m < members; m++)
        left[m] -= s->count[m];
}

/* Members in the order in which a stretch is laid out: those that are in each of its blocks first, and their
 * zones; zones in one order, so that they do not meet themselves where two stretches do; members by lot, so
 * that each meets many others. */
static void layout_order(const struct claim_table *t, const struct stretch *s, bool by_zone,
                         struct rand *r, uint16_t *order)
{
    uint32_t zone_total[LIMIT_MEMBERS] = {0};
    uint64_t key[LIMIT_MEMBERS];

    for (uint16_t m = 0; m < t->members; m++)
        zone_total[t->zone[m]] += s->count[m];
    for (uint16_t m = 0; m < t->members; m++) {
        uint16_t z = t->zone[m], at = m;

        key[m] = rand_below(r, 1u << 16) | (uint64_t)(s->count[m] < s->blocks) << 16;
        if (by_zone)
            key[m] |= (uint64_t)z << 17 | (uint64_t)(zone_total[z] < s->blocks) << 48;
        for (; at > 0 && key[m] < key[order[at - 1]]; at--)
            order[at] = order[at - 1];
        order[at] = m;
    }
}

/* Cut a stretch into blocks of n partitions or one row more, and deal the members' partitions out one row
 * after the other: the k-th goes to block k mod blocks. A member has at most as many of them as there are
 * blocks, so it never meets a block twice, and from one block to the next it stays in its row or is one row
 * behind after having skipped a block: its partitions are n apart. Only a member which is in each block and
 * starts in the middle of a row comes too close to itself; such members are laid out first. */
static void deal(struct claim_table *t, const struct stretch *s, const uint16_t *order)
{
    uint32_t start[LIMIT_PARTITIONS];
    uint32_t next = s->from, k = 0;

    for (uint32_t b = 0; b < s->blocks; b++) {
        start[b] = next;
        next += (s->len - b + s->blocks - 1) / s->blocks;
    }
    for (uint16_t i = 0; i < t->members; i++)
        for (uint32_t c = 0; c < s->count[order[i]]; c++, k++)
            t->owner[start[k % s->blocks] + k / s->blocks] = order[i];
    ASSERT(k == s->len && next == s->from + s->len);
}

static void lay_out(struct claim_table *t, const uint32_t *target, bool by_zone, uint32_t stretches,
                    uint32_t lot)
{
    uint32_t left[LIMIT_MEMBERS], blocks = t->q / t->n;
    uint16_t order[LIMIT_MEMBERS];
    struct stretch s = {0};
    struct rand r;

    memcpy(left, target, sizeof left);
    rand_seed(&r, t->q + lot);
    for (uint32_t i = stretches; i > 0; i--) {
        s.from += s.len;
        s.blocks = blocks / i;
        s.len = (t->q - s.from) * s.blocks / blocks;
        share_stretch(&s, left, blocks, t->members);
        layout_order(t, &s, by_zone, &r, order);
        deal(t, &s, order);
        blocks -= s.blocks;
    }
}

/* One member after the other, round and round: the table with the fewest repeats where there must be
 * some, all of them at the wrap-around. */
static void deal_in_turn(struct claim_table *t, const uint32_t *target)
{
    for (uint32_t p = 0, m = t->members - 1; p < t->q; p++) {
        do
            m = (m + 1) % t->members;
        while (target[m] == 0);
        t->owner[p] = (uint16_t)m;
    }
}

static uint32_t count_repeats(const struct claim_table *t)
{
    uint32_t repeats = 0;

    for (uint32_t p = 0; p < t->q; p++)
        repeats += claim_cost_at(t, p, t->owner[p]) / CLAIM_REPEAT;
    return repeats / 2;
}

/* The construction knows nothing of point 5: it gives a member the same neighbours over and over.
 * Swaps that cost nothing mix the ring. */
static void mix(struct claim_table *t)
{
    struct rand r;

    rand_seed(&r, t->q);
    for (uint32_t i = 0; i < t->q * MIX_ROUNDS; i++) {
        uint32_t a = (uint32_t)rand_below(&r, t->q), b = (uint32_t)rand_below(&r, t->q);

        swap_if_better(t, a, b, true);
    }
}

/* Partitions in an order that jumps around the ring, so that what moves is spread over it. */
static uint32_t scattered(uint32_t i, uint32_t q)
{
    return (i * 0x9e3779b1u) &
           (q - 1); /* an odd factor permutes the numbers modulo a power of two */
}

/* Swap away what costs at least `worth`: each such partition is tried against up to `tries` others
 * and exchanged with the first that makes things better. */
static void repair(struct claim_table *t, uint32_t worth, uint32_t tries)
{
    bool any = true;

    for (int pass = 0; pass < REPAIR_PASSES && any; pass++) {
        any = false;
        for (uint32_t p = 0; p < t->q; p++)
            for (uint32_t i = 1; i <= tries && claim_cost_at(t, p, t->owner[p]) >= worth; i++)
                any |= swap_if_better(t, p, (p + scattered(i, t->q)) & (t->q - 1), false);
    }
}

/* In a small ring members stay in runs, n apart: so few are near a partition that somebody can take it over
 * whoever leaves. To meet many others all the same, each stretch of it is laid out in another order. */
void claim_table_found(struct claim_table *t, const uint32_t *target, uint32_t lot)
{
    uint32_t blocks = t->q / t->n, stretches = t->compact ? t->q / (STRETCH * t->owning) : 1;

    if (blocks * t->owning < t->q) {
        deal_in_turn(t, target);
        return;
    }
    stretches = stretches > STRETCHES ? STRETCHES : stretches;
    stretches = lot % 2 == 1 || stretches < 1 ? 1 : stretches;
    for (; stretches > 0; stretches /= 2) {
        lay_out(t, target, true, stretches, lot);
        if (!t->compact)
            mix(t);
        repair(t, 1, ZONE_TRIES);
        if (count_repeats(t) == 0)
            return;
    }
    /* Zones so uneven that members cannot be laid out by them. */
    lay_out(t, target, false, 1, lot);
    repair(t, 1, ZONE_TRIES);
}

void claim_bounds(const struct ring_view *v, bool loose, uint32_t *low, uint32_t *high)
{
    uint64_t shares[LIMIT_MEMBERS];
    uint32_t cap = cap_of(v);

    memset(low, 0, LIMIT_MEMBERS * sizeof low[0]);
    memset(high, 0, LIMIT_MEMBERS * sizeof high[0]);
    compute_shares(v, 1u << v->q_bits, cap, shares);
    for (uint16_t m = 0; m < v->member_count; m++) {
        low[m] = (uint32_t)(shares[m] >> 20);
        high[m] = (uint32_t)((shares[m] + 0xfffff) >> 20);
        if (loose && low[m] == high[m] && low[m] > 0) {
            low[m]--;
            high[m]++;
        }
        if (high[m] > cap)
            high[m] = cap;
    }
}
