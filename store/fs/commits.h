/* How far the files of a worker had come. For each vnode id, a number of commits (lmdb_env_commits()) that
 * its file had reached for certain: a file that says less is an older copy of itself that was written over
 * it, which inode and birth time do not tell. And an LSN that the journal had reached: one that ends before
 * has lost its newest segments.
 *
 * The numbers are in memory, and on disk before a journal segment is given up: so a file that is not older
 * than they say misses nothing that the journal does not bring back. From any thread.
 *
 * This file is made anew each time, and says which one it is: where a backup of the whole data directory has
 * been written over the files that were there, it is another.
 *
 * DATA_DIR/journal/<worker>/commits, little-endian:
 *   0   8  magic "CWCOMM01"       8   8  number of entries       16  8  LSN
 *   24  24 for each vnode: partition (8), vnode id (8), commits (8)
 *       24 of the file itself: 2^64 - 1 (8), inode (8), birth time in ns (8); older files do not have it
 *   ... 8  hash64 of all bytes before */
#ifndef CLOCKWISE_STORE_COMMITS_H
#define CLOCKWISE_STORE_COMMITS_H

#include <stdint.h>

struct commits;

/* -ERR_NOMEM. */
int commits_open(struct commits **out, uint32_t partitions);
void commits_close(struct commits *c);

/* What a file says of the journal in its folder. */
struct commits_journal {
    uint64_t lsn; /* it had reached this */
    bool copy;    /* the file has been put there by somebody else: all may be older than it was */
};

/* Add what the file in this journal folder says. One that is missing says nothing; neither does a damaged
 * one, which is reported in the log. Blocks. -ERR_DENIED, -ERR_NOFILES, -ERR_NOMEM. */
int commits_load(struct commits *c, const char *data_dir, const char *journal_dir,
                 struct commits_journal *out);

/* Whatever a copy calls for has been done: what is saved from now on is ours. The next call of
 * commits_save() makes the file anew in any case: should that of an earlier run be written over it, it tells. */
void commits_accept(struct commits *c);

/* The vnode with this id has made so many commits, which are durable. */
void commits_note(struct commits *c, uint32_t partition, uint64_t id, uint64_t commits);

/* The vnode with this id has been given away. */
void commits_forget(struct commits *c, uint32_t partition, uint64_t id);

/* Is there to be a vnode for this partition? */
bool commits_expect(struct commits *c, uint32_t partition);

/* How many commits the vnode with this id had made at least; 0 if nothing is known of it. */
uint64_t commits_least(struct commits *c, uint32_t partition, uint64_t id);

/* Write the file if it does not say all that is known, and that the journal is durable up to this LSN.
 * Blocks for syncs. From one thread at a time. -ERR_DISKFULL, -ERR_IO, -ERR_NOMEM: then the next call
 * tries again. */
int commits_save(struct commits *c, const char *journal_dir, uint64_t lsn);

#endif
