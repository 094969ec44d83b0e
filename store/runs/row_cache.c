/* See row_cache.h. */
#include "store/runs/row_cache.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/huge_page.h"
#include "base/number.h"
#include "base/prefetch.h"
#include "store/runs/runs_view.h"

#include <stdlib.h>
#include <sys/mman.h>

enum {
    WAYS = 8,         /* slots of a bucket, which is one line of the CPU's cache */
    SLOT_BYTES = 128, /* of the ring for each slot */
    UNIT = 8,         /* entries begin at multiples of this */
    PLACE_BITS = 44,
    ENTRY_SHARE = 16, /* of the ring, at most */
    PREFETCH_BYTES = 4 * PREFETCH_LINE,
    SMALL_PAGES_BYTES = 256 << 10,
    FIRST_BUCKETS = 256,
    BUCKET_ENTRIES = 2, /* the index gains a bucket for so many new entries */
    MOST_CREDIT = 1024,
    HIT_CREDIT = 4,
    ADMIT_EVERY = 8, /* without credit */
};

#define PLACE_MASK ((UINT64_C(1) << PLACE_BITS) - 1)

/* The key and the value follow. */
struct entry {
    uint64_t version;
    uint32_t value_len;
    uint16_t key_len;
    bool was_hit, is_verified;
};

/* A *place* counts the units that the ring has taken before an entry. A slot has the upper bits of a hash, and below them a place. */
static thread_local struct {
    void *memory;
    uint8_t *ring;
    uint64_t (*buckets)[WAYS];
    uint64_t units, bucket_mask, last_bucket;
    uint64_t front; /* the next place */
    uint64_t added, declined;
    uint32_t credit;
    struct entry *last; /* of the last row_cache_get(), or NULL */
    bool checks;
} cache;

static size_t index_bytes(size_t ring_bytes)
{
    return ring_bytes / SLOT_BYTES * sizeof(uint64_t);
}

/* calloc() touches no page. The start of the ring has small pages, so a cache that is hardly used takes little. */
void row_cache_resize(size_t bytes)
{
    const size_t small = index_bytes(bytes) + SMALL_PAGES_BYTES;

    ASSERT(bytes == 0 || (bytes >= ROW_CACHE_LEAST && (bytes & (bytes - 1)) == 0));
    free(cache.memory);
    cache.memory = bytes > 0 ? calloc(1, index_bytes(bytes) + bytes + HUGE_PAGE) : NULL;
    cache.units = cache.memory != NULL ? bytes / UNIT : 0;
    cache.last = NULL;
    if (cache.memory == NULL)
        return;
    uint8_t *huge = (uint8_t *)cache.memory + small;

    huge += -(uintptr_t)huge % HUGE_PAGE;
    madvise(huge, bytes - SMALL_PAGES_BYTES, MADV_HUGEPAGE);
    cache.ring = huge - SMALL_PAGES_BYTES;
    cache.buckets = (void *)(huge - small);
    cache.bucket_mask = cache.last_bucket = FIRST_BUCKETS - 1;
    cache.front = cache.units + 1; /* so that the place 0 counts as overwritten */
    cache.credit = MOST_CREDIT;
    cache.checks = getenv("CLOCKWISE_CHECK_CACHE") != NULL;
}

size_t row_cache_bytes(void)
{
    return cache.units * UNIT;
}

static uint64_t hash_of(uint64_t version, struct slice key)
{
    return hash64_seed(key.data, key.len, version);
}

/* A sparse index would miss the CPU's cache at each lookup. So it grows by linear hashing, on the bits that its slots have. */
static uint64_t *bucket_of(uint64_t hash)
{
    const uint64_t number =
        (hash % FIRST_BUCKETS + (hash >> PLACE_BITS) * FIRST_BUCKETS) & cache.bucket_mask;

    return cache.buckets[number <= cache.last_bucket ? number : number & cache.bucket_mask >> 1];
}

static void add_bucket(void)
{
    if (cache.last_bucket++ == cache.bucket_mask)
        cache.bucket_mask = 2 * cache.bucket_mask + 1;
    const uint64_t half = cache.bucket_mask / 2 + 1;
    uint64_t *low = cache.buckets[cache.last_bucket - half],
             *high = cache.buckets[cache.last_bucket];

    for (unsigned way = 0; way < WAYS; way++) {
        high[way] = low[way] >> PLACE_BITS & half / FIRST_BUCKETS ? low[way] : 0;
        low[way] -= high[way];
    }
}

static uint64_t *find_slot(uint64_t hash)
{
    uint64_t *bucket = bucket_of(hash);

    for (unsigned way = 0; way < WAYS; way++)
        if ((bucket[way] ^ hash) >> PLACE_BITS == 0)
            return &bucket[way];
    return NULL;
}

static uint64_t age_of(uint64_t slot)
{
    return cache.front - (slot & PLACE_MASK);
}

static struct entry *entry_at(uint64_t place)
{
    return (struct entry *)(void *)(cache.ring + (place & (cache.units - 1)) * UNIT);
}

static struct entry *entry_of(const uint64_t *slot)
{
    return slot != NULL && age_of(*slot) <= cache.units ? entry_at(*slot) : NULL;
}

static uint64_t *oldest_slot(uint64_t hash)
{
    uint64_t *bucket = bucket_of(hash), *oldest = bucket;

    for (unsigned way = 1; way < WAYS; way++)
        oldest = (bucket[way] & PLACE_MASK) < (*oldest & PLACE_MASK) ? &bucket[way] : oldest;
    return oldest;
}

/* The value may be that of an older entry. Returns its copy. */
static struct slice add_entry(uint64_t *slot, uint64_t hash, uint64_t version, struct slice key,
                              struct slice value)
{
    const uint64_t units = (sizeof(struct entry) + key.len + value.len + UNIT - 1) / UNIT;
    const uint64_t rest = cache.units - (cache.front & (cache.units - 1));
    const uint64_t place = cache.front + (units > rest ? rest : 0);

    if (units > cache.units / ENTRY_SHARE || place + units > PLACE_MASK)
        return value;
    struct entry *entry = entry_at(place);
    uint8_t *bytes = (uint8_t *)(entry + 1);

    memmove(bytes + key.len, value.data, value.len);
    memmove(bytes, key.data, key.len);
    *entry = (struct entry){
        .version = version, .value_len = (uint32_t)value.len, .key_len = (uint16_t)key.len};
    cache.last = entry;
    *slot = (hash & ~PLACE_MASK) | place;
    cache.front = place + units;
    prefetch_bytes((uint8_t *)entry_at(cache.front) + PREFETCH_BYTES, PREFETCH_BYTES);
    return slice_of(bytes + key.len, value.len);
}

static bool recall(uint64_t *slot, uint64_t version, struct slice key, struct slice *value)
{
    struct entry *entry = entry_of(slot);

    if (entry == NULL || entry->version != version ||
        !slice_equal(key, slice_of(entry + 1, entry->key_len)))
        return false;
    *value = slice_of((const uint8_t *)(entry + 1) + key.len, entry->value_len);
    if (!entry->was_hit) {
        entry->was_hit = true;
        cache.credit = (uint32_t)min_u64(cache.credit + HIT_CREDIT, MOST_CREDIT);
    }
    cache.last = entry;
    if (age_of(*slot) > cache.units / 2)
        *value = add_entry(slot, *slot, version, key, *value);
    return true;
}

/* A new entry costs one credit, and its first hit earns some. So rows that are read only once, as by writes and scans, are mostly
 * not copied. */
static void admit(uint64_t *slot, uint64_t hash, uint64_t version, struct slice key,
                  struct slice value)
{
    if (cache.credit == 0 && ++cache.declined % ADMIT_EVERY != 0)
        return;
    cache.credit -= cache.credit > 0;
    add_entry(slot != NULL ? slot : oldest_slot(hash), hash, version, key, value);
    if (++cache.added % BUCKET_ENTRIES == 0 &&
        cache.last_bucket + 1 < index_bytes(row_cache_bytes()) / sizeof *cache.buckets)
        add_bucket();
}

bool row_cache_is_verified(void)
{
    return cache.last != NULL && cache.last->is_verified;
}

void row_cache_set_verified(void)
{
    if (cache.last != NULL)
        cache.last->is_verified = true;
}

int row_cache_get(struct lmdb_env *e, struct slice key, row_cache_btree_fn *btree, const void *arg,
                  struct slice *value)
{
    struct runs_view *runs;
    struct slice cached;
    int err = runs_reader(e, &runs);

    cache.last = NULL;
    if (err != 0)
        return err;
    const uint64_t version = lmdb_reader_version(e), hash = hash_of(version, key);
    uint64_t *slot = cache.units > 0 ? find_slot(hash) : NULL;
    const bool is_hit = recall(slot, version, key, &cached);

    if (is_hit && !cache.checks) {
        *value = cached;
        return 0;
    }
    err = runs_hold(runs, LMDB_DATA, key) ? runs_get(runs, LMDB_DATA, key, value)
                                          : btree(arg, key, value);
    const bool is_whole = err == 0 && value->len > 0 && !runs_is_omitted(*value) &&
                          !lmdb_reader_skips_value(e, value->len);

    if (is_hit)
        ASSERT(err != -ERR_NOTFOUND && (!is_whole || slice_equal(*value, cached)));
    else if (is_whole && cache.units > 0)
        admit(slot, hash, version, key, *value);
    return err;
}

uint32_t row_cache_prefetch(struct lmdb_env **envs, struct slice *keys, uint32_t count)
{
    uint64_t hashes[LIMIT_PREFETCH];
    struct runs_view *views[LIMIT_PREFETCH];
    struct slice run_keys[LIMIT_PREFETCH];
    uint32_t readable = 0, in_runs = 0, in_btrees = 0;

    ASSERT(count <= LIMIT_PREFETCH);
    for (uint32_t i = 0; i < count; i++) {
        if (runs_reader(envs[i], &views[readable]) != 0)
            continue;
        hashes[readable] = hash_of(lmdb_reader_version(envs[i]), keys[i]);
        if (cache.units > 0)
            __builtin_prefetch(bucket_of(hashes[readable]));
        envs[readable] = envs[i];
        keys[readable++] = keys[i];
    }
    for (uint32_t i = 0; i < readable; i++) {
        const struct entry *entry = cache.units > 0 ? entry_of(find_slot(hashes[i])) : NULL;

        if (entry != NULL) {
            prefetch_bytes(entry, PREFETCH_BYTES);
        } else if (runs_hold(views[i], LMDB_DATA, keys[i])) {
            views[in_runs] = views[i];
            run_keys[in_runs++] = keys[i];
        } else {
            envs[in_btrees] = envs[i];
            keys[in_btrees++] = keys[i];
        }
    }
    if (in_runs > 0)
        runs_prefetch(views, run_keys, in_runs);
    return in_btrees;
}
