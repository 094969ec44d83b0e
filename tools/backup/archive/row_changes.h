/* The changes of a linearizable database for a recovery point (docs/internals/log-archiving.md). */
#ifndef CLOCKWISE_TOOLS_BACKUP_ARCHIVE_ROW_CHANGES_H
#define CLOCKWISE_TOOLS_BACKUP_ARCHIVE_ROW_CHANGES_H

#include "tools/backup/archive/changes.h"

/* Add a file of ARCHIVE_ROWS for each shard that has changed, or a full copy as backup_rows_copy() does. A file has
 * the shard's revision, seed and number of keys as of this point. The number of shards changes only with a full copy.
 * After false, the reason has been printed, and changes->position is still good for another attempt. */
bool row_changes_copy(struct job *job, struct changes *changes);

/* Free a replication slot that no chain needs. If that fails, the slot holds the log only up to its bound. */
void row_changes_release(struct job *job, uint32_t database, uint64_t archive_id);

#endif
