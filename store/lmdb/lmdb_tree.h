/* Is the file of an LMDB environment sound between its rows? LMDB has no checksums and believes every page: a
 * bit that flips in the header of one, or in the list of free pages, makes the next writes destroy pages that
 * are in use. It also turns free pages into holes. */
#ifndef CLOCKWISE_STORE_LMDB_TREE_H
#define CLOCKWISE_STORE_LMDB_TREE_H

#include "base/slice.h"

#define LMDB_TREE_NEWEST UINT64_MAX /* instead of a transaction number */

enum { LMDB_TREE_UNWRITTEN = 1024 }; /* free pages that the end of a sound file may lack */

/* Follow all trees of the snapshot with this transaction number from their roots: every page says that it is the
 * one that it was reached as, its entries fill it, no page is used twice or free as well, and the counts are
 * right. Says nothing of keys and values. The caller makes sure that pages of the snapshot are not used again
 * meanwhile. -ERR_CORRUPT; -ERR_AGAIN: the snapshot is not one of the two newest any more; -ERR_NOMEM, -ERR_IO.
 * Blocks for reading all pages but those of large values. */
int lmdb_tree_check(int fd, uint64_t txn);

/* The same in steps of about so many pages. A step returns 1 if another must follow. Close the walk even if opening fails. */
struct lmdb_tree_walk;
int lmdb_tree_walk_open(int fd, uint64_t txn, struct lmdb_tree_walk **out);
int lmdb_tree_walk_step(struct lmdb_tree_walk *w, uint64_t pages);
void lmdb_tree_walk_close(struct lmdb_tree_walk *w);

/* Return the blocks of free pages to the file system, from *page on, and advance *page. It leaves the `keep_bytes` that
 * LMDB will use next, and the pages freed from transaction `txn` on. Nobody may write meanwhile, or read a snapshot
 * before txn - 1. -ERR_AGAIN: call again; -ERR_IO: also if the file system has no holes; -ERR_CORRUPT, -ERR_NOMEM.
 * Before the first hole it verifies that no tree uses a free page. So it blocks for reading the list of free pages, and
 * then the branches, and the leaves of the trees that have large values. It reads no large value.
 * A `quick` call reads only the list. It takes a page only if the list names it between its two neighbours, which proves that entry. */
int lmdb_tree_punch(int fd, uint64_t txn, uint64_t keep_bytes, bool quick, uint64_t *page);

#endif
