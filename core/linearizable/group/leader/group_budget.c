/* The leaders of a worker share one budget for what they have executed and not finished: rows that are not applied, and
 * replies that wait for a commit. A leader that finds no room executes only reads, up to its floor.
 *
 * A database that is stuck must not stop the others, so one leader counts with at most half of the budget. Two that are
 * stuck must not stop small requests, so a floor is always open to each. Beyond their floors, the leaders wait in the order
 * of their arrival. So they do not all hold a large value at once, and none starves. A batch that has started may exceed the
 * budget, or a larger request would never run. A short request such as COPY shows its size only while it runs, and joins the
 * queue then. */
#include "core/linearizable/group/leader/group_batch.h"

#define FLOOR_SHARE 32

static size_t floor_bytes(const struct group_set *s)
{
    return s->options.budget_bytes / FLOOR_SHARE;
}

static size_t most_bytes(const struct group_set *s)
{
    return s->options.budget_bytes / 2;
}

/* A request takes this much before it counts as large. */
static size_t small_bytes(const struct group_set *s)
{
    return group_max(floor_bytes(s), s->options.large_bytes / 2);
}

static size_t used_bytes(const struct group_replica *r)
{
    return r->rows.bytes + (r->lead != NULL ? r->lead->held_bytes : 0);
}

static bool has_room(const struct group_set *s)
{
    return s->budget.used < s->options.budget_bytes;
}

static void wake_first(struct group_set *s)
{
    if (s->budget.first != NULL && has_room(s))
        group_replica_touch(s->budget.first);
}

static void count(struct group_replica *r, size_t bytes)
{
    struct group_set *s = r->set;
    size_t before = r->share.counted;

    ASSERT(before <= s->budget.used);
    r->share.counted = group_min(bytes, most_bytes(s));
    s->budget.used += r->share.counted - before;
    if (r->share.counted < before)
        wake_first(s);
}

void group_budget_count(struct group_replica *r)
{
    count(r, used_bytes(r));
}

void group_budget_leave(struct group_replica *r)
{
    struct group_replica **link = &r->set->budget.first;

    if (!r->share.queued)
        return;
    while (*link != r) {
        ASSERT(*link != NULL);
        link = &(*link)->share.next;
    }
    *link = r->share.next;
    r->share.next = NULL;
    r->share.queued = false;
    wake_first(r->set);
}

static void join_queue(struct group_replica *r)
{
    struct group_replica **link = &r->set->budget.first;

    ASSERT(!r->share.queued && r->share.next == NULL);
    while (*link != NULL)
        link = &(*link)->share.next;
    *link = r;
    r->share.queued = true;
}

/* The longest request with which a waiting session begins. */
static size_t longest_request(const struct group_lead *l)
{
    size_t longest = 0;

    for (const struct group_session *s = l->first_waiting; s != NULL; s = s->next_waiting) {
        struct slice items = group_bytes(&s->items);
        struct group_item request;

        if (group_msg_take_item(&items, &request))
            longest = group_max(longest, request.bytes.len);
    }
    return longest;
}

static bool is_next(const struct group_replica *r)
{
    const struct group_set *s = r->set;

    return has_room(s) && (s->budget.first == NULL || s->budget.first == r);
}

static bool admits(const struct group_replica *r, size_t request_bytes)
{
    return used_bytes(r) + request_bytes <= floor_bytes(r->set) || is_next(r);
}

bool group_budget_exceeded(const struct group_replica *r)
{
    return used_bytes(r) >= most_bytes(r->set);
}

bool group_budget_admits_reads(const struct group_replica *r)
{
    return r->lead->held_bytes <= floor_bytes(r->set);
}

bool group_budget_is_holder(const struct group_replica *r)
{
    return r->share.counted > floor_bytes(r->set) || r == r->set->grower;
}

bool group_budget_waits(const struct group_replica *r)
{
    return r->share.queued &&
           !(group_batch_is_open(r) ? is_next(r) : admits(r, longest_request(r->lead)));
}

bool group_budget_take(struct group_replica *r)
{
    size_t longest = longest_request(r->lead);

    ASSERT(!group_budget_exceeded(r));
    if (!admits(r, longest)) {
        if (!r->share.queued)
            join_queue(r);
        return false;
    }
    r->share.request_bytes = group_max(longest, floor_bytes(r->set));
    r->share.admitted_large = longest > small_bytes(r->set);
    count(r, used_bytes(r) + longest);
    group_budget_leave(r);
    return true;
}

bool group_budget_resume(struct group_replica *r, size_t bytes)
{
    if (bytes <= small_bytes(r->set) && !r->share.queued)
        return true;
    /* The holders of the budget may be waiting for the grower. */
    if (!r->share.admitted_large && r != r->set->grower) {
        /* Suspended requests that counted could wait for each other. */
        count(r, 0);
        if (!is_next(r)) {
            if (!r->share.queued)
                join_queue(r);
            return false;
        }
    }
    /* Its final size is unknown. */
    r->share.admitted_large = true;
    count(r, most_bytes(r->set));
    group_budget_leave(r);
    return true;
}
