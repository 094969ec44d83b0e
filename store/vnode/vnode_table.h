/* Reading the tables of a vnode: its data, indexes, Merkle leaves and hints. A table has its first keys in sorted runs and
 * the others in a B-tree (store/runs/runs.h), and these functions hide which is where. vnode_txn.h writes.
 *
 * Errors, and how long a value stays valid, are as in lmdb_env.h. */
#ifndef CLOCKWISE_STORE_VNODE_TABLE_H
#define CLOCKWISE_STORE_VNODE_TABLE_H

#include "store/runs/runs.h"

struct vnode_table {
    struct lmdb_env *env;
    enum lmdb_db db;
    bool writer; /* read in the open write transaction, and not in the reader's snapshot */
};

static inline struct vnode_table vnode_table_of(struct lmdb_env *env, enum lmdb_db db)
{
    return (struct vnode_table){env, db, false};
}

int vnode_table_get(struct vnode_table t, struct slice key, struct slice *value);

/* The rows of the data or of an index by time. What cannot be read counts as 0. */
uint64_t vnode_table_count(struct vnode_table t);

/* The time with which an index begins. 0 if it is empty or cannot be read. */
uint64_t vnode_table_first_time(struct vnode_table t);

/* The caller sets the first three members. Each side has one cursor on a table at a time. */
struct vnode_cursor {
    struct vnode_table table;
    uint32_t stop_every; /* as in struct runs_cursor */
    bool scrubs;

    struct slice key; /* valid until the cursor moves */
    struct slice value;
    bool in_runs;
    struct runs_cursor runs;
};

/* Move to the first row at or after a key, or to the next row. -ERR_NOTFOUND at the end. After RUNS_DELETED the value is empty. */
int vnode_table_seek(struct vnode_cursor *c, struct slice from);
int vnode_table_next(struct vnode_cursor *c);

#endif
