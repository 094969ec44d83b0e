/* A read cursor on a tree of LMDB's map, without LMDB. It finds what LMDB finds. But it knows which page
 * it needs before it touches that page, so it can return -ERR_COLD instead of waiting for the disk
 * (residency_defer()), or read ahead (residency_read_ahead()).
 *
 * Whatever the pages hold, it reads only within the file, and returns only slices that lie there.
 * Other errors: -ERR_NOTFOUND, -ERR_CORRUPT, and -ERR_IO if the read of a page has failed or hangs (page_read.h).
 * After an error, only a seek may follow. */
#ifndef CLOCKWISE_STORE_LMDB_LMDB_CURSOR_H
#define CLOCKWISE_STORE_LMDB_LMDB_CURSOR_H

#include "base/slice.h"
#include "store/lmdb/residency.h"

#define LMDB_CURSOR_DEPTH 32
#define LMDB_NO_ROOT      UINT64_MAX /* of an empty tree */

/* A member of a collection has two rows, which are foreseen one after the other. */
#define LMDB_CURSOR_FORESEEN ((size_t)2 * LIMIT_PREFETCH)

struct lmdb_cursor {
    struct residency residency; /* with the address of the map */
    uint64_t root, pages;       /* page numbers are below `pages` */
    uint32_t page_bytes;
    uint32_t skips_above; /* see lmdb_reader_skip_values() */

    /* The path from the root. */
    uint32_t depth;
    struct lmdb_cursor_level {
        const uint8_t *page;
        int32_t index, count;
    } levels[LMDB_CURSOR_DEPTH];

    /* A ring of places in leaves, with the last byte and the last four bytes of their keys. */
    size_t foreseen_count; /* in this snapshot */
    uint8_t foreseen_ends[LMDB_CURSOR_FORESEEN];
    uint32_t foreseen_tails[LMDB_CURSOR_FORESEEN];
    struct lmdb_cursor_level foreseen[LMDB_CURSOR_FORESEEN];
};

/* Use the tree with this root, in a snapshot that the caller holds. A cursor is all zero at first, and residency_close() frees it. */
void lmdb_cursor_open(struct lmdb_cursor *c, const struct mapped_file *file, uint32_t page_bytes,
                      uint64_t pages, uint64_t root);

/* Only a seek or a get may follow. */
int lmdb_cursor_get(struct lmdb_cursor *c, struct slice key, struct slice *value);

/* The same in a tree whose keys are positions, which have no checksum. Before it returns -ERR_NOTFOUND, it checks the order of the
 * rows on both sides. If one of their keys has a part of the hash in common with the wanted one, it returns LMDB_SIMILAR_ROW and that
 * row's value. That may be the wanted row under a damaged key. */
#define LMDB_SIMILAR_ROW 1
int lmdb_cursor_get_position(struct lmdb_cursor *c, struct slice key, struct slice *value);

/* Move to the first row at or after `from`. */
int lmdb_cursor_seek(struct lmdb_cursor *c, struct slice from, struct slice *key,
                     struct slice *value);

/* Search for up to LIMIT_PREFETCH keys together, so that their cache misses overlap, and remember the places of the
 * rows. It skips pages that are not in memory. Only a seek, a get or a recall may follow. */
void lmdb_cursor_foresee(struct lmdb_cursor *c, const struct slice *keys, uint32_t count);

/* Find the row with this key if that needs no search: it is among the last LMDB_CURSOR_FORESEEN that were foreseen,
 * or it lies beside the current row. Only a seek, a get or a recall may follow. */
bool lmdb_cursor_recall(struct lmdb_cursor *c, struct slice wanted, struct slice *key,
                        struct slice *value);

/* Read the value again, after a seek or a step that has succeeded. */
int lmdb_cursor_value(struct lmdb_cursor *c, struct slice *value);

/* Move to the next row, or to the previous one. */
int lmdb_cursor_step(struct lmdb_cursor *c, struct slice *key, struct slice *value);
int lmdb_cursor_back(struct lmdb_cursor *c, struct slice *key, struct slice *value);

#endif
