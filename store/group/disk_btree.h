/* The rows of a replica that are in LMDB's B-tree: all of a small or older file, and otherwise those from the boundary of
 * its sorted runs on. Only disk_tree.c and the steps of a flush use it. Integers are little-endian.
 *
 *   data   key -> link(4) length(4) checksum(8) value
 *
 * The checksum covers key and value. The link is a hash of the key and of the key before it, and the
 * last row is a sentinel. So two neighbours prove that no row lies between them, and a row that damage
 * has hidden or renamed is never taken for absent. All hashes are seeded with the id of the rows. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_BTREE_H
#define CLOCKWISE_STORE_GROUP_DISK_BTREE_H

#include "store/group/disk_tree.h"

/* For the reader. -ERR_NOTFOUND, -ERR_CORRUPT. */
int disk_btree_get(const struct disk_tree *t, struct slice key, struct slice *value);

/* For a cursor whose `arg` is the tree. It ends before the sentinel. */
extern const struct btree_format disk_btree_format;

/* As runs_salvage(), for the rows from the boundary on. t->env is not used. */
int disk_btree_salvage(const struct disk_tree *t, struct lmdb_salvage *file, struct slice boundary,
                       struct salvage_sink *sink);

/* These work in the open transaction. */

/* Write the sentinel of a new file. */
int disk_btree_create(const struct disk_tree *t);

/* Write the nodes of a walk until about `limit` bytes of pages have changed. */
int disk_btree_write(const struct disk_tree *t, size_t limit, struct disk_walk *walk);

/* Likewise delete the rows from *from up to `end`, and advance *from. */
int disk_btree_delete_span(const struct disk_tree *t, size_t limit, struct run_key *from,
                           struct slice end);

/* Link the row with this key as the first, after the rows before it were deleted. An empty key is the sentinel. */
int disk_btree_link_first(const struct disk_tree *t, struct slice key);

#endif
