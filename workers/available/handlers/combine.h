/* Unions, intersections and differences in the available database, if the members of a key are in pages on its replicas. Pure, but
 * it allocates.
 *
 * The client's worker copies the keys one after another, and then runs the command on the copies. The result of an intersection lies
 * within its smallest key, and that of a difference within its first. That key is the *outer* one, as in a nested-loop
 * join: a larger key is only asked which of the outer members it has.
 *
 * A *step* is the work between two queries, or after the last one. A long step runs on a fiber, and pauses about every millisecond. */
#ifndef CLOCKWISE_WORKERS_COMBINE_H
#define CLOCKWISE_WORKERS_COMBINE_H

#include "base/resp_reply.h"
#include "core/available/object/object.h"

/* The members that one read of several keys may copy. Their bytes are bounded by LIMIT_DATA_READ. */
#define COMBINE_MEMBERS (16 * (uint64_t)LIMIT_MERGEABLE_CELLS)

struct combine;

/* All of it is borrowed until combine_close(). */
struct combine_setup {
    struct slice request;
    struct slice first_key;
    uint32_t key_flags;   /* of the command */
    uint32_t keys;        /* that it names */
    struct slice objects; /* those that the quorum reads have found, one after another */
    struct object *scratch;
    uint64_t now_ms;
};

/* A read-only data request for a replica of the object. */
struct combine_query {
    struct slice key, object, request;
};

/* The functions return -ERR_LIMIT beyond the bounds, -ERR_NOMEM or -ERR_CORRUPT. The caller closes *out, also after a failure. */
int combine_open(const struct combine_setup *setup, struct combine **out);
void combine_close(struct combine *c);

enum combine_outcome { COMBINE_DONE, COMBINE_ASKS, COMBINE_PAUSED };

/* Begin a step with the reply to the last query, which is empty at first, or resume it. Both return an outcome or an error. */
int combine_step(struct combine *c, struct slice reply);
int combine_resume(struct combine *c);

/* After COMBINE_ASKS. */
struct combine_query combine_query(const struct combine *c);

/* The memory of the copies so far. */
size_t combine_bytes(const struct combine *c);

/* After COMBINE_DONE. The caller frees it. */
struct resp_out combine_take_reply(struct combine *c);

#endif
