/* Runs Redis's commands on the mergeable values of the available database. The commands are those of
 * core/linearizable/data and core/linearizable/collection. Pure, but it allocates. */
#ifndef CLOCKWISE_CORE_UPDATE_UPDATE_H
#define CLOCKWISE_CORE_UPDATE_UPDATE_H

#include "base/resp_reply.h"
#include "core/available/object/mergeable.h"

/* The work of finding, changing or removing a member of a paged state. A byte that is read counts as 1. */
#define UPDATE_ACCESS_WORK 4096
#define UPDATE_SLICE_WORK  ((size_t)128 * UPDATE_ACCESS_WORK) /* between two pauses */

/* A request carries EVAL, EVALSHA or FCALL as a command of three words: this one, then `rules` and `command` of struct update_script. */
#define UPDATE_SCRIPT "lua"

/* One script of an update. Its commands run in the update's transaction, so an execution that is discarded has no effect. */
struct update_script {
    struct data_txn *txn;
    struct slice key;
    struct slice rules;   /* the caller's ACL rules */
    struct slice command; /* as data_request_add_command() encodes it */
    struct resp_out *reply;
    bool in_batch;    /* after a failure, its sender repeats it in a smaller batch */
    uint64_t used_us; /* set by run_script */
};

/* Let the event loop run. With `waits`, the script has nothing to do for a moment. If the execution cannot pause, the transaction
 * fails, and the coordinator starts over in one that can. Returns false after a failure. */
bool update_script_yield(const struct update_script *script, bool waits);

struct update_key {
    struct slice name;
    struct mergeable state;
    uint64_t (*now_ns)(void); /* to time each request of a DATA_REQUEST_BATCH; may be NULL */

    /* A request on this key alone calls it between its steps, and fails with its error. It may do other things meanwhile, as
     * long as the state's pages stay. May be NULL. */
    int (*pause)(struct update_key *key);
    void *pause_arg;
    uint64_t work;  /* so far, if `pause` is set */
    bool is_random; /* a command has drawn members */

    /* A command removes something, or has not found the TTL that it is to change. A removal undoes only the writes that the state has
     * seen, and the copy of a fallback may be old or have begun empty. */
    bool needs_primary;

    /* Write the script's reply, or fail its transaction. False: no interpreter is free yet. Both are NULL without scripts. */
    bool (*run_script)(void *arg, struct update_script *script);
    void *script_arg;
    int (*yield)(struct update_key *key, bool waits); /* as `pause`, whatever the work so far */

    /* Private. All zero at first. */
    struct update_window *window; /* members that have been read by rank */
};

/* Execute a request of core/linearizable/data/data_request.h on some keys, and write its reply. `reply` must be empty.
 * The keys must be sorted by update_compare_keys(). With `may_write`, their states must have a `write`.
 *
 * Returns 0, or a failure. The reply is then an error, and the states must not be stored. -ERR_COLD: run it
 * again on fresh states, when the pages that it has missed are in memory. */
int update_execute(struct update_key *keys, uint32_t count, struct slice request, bool may_write,
                   uint64_t now_ms, uint64_t seed, struct resp_out *reply);

/* Members of a set or sorted set that were read elsewhere. */
struct update_copy {
    struct slice name;
    enum mergeable_type type;
    uint64_t size; /* of the key */
    struct item *items;
    uint64_t count; /* below `size` only if the command just looks members up in this key */
    bool is_sorted; /* private */
};

struct update_copies {
    struct update_copy *copies;
    uint32_t count;

    /* The command calls it with the work since the last call, and ends after an error. */
    int (*pause)(void *arg, uint64_t work);
    void *pause_arg;
};

/* Execute a union, intersection or difference. A key without a copy is absent. It reorders the copies and their items. */
void update_execute_copies(const struct update_copies *all, struct slice request, uint64_t now_ms,
                           struct resp_out *reply);

/* Does the request hold several commands of a pipeline? */
bool update_is_batch(struct slice request);

/* For qsort(). */
int update_compare_keys(const void *a, const void *b);

/* Replace the reply by the error for a state that has reached a limit: -ERR_LIMIT or -ERR_AGAIN, as
 * object_mergeable_store() returns them. */
void update_reply_too_large(const struct mergeable *s, struct resp_out *reply, int error);

/* Should the caller time this request on an object of so many bytes? It then adds the result to the reply with the second function. */
bool update_wants_time(struct slice request, size_t object_bytes);
void update_reply_time(struct slice request, uint64_t ns, struct resp_out *reply);

#endif
