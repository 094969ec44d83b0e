/* The flushed rows of a replica, in one LMDB environment. Integers are little-endian.
 *
 *   data   key -> link(4) length(4) checksum(8) value
 *   meta   "progress" -> checksum(8) version(8) complete(8) applied (a base: disk_record.h)
 *
 * The checksum covers key and value. The link is a hash of the key and of the key before it, and the
 * last row is a sentinel. So two neighbours prove that no row lies between them, and a row that damage
 * has hidden or renamed is never taken for absent. All hashes are seeded with the id of the rows. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_TREE_H
#define CLOCKWISE_STORE_GROUP_DISK_TREE_H

#include "base/buf.h"
#include "store/group/disk_record.h"
#include "store/group/disk_table.h"
#include "store/lmdb/lmdb_env.h"

/* A copy of a row key. */
struct disk_key {
    size_t len;
    uint8_t bytes[DATA_ROW_KEY_MAX];
};

static inline struct slice disk_key_slice(const struct disk_key *key)
{
    return slice_of(key->bytes, key->len);
}

static inline void disk_key_set(struct disk_key *key, struct slice to)
{
    key->len = to.len;
    if (to.len > 0)
        memmove(key->bytes, to.data, to.len);
}

struct disk_tree {
    struct lmdb_env *env; /* NULL: there is no file yet */
    uint64_t id;
};

/* As in struct raft_stored. The applied index is 0 before the first flush has ended. */
struct disk_progress {
    struct raft_base applied; /* with the configuration in force there */
    uint64_t complete;
};

/* The key of the sentinel, which no row may have: DATA_ROW_KEY_MAX bytes of 0xff. */
struct slice disk_tree_end(void);

/* For the event loop. They read a snapshot that lasts until lmdb_reader_reset(). */

/* -ERR_NOTFOUND, -ERR_CORRUPT. */
int disk_tree_get(const struct disk_tree *t, struct slice key, struct slice *value);

/* Have the CPU fetch what disk_tree_get() will read for up to LIMIT_PREFETCH keys. */
void disk_tree_prefetch(const struct disk_tree *t, const struct slice *keys, uint32_t count);

/* Move to the first row at or after the key, or to the row after *row. At the end that is the sentinel.
 * The value is as stored, and disk_tree_value() verifies and unwraps it. */
int disk_tree_seek(const struct disk_tree *t, struct slice key, struct data_row *row);
int disk_tree_next(const struct disk_tree *t, struct data_row *row);
int disk_tree_value(const struct disk_tree *t, const struct data_row *row, struct slice *value);

/* For one background thread at a time. They block. `dir` is the replica's directory. */

void disk_tree_path(char *out, const char *dir, uint64_t id);

/* Both set t->env. After a crash, a created file exists whole or not at all. */
int disk_tree_create(struct disk_tree *t, const char *dir);

/* `verify` reads all pages and rows first. -ERR_NOTFOUND, -ERR_CORRUPT, -ERR_VERSION and others. */
int disk_tree_open(struct disk_tree *t, const char *dir, bool verify, struct disk_progress *out);

/* The same for reading only, as lmdb_env_open_offline(). */
int disk_tree_open_offline(struct disk_tree *t, const char *dir, struct disk_progress *out);

/* The greatest limit of a transaction, and the most that it then grows the file besides large rows. */
#define DISK_TREE_TXN    (4u << 20)
#define DISK_TREE_GROWTH (32u << 20)

/* Write nodes from *next on in one transaction that changes about `limit` bytes of pages, and advance
 * *next and *count. The transaction that writes the last node stores `after` and is synced. Others store
 * `during`. */
int disk_tree_write(const struct disk_tree *t, size_t limit, struct disk_walk *next,
                    uint64_t *count, const struct disk_progress *during,
                    const struct disk_progress *after);

/* One step of lmdb_tree_punch(). *page is 0 before the first step and after the last. The first step commits, so the
 * reader must have the newest snapshot or none. A file system without holes is no error. */
int disk_tree_punch(const struct disk_tree *t, uint64_t keep_bytes, uint64_t *page);

/* How many of the `free_bytes` in free pages take no disk space. */
uint64_t disk_tree_holes(const struct disk_tree *t, uint64_t free_bytes);

/* A pass over all rows, in steps that hold no transaction between them. All zero at the start. */
struct disk_scan {
    struct disk_key from;
    bool ended;
    uint64_t rows, bytes; /* of the last step */
    uint64_t revision;    /* for data_change_is_newer() */
};

/* Verify about `limit` bytes of rows, and append those that a snapshot needs to `out` as effects unless it is NULL. */
int disk_tree_scan(const struct disk_tree *t, struct disk_scan *scan, size_t limit,
                   struct buf *out);

#endif
