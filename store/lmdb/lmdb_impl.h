/* Inside of an environment, for lmdb_env.c, lmdb_reader.c and lmdb_fixed.c. Only this folder knows lmdb.h. */
#ifndef CLOCKWISE_STORE_LMDB_LMDB_IMPL_H
#define CLOCKWISE_STORE_LMDB_LMDB_IMPL_H

#include "store/lmdb/lmdb_env.h"

#include <lmdb.h>

enum {
    MAGIC = 0x4c454e56,
    MAIN_DB = 1,
    MAP_TIMES = 4, /* a map is so many times as large as its file */
};

/* A result like those of LMDB: the file is sound, but the library's memory is not laid out as lmdb_fixed.c expects. */
#define LMDB_UNKNOWN_LAYOUT (MDB_KEYEXIST - 2)

/* A transaction and its cursors, opened when first needed. */
struct side {
    MDB_txn *txn;
    MDB_cursor *cursors[LMDB_DBS];
    bool live[LMDB_DBS]; /* the cursor belongs to the present snapshot */
    void *memory;
};

struct lmdb_env {
    uint32_t magic;
    bool reading;       /* the reader holds a snapshot */
    bool has_root;      /* `data` belongs to that snapshot */
    bool has_run_roots; /* likewise `runs` */
    MDB_env *env;
    MDB_dbi dbi[LMDB_DBS]; /* 0: it does not exist */
    unsigned created;      /* a bit for each that the open write transaction has created */
    struct side reader, writer;
    bool interrupted; /* the write transaction can only be aborted (lmdb_call.h) */
    bool foreign;     /* another process writes it */
    uint32_t partition;
    char *unlocked; /* its folder if it is open without its lock file, else NULL; owned */
    struct lmdb_watcher *watcher;
    MDB_txn *check_txn; /* see lmdb_reader_check_step() */
    struct lmdb_tree_walk *check_walk;
    uint64_t map_bytes;
    uint64_t copy_until;     /* it does nothing below this size: lmdb_write_expect_copy() */
    uint64_t prepared;       /* bytes of the file up to which prepare_growth() has been */
    uint64_t preloaded;      /* ... and lmdb_env_preload() */
    struct lmdb_cursor data; /* the reader's cursor on LMDB_DATA */
    uint64_t
        runs_txn; /* the snapshot in which `runs` was last looked up; 0 after the map has moved */
    uint64_t version;           /* of that snapshot, also without runs */
    struct lmdb_run_trees runs; /* its version is 0 if there are none */
    uint64_t write_version;
    struct lmdb_cursor hints;  /* the reader's cursor on LMDB_HINTS */
    struct lmdb_cursor leaves; /* and on LMDB_LEAVES, which has the summaries */
    bool has_hints_root, has_leaves_root;

    /* LMDB's cursors cannot test or announce pages. So this one makes the writer's reads first, in the last committed snapshot. */
    struct lmdb_cursor lookahead;
    bool has_lookahead;
    enum lmdb_db lookahead_db; /* LMDB_DBS: none yet */

    /* See lmdb_fixed.c. */
    struct mapped_file file;
    uint32_t page_bytes;
    size_t map_field; /* the offset in *env of the map's address */
    void *locked_metas, *locked_readers;
    _Atomic uint64_t copied_snapshot; /* a sequence lock: 0 while the writer copies */
    struct {
        _Atomic int status;
        _Atomic uint64_t root, rows;
    } copied_trees[LMDB_DBS];
};

static inline MDB_val val_of(struct slice s)
{
    return (MDB_val){s.len, (void *)(uintptr_t)s.data};
}

static inline struct slice slice_of_val(const MDB_val *v)
{
    return slice_of(v->mv_data, v->mv_size);
}

int err_from_lmdb(int rc);

/* Before LMDB opens the lock file, because closing any descriptor of a file drops the process's locks on it. */
void lmdb_fixed_map_readers(struct lmdb_env *e, const char *folder);

/* Once the databases are open. Returns an error of LMDB. */
int lmdb_fixed_open(struct lmdb_env *e);
void lmdb_fixed_close(struct lmdb_env *e);

/* After the map has moved. */
void lmdb_fixed_follow_map(struct lmdb_env *e);

/* A process that only reads has no copy. It calls this first, so that an unreadable page gives an error and no SIGBUS. Blocks. */
int lmdb_fixed_read_main(struct lmdb_env *e, MDB_txn *txn);

/* After a commit, in the writing thread. */
void lmdb_fixed_copy_trees(struct lmdb_env *e);

struct tree_summary {
    uint64_t root, rows;
};

/* A database as it was when the transaction began. Returns an error of LMDB. */
int lmdb_fixed_tree(struct lmdb_env *e, MDB_txn *txn, enum lmdb_db db, struct tree_summary *out);

/* The lock file was overwritten. The process that writes panics, and any other gets -ERR_AGAIN. */
int lmdb_lose_lock(const struct lmdb_env *e);

/* At the start of a write transaction. */
void lmdb_lookahead_begin(struct lmdb_env *e);

/* Make a read of the writer, or of a foreign file's reader, in advance, in the thread's mode (residency.h). It never returns -ERR_NOTFOUND. */
int lmdb_lookahead_move(struct lmdb_env *e, enum lmdb_db db, MDB_cursor_op op, struct slice from);

/* Move a side's cursor. `key` may be NULL. */
int lmdb_side_fetch(struct lmdb_env *e, struct side *side, enum lmdb_db db, MDB_cursor_op op,
                    struct slice from, struct slice *key, struct slice *value);

#endif
