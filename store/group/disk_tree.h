/* The flushed rows of a replica, in one LMDB environment: in sorted runs (store/runs/runs.h), in a B-tree (disk_btree.h), or
 * during the conversion in both. disk_flush.h writes them. Integers are little-endian.
 *
 *   meta   "progress" -> checksum(8) version(8) complete(8) applied (a base: disk_record.h)
 *
 * The version is 2 if the file has runs, so that older releases refuse it. If 0x100 is added to it, first_stub(8) follows. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_TREE_H
#define CLOCKWISE_STORE_GROUP_DISK_TREE_H

#include "base/buf.h"
#include "core/linearizable/data/data_snapshot.h"
#include "store/group/disk_record.h"
#include "store/group/disk_table.h"
#include "store/lmdb/lmdb_salvage.h"
#include "store/runs/mixed_table.h"

struct disk_tree {
    struct lmdb_env *env; /* NULL: there is no file yet */
    uint64_t id;
};

/* As in struct raft_stored. The applied index is 0 before the first flush has ended. */
struct disk_progress {
    struct raft_base applied; /* with the configuration in force there */
    uint64_t complete;
    uint64_t first_stub; /* `first` of struct disk_stubs, at `applied` */
};

/* Of a key in the memory tables. */
static inline uint64_t disk_tree_hash(const struct disk_tree *t, struct slice key)
{
    return hash64_seed(key.data, key.len, t->id);
}

/* The key of the sentinel, which no row may have: DATA_ROW_KEY_MAX bytes of 0xff. */
struct slice disk_tree_end(void);

/* For the event loop. They read a snapshot that lasts until lmdb_reader_reset(). */

/* -ERR_NOTFOUND, -ERR_CORRUPT. */
int disk_tree_get(const struct disk_tree *t, struct slice key, struct slice *value);

/* Have the CPU fetch what disk_tree_get() will read for up to LIMIT_PREFETCH keys. */
void disk_tree_prefetch(const struct disk_tree *t, const struct slice *keys, uint32_t count);

/* As mixed_table_seek(). It sets the cursor's environment and format. mixed_table.h has the other moves. */
int disk_tree_seek(const struct disk_tree *t, struct mixed_cursor *c, struct slice key);

/* For one background thread at a time. They block. `dir` is the replica's directory. */

void disk_tree_path(char *out, const char *dir, uint64_t id);

/* Both set t->env. After a crash, a created file exists whole or not at all. */
int disk_tree_create(struct disk_tree *t, const char *dir);

/* `verify` reads all pages and rows first. -ERR_NOTFOUND, -ERR_CORRUPT, -ERR_VERSION and others. */
int disk_tree_open(struct disk_tree *t, const char *dir, bool verify, struct disk_progress *out);

/* The same for reading only, as lmdb_env_open_offline(). */
int disk_tree_open_offline(struct disk_tree *t, const char *dir, struct disk_progress *out);

/* Read a file that may be damaged, as runs_salvage() does. t->env is not used. *out stays as it is if its row is lost. */
int disk_tree_salvage(const struct disk_tree *t, struct lmdb_salvage *file,
                      struct salvage_sink *sink, struct disk_progress *out);

/* Look up each row of group_pinned.h, and pass on the result. The event loop must not use the file yet. */
void disk_tree_visit_pinned(const struct disk_tree *t,
                            void (*visit)(void *arg, size_t index, int err, struct slice value),
                            void *arg);

/* In the open transaction. */
int disk_tree_put_progress(const struct disk_tree *t, const struct disk_progress *progress);

/* Likewise. It keeps the progress, and brings the version up to date. */
int disk_tree_rewrite_progress(const struct disk_tree *t);

/* One step of lmdb_tree_punch(). *page is 0 before the first step and after the last. The first step commits, so the
 * reader must have the newest snapshot or none. A file system without holes is no error. */
int disk_tree_punch(const struct disk_tree *t, uint64_t keep_bytes, bool quick, uint64_t *page);

/* A pass over all rows, in steps that hold no transaction between them. All zero at the start. */
struct disk_scan {
    struct run_key from;
    bool ended;
    bool writes_batch;
    uint64_t rows, bytes; /* of the last step */
    struct data_snapshot snapshot;
};

/* Verify about `limit` bytes of rows. Unless `out` is NULL, append those that a snapshot needs: as effects, or with `writes_batch` as one
 * row batch. Its values are not decompressed, and count with their stored bytes. */
int disk_tree_scan(const struct disk_tree *t, struct disk_scan *scan, size_t limit,
                   struct buf *out);

#endif
