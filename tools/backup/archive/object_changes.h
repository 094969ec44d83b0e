/* The changes of an available database 0 since the last recovery point. See docs/internals/backup-changes.md.
 *
 * The nodes say where they have written. The tool reads those keys by the rules of a backup (key_scan.h), and compares them
 * with a local index of what the archive holds (key_index.h). The position names a version of that index. */
#ifndef CLOCKWISE_TOOLS_BACKUP_ARCHIVE_OBJECT_CHANGES_H
#define CLOCKWISE_TOOLS_BACKUP_ARCHIVE_OBJECT_CHANGES_H

#include "tools/backup/archive/changes.h"

typedef bool object_records_fn(void *arg, struct slice records);

/* Reads the archive, so that a lost index can be rebuilt without another full copy. */
struct object_history {
    /* Pass each block of the files of objects to `each`: those of the last full copy, and then those of each later point, up
     * to the point of changes->position. Returns false if `each` did, or after printing why it has failed. */
    bool (*replay)(void *source, object_records_fn *each, void *arg);
    void *source;
};

/* Add the files of one point to job->archive. job->started_ms must be the node's time at the start of this point.
 * No state is kept in memory between calls, and a point that is not
 * stored needs no rollback. After false, the reason has been printed.
 *
 * The index is a folder in $CACHE_DIRECTORY, $XDG_CACHE_HOME/clockwise, ~/.cache/clockwise or $TMPDIR/clockwise-UID: the first
 * that can be written. */
bool object_changes_write(struct job *job, struct changes *changes,
                          const struct object_history *history);

/* Delete an index that no chain needs. */
void object_changes_release(struct job *job, uint64_t archive_id);

#endif
