/* Segment files of the journal: making, recycling, naming. All functions block. Used by the journal
 * thread and by whoever prepares segments; keeps no state. */
#ifndef CLOCKWISE_STORE_JOURNAL_FILE_H
#define CLOCKWISE_STORE_JOURNAL_FILE_H

#include "store/journal/journal_format.h"

struct journal_file {
    int fd; /* -1: none */
    uint64_t sequence;
    uint64_t nonce;
    uint64_t size;   /* bytes of the file */
    uint64_t offset; /* where the next record goes */
    uint64_t first_lsn;
    uint64_t last_lsn; /* newest record in it, 0: none */
    bool has_pages;    /* its version is JOURNAL_VERSION_PAGES */
    bool reserve;      /* it was kept for deletes on a full disk */
};

/* For a file that nobody waits for yet: it is written slowly, a part at a time, so that syncs of other files are not held
 * up. Asked before each part: does somebody wait by now? */
struct journal_leisure {
    bool (*is_over)(void *arg);
    void *arg;
};

void journal_file_path(char *out, const char *dir, uint64_t sequence);

/* Make a segment of `size` bytes: blocks allocated and written with zeros, header and name durable.
 * leisure NULL: somebody waits. -ERR_DISKFULL, -ERR_IO; then nothing is left behind. */
int journal_file_create(struct journal_file *out, const char *dir, uint32_t worker,
                        uint64_t sequence, uint64_t size, const struct journal_leisure *leisure);

/* Take the room for the next segment that is made. -ERR_AGAIN: that would take long and there is plenty, so it is left
 * to whoever makes the segment; -ERR_DISKFULL, or another error. */
int journal_file_claim(const char *dir, uint64_t size);
/* Give it back, if no segment was made. */
void journal_file_unclaim(const char *dir);

/* Make the segment from an old file of the same size whose records nobody needs. */
int journal_file_recycle(struct journal_file *out, const char *dir, uint32_t worker,
                         const char *old_path, uint64_t sequence, uint64_t size);

/* Write the header, with the LSN of the first record. Not synced here. */
int journal_file_stamp(const struct journal_file *s, uint32_t worker, uint64_t first_lsn);

/* Make a file of `size` bytes that journal_file_recycle() can use when the disk is full. leisure as above. */
int journal_file_reserve(const char *dir, const char *path, uint64_t size,
                         const struct journal_leisure *leisure);

/* Can this reserve be overwritten? Not on a full copy-on-write file system. */
bool journal_file_is_writable(const char *path);

/* Sync what the segment of this number holds, whoever wrote it. -ERR_NOTFOUND, -ERR_IO, or another error. */
int journal_file_sync(const char *dir, uint64_t sequence);

/* Write the first `bytes` of a segment again, then sync it. After a failed sync the page cache may hold records that the
 * kernel will never write by itself. */
int journal_file_rewrite(const char *dir, uint64_t sequence, uint64_t bytes);

void journal_file_close(struct journal_file *s);

/* Remove a segment for good. Its blocks are given back a few at a time: where the file system tells the disk of each that
 * is free (discard), a whole segment keeps everybody's syncs waiting for 40 ms. Blocks. */
void journal_file_remove(const char *dir, uint64_t sequence, const struct journal_leisure *leisure);

#endif
