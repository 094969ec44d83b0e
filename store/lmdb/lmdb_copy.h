/* A compact copy of an environment that is still being written.
 *
 * The copy grows in key order, in steps between the source's transactions, in FOLDER/compact/. A commit to
 * the source repeats its changes in the part that is already copied. So a copy that reaches the end has
 * exactly the rows of the source, and no step holds a snapshot for long. The switch renames the copy over
 * data.mdb: after any crash the folder has the old file or the new one, with the same rows.
 *
 * All functions block, and belong to the thread that writes the source. */
#ifndef CLOCKWISE_STORE_LMDB_COPY_H
#define CLOCKWISE_STORE_LMDB_COPY_H

#include "store/lmdb/lmdb_env.h"

struct lmdb_copy;

/* Start a copy of the environment in this folder. The source must stay open until lmdb_copy_end(). */
int lmdb_copy_begin(struct lmdb_copy **out, struct lmdb_env *source, const char *folder);

/* Copy about `limit` bytes of rows, sync them, and add their size to *bytes. 0: the copy is complete.
 * -ERR_AGAIN: call again. After any other error, only lmdb_copy_end() is left. The source is never changed. */
int lmdb_copy_step(struct lmdb_copy *c, size_t limit, uint64_t *bytes);

/* The copy itself. Between the last step and the switch, the caller may change its rows. */
struct lmdb_env *lmdb_copy_env(const struct lmdb_copy *c);

/* Put the complete copy in the place of the source, durably, and open it as *fresh. It counts more commits than
 * the source. The source can still be read, but must not be written again. *freed is the disk space that
 * closing it returns. After an error the source is still in its place. */
int lmdb_copy_switch(struct lmdb_copy *c, struct lmdb_env **fresh, uint64_t *freed);

/* Delete what is left of the copy. NULL is fine. */
void lmdb_copy_end(struct lmdb_copy *c);

/* Before the environment in this folder is opened for writing: delete a copy that a crash has left. */
int lmdb_copy_sweep(const char *folder);

#endif
