/* The file of a shared log (disk_shared.h), DATA_DIR/groups/shared-<id>.log. All functions block, except the encoder.
 *
 *   offset 0      header   capacity(8) start(8) synced(8); rewritten in place after each sync
 *   offset 4096   a ring buffer of `capacity` bytes, with one record for each write to a replica's segment:
 *                 write    member(8) segment(8) offset(8) bytes
 *
 * Both are framed as in disk_record.h. A position counts all bytes that were ever put into the ring. The checksum of a write is
 * seeded with the id plus its position, so what an earlier lap has left is never valid. No replica needs the writes before
 * `start`. Invalid bytes before `synced` are damage, and those after it are a torn tail.
 *
 * Only the process that has created a file writes to it, and it holds a lock meanwhile. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_SHARED_FILE_H
#define CLOCKWISE_STORE_GROUP_DISK_SHARED_FILE_H

#include "store/group/disk_dir.h"

enum { DISK_SHARED_WRITE_HEAD = DISK_RECORD_HEAD + 24, DISK_SHARED_WRITE_MAX = 64 << 10 };

struct disk_shared_file {
    char path[FILE_PATH];
    int fd;
    uint64_t id, capacity;
};

struct disk_shared_write {
    uint64_t member, segment, offset;
    struct slice bytes;
};

/* Create, lock and zero-fill a file of f->capacity with a new id. It is on disk after 0. */
int disk_shared_file_create(struct disk_shared_file *f, const char *data_dir);

/* Complete the record for this position, whose w->bytes are already at `record` + DISK_SHARED_WRITE_HEAD. */
void disk_shared_file_encode(const struct disk_shared_file *f, uint64_t position,
                             const struct disk_shared_write *w, uint8_t *record);

/* Write records, and let the disk begin with them. */
int disk_shared_file_append(const struct disk_shared_file *f, uint64_t position,
                            struct slice records);

/* Sync the records, which end at `end`. The header gets these two positions, and is on disk after the next sync. */
int disk_shared_file_sync(const struct disk_shared_file *f, uint64_t start, uint64_t end);

/* Visit the writes that the segments of the replica in `dir` may lack, oldest first, and raise the bound in *control past them.
 * There are none unless *control names a shared log. -ERR_CORRUPT: that log is missing or damaged, so synced writes may be
 * lost. The readable ones were visited all the same. It corrects a flipped bit, but changes no file.
 * -ERR_VERSION: it has a record of a later build. With a NULL `visit`, it only checks the file. */
int disk_shared_file_read(const char *dir, struct disk_control *control,
                          int (*visit)(void *arg, const struct disk_shared_write *w), void *arg);

/* Copy those writes into the segments, and remove the shared log from the control file and from *control. After -ERR_CORRUPT
 * both still name it, as the evidence of the loss. The caller holds the replica's lock. */
int disk_shared_file_restore(const char *dir, struct disk_control *control);

/* Restore as much as possible before the replica's directory is moved, because the shared log does not move with it. */
void disk_shared_file_detach(const char *dir);

/* Delete the shared logs that no process writes to and no control file names. */
void disk_shared_file_remove_unused(const char *data_dir);

#endif
