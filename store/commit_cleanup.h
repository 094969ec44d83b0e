/* Deletes the commit logs that nobody needs. Runs in the committer, and blocks. */
#ifndef CLOCKWISE_STORE_COMMIT_CLEANUP_H
#define CLOCKWISE_STORE_COMMIT_CLEANUP_H

#include <stdint.h>

/* A file stays while a process writes to it, while it is attached, and while a journal or a replica names it.
 * Returns whether any has stayed. */
bool commit_cleanup_run(const char *data_dir, bool (*is_attached)(void *arg, uint64_t file),
                        void *arg);

#endif
