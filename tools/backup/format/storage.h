/* Where an archive is kept: a local directory, or "rclone:REMOTE:PATH". It offers only what object storage does: files are
 * written whole, and never renamed or appended to. All calls block. One that returns false has set `why`. */
#ifndef CLOCKWISE_TOOLS_BACKUP_FORMAT_STORAGE_H
#define CLOCKWISE_TOOLS_BACKUP_FORMAT_STORAGE_H

#include "base/buf.h"

#define STORAGE_NAME    96 /* bytes of a file's name, with the final 0 */
#define STORAGE_WHY     4608
#define STORAGE_BATCHES 6

struct storage {
    const char *path;
    const char *remote; /* REMOTE:PATH, or NULL for a local directory */
    uint64_t puts;      /* attempted */
    bool unreachable;   /* a read has failed, and that says nothing about the file */
    char why[STORAGE_WHY];
};

struct storage_file {
    char name[STORAGE_NAME];
    uint64_t bytes;
    bool wanted;     /* set by the caller: it will be read, so fetch it with its neighbours */
    bool obsolete;   /* set by the caller, for storage_delete() */
    uint64_t batch;  /* that has fetched it, or 0 */
    struct buf data; /* from that batch */
};

/* The listing of a folder, sorted by name. Each start of rclone is expensive, so remote files are fetched in batches, of
 * which the last STORAGE_BATCHES stay in memory. */
struct storage_folder {
    struct storage *storage;
    const char *name; /* "" for the top */
    struct storage_file *files;
    size_t count, capacity;
    uint64_t batches;
};

bool storage_is_remote(const char *path);
bool storage_init(struct storage *s, const char *path);

/* Create the top directory of a local archive, unless it exists. */
bool storage_create(struct storage *s);

/* Store a file durably. A failure may leave the file, and on some remotes a part of it. */
bool storage_put(struct storage *s, const char *folder, const char *name, struct slice bytes);

/* A folder that does not exist is empty. Call storage_folder_free() in either case. */
bool storage_list(struct storage *s, const char *name, struct storage_folder *folder);
void storage_folder_free(struct storage_folder *folder);

struct storage_file *storage_find(const struct storage_folder *folder, const char *name);

/* Replace the content of `out` by a range of the file. */
bool storage_read(struct storage_folder *folder, struct storage_file *file, uint64_t offset,
                  size_t len, struct buf *out);

/* Delete the obsolete files. They stay in the listing. */
bool storage_delete(const struct storage_folder *folder);

/* Make the entries of a local directory durable. `at` is as for openat(). 0 or an errno value. */
int storage_sync_directory(int at, const char *path);

/* Set `why` to the path and the text. `folder` and `name` may be empty. Returns false. */
bool storage_fail(struct storage *s, const char *folder, const char *name, const char *format, ...)
    __attribute__((format(printf, 4, 5)));

/* $TMPDIR, or /tmp. */
const char *storage_temporary_directory(void);

#endif
