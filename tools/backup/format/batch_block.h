/* A block of a data file that holds a row batch in place of records (docs/internals/backup-format.md). No I/O.
 *
 *   block   0x00 batch
 *
 * In a file of rows, each row stands for its put. An extent stands for the puts of its chunks.
 * In a file of objects, the keys only number the rows. A plain row holds whole records. A compressed one is an object as a vnode
 * stores it, and stands for the record of its siblings. */
#ifndef CLOCKWISE_TOOLS_BACKUP_FORMAT_BATCH_BLOCK_H
#define CLOCKWISE_TOOLS_BACKUP_FORMAT_BATCH_BLOCK_H

#include "base/row_batch.h"

/* No record begins with this byte. */
enum { BATCH_BLOCK_MARK = 0 };

bool batch_block_has_extents(struct row_batch batch);

/* Decompress each value, and append the records for which the batch stands. 0, -ERR_NOMEM, or another error if it is malformed. */
int batch_block_expand_rows(struct row_batch batch, struct buf *records);
int batch_block_expand_objects(struct row_batch batch, struct buf *records);

#endif
