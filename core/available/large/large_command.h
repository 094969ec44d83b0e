/* Runs the commands of a large collection, so that a long one does not hold the event loop.
 *
 * A request first runs directly. If it does much work or misses many pages, its result is discarded, and a *job* executes it
 * again on a fiber, in slices. The job works on a copy of the object, and has no effect itself. At its end the request
 * runs once more, and takes the job's result.
 *
 * The key's other writes wait for the job of an update, because its result is valid only for the object that it began with.
 * Short reads do not wait. */
#ifndef CLOCKWISE_CORE_LARGE_LARGE_COMMAND_H
#define CLOCKWISE_CORE_LARGE_LARGE_COMMAND_H

#include "core/available/large/large.h"
#include "core/available/update/update.h"

/* The input and the result of a job. */
struct large_command {
    struct slice object, key, request;
    bool is_update;
    struct mergeable_write write; /* a query has only `now_ms` */

    int status; /* 0, an error, or what large_hooks.update has returned */
    struct resp_out reply;
    struct buf value; /* of the sibling */
    struct object_write sibling;
    bool needs_primary; /* as in struct update_key */
};

/* Run a short request that only reads, on any object whose pages this vnode happens to have in memory. It starts
 * no job. After false, the reply is void. `o` must not borrow from the host. */
bool large_command_try(struct large *l, const struct position *pos, const struct object *o,
                       struct slice request, uint64_t now_ms, struct resp_out *reply);

/* Run a request that only reads, directly or by starting a job. It invalidates `own`. */
int large_command_query(struct large *l, const struct position *pos, struct object *own,
                        const struct msg_QUERY *m, struct resp_out *reply);

/* Limit the direct execution of an update. It fails if the request is too long to try. */
int large_command_begin(struct update_key *key, struct slice request);

/* Loading the state, that function or the execution has failed. This starts a job or a repair if one is needed, and returns the
 * request's error or wait_reason. */
int large_command_fail(struct large *l, const struct position *pos, const struct object *own,
                       const struct update_key *key, struct slice request, int rc);

/* Returns WAIT_LONG_UPDATE while the key has an unfinished update, and otherwise 0. */
int large_command_await_update(struct large *l, const struct position *pos);

/* The finished job of this request, or NULL. An update passes the stored object and the ID of its vnode, and a query NULL and 0. */
struct large_command *large_command_result(struct large *l, const struct position *pos,
                                           struct slice request, const struct object *own,
                                           uint64_t vnode);

#endif
