/* `clockwise backup --data-dir`: copies the files of a stopped node, or a superseded copy, with the readers of
 * store/offline/. A function that returns false has printed the reason. */
#ifndef CLOCKWISE_TOOLS_BACKUP_SAVE_DATA_DIR_H
#define CLOCKWISE_TOOLS_BACKUP_SAVE_DATA_DIR_H

#include "tools/backup/cluster/job.h"
#include "tools/lib_data_dir.h"

/* Lock dir->path, and set the job's properties of the cluster. Close it in either case. */
bool data_dir_begin(struct job *job, struct data_dir *dir);

/* Write all data files of job->archive, and record what they lack. */
bool data_dir_copy(struct job *job, const struct data_dir *dir);

/* data_dir_rows.c: the same for one linearizable database. */
bool data_dir_copy_rows(struct job *job, const struct data_dir *dir, uint32_t database);

#endif
