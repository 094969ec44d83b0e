/* The part of `clockwise backup` that copies a linearizable database. */
#ifndef CLOCKWISE_TOOLS_BACKUP_BACKUP_ROWS_H
#define CLOCKWISE_TOOLS_BACKUP_BACKUP_ROWS_H

#include "tools/backup/job.h"

/* Add the database's files to job->archive, or with --allow-partial note that it is left out. After false, the reason
 * has been printed. */
bool backup_rows_copy(struct job *job, uint32_t database);

/* How many of these records are the heads of keys? */
uint64_t backup_rows_count_heads(struct slice records);

/* archive_write() for a page of rows. It notes which format they need. */
bool backup_rows_write(struct archive_stream *stream, struct slice records);

#endif
