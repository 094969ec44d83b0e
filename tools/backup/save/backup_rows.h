/* The part of `clockwise backup` that copies a linearizable database. */
#ifndef CLOCKWISE_TOOLS_BACKUP_SAVE_BACKUP_ROWS_H
#define CLOCKWISE_TOOLS_BACKUP_SAVE_BACKUP_ROWS_H

#include "tools/backup/cluster/job.h"

/* Add the database's files to job->archive, or with --allow-partial note that it is left out. After false, the reason
 * has been printed. */
bool backup_rows_copy(struct job *job, uint32_t database);

/* Where a shard's log continues its file (core/linearizable/copy/group_archive.h). */
struct backup_mark {
    uint8_t len, bytes[63];
    uint64_t settings_hash;
};

/* backup_rows_copy() for an incremental backup. It fills in a mark for each file. */
bool backup_rows_copy_marked(struct job *job, uint32_t database, struct backup_mark *marks);

/* False if the reply is no mark. */
bool backup_rows_take_mark(const struct reply *reply, struct backup_mark *mark);

/* Call CW.BACKUP CUT on job->node. *out is an error if there is no cut. */
bool backup_rows_cut(struct job *job, uint32_t database, int64_t id, struct reply *out);

/* How many of these records are the heads of keys? */
uint64_t backup_rows_count_heads(struct slice records);

/* archive_write() for a page of rows. It notes which format they need. */
bool backup_rows_write(struct archive_stream *stream, struct slice records);

#endif
