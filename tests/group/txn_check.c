/* The checker of strict serializability. It goes through the points in their order, and keeps every state of the model
 * that explains the history so far. */
#include "tests/group/txn.h"

#include "base/check.h"
#include "base/hash.h"

#define STATES 4096
#define SLOTS  256 /* for transactions between their first point and their last */

struct state {
    struct txn_model model;
    uint64_t taken[SLOTS / 64]; /* those that have taken effect, by slot */
};

struct generation {
    uint32_t count;
    uint64_t hashes[STATES];
    struct state states[STATES];
};

static struct search {
    struct generation *now, *next;
    struct txn *open[SLOTS];
    bool overflows, in_order;
} search;

static bool is_open_ended(const struct txn *t)
{
    return t->outcome == TXN_PENDING || t->outcome == TXN_UNKNOWN;
}

static bool fits_outcome(const struct txn_point *p)
{
    const struct txn *t = p->txn;

    if (p->effect == TXN_NEVER || p->tick < t->submitted)
        return false;
    if (t->outcome == TXN_ANSWERED)
        return p->tick < t->replied && slice_equal(p->reply, t->reply);
    return is_open_ended(t) && t->writes;
}

static bool is_candidate(const struct txn_point *p)
{
    return p->txn->check.certain != NULL ? p == p->txn->check.certain : fits_outcome(p);
}

static const char *note_certain(const struct txn_point *p)
{
    if (p->txn->check.certain != NULL)
        return "exactly once: it took effect twice";
    p->txn->check.certain = p;
    if (p->txn->outcome == TXN_REFUSED)
        return "refusal: it was reported as not done, but took effect";
    return fits_outcome(p) ? NULL
                           : "exactly once: it took effect, but the client got another reply";
}

/* Must `earlier` not take effect after `later`, which follows it on their connection? */
static bool keeps_order(const struct txn *earlier, const struct txn *later)
{
    bool shares = (earlier->shards & later->shards) != 0;

    if (is_open_ended(earlier))
        return shares && earlier->in_session && later->in_session;
    return shares || earlier->barrier || later->barrier;
}

static bool is_taken(const struct state *s, const struct txn *t)
{
    uint32_t slot = t->check.slot - 1;

    return t->check.slot != 0 && s->taken[slot / 64] >> slot % 64 & 1;
}

static void set_taken(struct state *s, const struct txn *t, bool taken)
{
    uint32_t slot = t->check.slot - 1;

    s->taken[slot / 64] &= ~((uint64_t)1 << slot % 64);
    s->taken[slot / 64] |= (uint64_t)taken << slot % 64;
}

static void open_slot(struct txn *t)
{
    for (uint32_t slot = 0; t->check.slot == 0; slot++) {
        ASSERT(slot < SLOTS);
        if (search.open[slot] != NULL)
            continue;
        search.open[slot] = t;
        t->check.slot = slot + 1;
    }
}

/* Does `earlier` have to come before the point's transaction, and can still come after it? */
static bool is_outstanding(const struct txn *earlier, const struct txn_point *p)
{
    return earlier->check.last != NULL && earlier->check.last > p && keeps_order(earlier, p->txn);
}

static void keep(const struct state *from, const struct txn_point *p)
{
    struct generation *g = search.next;

    if (g->count == STATES) {
        search.overflows = true;
        return;
    }
    struct state *s = &g->states[g->count];

    *s = *from;
    if (p == p->txn->check.last)
        set_taken(s, p->txn, false);
    g->hashes[g->count] = hash64_seed(s, sizeof *s, 0);
    for (uint32_t i = 0; i < g->count; i++)
        if (g->hashes[i] == g->hashes[g->count] && memcmp(&g->states[i], s, sizeof *s) == 0)
            return;
    g->count++;
}

/* Mark the transaction as taken, and the unknown ones that it passes as over. False if it would pass one that has to take
 * effect. */
static bool take_turn(struct state *s, const struct txn_point *p, bool *passes)
{
    for (const struct txn *t = p->txn->previous; t != NULL; t = t->previous) {
        if (!is_outstanding(t, p) || is_taken(s, t))
            continue;
        if (!is_open_ended(t) || t->check.certain != NULL)
            return false;
        set_taken(s, t, true);
        *passes = true;
    }
    set_taken(s, p->txn, true);
    return true;
}

static void advance(const struct state *s, const struct txn_point *p)
{
    const struct txn *t = p->txn;
    bool optional = is_open_ended(t) && t->check.certain == NULL;
    bool may_wait = optional || p != t->check.last || is_taken(s, t), passes = false;
    struct state turn = *s;

    if (!is_taken(s, t) && take_turn(&turn, p, &passes)) {
        uint32_t may = txn_model_may_expire(&s->model, p), expired = 0;

        search.in_order = true;
        do {
            struct state next = turn;

            if (txn_model_run(&next.model, p, expired)) {
                bool same = memcmp(&next.model, &s->model, sizeof s->model) == 0;

                /* A transaction that changes nothing gains nothing by taking effect later. */
                may_wait &= optional || passes || !same || t->writes;
                if (!optional || !same)
                    keep(&next, p);
            }
            expired = (expired - may) & may;
        } while (expired != 0);
    }
    if (may_wait)
        keep(s, p);
}

static const char *visit(const struct txn_point *p)
{
    struct generation *old = search.now;
    struct txn *t = p->txn;

    open_slot(t);
    for (const struct txn *earlier = t->previous; earlier != NULL; earlier = earlier->previous)
        if (is_outstanding(earlier, p))
            open_slot(earlier->check.last->txn);
    search.next->count = 0;
    search.in_order = false;
    for (uint32_t i = 0; i < old->count; i++)
        advance(&old->states[i], p);
    if (search.overflows)
        return "checker: the history has too many explanations";
    if (search.next->count == 0)
        return search.in_order ? "strict serializability: no order explains the reply"
                               : "order within a connection: it was executed out of its turn";
    search.now = search.next;
    search.next = old;
    if (p == t->check.last)
        search.open[t->check.slot - 1] = NULL;
    return NULL;
}

const char *txn_check(struct txn *txns, uint32_t txn_count, const struct txn_point *points,
                      uint32_t point_count, const struct txn **culprit)
{
    static struct generation generations[2];
    const struct txn_point *end = points + point_count;
    const char *failure = NULL;

    search = (struct search){.now = &generations[0], .next = &generations[1]};
    search.now->count = 1;
    search.now->states[0] = (struct state){0};
    for (struct txn *t = txns; t < txns + txn_count; t++)
        memset(&t->check, 0, sizeof t->check);
    for (const struct txn_point *p = points; p < end && failure == NULL; p++) {
        *culprit = p->txn;
        failure = p->effect == TXN_CERTAINLY ? note_certain(p) : NULL;
    }
    for (const struct txn_point *p = points; p < end; p++)
        if (is_candidate(p))
            p->txn->check.last = p;
    for (const struct txn *t = txns; t < txns + txn_count && failure == NULL; t++) {
        *culprit = t;
        if (t->outcome == TXN_ANSWERED && t->kind != TXN_WATCH && t->check.last == NULL)
            failure = "nothing acknowledged is lost: no committed execution gave the reply";
    }
    for (const struct txn_point *p = points; p < end && failure == NULL; p++) {
        *culprit = p->txn;
        failure = is_candidate(p) ? visit(p) : NULL;
    }
    return failure;
}

const struct txn_model *txn_check_last_model(void)
{
    return &search.now->states[0].model;
}
