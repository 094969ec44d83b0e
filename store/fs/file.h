/* File calls of the storage engine: whole writes, syncs, directories. Every failure is returned as
 * an enum err; nothing is retried except what a signal interrupted. All functions block.
 *
 * The engine makes its system calls through libc's own names (pwrite, fdatasync, ...), so a test
 * program that defines those names sees, records or fails every one of them, LMDB's included. */
#ifndef CLOCKWISE_STORE_FILE_H
#define CLOCKWISE_STORE_FILE_H

#include "base/slice.h"

#define FILE_PATH 1024 /* longest path, with the final 0 */

/* Write all bytes at the offset. -ERR_DISKFULL, -ERR_IO. */
int file_write_at(int fd, const void *data, size_t len, uint64_t offset);

/* open() with O_RDONLY. After outage_watch(), it waits for the end of an outage of the whole disk. */
int file_open_to_read(const char *path);

/* Read up to len bytes at the offset; returns in *got how many there were before the end.
 * After outage_watch(), it waits for the end of an outage of the whole disk. */
int file_read_at(int fd, void *data, size_t len, uint64_t offset, size_t *got);

/* fdatasync. A failure must never be followed by another try on the same descriptor. */
int file_sync(int fd);

/* Hand bytes that have been written to the disk and wait until it has taken them. Promises nothing, a sync
 * has still to come (and tells of errors): it keeps the disk's queue short for others meanwhile. */
void file_write_out(int fd, uint64_t offset, uint64_t len);

/* Make the entries of a directory durable. */
int file_sync_dir(const char *path);

/* Make a directory (existing is fine) and its entry in the parent durable. */
int file_make_dir(const char *path);

/* Create or replace a small file so that after any crash either the old or the new is there. */
int file_replace(const char *dir, const char *name, struct slice content);

/* The same in two steps, for content that says something of its own file: it is there under another name
 * in between. file_finish() closes it in any case. */
int file_begin(const char *dir, const char *name, int *fd);
int file_finish(const char *dir, const char *name, int fd, struct slice content);

/* The same for many files at once: each is written under its other name, file_sync_all() makes them durable,
 * and then each takes its own, which the directory's sync makes durable. */
#define FILE_STAGED ".tmp" /* ends the other name */
int file_stage(const char *dir, const char *name, struct slice content);
int file_take(const char *dir, const char *name);

/* Make all files of the file system that this directory is on durable, whoever wrote them. */
int file_sync_all(const char *path);

/* The whole of a file of at most `size` bytes. -ERR_NOTFOUND, -ERR_LIMIT if it is longer. */
int file_load(const char *path, void *data, size_t size, size_t *got);

/* The entries of a folder, except "." and "..". A missing folder has none. Fill in `folder`, zero the rest, and call
 * file_list_next() until it returns false; it closes the folder then. To stop early, set `err` and call it once more. */
struct file_list {
    char folder[FILE_PATH];
    bool numbered;        /* only names that consist of digits */
    int err;              /* also set if the folder cannot be read */
    const char *name;     /* of the current entry */
    char path[FILE_PATH]; /* likewise */
    void *dir;
};
bool file_list_next(struct file_list *l);

/* In the folder of an environment: its copy during a compaction (store/lmdb/lmdb_copy.h). */
#define FILE_COPY_FOLDER "compact"

/* Remove a directory, the plain files in it, and its FILE_COPY_FOLDER. A missing directory is fine. */
int file_remove_dir(const char *path);

bool file_exists(const char *path); /* waits like file_open_to_read() */

/* Of the page cache, and of LMDB here. */
#define FILE_PAGE 4096u

/* Is there something of this name? 0, -ERR_NOTFOUND, or an error: nobody can say. */
int file_find(const char *path);

/* Which file or folder is this? A copy of it has another inode or birth time (0 where the file system has
 * none). `path` may be empty: the descriptor itself. -ERR_IO. */
int file_identity(int fd, const char *path, uint64_t *inode, uint64_t *birth_ns);

/* Bytes of a file, 0 if there is none. */
uint64_t file_size(const char *path);

/* The size and the free bytes of the file system that has this path. Both are FILE_SPACE_UNKNOWN if it does not say. */
#define FILE_SPACE_UNKNOWN (UINT64_MAX / 2)
struct file_space {
    uint64_t bytes, free_bytes;
};
struct file_space file_disk_space(const char *path);

/* snprintf into a path buffer of FILE_PATH bytes; asserts that it fits (paths are checked when the
 * store is opened). */
void file_path(char *out, const char *format, ...) __attribute__((format(printf, 2, 3)));

#endif
