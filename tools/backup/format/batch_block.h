/* A block of a data file that holds a row batch in place of records (docs/internals/backup-format.md). No I/O.
 *
 *   block   0x00 batch
 *
 * core/linearizable/copy/backup_batch.h reads the batches of a file of rows.
 * In a file of objects, a key is the row's number(4, big-endian) and an enum batch_block_kind(1). */
#ifndef CLOCKWISE_TOOLS_BACKUP_FORMAT_BATCH_BLOCK_H
#define CLOCKWISE_TOOLS_BACKUP_FORMAT_BATCH_BLOCK_H

#include "base/row_batch.h"

/* No record begins with this byte. */
enum { BATCH_BLOCK_MARK = 0 };

enum batch_block_kind {
    BATCH_BLOCK_RECORDS = 1,
    BATCH_BLOCK_OBJECT = 2, /* as a vnode stores it; it stands for the record of its siblings */
};

/* Add a row to the batch for a file of objects. */
void batch_block_add(struct row_batch_writer *w, enum batch_block_kind kind,
                     const struct stored_value *value);

/* Builds the dictionaries of one file from its own rows. */
struct batch_block_recoder;

/* Append a batch to `out`. A node's dictionary may hold the text of deleted values, so the values that use one are
 * compressed again. *recoder is NULL at first, and the caller frees it. 0, -ERR_NOMEM, or another error if the batch is damaged. */
int batch_block_recode(struct batch_block_recoder **recoder, struct slice batch, struct buf *out);

/* Decompress each value, and append the records for which the batch stands. 0, -ERR_NOMEM, or another error if it is malformed. */
int batch_block_expand_objects(struct row_batch batch, struct buf *records);

#endif
