/* A leader's index of the clients that wait for keys. It is only in memory. Each key has a queue, oldest
 * waiter first. A key that has changed is ready until each of its waiters has been looked at. A pattern
 * of the change stream counts as a key, and so does a row of a lock. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_WAITERS_H
#define CLOCKWISE_CORE_GROUP_GROUP_WAITERS_H

#include "core/linearizable/data/data_wait.h"
#include "core/linearizable/group/group_patterns.h"

struct group_session;
struct group_wait_key;

/* A waiter's place in the queue of one key. */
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

struct group_wait_key {
    struct hash128 id;
    struct group_wait_key *next_in_bucket, *next_ready;
    struct group_wait_link *first, *last;
    struct group_wait_link *cursor; /* the next to look at while the key is ready */
    uint32_t needed_by;             /* links of waiters with `needs_keys` */
    bool ready;
    struct group_pattern *pattern; /* that it stands for, or NULL */
};

/* All zero is empty. */
struct group_waiters {
    struct group_wait_key **buckets;
    struct group_wait_key *first_ready, *last_ready;
    uint32_t links;
    uint64_t epoch; /* of the last effects that it has seen */
    struct group_patterns patterns;
    size_t request_bytes; /* of the watchers */
};

/* Add a copy of *fields and its request for `ids` and `patterns`, as struct data_wait has them. NULL without memory. */
struct group_waiter *group_waiters_add(struct group_waiters *all, const struct group_waiter *fields,
                                       struct slice ids, struct slice patterns);
void group_waiters_remove(struct group_waiters *all, struct group_waiter *waiter);

/* All waiters must have been removed. */
void group_waiters_free(struct group_waiters *all);

/* Make a waiter's keys ready. */
void group_waiters_recheck(struct group_waiters *all, const struct group_waiter *waiter);

/* Have the command of every waiter executed again, whether its keys exist or not. */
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

/* The key that became ready first, or NULL. */
struct group_wait_key *group_waiters_ready(struct group_waiters *all);

/* The next waiter that a ready key of this type may serve. After NULL the key is no longer ready. */
struct group_waiter *group_waiters_next(struct group_wait_key *key, enum data_type type);

#endif
