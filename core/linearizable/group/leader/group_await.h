/* A leader that waits for the disk as a whole. Not for the host.
 *
 * Most misses delay only their request or background step (group_cold.h). But nothing may pass two kinds of work. The leader executes
 * nothing during their fetches, while its worker serves everything else:
 *
 *   its own work         It recovers a shard's locks, reads the deduplication table or serves a waiter. After a miss that work has no
 *                        effect, and the batch ends. The next batch repeats it.
 *   a suspended request  A script or a long request would cost too much to run again. It waits on its own stack. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_AWAIT_H
#define CLOCKWISE_CORE_GROUP_GROUP_AWAIT_H

#include "core/linearizable/group/leader/group_cold.h"

/* The token of these fetches, without its group. */
#define GROUP_FETCH_AWAIT ((uint64_t)1 << 63 | 1)

/* All zero at first. */
struct group_await {
    uint64_t until_ms; /* no batch starts or resumes earlier; the end of the fetch resets it */

    /* For a suspended request. */
    struct data_keyspace direct; /* the batch's callbacks, which return at a miss */
    struct group_reach reach;
    struct data_row_key cursor; /* the key at which that stands */
    bool at_deleted_row;
};

/* Around the leader's own reads through group_rows.h, which stop at their first error. The second returns `rc`, and after -ERR_COLD has
 * called group_await_fetch(). */
void group_await_begin_reads(struct group_batch *b);
int group_await_end_reads(struct group_batch *b, int rc);

/* The leader's own work has missed. Fetch its pages, and execute nothing more until they are there. */
void group_await_fetch(struct group_batch *b);

/* Between these, the reads of the request that the host executes suspend it at a miss, and never return -ERR_COLD. Each call does nothing
 * if it is repeated. */
void group_await_begin_request(struct group_batch *b);
void group_await_end_request(struct group_batch *b);

#endif
