/* A leader's index of the clients that wait for keys. It is only in memory. A pattern of the change stream
 * counts as a key, and so does a row of a lock.
 *
 * A key has one queue for each condition that its waiters have, oldest waiter first. Waiters of different queues
 * never compete for an element, so the order among queues does not matter. A change takes two steps:
 *
 *   1. The key is ready. The leader reads it once, and the queues whose condition may hold become ready.
 *   2. A queue is ready until its condition no longer holds, or each of its waiters has been looked at.
 *
 * One structure serves for both, because a key is also the queue of the waiters without a condition. */
#ifndef CLOCKWISE_CORE_WAITERS_GROUP_WAITERS_H
#define CLOCKWISE_CORE_WAITERS_GROUP_WAITERS_H

#include "base/hashmap.h"
#include "core/linearizable/data/data_wait.h"
#include "core/linearizable/waiters/group_patterns.h"

struct group_session;
struct group_wait_key;

/* A waiter's place in the queue for one key. */
struct group_wait_link {
    struct group_waiter *waiter;
    struct group_wait_key *key;
    struct group_wait_link *previous, *next;
};

struct group_waiter {
    struct group_session *session;
    uint64_t number;
    uint64_t index, serial; /* its place among all waiters, which survives a failover */
    enum data_type type;
    bool needs_keys;
    uint32_t link_count;
    struct slice request; /* only a watcher has these (group_watch.c) */
    uint64_t since, mark;
    struct group_wait_link links[];
};

enum group_wait_kind {
    GROUP_WAIT_TYPE,  /* the key has the type in condition.low */
    GROUP_WAIT_GROUP, /* the stream may have something for a consumer group, or an error */
    GROUP_WAIT_ENTRY, /* the stream has an entry after the ID in the condition */
    GROUP_WAIT_ANY    /* no condition: this is the key itself */
};

struct group_wait_queues {
    struct group_wait_key *first, *last;
};

struct group_wait_key {
    struct hashmap_node node;
    struct hash128 id;
    struct group_wait_key *next_ready;
    struct group_wait_link *first, *last;
    struct group_wait_link *cursor; /* the next to look at while it is ready */
    bool ready;
    enum group_wait_kind kind;

    /* A queue with a condition. */
    struct hash128 condition;
    struct group_wait_key *parent, *previous, *next;

    /* A key. Its queues of GROUP_WAIT_ENTRY are sorted by their condition. */
    struct group_wait_queues queues[GROUP_WAIT_ANY];
    bool changed;                  /* its queues have yet to be made ready */
    struct hash128 version;        /* of the view with which that was last done, or zero */
    struct group_pattern *pattern; /* that it stands for, or NULL */
};

/* What conditions need to know of a key. */
struct group_wait_view {
    bool loading;          /* a restore runs, so every command fails */
    enum data_type type;   /* the rest is zero unless it is DATA_STREAM */
    struct hash128 newest; /* the ID of the last entry, as in a condition */
    struct hash128
        version; /* changes with each new entry, destroyed group or replacement of the stream */
};

/* What a waiter waits for, as struct data_wait has it. Only streams have conditions. */
struct group_wait_for {
    struct slice ids, conditions, patterns;
};

static inline struct group_wait_key *group_wait_key_of(struct group_wait_key *queue)
{
    return queue->parent != NULL ? queue->parent : queue;
}

/* All zero is empty. */
struct group_waiters {
    struct hashmap keys;
    struct group_wait_key *first_ready, *last_ready;
    uint32_t links;
    uint64_t epoch; /* of the last effects that it has seen */
    struct group_patterns patterns;
    size_t request_bytes; /* of the watchers */
};

/* Add a copy of *fields and its request. NULL without memory. */
struct group_waiter *group_waiters_add(struct group_waiters *all, const struct group_waiter *fields,
                                       const struct group_wait_for *what);
void group_waiters_remove(struct group_waiters *all, struct group_waiter *waiter);

/* All waiters must have been removed. */
void group_waiters_free(struct group_waiters *all);

/* Make a waiter's queues ready. */
void group_waiters_recheck(struct group_waiters *all, const struct group_waiter *waiter);

/* Make all keys ready. */
void group_waiters_recheck_all(struct group_waiters *all);

/* Make the keys ready that these effects change, except `serving`, which may be NULL. */
void group_waiters_note(struct group_waiters *all, struct slice effects,
                        const struct group_wait_key *serving);

/* The same for about the first `bytes` of the effects. Returns the rest. */
struct slice group_waiters_note_some(struct group_waiters *all, struct slice effects, size_t bytes,
                                     const struct group_wait_key *serving);

/* Make the patterns ready that match a key of these changes (data_change.h), or all patterns. */
void group_waiters_note_changes(struct group_waiters *all, struct slice changes);
void group_waiters_recheck_patterns(struct group_waiters *all);

/* The key or queue whose turn it is, or NULL. */
struct group_wait_key *group_waiters_ready(struct group_waiters *all);

/* Does the next call of group_waiters_next() use its view? */
bool group_waiters_need_view(const struct group_wait_key *key);

/* Take one step with what group_waiters_ready() has returned. Returns a waiter to execute, or NULL. */
struct group_waiter *group_waiters_next(struct group_waiters *all, struct group_wait_key *key,
                                        const struct group_wait_view *view);

#endif
