/* A leader's cache of small element rows that it has read from its disk. Applications read the same first items
 * again and again, and all searches among equal scores begin with the same item rows. Pure.
 *
 * The owner drops a row before it changes on the disk. `hash` is the same hash of the key in all calls. */
#ifndef CLOCKWISE_CORE_ROWS_GROUP_CACHE_H
#define CLOCKWISE_CORE_ROWS_GROUP_CACHE_H

#include "base/slice.h"

/* All zero is empty. It takes 1.6 MiB from the first row on. */
struct group_cache {
    struct group_cache_table *table;
    unsigned hand; /* which row of a set is replaced next */
};

/* *value is valid until the next group_cache_offer(). */
bool group_cache_get(struct group_cache *cache, struct slice key, uint32_t hash,
                     struct slice *value);

/* Perhaps keep a row that the cache does not have. */
void group_cache_offer(struct group_cache *cache, struct slice key, uint32_t hash,
                       struct slice value);

/* Have the CPU fetch what any call with this hash reads first. */
void group_cache_prefetch(const struct group_cache *cache, uint32_t hash);

void group_cache_drop(struct group_cache *cache, uint32_t hash);

/* The cache is empty after both. */
void group_cache_clear(struct group_cache *cache);
void group_cache_free(struct group_cache *cache);

#endif
