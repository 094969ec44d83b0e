/* One sorted run: pages with consecutive ids, which never change. Pure.
 *
 *   | data block | ... | data block | index block | ... | root, filter | ... | filter, radix table (run_radix.h) |
 *
 * Each block (run_block.h) starts a page, except that the root shares the page before it if it fits. A row of an index
 * block has a key that separates a block from the one before it, and that block's page as a varint. The root of a run with one
 * data block is that block.
 *
 * The filter is a blocked Bloom filter (Putze, Sanders and Singler, 2007) of all keys, also those of tombstones. A line of it has
 * 60 bytes of bits and a checksum(4), and fills one of the CPU's cache lines. */
#ifndef CLOCKWISE_STORE_RUNS_RUN_H
#define CLOCKWISE_STORE_RUNS_RUN_H

#include "store/runs/run_block.h"

enum {
    RUN_LINE = 64,
    RUN_PAGE_LINES = RUN_PAGE / RUN_LINE,
    RUN_FIRST_LINE = RUN_PAGE % RUN_LINE, /* the offset of a page's first line */
    RUN_LINE_KEYS = 40,                   /* about 0.5 % of other keys then pass */
};

struct run {
    uint64_t first_page;
    uint32_t pages, data_pages;
    uint32_t root;                  /* its offset in the run */
    uint32_t depth;                 /* the levels of the index */
    uint32_t first_line, lines;     /* of the filter */
    uint32_t prefix_len, low, high; /* of the radix table */
    uint32_t rows;
    uint32_t bytes; /* the sum of run_row_bytes(), and its spilled tails (packed_value.h) */
};

static inline size_t run_row_bytes(size_t key_len, size_t value_len)
{
    return RUN_ROW_OVERHEAD + key_len + value_len;
}

/* Added to the number of a value page (packed_value.h), this gives its id. */
#define RUN_VALUE_PAGE (UINT64_C(1) << 63)

/* Where pages come from. The functions below pass on the errors of `page`, and add -ERR_CORRUPT. */
struct run_source {
    int (*page)(struct run_source *s, uint64_t id, const uint8_t **out);
    uint32_t ahead; /* during a call of `page`: so many following pages will soon be read */
    uint64_t seed;
};

/* The seed of the block or line at this offset of a run. */
static inline uint64_t run_seed_at(uint64_t seed, const struct run *r, uint32_t offset)
{
    return (seed + r->first_page * RUN_PAGE + offset) * 0x9e3779b97f4a7c15u;
}

int run_open_block(struct run_source *s, const struct run *r, uint32_t offset,
                   struct run_block *out);

int run_last_key(struct run_source *s, const struct run *r, struct run_key *out);

/* The filter. */

struct run_probe {
    uint64_t hash; /* hash64_seed() of the key */
    uint64_t bits[RUN_LINE / 8];
};

void run_probe_init(struct run_probe *p, uint64_t hash);

/* The offset of a line in the run, and the line of a hash. */
static inline uint32_t run_line_offset(const struct run *r, uint32_t line)
{
    line += r->first_line;
    return line / RUN_PAGE_LINES * RUN_PAGE + RUN_FIRST_LINE + line % RUN_PAGE_LINES * RUN_LINE;
}

static inline uint32_t run_line_of(const struct run *r, uint64_t hash)
{
    return (uint32_t)((hash >> 32) * r->lines >> 32);
}

uint32_t run_line_checksum(const uint8_t *line, uint64_t seed);

/* Find the line of a key. It does not read it. */
int run_filter_line(struct run_source *s, const struct run *r, const struct run_probe *p,
                    const uint8_t **line);

/* 1: the run may have the key. 0: it does not. */
int run_filter_test(const struct run_source *s, const struct run *r, const struct run_probe *p,
                    const uint8_t *line);

/* A search for a data block: by the radix table, or else from the root. Each step ends where it would wait for memory.
 *
 *   ROOT ──► PAGE ──► LINE ──► PAGE ──► SLOTS ──► ROWS ──► the result
 *     │                         ▲                  │
 *     └── no line ──────────────┴──────────────────┘ an index block, or a wrong guess */
struct run_search {
    enum {
        RUN_SEARCH_ROOT,
        RUN_SEARCH_PAGE,
        RUN_SEARCH_LINE,
        RUN_SEARCH_SLOTS,
        RUN_SEARCH_MORE_SLOTS, /* follows SLOTS in a block of many small rows */
        RUN_SEARCH_ROWS
    } reads; /* ROOT at first */
    enum { RUN_SEARCH_RADIX, RUN_SEARCH_GUESS, RUN_SEARCH_INDEX } path;
    uint32_t offset, depth, position;
    const uint8_t *page;
    struct slice wanted; /* about the line or the slots that the next step reads, for prefetching */
    struct run_span span;

    /* As run_block_find() has left them. */
    struct run_block block;
    int32_t index;
    struct run_row row;
};

/* -ERR_AGAIN: call again. At the end it returns as run_block_find() does. */
int run_search_step(struct run_source *s, const struct run *r, struct slice key,
                    struct run_search *search);

/* Verify the index and the filter. */
int run_scrub(struct run_source *s, const struct run *r);

#endif
