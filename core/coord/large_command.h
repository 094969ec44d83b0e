/* Runs the commands of a large collection, so that a long one does not hold the event loop.
 *
 * A request first runs directly. If it does much work or misses many pages, its result is discarded, and a *job* executes it
 * again on a fiber, in slices. The job works on a copy of the object, and has no effect itself. At its end the request
 * runs once more, and takes the job's result.
 *
 * The key's other writes wait for the job of an update, because its result is valid only for the object that it began with.
 * Short reads do not wait. */
#ifndef CLOCKWISE_CORE_COORD_LARGE_COMMAND_H
#define CLOCKWISE_CORE_COORD_LARGE_COMMAND_H

#include "core/coord/coord_update.h"
#include "core/coord/large.h"
#include "core/update/update.h"

/* The input and the result of a job. */
struct large_command {
    struct slice object, key, request;
    bool is_update;
    struct mergeable_write write; /* a query has only `now_ms` */

    int status; /* as of coord_update_execute() or coord_query_execute() */
    struct coord_update update;
    struct object_write sibling;
};

/* Limit a direct execution. -ERR_COLD: the request is too long to try. */
int large_command_begin(struct update_key *key, struct slice request);

/* Loading c->mine, that function or the execution has failed. This starts a job or a repair if one is needed, and returns the
 * request's error. */
int large_command_fail(struct coord *c, const struct position *pos, const struct update_key *key,
                       struct slice request, int rc);

/* Returns -ERR_COLD while the key has an unfinished update, and otherwise 0. */
int large_command_await_update(struct coord *c, const struct position *pos);

/* The finished job of this request, or NULL. An update passes the ID of its vnode, and has loaded c->mine. A query passes 0. */
struct large_command *large_command_result(struct coord *c, const struct position *pos,
                                           struct slice request, uint64_t vnode);

#endif
