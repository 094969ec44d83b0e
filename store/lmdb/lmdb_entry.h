/* The meta pages, trees and entries of an LMDB data file, for lmdb_tree.c and lmdb_salvage.c. */
#ifndef CLOCKWISE_STORE_LMDB_LMDB_ENTRY_H
#define CLOCKWISE_STORE_LMDB_LMDB_ENTRY_H

#include "base/err.h"
#include "base/slice.h"
#include "store/lmdb/lmdb_page.h"

enum {
    BIG_VALUE = 1, /* flags of an entry: its value is the number of a page */
    SUB_TREE = 2,  /* its value is a tree */
    TREE = 48,
    META_TREES = HEADER + 24, /* the free pages' and the main one, in a meta page */
    META_END = META_TREES + 2 * TREE + 16,
    METAS = 2, /* pages at the beginning of the file */
    PAGE_MOST = 1 << 16,
};

struct tree {
    uint32_t pad;
    uint16_t flags, depth;
    uint64_t branches, leaves, large, entries, root;
};
static_assert(sizeof(struct tree) == TREE, "LMDB's tree");

struct entry {
    uint16_t flags;
    uint64_t below; /* branch: the page */
    struct slice key;
    const uint8_t *value;
    uint32_t bytes; /* of the value, wherever it lies */
    uint32_t room;  /* taken of the page */
};

/* The entry at this place of the page. -ERR_CORRUPT: it would not fit. */
static inline int entry_at(const uint8_t *page, uint32_t page_bytes, uint32_t at, bool leaf,
                           struct entry *out)
{
    const uint8_t *e = page + at;

    if (at < HEADER || at % 2 != 0 || at + ENTRY > page_bytes)
        return -ERR_CORRUPT;
    uint32_t low = load32(e), key_bytes = load16(e + 6);
    uint16_t flags = load16(e + 4);
    uint64_t inside = !leaf ? 0 : flags & BIG_VALUE ? 8 : low;

    if (at + ENTRY + key_bytes + inside > page_bytes)
        return -ERR_CORRUPT;
    *out = (struct entry){.flags = flags,
                          .below = low | (uint64_t)flags << 32,
                          .key = slice_of(e + ENTRY, key_bytes),
                          .value = e + ENTRY + key_bytes,
                          .bytes = low,
                          .room = (uint32_t)(ENTRY + key_bytes + inside + 1) & ~1u};
    return 0;
}

#endif
