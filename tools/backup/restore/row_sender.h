/* Turns rows into the steps BATCH, LOAD and EXTEND of core/linearizable/value/data_restore.h.
 *
 * A head or an element whose key is above all earlier ones of its shard joins a row batch, and is compressed unless it is already. Any
 * other row becomes a record. A batch is sent before the records that were added meanwhile, so the changes of each row keep their order.
 *
 * A function that returns false has printed the reason. */
#ifndef CLOCKWISE_TOOLS_BACKUP_RESTORE_ROW_SENDER_H
#define CLOCKWISE_TOOLS_BACKUP_RESTORE_ROW_SENDER_H

#include "core/linearizable/data/data_row.h"
#include "store/runs/packed_plan.h"
#include "tools/backup/restore/request_window.h"

/* Set up the window, `shards` and each token, and leave the rest 0. */
struct row_sender {
    struct request_window window;
    uint32_t shards;
    struct row_target {
        int64_t token, step;

        /* Private. */
        struct buf batch, records; /* not sent yet */
        struct row_batch_writer writer;
        size_t plain_bytes;
        struct data_row_key highest;
    } targets[LIMIT_SHARDS];

    /* Private. */
    bool makes_batches;
    struct packed_history history;
    struct packed_trainer trainer;
    struct buf scratch;
};

/* The keys begin anew. Rows that are not mostly sorted all become records. */
bool row_sender_start_file(struct row_sender *s, bool is_sorted);

bool row_sender_add(struct row_sender *s, uint32_t shard, const struct archive_row *row);

/* Send the rest, and wait for all replies. */
bool row_sender_finish(struct row_sender *s);

/* The tokens and steps stay. */
void row_sender_free(struct row_sender *s);

#endif
