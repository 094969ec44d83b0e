/* The leader's side of `clockwise compact`. It deletes the rows that still hold deleted values, so that a replica can then erase them
 * from its files: the change stream, the garbage, and the logged replies of idle sessions. The sweep does that work
 * (core/linearizable/group/leader/group_sweep.c), and the tool repeats this request until it has ended:
 *
 *   cw.compact revision    for the values that were deleted up to this revision, or with -1 up to now
 *
 * The reply is the revision for the next request, the number of shards, and an index. The index is 0 until the work has ended.
 * Then it names the entry that a replica must have applied. A new leader starts again. */
#ifndef CLOCKWISE_CORE_COPY_GROUP_ERASURE_H
#define CLOCKWISE_CORE_COPY_GROUP_ERASURE_H

#include "core/linearizable/group/set/group_set_impl.h"

/* As the `command` of struct group_hooks. */
bool group_erasure_run(struct group_batch *b, struct data_txn *txn, uint32_t argc,
                       const struct slice *argv, struct resp_out *reply);

#endif
