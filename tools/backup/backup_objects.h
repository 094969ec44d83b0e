/* The part of `clockwise backup` that writes the files of an available database 0. */
#ifndef CLOCKWISE_TOOLS_BACKUP_BACKUP_OBJECTS_H
#define CLOCKWISE_TOOLS_BACKUP_BACKUP_OBJECTS_H

#include "tools/backup/key_scan.h"

/* As key_scan_backup(). */
typedef bool backup_objects_read_fn(void *source, key_scan_fn *each, void *arg);

/* Add the files to job->archive. After false, the reason has been printed. */
bool backup_objects_write(struct job *job, backup_objects_read_fn *read_objects, void *source);

#endif
