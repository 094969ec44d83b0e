/* The part of `clockwise backup` that writes the files of an available database 0. After false, the reason has been printed. */
#ifndef CLOCKWISE_TOOLS_BACKUP_BACKUP_OBJECTS_H
#define CLOCKWISE_TOOLS_BACKUP_BACKUP_OBJECTS_H

#include "tools/backup/key_scan.h"

/* As key_scan_backup(). */
typedef bool backup_objects_read_fn(void *source, key_scan_fn *each, void *arg);

/* Add the files of a full copy to job->archive. */
bool backup_objects_write(struct job *job, backup_objects_read_fn *read_objects, void *source);

/* Its steps, which recovery points share. */
struct backup_objects {
    struct job *job;
    struct backup_objects_part {
        bool open;
        struct archive_stream stream;
        struct buf block;
    } parts[ARCHIVE_PARTS];
    struct buf body;
};

/* Only a full copy has files without records. Call backup_objects_end() in either case. */
bool backup_objects_begin(struct backup_objects *o, struct job *job, bool full);

/* The object's record, until the next call. Its body is empty if the key does not exist. */
bool backup_objects_encode(struct backup_objects *o, const struct object *object,
                           struct archive_object *record);

bool backup_objects_add(struct backup_objects *o, const struct position *position,
                        const struct archive_object *record);

/* Complete the files if `ok`, and delete them otherwise. */
bool backup_objects_end(struct backup_objects *o, bool ok);

#endif
