/* The way of a lookup down a mapped tree of LMDB, gone ahead of it so that the CPU has those bytes in its cache.
 *
 * A lookup in a large tree mostly waits for memory, and lmdb_cursor_get() does one at a time. Here many are taken a step
 * further in turn, so that they wait together (group prefetching: Chen, Ailamaki, Gibbons and Mowry, ICDE 2004).
 * Nothing that is found is believed: the lookup still follows. Whatever pages hold, none but those of the file are
 * read, and every descent ends. Pages are of FILE_PAGE bytes; a descent ends before one that is not in memory. */
#ifndef CLOCKWISE_STORE_LMDB_DESCENT_H
#define CLOCKWISE_STORE_LMDB_DESCENT_H

#include "store/lmdb/residency.h"

/* Where a tree is in memory, for as long as its snapshot is held. */
struct lmdb_root {
    const struct residency *residency; /* with the address of the map */
    uint64_t number;                   /* of the root page */
    uint64_t pages;                    /* of the file */
    uint32_t partition;                /* whose file it is (store/fs/suspect.h) */
};

struct lmdb_descent {
    struct lmdb_root root;
    uint64_t prefix;      /* the first 8 bytes of the key, as a big-endian number */
    const uint8_t *entry; /* afterwards: the row's, if there is one with that prefix */

    const uint8_t *page;
    int32_t low, high; /* the entries of the page that are still in question */
    uint32_t depth;
};

/* Of each, `root` and `prefix` are given. count: at most LIMIT_PREFETCH. */
void lmdb_descent_run(struct lmdb_descent *descents, uint32_t count);

#endif
