/* The file of a commit log, DATA_DIR/groups/shared-<id>.log. All functions that use a file block.
 *
 *   offset 0      header   capacity(8) start(8) synced(8); rewritten in place after each sync
 *   offset 4096   a ring buffer of `capacity` bytes, with one record for each write to a member's segment:
 *                 write    member(8) segment(8) offset(8) bytes
 *
 * Both are framed as in disk_record_frame.h. A position counts all bytes that were ever put into the ring. The checksum of a
 * write is seeded with the id plus its position, so what an earlier lap has left is never valid. No member needs the writes
 * before `start`. Invalid bytes before `synced` are damage, and those after it are a torn tail.
 *
 * Only the process that has created a file writes to it, and it holds a lock meanwhile. */
#ifndef CLOCKWISE_STORE_COMMIT_COMMIT_FILE_H
#define CLOCKWISE_STORE_COMMIT_COMMIT_FILE_H

#include "store/fs/disk_record_frame.h"
#include "store/fs/file.h"

#define COMMIT_FILE_PREFIX "shared-"

enum {
    COMMIT_WRITE_HEAD = DISK_RECORD_HEAD + 24,
    COMMIT_WRITE_MAX = 64 << 10,
    COMMIT_BATCH_MAX = 1 << 20
};

struct commit_file {
    char path[FILE_PATH];
    int fd;
    uint64_t id, capacity;
    uint64_t filled; /* bytes of the ring that exist: it grows during its first lap */
};

/* The file that may have the only synced copy of a log's last records, or all zero. */
struct commit_membership {
    uint64_t id;
    uint64_t member; /* marks the log's records there; it is new each time that a log joins */
};

struct commit_write {
    uint64_t member, segment, offset;
    struct slice bytes;
};

void commit_file_path(char *out, const char *folder, uint64_t id);

/* Create and lock the file with f->id and f->capacity. It is on disk after 0. */
int commit_file_create(struct commit_file *f, const char *folder);

/* Encode a write, whose bytes are the parts, for position 0 of this file. Returns the length of the record. */
size_t commit_file_encode(uint64_t id, const struct commit_write *w, const struct slice *parts,
                          uint32_t count, uint8_t *record);

/* Verify such records, give them the checksums of their positions, and write them. Each call needs a sync before the next. */
int commit_file_append(struct commit_file *f, uint64_t position, uint8_t *records, size_t len);

/* Sync the records, which end at `end`. The header gets these two positions, and is on disk after the next sync. */
int commit_file_sync(const struct commit_file *f, uint64_t start, uint64_t end);

/* The writes of one member that end after a place in its log. Reading moves that place past them. */
struct commit_cursor {
    char folder[FILE_PATH];
    struct commit_membership membership;
    uint64_t segment, offset;
};

/* Visit them, oldest first. -ERR_CORRUPT: the file is missing or damaged, so synced writes may be lost. The readable ones were
 * visited all the same. It corrects a flipped bit, but changes no file. -ERR_VERSION: it has a record of a later build,
 * and nothing was visited. The process scans an intact file once, and keeps an index of it. Any thread may call this. */
int commit_file_read(struct commit_cursor *cursor,
                     int (*visit)(void *arg, const struct commit_write *w), void *arg);

/* Free that index if it has not been used for a while. It does not block. */
void commit_file_expire_index(uint64_t now_us);

/* Write them into the segments in `dir`, and sync those. Errors as above, and those of the system. */
int commit_file_restore(struct commit_cursor *cursor, const char *dir,
                        void (*segment_path)(char *out, const char *dir, uint64_t segment));

#endif
