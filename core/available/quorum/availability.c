/* Which partitions can get their quorums: see availability.h. */
#include "core/available/quorum/availability.h"

#include "base/number.h"

struct request_model {
    const struct quorum_rule *rule;
    availability_serves_fn *serves;
    void *arg;
    uint16_t self;
    uint32_t partition;
    const struct ring_walk *walk;
    const struct ring_walk *other; /* the second list of a write during a ring change, or NULL */
    bool write;
};

static bool is_among(const struct ring_walk *walk, unsigned count, uint16_t member)
{
    for (unsigned i = 0; i < count; i++)
        if (walk->member[i] == member)
            return true;
    return false;
}

static bool answers(const struct request_model *r, uint16_t member)
{
    return r->serves(r->arg, member, r->partition, r->write);
}

/* Members outside the first n of `list` that can stand in for them. This node can always coordinate
 * as a fallback, also if it is not on the walk. */
static unsigned count_fallbacks(const struct request_model *r, const struct ring_walk *list,
                                unsigned n)
{
    unsigned count = 0;
    bool self_seen = is_among(r->walk, r->walk->count, r->self) || is_among(list, n, r->self);

    for (unsigned i = 0; i < r->walk->count; i++)
        count += !is_among(list, n, r->walk->member[i]) && answers(r, r->walk->member[i]);
    for (unsigned i = 0; r->other != NULL && i < min_u64(r->rule->n, r->other->count); i++) {
        uint16_t member = r->other->member[i];

        self_seen |= member == r->self;
        count += !is_among(list, n, member) && !is_among(r->walk, r->walk->count, member) &&
                 answers(r, member);
    }
    return count + (!self_seen && answers(r, r->self));
}

static bool has_quorum(const struct request_model *r, const struct ring_walk *list)
{
    const struct quorum_rule *rule = r->rule;
    unsigned n = (unsigned)min_u64(rule->n, list->count), primaries = 0;
    unsigned copies = (unsigned)min_u64(r->write ? max_u64(rule->w, rule->dw) : rule->r, n);

    for (unsigned i = 0; i < n; i++)
        primaries += answers(r, list->member[i]);
    if (n == 0 || primaries < min_u64(r->write ? rule->pw : rule->pr, n))
        return false;
    if (copies == 0)
        copies = 1;
    return primaries >= copies ||
           (rule->sloppy && primaries + count_fallbacks(r, list, n) >= copies);
}

struct availability availability_count(const struct ring_view *view, const struct ring_index *index,
                                       const struct quorum_rule *rule,
                                       availability_serves_fn *serves, void *arg)
{
    struct availability result = {0};

    for (uint32_t p = 0; p < index->partitions; p++) {
        struct request_model r = {.rule = rule,
                                  .serves = serves,
                                  .arg = arg,
                                  .self = view->self,
                                  .partition = p,
                                  .walk = &index->walk[p]};
        bool readable = has_quorum(&r, r.walk);

        r.write = true;
        r.other = index->other[p].count > 0 ? &index->other[p] : NULL;
        bool needs_both = r.other != NULL && view->phase[p] != RING_MOVING;
        bool writable = has_quorum(&r, r.walk) && (!needs_both || has_quorum(&r, r.other));

        result.unreadable += !readable;
        result.unwritable += !writable;
        result.unavailable += !readable || !writable;
        result.without_quorum[p / 8] |= (uint8_t)((!readable || !writable) << p % 8);
    }
    return result;
}
