/* The ranges of LMDB_DATA that a reader has verified in one snapshot, so that a lookup neither searches LMDB_RANGES nor
 * decodes a row. It compares only the first 24 bytes of keys, and misses where those do not decide. The elements of one
 * collection share 18 of them. Pure. */
#ifndef CLOCKWISE_STORE_RUNS_RANGE_CACHE_H
#define CLOCKWISE_STORE_RUNS_RANGE_CACHE_H

#include "store/runs/runs_format.h"

enum { RANGE_CACHE_RANGES = 512, RANGE_CACHE_RUNS = 4 * RANGE_CACHE_RANGES, RANGE_CACHE_WORDS = 3 };

/* The runs of a range, the newest first. */
struct run_list {
    const struct run *runs;
    uint32_t count;
};

/* It touches only as much of its memory as it fills. */
struct range_cache {
    uint32_t range_count, run_count;
    struct range_cache_entry {
        uint64_t lower[RANGE_CACHE_WORDS], upper[RANGE_CACHE_WORDS];
        uint32_t first_run, run_count;
    } ranges[RANGE_CACHE_RANGES]; /* in key order */
    struct run runs[RANGE_CACHE_RUNS];
};

static inline void range_cache_clear(struct range_cache *c)
{
    c->range_count = c->run_count = 0;
}

/* *out is valid until the cache is cleared. */
bool range_cache_find(const struct range_cache *c, struct slice key, struct run_list *out);

/* Add the range of a key that was not found, if there is room. */
void range_cache_add(struct range_cache *c, struct slice key, const struct runs_range *range);

#endif
