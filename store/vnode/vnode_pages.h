/* Reads the collection pages in a vnode's file, for its worker, the scrub and tools. Errors and lifetimes are as in runs.h. */
#ifndef CLOCKWISE_STORE_VNODE_VNODE_PAGES_H
#define CLOCKWISE_STORE_VNODE_VNODE_PAGES_H

#include "store/row/page_key.h"
#include "store/runs/mixed_table.h"

/* As runs_reader(), but -ERR_NOTFOUND if the file has no pages. */
int vnode_pages_reader(struct lmdb_env *env, struct runs_view **out);

int vnode_pages_get(struct lmdb_env *env, const uint8_t key[PAGE_KEY], struct slice *out);

/* Verify about 256 KiB of LMDB_COLLECTIONS from `cursor` on, which is all zero at first, and set *bytes to what was read. It blocks.
 * Returns 1 at the end, or 0 and advances the cursor. */
int vnode_pages_verify(struct mixed_table table, uint8_t cursor[PAGE_KEY], uint64_t *bytes);

#endif
