/* The files of a backup: a manifest, and data files of checksummed blocks. docs/internals/backup-format.md
 * gives the bytes. A function that returns false has written the reason, with the file's path, to `why`. */
#ifndef CLOCKWISE_TOOLS_BACKUP_FORMAT_BACKUP_FILES_H
#define CLOCKWISE_TOOLS_BACKUP_FORMAT_BACKUP_FILES_H

#include "base/row_batch.h"
#include "core/limits.h"
#include "core/linearizable/data/data_effects.h"
#include "tools/backup/format/pack.h"
#include "tools/backup/format/user_list.h"

/* A backup has the oldest format that can hold it. */
#define ARCHIVE_VERSION         1
#define ARCHIVE_VERSION_SHARDS  2
#define ARCHIVE_VERSION_FIELDS  3 /* a hash field has an expiry */
#define ARCHIVE_VERSION_BATCHES 4 /* a block holds a row batch */

#define ARCHIVE_MANIFEST   "MANIFEST"
#define ARCHIVE_USERS_FILE "users.acl"
#define ARCHIVE_NAME       32 /* bytes of a file's name, with the final 0 */

/* An available database 0 has one file for each eighth of the ring. */
#define ARCHIVE_PARTS LIMIT_PARTITIONS_MIN
#define ARCHIVE_FILES (ARCHIVE_PARTS + LIMIT_DATABASES * LIMIT_SHARDS + 2)

/* Only a recovery point has ARCHIVE_ACL. Its records are the lines of ACL LIST. */
enum archive_kind { ARCHIVE_OBJECTS = 1, ARCHIVE_ROWS = 2, ARCHIVE_SCRIPTS = 3, ARCHIVE_ACL = 4 };

/* The type of a record in a file of objects. It is the type byte of core/available/object/object.h. */
enum { ARCHIVE_TYPE_SIBLINGS = 1 };

/* Only in a recovery point: the key has been deleted. Its body is empty. */
enum { ARCHIVE_TYPE_DELETED = 2 };

/* The file of scripts has records like those of objects, with empty keys. The body of type 3 is a database's number. */
enum {
    ARCHIVE_SCRIPT_CACHED = 1,
    ARCHIVE_SCRIPT_LOADED = 2,
    ARCHIVE_SCRIPTS_FLUSHED = 3,
    ARCHIVE_LIBRARY = 4
};

/* Which users a backup has. */
enum archive_users {
    ARCHIVE_USERS_UNRECORDED, /* none: it predates backups of users */
    ARCHIVE_USERS_DENIED,     /* none: its user might not read them, or has passed --skip-users */
    ARCHIVE_USERS_DAMAGED,    /* none: it was made from a damaged catalog */
    ARCHIVE_USERS_CHANGED, /* it was made from a catalog that lacks the users of the nodes' files */
    ARCHIVE_USERS_ALL
};

struct archive_file {
    enum archive_kind kind;
    uint32_t database;
    uint32_t part;       /* the eighth of the ring, or the shard */
    uint32_t shard_bits; /* the database has 2^this files of rows */
    uint64_t bytes, checksum, keys;
    uint64_t revision, seed; /* of a linearizable database */

    /* In a recovery point. */
    struct pack_location location;
    bool is_change; /* it applies on top of earlier files of its part */
};

struct archive {
    const char *path;
    int dir;
    bool created; /* the directory, by archive_create() */
    char why[STORAGE_WHY];

    /* A recovery point has packs in place of the directory, and its own kind of manifest (point.h). */
    struct pack_set *packs; /* owned */
    uint64_t point_id;
    uint64_t times_ms[LIMIT_DATABASES]; /* of each database; 0 if only started_ms is known */
    uint64_t object_keys;               /* of an available database 0 */

    /* The manifest. */
    uint64_t id, started_ms;
    char cluster[LIMIT_NAME];
    uint32_t databases;
    bool db0_linearizable;
    bool partial; /* acknowledged writes may be missing */
    bool has_field_expiry, has_batches;
    uint32_t count;
    struct archive_file *files; /* the shards of a database follow each other, in their order */

    /* Of a partial backup, one bit for each database. A linearizable database was left out, and an
     * available database 0 may lack writes. */
    uint32_t lacking;
    bool lacking_inferred; /* the backup does not record them, so these are the candidates */
    struct buf missing;    /* lines for the operator that say what else it lacks */

    enum archive_users users_state;
    struct buf users_text;  /* the lines of ACL LIST */
    struct user_list users; /* points into them */
};

/* Start a backup in a directory that is missing, is empty, or holds an unfinished backup. */
bool archive_create(struct archive *a, const char *path);

/* Call this once, after filling in `users_text`. */
bool archive_set_users(struct archive *a, enum archive_users state);

/* Write the manifest, which makes the backup complete. */
bool archive_finish(struct archive *a);

/* After archive_create() has succeeded: delete what was written. */
void archive_discard(struct archive *a);

/* Read the manifest, the users, and what a partial backup lacks. */
bool archive_open(struct archive *a, const char *path);

/* Also after a failure. */
void archive_close(struct archive *a);

const char *archive_file_name(const struct archive_file *file, char name[ARCHIVE_NAME]);
uint64_t archive_bytes(const struct archive *a);

struct archive_totals {
    uint64_t keys, revision;
    uint32_t shards; /* 0 without a file of rows */
};

/* What a database holds once all its files are applied. */
struct archive_totals archive_totals(const struct archive *a, uint32_t database);

/* The file of scripts, which is the last one, or NULL. */
const struct archive_file *archive_scripts(const struct archive *a);

/* Set `why` to the path of the file, or of the directory if `name` is NULL, and the text. Returns false. */
bool archive_fail(struct archive *a, const char *name, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* Data files. */

struct archive_stream {
    struct archive *archive;
    struct archive_file file; /* bytes and checksum: so far */
    const struct archive_file *expected;
    char name[ARCHIVE_NAME];
    int fd;
    struct pack_stream packed;           /* in place of `fd` */
    struct buf block;                    /* what archive_read() has read */
    struct buf expanded;                 /* the records of its batch */
    struct batch_block_recoder *recoder; /* owned */
};

/* Create a file, or empty it. Only the fields of `file` that name it are set. Call archive_stream_close() in either case. */
bool archive_write_begin(struct archive_stream *s, struct archive *a, struct archive_file file);

/* Write whole records as one block. */
bool archive_write(struct archive_stream *s, struct slice records);

/* Write a row batch as one block, with dictionaries of this file in place of its own (batch_block.h). */
bool archive_write_batch(struct archive_stream *s, struct slice batch);

/* Sync the file, and enter s->file in the manifest. */
bool archive_write_end(struct archive_stream *s);

/* Delete the file instead. */
void archive_write_cancel(struct archive_stream *s);

/* Open a file of the manifest. Call archive_stream_close() in either case. */
bool archive_read_begin(struct archive_stream *s, struct archive *a,
                        const struct archive_file *file);

/* Read the next block, and verify its checksum and the structure of its records. *records is empty at the end,
 * and valid until the next call. A row batch comes as plain records, so this also verifies each compressed value. */
bool archive_read(struct archive_stream *s, struct slice *records);

/* A block as it is stored. At most one of the two has content. */
struct archive_block {
    struct slice records;
    struct row_batch batch; /* puts, with the keys that their records would have */
    uint64_t plain_bytes;   /* 0 at the end of the file */
};

/* As archive_read(), for a file that has passed it: a batch of rows keeps its compressed values, which are not verified again.
 *
 * Objects always come as records. A stored object has its version inside the compressed bytes, and a restore must change that. */
bool archive_read_stored(struct archive_stream *s, struct archive_block *block);

struct archive_row {
    enum data_effect_kind kind;
    struct slice key;
    struct stored_value value; /* plain if it comes from a record */
};

/* Remove the first row from a block of either form. False if there is none. */
bool archive_take_row(struct archive_block *block, struct archive_row *row);

void archive_stream_close(struct archive_stream *s);

/* A record in a file of objects. The body of ARCHIVE_TYPE_SIBLINGS is in core/available/object/object_backup.h. */
struct archive_object {
    uint8_t type;
    struct slice key, body;
};

/* 0, or the error of buf_append(). */
int archive_add_object(struct buf *records, const struct archive_object *object);

/* Remove the first record from *records. False if there is none or it is malformed. */
bool archive_take_object(struct slice *records, struct archive_object *object);

#endif
