/* A block of a sorted run: rows in key order, within one page. Integers are little-endian. Pure.
 *
 *   block   count(2) prefix_len(2) prefix slots rows
 *   slot    hint(2) end(2)
 *   row     checksum(4) varint(4 * suffix_len + kind) suffix value
 *
 * A key is the block's prefix and the row's suffix. The hint is the first two bytes of the suffix as a number, so a search
 * mostly reads only the slots. `end` is where the row ends, from the start of the rows.
 *
 * A row's checksum also covers the block's place and head, and the row's index and hint. So a read verifies only the rows that it
 * uses, and two neighbours prove that no row lies between them. */
#ifndef CLOCKWISE_STORE_RUNS_RUN_BLOCK_H
#define CLOCKWISE_STORE_RUNS_RUN_BLOCK_H

#include "base/varint.h"

enum {
    RUN_PAGE = 4080,      /* with LMDB's header it fills a page of the file */
    RUN_KEY_MAX = 511,    /* LMDB's */
    RUN_VALUE_MAX = 1984, /* so that two rows fit in a block */
    RUN_ROW_OVERHEAD = 9,
};

static inline uint32_t run_load_le16(const uint8_t *p)
{
    return p[0] | (uint32_t)p[1] << 8;
}

/* A copy of a key. */
struct run_key {
    size_t len;
    uint8_t bytes[RUN_KEY_MAX];
};

static inline struct slice run_key_slice(const struct run_key *key)
{
    return slice_of(key->bytes, key->len);
}

static inline void run_key_set(struct run_key *key, struct slice to)
{
    key->len = to.len;
    if (to.len > 0)
        memmove(key->bytes, to.data, to.len);
}

/* The length of the prefix that two keys share. */
size_t run_key_shared(struct slice a, struct slice b);

enum run_kind {
    RUN_VALUE,
    RUN_TOMBSTONE,
    RUN_LARGE,  /* the value is in LMDB_VALUES, and the row has its length(4) and its hash(8) */
    RUN_PACKED, /* see packed_value.h */
};

struct run_row {
    struct slice key, value;
    enum run_kind kind;
};

struct run_block {
    struct slice prefix, rows;
    const uint8_t *slots;
    uint64_t seed;
    int32_t count;
};

/* Whatever the bytes hold, these functions read only within them. Their error is -ERR_CORRUPT. */

/* `bytes` reaches to the end of the page. */
int run_block_open(struct run_block *b, struct slice bytes, uint64_t seed);

/* Verify a row. Its key is only the suffix. */
int run_block_row(const struct run_block *b, int32_t index, struct run_row *out);

/* The rows from `low` to before `high` have the hint of a key. */
struct run_span {
    int32_t low, high;
};

/* The first half of a search. It has the CPU fetch the rows that the second half reads. */
struct run_span run_block_narrow(const struct run_block *b, struct slice key);

/* Find the last row at or before a key. Returns 1 if it has that key, else 0. *index is -1 if there is none. */
int run_block_find(const struct run_block *b, struct slice key, struct run_span span,
                   int32_t *index, struct run_row *row);

/* Collects the rows of a block. It is empty if `count` is 0. */
struct run_block_builder {
    uint32_t count;
    size_t prefix_len, used, long_keys;
    struct run_block_item {
        uint16_t at, key_len, value_len, kind;
    } items[RUN_PAGE / RUN_ROW_OVERHEAD];
    uint8_t bytes[8 * RUN_PAGE]; /* whole keys, and values */
};

/* Copy a row, whose key is above all others. False if the block is full. */
bool run_block_add(struct run_block_builder *b, const struct run_row *row);

/* The longest value that fits with this key, up to RUN_VALUE_MAX. */
size_t run_block_room(const struct run_block_builder *b, struct slice key);

struct slice run_block_added_key(const struct run_block_builder *b, uint32_t index);

/* The most that run_block_write() writes. */
size_t run_block_size(const struct run_block_builder *b);

/* Write the block, and empty the builder. Returns the length. */
size_t run_block_write(struct run_block_builder *b, uint64_t seed, uint8_t *out);

#endif
