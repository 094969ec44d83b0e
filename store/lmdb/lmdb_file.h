/* What LMDB takes from a data file without a look of its own. Used by lmdb_env.c and lmdb_copy.c. */
#ifndef CLOCKWISE_STORE_LMDB_FILE_H
#define CLOCKWISE_STORE_LMDB_FILE_H

#include <stdint.h>

enum lmdb_format {
    LMDB_FORMAT_UNKNOWN, /* missing, empty, unreadable or damaged */
    LMDB_FORMAT_OURS,  /* data version 1 with 16-byte page headers: LMDB 0.9 on a 64-bit machine */
    LMDB_FORMAT_OTHER, /* another data version or page header */
};

/* The format of the data.mdb in this folder. Both meta pages must agree on it, so that a flipped bit counts as damage.
 * Blocks for a few reads. */
enum lmdb_format lmdb_file_format(const char *folder);

/* Before the environment in this folder is opened: do the meta pages of its data.mdb agree about the size
 * of a page, and is the file as long as they say? LMDB would divide by the one, map or read beyond the
 * end for the other. A file that is missing or empty, or that is not LMDB's, passes: LMDB says so itself.
 * LMDB does not write the pages that a transaction takes and frees again, so that a sound file may end before the
 * newest page: then its trees are followed, unless it is `live`, another process may be writing it.
 * -ERR_VERSION for LMDB_FORMAT_OTHER.
 * -ERR_CORRUPT, also if they cannot be read at all; -ERR_DENIED and the like if this process cannot. Blocks for a
 * read, for such a file as lmdb_tree_check() does. */
int lmdb_file_check(const char *folder, bool live);

/* The size of the data.mdb in this folder, or 0. */
uint64_t lmdb_file_bytes(const char *folder);

/* Give the lock file, which is made if there is none, its place on the disk. LMDB maps it and writes there: without
 * room that is a SIGBUS. For who does not have the environment open. -ERR_DISKFULL; all else LMDB tells. */
int lmdb_file_place_lock(const char *folder);
/* Remove it, so that a new one is made. Who has the environment open does not notice. */
void lmdb_file_remove_lock(const char *folder);

/* Make the data.mdb in this folder count at least so many commits, durably. It must not be open. */
int lmdb_file_raise_commits(const char *folder, uint64_t least);

/* After LMDB has failed to write the meta page of transaction `txn`, replace the roots that it has left there by those of
 * the last commit. Otherwise the page can look like that of a commit with a flipped bit in its number. Does not sync. */
int lmdb_file_erase_failed_commit(int fd, uint64_t txn);

/* Does this process have a limit for the size of files? Reaching it counts as a full disk. Without one, only a
 * damaged page has page numbers that are too large for a file. */
bool lmdb_file_has_size_limit(void);

/* Prepare the page cache for a file that is about to grow from `used` bytes. *prepared is how far that is done. */
void lmdb_file_prepare_growth(int fd, uint64_t used, uint64_t *prepared);

/* Read the next few MiB from *at towards `end` into the page cache and the map, and advance *at. */
void lmdb_file_preload(int fd, uint8_t *map, uint64_t *at, uint64_t end);

/* Call this before LMDB creates an environment, so that its pages have 4 KiB on any host. Sorted runs are laid out for that
 * size, and would leave larger pages half empty. It does not sync. */
int lmdb_file_create(const char *folder);

#endif
