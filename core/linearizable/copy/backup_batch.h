/* The records for which a row batch of a backup stands (group_copy.h). Each row is a put, and an extent is the puts of its chunks. Pure. */
#ifndef CLOCKWISE_CORE_COPY_BACKUP_BATCH_H
#define CLOCKWISE_CORE_COPY_BACKUP_BATCH_H

#include "base/row_batch.h"

bool backup_batch_has_extents(struct row_batch batch);

/* Decompress and verify each value, and append the records. 0, -ERR_NOMEM, -ERR_CORRUPT or -ERR_FORMAT. */
int backup_batch_expand(struct row_batch batch, struct buf *records);

#endif
