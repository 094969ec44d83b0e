/* Builds the batches in which a restore deletes and writes the keys of an available database 0, and queues them as CW.RESTORE BATCH
 * (core/available/coord/coord_batch.h). */
#ifndef CLOCKWISE_TOOLS_BACKUP_RESTORE_RESTORE_BATCH_H
#define CLOCKWISE_TOOLS_BACKUP_RESTORE_RESTORE_BATCH_H

#include "core/available/coord/coord_batch.h"
#include "store/runs/packed_plan.h"
#include "tools/backup/cluster/job.h"

/* All zero at first, except for `keys`. */
struct restore_batch {
    uint64_t keys; /* of the whole restore; 0: unknown */
    uint64_t time, sent_time;
    uint8_t q_bits;
    struct buf bytes, object, compressed;
    struct object_batch_writer writer;
    struct packed_history history;
    struct packed_trainer trainer;
};

/* May a batch hold this record? A long collection may become a large one. */
bool restore_batch_suits(const struct archive_object *object);

void restore_batch_begin(struct restore_batch *b, const struct job *job, bool deletes);

static inline uint32_t restore_batch_rows(const struct restore_batch *b)
{
    return b->writer.batch.rows;
}

/* Add a key with the siblings of its record, which a delete lacks. False if it belongs in another batch. If this one is empty, it
 * fits in none. */
bool restore_batch_add(struct restore_batch *b, struct slice key, struct slice siblings);

/* End a batch that has rows, and queue it. *rows reads them until the next begin. False without memory. */
bool restore_batch_send(struct restore_batch *b, struct pipeline *node, struct row_batch *rows);

void restore_batch_free(struct restore_batch *b);

#endif
