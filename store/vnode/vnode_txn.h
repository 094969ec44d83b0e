/* One atomic change to the tables of a vnode (mixed_table.h). It blocks, and belongs to the thread that writes the file.
 *
 *   vnode_txn_begin ──► changes ──► vnode_txn_apply ──► the caller's own LMDB writes ──► vnode_txn_commit
 *
 * A batch of sorted runs takes one table after the other in key order, and allows no B-tree write before its end. So the
 * changes that it cannot take yet wait in memory. A file without runs takes each change at once. Until vnode_txn_apply(), a read
 * may therefore show a changed row either way. */
#ifndef CLOCKWISE_STORE_VNODE_TXN_H
#define CLOCKWISE_STORE_VNODE_TXN_H

#include "base/buf.h"
#include "store/runs/mixed_table.h"

struct vnode_txn {
    struct lmdb_env *env;     /* NULL after the end */
    struct runs_batch *batch; /* NULL once changes go straight to the B-trees */
    struct runs_view *runs;
    struct buf bytes; /* the keys and values of the waiting changes */
    struct vnode_changes {
        bool clears;
        struct vnode_change *items;
        size_t count, capacity;
    } waiting[RUNS_TABLES];
};

/* After any error, also of this function, only vnode_txn_abort() may follow. */
int vnode_txn_begin(struct vnode_txn *t, struct lmdb_env *env, const struct runs_options *options);

/* Call it before reading a row of LMDB_DATA in order to change it. False: the row is left for the next transaction, and nothing
 * more may be read. It ends cursors. */
bool vnode_txn_has_room(struct vnode_txn *t, struct slice key);

/* Keys of LMDB_DATA come in rising order. Others come in any order, and the last change of a key wins. `existed` keeps
 * mixed_table_count() right, and is ignored for leaves and hints. */
int vnode_txn_put(struct vnode_txn *t, enum lmdb_db db, struct slice key, struct slice value,
                  bool existed);
int vnode_txn_delete(struct vnode_txn *t, enum lmdb_db db, struct slice key, bool existed);

/* A new row of LMDB_DATA whose place is in the runs. */
int vnode_txn_add_stored(struct vnode_txn *t, struct slice key, const struct stored_value *value);

/* Before a table's changes: delete all its rows. No change of LMDB_DATA may follow. */
int vnode_txn_clear(struct vnode_txn *t, enum lmdb_db db);

/* Write the changes that wait. It may be called again. */
int vnode_txn_apply(struct vnode_txn *t);

/* Instead of changes and vnode_txn_apply(), in a file with runs: mixed_table_convert(). It sets `counts_rows`. */
int vnode_txn_convert(struct vnode_txn *t, struct mixed_conversion *c);

/* `early`: as lmdb_write_commit_early(). */
int vnode_txn_commit(struct vnode_txn *t, bool early);

/* It does nothing after the end. */
void vnode_txn_abort(struct vnode_txn *t);

#endif
