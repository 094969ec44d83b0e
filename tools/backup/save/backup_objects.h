/* The part of `clockwise backup` that writes the files of an available database 0. After false, the reason has been printed. */
#ifndef CLOCKWISE_TOOLS_BACKUP_SAVE_BACKUP_OBJECTS_H
#define CLOCKWISE_TOOLS_BACKUP_SAVE_BACKUP_OBJECTS_H

#include "tools/backup/format/member_record.h"
#include "tools/backup/save/large_keys.h"

/* Add the files of a full copy of the cluster to job->archive. */
bool backup_objects_copy(struct job *job);

/* Its steps, which recovery points and the copy of a data directory share. */
struct backup_objects {
    struct job *job;
    struct backup_objects_part {
        bool open;
        struct archive_stream stream;
        struct buf block;               /* records */
        struct buf batch;               /* what precedes them, if it has a compressed object */
        struct row_batch_writer writer; /* of `batch` */
        size_t batch_bytes;             /* plain */
        struct large_keys large;        /* of the partition that is being read */
    } parts[ARCHIVE_PARTS];
    struct buf body, changes;
    const struct stored_value *stored; /* for struct key_scan_hooks */
    bool counted;                      /* the current large collection */
};

/* Only a full copy has files without records. Call backup_objects_end() in either case. */
bool backup_objects_begin(struct backup_objects *o, struct job *job, bool full);

/* Complete the files if `ok`, and delete them otherwise. */
bool backup_objects_end(struct backup_objects *o, bool ok);

/* For a full copy: pass each object of a partition to the first, and then call the second, as large_keys_read(). */
bool backup_objects_save(struct backup_objects *o, const struct object *object);
bool backup_objects_save_large(struct backup_objects *o, uint32_t partition, struct key_scan *scan,
                               struct offline_vnodes *vnodes);

/* The record of an object that is not for large_keys.h, until the next call. Its body is empty if the key does not exist. */
bool backup_objects_encode(struct backup_objects *o, const struct object *object,
                           struct archive_object *record);

bool backup_objects_add(struct backup_objects *o, const struct position *position,
                        const struct archive_object *record);

/* Writes the records of one large collection. */
struct backup_members {
    struct backup_objects *files;
    const struct pinned_key *key;
    bool replaces;
    bool has_records;
};

struct backup_members backup_members_begin(struct backup_objects *o, const struct pinned_key *key,
                                           bool replaces);
bool backup_members_add(struct backup_members *m, const struct member_change *change);

/* With `always`, the key gets a record even if no member has changed. */
bool backup_members_end(struct backup_members *m, bool always);

/* Write the record that deletes a large collection. */
bool backup_members_delete(struct backup_objects *o, const struct position *position,
                           struct slice key);

#endif
