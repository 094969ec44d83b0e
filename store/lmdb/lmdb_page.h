/* A page of an LMDB data file, for those who read one without LMDB: lmdb_tree.c, lmdb_cursor.c and lmdb_descent.c. The layout is
 * LMDB 0.9's on a 64-bit machine.
 *
 *   page     0  8 its number   10  2 kind   12  2 end of the entries' places   14  2 where the entries begin
 *            16 places (2 each); entries lie at the end. Of a large value: 12  4 how many pages it has
 *   entry    0  4 size of the value (branch: 0  6 page below it)   4  2 flags   6  2 size of the key   8 key, value */
#ifndef CLOCKWISE_STORE_LMDB_PAGE_H
#define CLOCKWISE_STORE_LMDB_PAGE_H

#include <stdint.h>
#include <string.h>

enum {
    BRANCH = 1, /* kinds of pages */
    LEAF = 2,
    LARGE = 4,
    HEADER = 16, /* bytes before the places of a page */
    ENTRY = 8,   /* bytes before the key of an entry */
    DEPTH = 32,  /* of a tree, at most */
};

static inline uint16_t load16(const uint8_t *p)
{
    uint16_t n;

    memcpy(&n, p, sizeof n);
    return n;
}

static inline uint32_t load32(const uint8_t *p)
{
    uint32_t n;

    memcpy(&n, p, sizeof n);
    return n;
}

static inline uint64_t load64(const uint8_t *p)
{
    uint64_t n;

    memcpy(&n, p, sizeof n);
    return n;
}

static inline bool is_branch(const uint8_t *page)
{
    return load16(page + 10) & BRANCH;
}

#endif
