/* A leader pauses its clients' writes while a backup or a split is far behind them. Other requests go on, because the pages of
 * the copy are among them. Writes run between two pauses, so no copy can stop them. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_BACKPRESSURE_H
#define CLOCKWISE_CORE_GROUP_GROUP_BACKPRESSURE_H

#include "core/linearizable/group/group_batch.h"

/* A pause lasts for at most this share of request_timeout. Writes then run for the same share of that. */
#define GROUP_BACKPRESSURE_SHARE   8
#define GROUP_BACKPRESSURE_MOST_MS 250

static inline void group_backpressure_begin(struct group_replica *r)
{
    uint64_t pause_ms = group_min(r->set->options.timeout_ms / GROUP_BACKPRESSURE_SHARE,
                                  GROUP_BACKPRESSURE_MOST_MS);

    if (r->set->now_ms > r->paused_until_ms + pause_ms / GROUP_BACKPRESSURE_SHARE)
        r->paused_until_ms = r->set->now_ms + pause_ms;
}

static inline void group_backpressure_end(struct group_replica *r)
{
    r->paused_until_ms = group_min(r->paused_until_ms, r->set->now_ms);
}

/* Must the first of a session's requests wait? */
static inline bool group_backpressure_holds(const struct group_replica *r, struct slice items)
{
    return r->set->now_ms < r->paused_until_ms && items.len > 0 && items.data[0] & GROUP_WRITE;
}

/* When one of the waiting sessions may run. */
static inline uint64_t group_backpressure_due_ms(const struct group_replica *r)
{
    for (const struct group_session *s = r->lead->first_waiting; s != NULL; s = s->next_waiting)
        if (!group_backpressure_holds(r, group_bytes(&s->items)))
            return 0;
    return r->lead->first_waiting != NULL ? r->paused_until_ms : GROUP_NEVER;
}

/* Take the first session that may run out of the queue, or return NULL. The others keep their places. */
static inline struct group_session *group_backpressure_next_session(const struct group_replica *r)
{
    struct group_lead *l = r->lead;
    struct group_session *session = l->first_waiting, *previous = NULL;

    while (session != NULL && group_backpressure_holds(r, group_bytes(&session->items))) {
        previous = session;
        session = session->next_waiting;
    }
    if (session == NULL)
        return NULL;
    ASSERT(session->waiting);
    *(previous != NULL ? &previous->next_waiting : &l->first_waiting) = session->next_waiting;
    if (session == l->last_waiting)
        l->last_waiting = previous;
    session->waiting = false;
    return session;
}

#endif
