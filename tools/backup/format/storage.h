/* Where an archive is kept: a local directory, or "rclone:REMOTE:PATH". It offers only what object storage does: files are
 * written whole, and never renamed or appended to. All calls block, and repeat what a remote store fails (storage_retry.h). One
 * that returns false has set `why`. */
#ifndef CLOCKWISE_TOOLS_BACKUP_FORMAT_STORAGE_H
#define CLOCKWISE_TOOLS_BACKUP_FORMAT_STORAGE_H

#include "base/buf.h"

#define STORAGE_NAME     96 /* bytes of a file's name, with the final 0 */
#define STORAGE_WHY      4608
#define STORAGE_BRIEF_US 20000000 /* to retry a call whose failure loses no work */

struct storage_lock;

struct storage {
    const char *path;
    const char *remote; /* REMOTE:PATH, or NULL for a local directory */
    bool unreachable;   /* a read has failed, and that says nothing about the file */
    char why[STORAGE_WHY];

    uint64_t retry_for_us; /* 0: the default */
    uint64_t answered_us;  /* when a call first succeeded, or 0 */
    bool has_listed;       /* a listing has had a file */
    bool guards_uploads;   /* a failure would discard them, so retry longest, and refusals too */

    /* Set by the writer's lock, which may lapse while a change is being repeated. */
    bool (*may_change)(struct storage_lock *lock, struct storage *s);
    struct storage_lock *lock;
};

struct storage_file {
    char name[STORAGE_NAME];
    uint64_t bytes;
    bool wanted;    /* set by the caller: it will be read, so fetch it with its neighbours */
    bool obsolete;  /* set by the caller, for storage_delete() */
    uint32_t reads; /* set by the caller, or 0: it is no longer wanted after so many */

    uint8_t misses;  /* batches that have failed to fetch it */
    bool is_damaged; /* several downloads had the same wrong bytes */
    uint64_t batch;  /* that has fetched it, or 0 */
    struct buf data; /* from that batch */
};

/* The listing of a folder, sorted by name. Each start of rclone is expensive, so remote files are fetched in batches, and
 * cached in memory. */
struct storage_folder {
    struct storage *storage;
    const char *name; /* "" for the top */
    struct storage_file *files;
    size_t count, capacity;
    uint64_t batches;
    struct storage_folder *relisted; /* by storage_confirm_entry() */
};

bool storage_is_remote(const char *path);

/* NULL, or why the path must not be used: it looks like a remote, and would name a local directory. */
const char *storage_check_path(const char *path);

bool storage_init(struct storage *s, const char *path, uint64_t retry_for_us);

/* Create the top directory of a local archive, unless it exists. */
bool storage_create(struct storage *s);

/* Store a file durably. A failure may leave the file, and on some remotes a part of it. */
bool storage_put(struct storage *s, const char *folder, const char *name, struct slice bytes);

/* The same for a name that no other writer uses, so that the upload needs no lock. */
bool storage_put_unique(struct storage *s, const char *folder, const char *name,
                        struct slice bytes);

/* A folder that does not exist is empty. Call storage_folder_free() in either case. */
bool storage_list(struct storage *s, const char *name, struct storage_folder *folder);
void storage_folder_free(struct storage_folder *folder);

struct storage_file *storage_find(const struct storage_folder *folder, const char *name);

/* Call this before a file counts as missing or truncated. It fails, as unreachable, unless a second listing agrees. */
bool storage_confirm_entry(struct storage_folder *folder, const char *name);

struct storage_range {
    uint64_t offset;
    size_t len;
    bool (*is_intact)(struct slice bytes, uint64_t arg);
    uint64_t arg;
};

/* Replace the content of `out` by a range of the file. A failure means damage unless it sets `unreachable`. */
bool storage_read(struct storage_folder *folder, struct storage_file *file,
                  struct storage_range range, struct buf *out);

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
