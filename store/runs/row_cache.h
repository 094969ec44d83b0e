/* The plain values of rows that an event loop has read, for both engines. So a hot row is searched and decompressed once.
 *
 * An entry belongs to one snapshot of one file (lmdb_reader_version()). No write needs to find it: after a commit, it is never
 * found again. The entries fill a ring, which overwrites the oldest. A hit in the older half moves its entry to the front.
 *
 * With the environment variable CLOCKWISE_CHECK_CACHE, each hit is compared with the file, and a difference stops the process. */
#ifndef CLOCKWISE_STORE_RUNS_ROW_CACHE_H
#define CLOCKWISE_STORE_RUNS_ROW_CACHE_H

#include "store/runs/runs.h"

#define ROW_CACHE_LEAST ((size_t)2 << 20)

/* Give the calling thread an empty cache in place of its last one. `bytes` is 0 for none, which is the default, or a power of two from
 * ROW_CACHE_LEAST on. It takes memory only as it fills, and a sixteenth more for its index. Without memory there is no cache. */
void row_cache_resize(size_t bytes);
size_t row_cache_bytes(void);

/* Reads a row of LMDB_DATA that the reader's B-tree holds. */
typedef int row_cache_btree_fn(const void *arg, struct slice key, struct slice *value);

/* A row of LMDB_DATA, through the environment's reader. The value ends as one of runs_get() does. */
int row_cache_get(struct lmdb_env *e, struct slice key, row_cache_btree_fn *btree, const void *arg,
                  struct slice *value);

/* A mark for the caller on the row that the last row_cache_get() has returned. It stays at most as long as the row is cached. */
bool row_cache_is_verified(void);
void row_cache_set_verified(void);

/* Prefetch the rows that are cached or in runs. The others are in B-trees: it moves them to the front of both arrays, and returns
 * their number. Call it between residency_begin_peek() and residency_end_peek(). */
uint32_t row_cache_prefetch(struct lmdb_env **envs, struct slice *keys, uint32_t count);

#endif
