/* A replica's copies in the commit log (store/commit/commit_file.h). All functions block. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_SHARED_FILE_H
#define CLOCKWISE_STORE_GROUP_DISK_SHARED_FILE_H

#include "store/group/disk_dir.h"

/* Visit the writes that the segments of the replica in `dir` may lack, oldest first, and raise the bound in *control past them.
 * There are none unless *control names a commit log. Errors as of commit_file_read(). */
int disk_shared_file_read(const char *dir, struct disk_control *control,
                          int (*visit)(void *arg, const struct commit_write *w), void *arg);

/* Copy those writes into the segments, and remove the commit log from the control file and from *control. After -ERR_CORRUPT
 * both still name it, as the evidence of the loss. The caller holds the replica's lock. */
int disk_shared_file_restore(const char *dir, struct disk_control *control);

/* Restore as much as possible before the replica's directory is moved, because the commit log does not move with it. */
void disk_shared_file_detach(const char *dir);

#endif
