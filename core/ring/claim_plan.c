/* Claim: the table that follows another one. Partitions without an owner and what members have too much
 * go to those who lack most; then repeats are mended, and what the members have is balanced, both one
 * small step after the other, each of which moves as little as it can. */
#include "base/check.h"
#include "base/err.h"
#include "core/ring/claim_impl.h"

#include <string.h>

enum {
    REPEAT_WORTH = LIMIT_PARTITIONS, /* keeping owners apart comes before moving little */
    MEND_WORTH = 16,                 /* partitions that move, more or less, to mend a repeat */
    EXTRA_PERCENT = 15,              /* partitions moved beyond the least, to keep owners apart */
    UNDO_MOST = 4 * LIMIT_MEMBERS,
    MEND_PASSES = 4,
    LOTS = 32,        /* founding tables that are tried at most, */
    LOTS_WORK = 16384 /* and partitions in all of them */
};

/* What a step costs. */
enum { COST_STEP = 1, COST_TASTE = 2, COST_MOVE = 64, COST_REPEAT = 256 };

struct change {
    uint16_t partition, owner; /* whose it was */
};

struct plan {
    struct claim_table t;
    const uint16_t *before;
    uint32_t target[LIMIT_MEMBERS], low[LIMIT_MEMBERS], high[LIMIT_MEMBERS];
    uint32_t has[LIMIT_MEMBERS];
    uint32_t moved, most;
    uint32_t repeats; /* pairs of partitions less than n apart with one owner */
    uint32_t undo_count;
    struct change undo[UNDO_MOST];
};

/* How many of a member's partitions are less than n from p. */
static uint32_t too_close(const struct claim_table *t, uint32_t p, uint16_t member)
{
    uint32_t count = 0;

    for (uint32_t d = 1; d < t->n; d++)
        count +=
            (t->owner[(p + d) & (t->q - 1)] == member) + (t->owner[(p - d) & (t->q - 1)] == member);
    return count;
}

static void assign(struct plan *s, uint32_t p, uint16_t to)
{
    uint16_t from = s->t.owner[p];

    if (from != RING_NO_OWNER) {
        s->has[from]--;
        s->repeats -= too_close(&s->t, p, from);
    }
    if (to != RING_NO_OWNER) {
        s->has[to]++;
        s->repeats += too_close(&s->t, p, to);
    }
    s->moved += to != s->before[p];
    s->moved -= from != s->before[p];
    s->t.owner[p] = to;
    if (s->undo_count < UNDO_MOST)
        s->undo[s->undo_count++] = (struct change){(uint16_t)p, from};
}

static void undo(struct plan *s)
{
    uint32_t count = s->undo_count;

    while (count-- > 0)
        assign(s, s->undo[count].partition, s->undo[count].owner);
    s->undo_count = 0;
}

static bool fits(const struct claim_table *t, uint32_t p, uint16_t member)
{
    return too_close(t, p, member) == 0;
}

/* How little a member suits partition p, where it fits: zones too close, and runs broken. In a run a
 * member's partitions are n apart, so that few others are near: whoever is to take them over later fits.*/
static uint32_t taste(const struct plan *s, uint32_t p, uint16_t member)
{
    const struct claim_table *t = &s->t;
    uint32_t cost = 4 * (claim_cost_at(t, p, member) % CLAIM_REPEAT);

    if (s->t.compact)
        cost += (t->owner[(p + t->n) & (t->q - 1)] != member) +
                (t->owner[(p - t->n) & (t->q - 1)] != member);
    return cost;
}

/* ---- Balance. */

/* What it costs that partition p becomes `to`'s. */
static uint32_t price(const struct plan *s, uint32_t p, uint16_t to)
{
    uint16_t from = s->t.owner[p];
    /* With as many members as replicas each list has all of them anyhow: no reason to move more. */
    uint32_t repeat = s->t.owning > s->t.n ? COST_REPEAT : COST_TASTE;
    uint32_t cost = COST_STEP + COST_TASTE * taste(s, p, to) + repeat * too_close(&s->t, p, to);

    return from == s->before[p] ? cost + COST_MOVE : cost;
}

/* Members on the way of one partition from somebody who has too many to somebody who has too few. */
struct way {
    uint32_t cost[LIMIT_MEMBERS];
    uint16_t partition[LIMIT_MEMBERS], to[LIMIT_MEMBERS]; /* what each would give, and to whom */
    bool done[LIMIT_MEMBERS];
};

static void look_around(const struct plan *s, struct way *w, uint16_t to)
{
    for (uint32_t p = 0; p < s->t.q; p++) {
        uint16_t from = s->t.owner[p];

        if (from == RING_NO_OWNER || w->done[from])
            continue;
        uint32_t cost = w->cost[to] + price(s, p, to);

        if (cost >= w->cost[from])
            continue;
        w->cost[from] = cost;
        w->partition[from] = (uint16_t)p;
        w->to[from] = to;
    }
}

/* Let one partition less be with somebody above its bound, or one more with somebody below, in as many
 * steps as it takes: each gives one on to the next. The cheapest way (Dijkstra). */
static bool pass_on(struct plan *s, bool lacks)
{
    struct way w;

    memset(&w, 0, sizeof w);
    for (uint16_t m = 0; m < s->t.members; m++) {
        bool takes = lacks ? s->has[m] < s->low[m] : s->has[m] < s->high[m];

        w.cost[m] = takes ? 0 : UINT32_MAX;
        w.to[m] = RING_NO_OWNER;
    }
    for (;;) {
        uint16_t next = RING_NO_OWNER;

        for (uint16_t m = 0; m < s->t.members; m++)
            if (!w.done[m] && w.cost[m] != UINT32_MAX &&
                (next == RING_NO_OWNER || w.cost[m] < w.cost[next]))
                next = m;
        if (next == RING_NO_OWNER)
            return false;
        w.done[next] = true;
        if (w.to[next] != RING_NO_OWNER &&
            (lacks ? s->has[next] > s->low[next] : s->has[next] > s->high[next])) {
            for (uint16_t m = next; w.to[m] != RING_NO_OWNER; m = w.to[m])
                assign(s, w.partition[m], w.to[m]);
            return true;
        }
        look_around(s, &w, next);
    }
}

static void balance(struct plan *s)
{
    for (;;) {
        bool lacks = false, exceeds = false;

        for (uint16_t m = 0; m < s->t.members; m++) {
            lacks |= s->has[m] < s->low[m];
            exceeds |= s->has[m] > s->high[m];
        }
        if ((!lacks && !exceeds) || !pass_on(s, lacks))
            return;
    }
}

/* ---- Giving away. */

/* The member that partition p should go to: one that fits, has not enough yet, and suits it. */
static uint16_t who_takes(const struct plan *s, uint32_t p, bool any)
{
    uint16_t best = RING_NO_OWNER;
    uint32_t best_cost = 0, best_lacks = 0;

    for (uint16_t m = 0; m < s->t.members; m++) {
        if (s->has[m] >= (any ? s->high[m] : s->target[m]) || (!any && !fits(&s->t, p, m)))
            continue;
        uint32_t cost = taste(s, p, m);
        uint32_t lacks = s->target[m] > s->has[m] ? s->target[m] - s->has[m] : 0;

        if (best != RING_NO_OWNER &&
            (cost > best_cost || (cost == best_cost && lacks <= best_lacks)))
            continue;
        best = m;
        best_cost = cost;
        best_lacks = lacks;
    }
    return best;
}

/* Partitions in an order that jumps around the ring, so that what moves is spread over it. */
static uint32_t scattered(const struct plan *s, uint32_t i)
{
    return s->t.compact ? i : (i * 0x9e3779b1u) & (s->t.q - 1);
}

static void give_away(struct plan *s, bool repeats_only)
{
    for (uint32_t i = 0; i < s->t.q; i++) {
        uint32_t p = scattered(s, i);
        uint16_t from = s->t.owner[p];

        if (from != RING_NO_OWNER &&
            (s->has[from] <= s->target[from] || (repeats_only && fits(&s->t, p, from))))
            continue;
        uint16_t to = who_takes(s, p, false);

        if (to != RING_NO_OWNER)
            assign(s, p, to);
    }
}

/* What fits nobody who lacks any goes to whoever suits it. */
static void give_the_rest(struct plan *s)
{
    for (uint32_t p = 0; p < s->t.q; p++) {
        uint16_t best = RING_NO_OWNER;

        if (s->t.owner[p] != RING_NO_OWNER)
            continue;
        for (uint16_t m = 0; m < s->t.members; m++)
            if (s->high[m] > 0 && fits(&s->t, p, m) &&
                (best == RING_NO_OWNER || taste(s, p, m) < taste(s, p, best)))
                best = m;
        assign(s, p, best != RING_NO_OWNER ? best : who_takes(s, p, true));
    }
}

/* ---- Repeats. */

/* One partition, or two neighbours, with other owners. */
struct mend {
    uint32_t cost;
    uint32_t p[2];
    uint16_t to[2];
};

static uint32_t off(const struct plan *s, uint16_t m, int more)
{
    int has = (int)s->has[m] + more;

    return has < (int)s->low[m] || has > (int)s->high[m];
}

static uint32_t change_cost(const struct plan *s, uint32_t p, uint16_t to)
{
    uint16_t from = s->t.owner[p];

    return price(s, p, to) + COST_MOVE * (off(s, from, -1) + off(s, to, 1));
}

/* The only partition less than n from p that is m's; p itself if there are more. */
static uint32_t in_the_way(const struct claim_table *t, uint32_t p, uint16_t m)
{
    uint32_t found = p;

    for (uint32_t d = 1; d < t->n; d++) {
        uint32_t around[2] = {(p + d) & (t->q - 1), (p - d) & (t->q - 1)};

        for (int side = 0; side < 2; side++) {
            if (t->owner[around[side]] != m)
                continue;
            if (found != p)
                return p;
            found = around[side];
        }
    }
    return found;
}

static void find_mend(struct plan *s, uint32_t p, struct mend *best)
{
    struct claim_table *t = &s->t;
    uint16_t at_p = t->owner[p];

    for (uint16_t m = 0; m < t->members; m++) {
        if (s->high[m] == 0 || m == at_p)
            continue;
        uint32_t cost = change_cost(s, p, m), q = in_the_way(t, p, m);

        if (cost >= best->cost)
            continue;
        if (fits(t, p, m)) {
            *best = (struct mend){cost, {p, p}, {m, m}};
            continue;
        }
        if (q == p)
            continue;
        t->owner[p] = m;
        for (uint16_t k = 0; k < t->members; k++) {
            if (s->high[k] == 0 || k == m || !fits(t, q, k))
                continue;
            uint32_t both = cost + change_cost(s, q, k);

            if (both < best->cost)
                *best = (struct mend){both, {p, q}, {m, k}};
        }
        t->owner[p] = at_p;
    }
}

static bool mend(struct plan *s, uint32_t p)
{
    struct mend best = {.cost = UINT32_MAX};
    uint32_t repeats = s->repeats;

    find_mend(s, p, &best);
    if (best.cost == UINT32_MAX)
        return false;
    s->undo_count = 0;
    assign(s, best.p[0], best.to[0]);
    if (best.p[1] != best.p[0])
        assign(s, best.p[1], best.to[1]);
    balance(s);
    if (s->repeats < repeats && s->moved <= s->most && s->undo_count < UNDO_MOST)
        return true;
    undo(s);
    return false;
}

static void mend_all(struct plan *s)
{
    bool any = true;

    for (int pass = 0; pass < MEND_PASSES && any; pass++) {
        any = false;
        for (uint32_t p = 0; p < s->t.q; p++)
            if (!fits(&s->t, p, s->t.owner[p]))
                any |= mend(s, p);
    }
}

/* Begin with what those have who may go on having it. */
static void begin(struct plan *s, const struct ring_view *v)
{
    uint32_t least;

    memset(s->has, 0, sizeof s->has);
    s->moved = s->undo_count = s->repeats = 0;
    for (uint32_t p = 0; p < s->t.q; p++) {
        uint16_t m = v->owner[p];
        bool valid = m < v->member_count && claim_may_own(&v->members[m]);

        s->t.owner[p] = valid ? m : RING_NO_OWNER;
        s->moved += !valid;
        if (valid)
            s->has[m]++;
    }
    least = s->moved;
    for (uint32_t p = 0; p < s->t.q; p++)
        if (s->t.owner[p] != RING_NO_OWNER)
            s->repeats += too_close(&s->t, p, s->t.owner[p]);
    s->repeats /= 2;
    for (uint16_t m = 0; m < s->t.members; m++)
        least += s->has[m] > s->target[m] ? s->has[m] - s->target[m] : 0;
    s->most = least + least * EXTRA_PERCENT / 100;
}

/* Count what is in a table that was made elsewhere. */
static void adopt(struct plan *s)
{
    memset(s->has, 0, sizeof s->has);
    s->moved = s->undo_count = s->repeats = 0;
    for (uint32_t p = 0; p < s->t.q; p++) {
        s->has[s->t.owner[p]]++;
        s->moved += s->t.owner[p] != s->before[p];
        s->repeats += too_close(&s->t, p, s->t.owner[p]);
    }
    s->repeats /= 2;
}

/* What is wrong with a table: repeats, and partitions moved beyond what may. */
static uint32_t wrong_with(const struct plan *s)
{
    return REPEAT_WORTH * s->repeats + (s->moved > s->most ? s->moved - s->most : 0);
}

/* Small steps did not get there: whole stretches have to be owned in another order. The table stays as it is
 * if that is no better. */
static void walk_round(struct plan *s)
{
    uint16_t before[LIMIT_PARTITIONS];
    uint32_t wrong = wrong_with(s);

    if (s->t.n == 1)
        return;
    memcpy(before, s->t.owner, s->t.q * sizeof before[0]);
    claim_walk(&s->t, s->before, s->low, s->high, s->most);
    claim_chain(&s->t, s->before, s->low, s->high, s->most);
    claim_tally(&s->t, s->before, s->low, s->high, s->most);
    claim_chain(&s->t, s->before, s->low, s->high, s->most);
    adopt(s);
    balance(s);
    mend_all(s);
    balance(s);
    if (wrong_with(s) < wrong)
        return;
    memcpy(s->t.owner, before, s->t.q * sizeof before[0]);
    adopt(s);
}

/* The table that follows v->owner, where somebody owns anything: into `owner`. Returns what is wrong with
 * it: repeats, and partitions moved beyond what may. Thorough: with loose bounds, and the walk. */
static uint32_t follow(const struct ring_view *v, bool thorough, uint16_t *owner)
{
    struct plan s;

    ASSERT(claim_targets(v, s.target) == 0);
    claim_bounds(v, thorough, s.low, s.high);
    claim_table_init(&s.t, v, owner);
    s.before = v->owner;
    begin(&s, v);
    give_away(&s, true);
    give_away(&s, false);
    give_the_rest(&s);
    balance(&s);
    /* With no more members than replicas each list has all of them, whatever the table. */
    if (s.t.owning <= v->n)
        return 0;
    mend_all(&s);
    balance(&s); /* should a step have been too long to be taken back */
    if (wrong_with(&s) > 0 && thorough)
        walk_round(&s);
    return wrong_with(&s);
}

/* What would be wrong if one of the members left, whoever it is. Repeats would not stay then: a thorough plan mends
 * them, and moves more for it. */
static uint32_t judge_departures(const struct ring_view *v, const uint16_t *owner)
{
    uint16_t next[LIMIT_PARTITIONS];
    struct ring_view then = *v;
    uint32_t wrong = 0;

    memcpy(then.owner, owner, sizeof owner[0] << v->q_bits);
    for (uint16_t m = 0; m < v->member_count; m++) {
        if (!claim_may_own(&v->members[m]))
            continue;
        then.members[m].going = MEMBER_LEAVES;

        uint32_t left = follow(&then, false, next);

        wrong += left / REPEAT_WORTH * MEND_WORTH + left % REPEAT_WORTH;
        then.members[m].going = MEMBER_STAYS;
    }
    return wrong;
}

/* A founding table. In a small ring it decides how well the first member can leave: of some tables, the one
 * that is best prepared for it. */
static int found(const struct ring_view *v, uint16_t *owner)
{
    uint32_t target[LIMIT_MEMBERS], least = UINT32_MAX;
    uint16_t tried[LIMIT_PARTITIONS];
    struct claim_table t;
    int rc = claim_targets(v, target);

    if (rc != 0)
        return rc;
    claim_table_init(&t, v, tried);
    for (uint32_t lot = 0; lot < LOTS && lot < LOTS_WORK / t.q && least > 0; lot++) {
        claim_table_found(&t, target, lot);

        struct claim_quality quality;
        uint32_t wrong = 0;

        claim_judge(v, tried, &quality);
        if (t.compact && t.owning > t.n)
            wrong =
                judge_departures(v, tried) + REPEAT_WORTH * quality.repeats + quality.zone_repeats;
        if (wrong < least)
            memcpy(owner, tried, t.q * sizeof tried[0]);
        least = wrong < least ? wrong : least;
    }
    claim_even(v, owner);
    return 0;
}

static bool is_owned(const struct ring_view *v)
{
    for (uint32_t p = 0; p < (1u << v->q_bits); p++)
        if (v->owner[p] < v->member_count && claim_may_own(&v->members[v->owner[p]]))
            return true;
    return false;
}

int claim_plan(const struct ring_view *v, uint16_t *owner)
{
    uint16_t other[LIMIT_PARTITIONS];
    uint32_t target[LIMIT_MEMBERS], wrong;
    int rc = claim_targets(v, target);

    if (rc != 0)
        return rc;
    if (!is_owned(v))
        return found(v, owner);
    wrong = follow(v, false, owner);
    if (wrong > 0 && follow(v, true, other) < wrong)
        memcpy(owner, other, sizeof other[0] << v->q_bits);
    claim_even(v, owner);
    return 0;
}

int claim_found(struct ring_view *v)
{
    uint16_t owner[LIMIT_PARTITIONS];
    uint32_t target[LIMIT_MEMBERS];
    int rc = claim_targets(v, target);

    if (rc != 0)
        return rc;
    for (uint32_t p = 0; p < (1u << v->q_bits); p++)
        v->owner[p] = RING_NO_OWNER;
    rc = found(v, owner);
    ASSERT(rc == 0);
    memcpy(v->owner, owner, sizeof owner[0] << v->q_bits);
    return 0;
}
