/* The way of a lookup down a mapped tree of LMDB, gone ahead of it so that the CPU has those bytes in its cache.
 *
 * A lookup in a large tree mostly waits for memory, and mdb_get() does one at a time. Here many are taken a step
 * further in turn, so that they wait together (group prefetching: Chen, Ailamaki, Gibbons and Mowry, ICDE 2004).
 * Nothing that is found is believed: LMDB still does the lookup. Whatever pages hold, none but those of the file are
 * read, and every descent ends. Pages are of FILE_PAGE bytes; one that is not in memory is waited for. */
#ifndef CLOCKWISE_STORE_LMDB_DESCENT_H
#define CLOCKWISE_STORE_LMDB_DESCENT_H

#include <stdbool.h>
#include <stdint.h>

/* Where a tree is in memory, for as long as its snapshot is held. */
struct lmdb_root {
    const uint8_t *page; /* NULL: not known */
    const uint8_t *map;
    uint64_t pages;     /* of the file */
    uint32_t partition; /* whose file it is (store/fs/suspect.h) */
};

struct lmdb_descent {
    struct lmdb_root root;
    uint64_t prefix;      /* the first 8 bytes of the key, as a big-endian number */
    const uint8_t *entry; /* afterwards: the row's, if there is one with that prefix */

    const uint8_t *page;
    int32_t low, high; /* the entries of the page that are still in question */
    uint32_t depth;
};

/* LMDB does not say where a tree is, but a lookup shows it: by the first key that it has compared, and one of another
 * page. Sets root->page and root->map; false, and nothing is set: they are of one page, or these contradict each other. */
bool lmdb_descent_find_root(struct lmdb_root *root, const void *first_key, const void *later_key);

/* Of each, `root` and `prefix` are given. count: at most LIMIT_PREFETCH. */
void lmdb_descent_run(struct lmdb_descent *descents, uint32_t count);

/* For a lookup that is alone, given a key that it compares: have the CPU fetch the other keys of that page, if they are
 * few; the beginning of its value. */
void lmdb_descent_prefetch_keys(const void *key);
void lmdb_descent_prefetch_value(const void *key);

#endif
