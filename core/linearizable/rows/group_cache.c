/* A set-associative cache with second-chance replacement, so that rows that are read once evict each other. */
#include "core/linearizable/rows/group_cache.h"

#include "core/linearizable/data/data_row.h"

#include <stdlib.h>

enum { SETS = 1024, WAYS = 4, ROW_BYTES = 380 };

/* A tag is 0, or the upper bits of a hash with these flags. A row is copied only when it is offered again. Until then its
 * tag lacks TAG_VALID. */
enum { TAG_VALID = 1, TAG_HIT = 2 };

struct cached_row {
    uint16_t key_len, value_len;
    uint8_t bytes[ROW_BYTES];
};

/* The tags are apart from the rows, so that a miss reads little memory. */
struct group_cache_table {
    uint32_t tags[SETS][WAYS];
    struct cached_row rows[SETS][WAYS];
};

static bool tag_matches(uint32_t tag, uint32_t hash)
{
    return (tag | TAG_HIT) == (hash | TAG_VALID | TAG_HIT);
}

bool group_cache_get(struct group_cache *cache, struct slice key, uint32_t hash,
                     struct slice *value)
{
    for (unsigned way = 0; cache->table != NULL && way < WAYS; way++) {
        uint32_t *tag = &cache->table->tags[hash % SETS][way];
        const struct cached_row *row = &cache->table->rows[hash % SETS][way];

        if (tag_matches(*tag, hash) && slice_equal(slice_of(row->bytes, row->key_len), key)) {
            *tag |= TAG_HIT;
            *value = slice_of(row->bytes + row->key_len, row->value_len);
            return true;
        }
    }
    return false;
}

static bool is_element(struct slice key)
{
    return key.len > DATA_TABLE_PREFIX && key.data[0] == DATA_SPACE_EPOCH &&
           key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_ELEMENT;
}

void group_cache_offer(struct group_cache *cache, struct slice key, uint32_t hash,
                       struct slice value)
{
    if (!is_element(key) || key.len + value.len > ROW_BYTES ||
        (cache->table == NULL && (cache->table = calloc(1, sizeof *cache->table)) == NULL))
        return;
    uint32_t offered = hash & ~(uint32_t)(TAG_VALID | TAG_HIT);
    unsigned way = 0;

    while (way < WAYS && cache->table->tags[hash % SETS][way] != offered)
        way++;
    bool copies = way < WAYS;

    way = way < WAYS ? way : cache->hand++ % WAYS;
    uint32_t *tag = &cache->table->tags[hash % SETS][way];
    struct cached_row *row = &cache->table->rows[hash % SETS][way];

    if (*tag & TAG_HIT) {
        *tag &= ~(uint32_t)TAG_HIT;
        return;
    }
    *tag = offered | (copies ? TAG_VALID : 0);
    if (!copies)
        return;
    row->key_len = (uint16_t)key.len;
    row->value_len = (uint16_t)value.len;
    memcpy(row->bytes, key.data, key.len);
    slice_copy(row->bytes + key.len, value);
}

void group_cache_prefetch(const struct group_cache *cache, uint32_t hash)
{
    if (cache->table != NULL)
        __builtin_prefetch(cache->table->tags[hash % SETS]);
}

void group_cache_drop(struct group_cache *cache, uint32_t hash)
{
    for (unsigned way = 0; cache->table != NULL && way < WAYS; way++)
        if (tag_matches(cache->table->tags[hash % SETS][way], hash))
            cache->table->tags[hash % SETS][way] = 0;
}

void group_cache_clear(struct group_cache *cache)
{
    if (cache->table != NULL)
        memset(cache->table->tags, 0, sizeof cache->table->tags);
}

void group_cache_free(struct group_cache *cache)
{
    free(cache->table);
    cache->table = NULL;
}
