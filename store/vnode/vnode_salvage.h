/* Reads the objects of a vnode's file that may be damaged, for the node and for tools. */
#ifndef CLOCKWISE_STORE_VNODE_VNODE_SALVAGE_H
#define CLOCKWISE_STORE_VNODE_VNODE_SALVAGE_H

#include "store/lmdb/lmdb_salvage.h"

/* Pass the sound buckets to the sink. It blocks. 0, also if none can be read; -ERR_NOMEM; or the sink's error. */
int vnode_salvage_rows(const struct lmdb_ruin *ruin, struct salvage_sink *sink);

/* The same for its collection pages. */
int vnode_salvage_pages(const struct lmdb_ruin *ruin, struct salvage_sink *sink);

#endif
