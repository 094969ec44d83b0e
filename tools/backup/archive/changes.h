/* The changes of one database between two recovery points of an archive.
 *
 * A recovery point is written like a backup: a source adds data files to job->archive with archive_write_begin() and its
 * relatives, and need not know where they are kept. Applying the files of the last full copy and of all later points, in
 * order, gives the database. A source adds no file for a part that has not changed. */
#ifndef CLOCKWISE_TOOLS_BACKUP_ARCHIVE_CHANGES_H
#define CLOCKWISE_TOOLS_BACKUP_ARCHIVE_CHANGES_H

#include "tools/backup/cluster/job.h"

struct changes {
    uint64_t archive_id; /* names the source's state: its replication slot, or its index */
    uint32_t database;

    /* What the source needs to go on after the last point that is safely stored. Empty: make a full copy. */
    struct slice position;

    /* Results. */
    struct buf next_position; /* the manifest keeps it, so it is short */
    uint64_t keys;            /* in the whole database */
    bool full;                /* the files are a full copy */
    const char *why_full;     /* for the operator, if there was a position */
    bool is_restoring; /* the database has no contents now, so the chain keeps its earlier ones */
    uint64_t
        began_us; /* it has the writes from before this monotonic time; the source may raise it */
};

#endif
