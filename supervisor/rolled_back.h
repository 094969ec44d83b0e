/* clockwised --rolled-back. A snapshot that is restored below the file system keeps inodes and birth times, so the
 * store cannot notice it. The operator says so instead, or the other members do (old_disk.h). */
#ifndef CLOCKWISE_SUPERVISOR_ROLLED_BACK_H
#define CLOCKWISE_SUPERVISOR_ROLLED_BACK_H

#include <stddef.h>

/* Make every vnode and every Raft replica in the data directory take a new id at the next start. The node must be
 * stopped. The marks are on disk after 0, and the call can be repeated. After an error, `error` has the reason. */
int rolled_back_mark(const char *data_dir, bool trusts_group, char *error, size_t error_size);

/* The same for a caller that holds the directory's lock, while no worker and no gossipd runs. */
int rolled_back_write_marks(const char *data_dir);

#endif
