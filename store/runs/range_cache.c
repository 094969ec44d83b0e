/* Verified ranges. See range_cache.h. */
#include "store/runs/range_cache.h"

/* If one key's prefix is below another's, so is the key. A short key is padded with zeros. */
static inline void load_prefix(struct slice key, uint64_t out[RANGE_CACHE_WORDS])
{
    for (size_t i = 0, at = 0; i < RANGE_CACHE_WORDS; i++, at += 8) {
        if (key.len >= at + 8)
            out[i] = load_be64(key.data + at);
        else
            out[i] = key.len > at ? __builtin_bswap64(load_le(key.data + at, key.len - at)) : 0;
    }
}

static inline bool is_below(const uint64_t a[RANGE_CACHE_WORDS],
                            const uint64_t b[RANGE_CACHE_WORDS])
{
    return (a[0] < b[0]) | ((a[0] == b[0]) & ((a[1] < b[1]) | ((a[1] == b[1]) & (a[2] < b[2]))));
}

static bool contains(const struct range_cache_entry *e, const uint64_t prefix[RANGE_CACHE_WORDS])
{
    return is_below(e->lower, prefix) && is_below(prefix, e->upper);
}

/* The count of the ranges that begin below the prefix. */
static uint32_t count_below(const struct range_cache *c, const uint64_t prefix[RANGE_CACHE_WORDS])
{
    uint32_t low = 0;

    for (uint32_t left = c->range_count + 1; left > 1; left -= left / 2)
        low += left / 2 & -(uint32_t)is_below(c->ranges[low + left / 2 - 1].lower, prefix);
    return low;
}

bool range_cache_find(const struct range_cache *c, struct slice key, struct run_list *out)
{
    uint64_t prefix[RANGE_CACHE_WORDS];

    load_prefix(key, prefix);
    uint32_t below = count_below(c, prefix);

    if (below == 0 || !contains(&c->ranges[below - 1], prefix))
        return false;
    *out =
        (struct run_list){c->runs + c->ranges[below - 1].first_run, c->ranges[below - 1].run_count};
    return true;
}

void range_cache_add(struct range_cache *c, struct slice key, const struct runs_range *range)
{
    struct range_cache_entry e = {.upper = {UINT64_MAX, UINT64_MAX, UINT64_MAX},
                                  .first_run = c->run_count,
                                  .run_count = range->count};
    uint64_t prefix[RANGE_CACHE_WORDS];

    load_prefix(key, prefix);
    load_prefix(run_key_slice(&range->lower), e.lower);
    if (range->upper.len > 0)
        load_prefix(run_key_slice(&range->upper), e.upper);
    if (!contains(&e, prefix) || c->range_count == RANGE_CACHE_RANGES ||
        c->run_count + range->count > RANGE_CACHE_RUNS)
        return;
    uint32_t at = count_below(c, prefix);

    memmove(c->ranges + at + 1, c->ranges + at, (c->range_count++ - at) * sizeof e);
    c->ranges[at] = e;
    memcpy(c->runs + c->run_count, range->runs, range->count * sizeof *c->runs);
    c->run_count += range->count;
}
