/* Free pages of a file that take no disk space. For the thread that writes the file. */
#ifndef CLOCKWISE_STORE_LMDB_LMDB_HOLES_H
#define CLOCKWISE_STORE_LMDB_LMDB_HOLES_H

#include "store/lmdb/lmdb_env.h"

/* How many of the file's `free_bytes` are holes. */
uint64_t lmdb_holes_bytes(struct lmdb_env *e, uint64_t free_bytes);

/* A whole pass of lmdb_tree_punch() over a synced file that other processes may read. It blocks.
 * -ERR_BUSY: it has left the pages that a reader may still need. */
int lmdb_holes_punch(struct lmdb_env *e, uint64_t keep_bytes);

#endif
