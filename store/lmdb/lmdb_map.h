/* Moves and ends the map of a large file without a long pause.
 *
 * LMDB unmaps a file in one call, which takes time for each mapped page. If the file is deleted, that call also frees its blocks. But
 * the kernel can move whole page tables to another address. So they are detached from LMDB's map first. */
#ifndef CLOCKWISE_STORE_LMDB_LMDB_MAP_H
#define CLOCKWISE_STORE_LMDB_LMDB_MAP_H

#include "store/lmdb/page_read.h"

struct detached_map;

/* LMDB's map stays valid, but has no pages. NULL if the file is small, or before Linux 5.13. */
struct detached_map *lmdb_map_detach(const struct mapped_file *file);

/* Each of these frees `d`, which may be NULL. The first moves the pages into a larger map of the same file. The second has another
 * thread unmap them in steps. */
void lmdb_map_attach(struct detached_map *d, const struct mapped_file *file);
void lmdb_map_release(struct detached_map *d);

#endif
