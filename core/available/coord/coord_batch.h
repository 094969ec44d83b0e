/* One quorum write for many keys of a partition: their deletes, or their objects from a backup. It needs PROTOCOL_ROW_BATCHES.
 *
 * The request is a PUT_BATCH. Its value is a batch of core/available/object/object_batch.h, and its key chooses the partition and the
 * quorum rule.
 *
 *   coordinator   COLLECT ──► APPEND ──► WRITE ──► one quorum of put.h, with a MERGE_BATCH for each replica
 *   replica       COLLECT ──► APPEND ──► WRITE ──► MERGED, once it is durable
 *
 *   COLLECT  Finds the restored objects whose keys the vnode lacks. A coordinator verifies each row, before anything is stored.
 *   APPEND   The host writes those objects to the vnode's file, still compressed. Nothing relies on its success.
 *   WRITE    A coordinator applies each write that is still due, as if it had come alone. A replica merges what it still lacks.
 *
 * So replicas only merge, and hints, fallbacks and ring changes work as for one key.
 *
 * A single delete first reads a quorum. A batch of deletes reads afterwards instead: R primaries must acknowledge it, and each says
 * whether a version has survived. If so, or if that primary is not in sync, the reply confirms no key.
 *
 * A batch may leave out any key, such as a large collection or one with another quorum rule. Its sender then writes each key that
 * coord_batch_confirms() denies by itself, also after an error. But after -ERR_UNKNOWN, a batch of deletes may still take effect. */
#ifndef CLOCKWISE_CORE_COORD_COORD_BATCH_H
#define CLOCKWISE_CORE_COORD_COORD_BATCH_H

#include "core/available/coord/coord.h"
#include "core/available/object/object_batch.h"

/* For a batch of a restore. Its append may wait for a flush. */
#define COORD_BATCH_TIMEOUT_MS 10000u

/* A byte for each row, which is not 0 if its write is complete; or nothing. */
static inline struct slice coord_batch_confirmed(const struct coord_reply *reply)
{
    return reply->status == 0 && !(reply->flags & PUT_UNCOVERED) ? reply->context : slice_str("");
}

static inline bool coord_batch_confirms(struct slice confirmed, uint32_t row)
{
    return row < confirmed.len && confirmed.data[row] != 0;
}

#endif
