/* Encodes, verifies and caches pages. See page.h. */
#include "core/available/pages/page.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/prefetch.h"
#include "base/search.h"

#define CACHE_BYTES    ((size_t)16 << 20)
#define CACHE_WAYS     8
#define PREFETCH_BYTES 1024 /* a usual branch */
#define KEY_PREFIX     3
#define ADMIT_EVERY    16

size_t page_entry_size(const struct page_entry *entry)
{
    return varint_size(entry->key.len) + entry->key.len + varint_size(entry->count) +
           varint_size(entry->removed_ms) + varint_size(entry->value.len) + entry->value.len;
}

int page_entry_append(struct buf *out, const struct page_entry *entry)
{
    uint8_t *start = buf_reserve(out, (size_t)4 * VARINT_MAX + entry->key.len + entry->value.len);

    if (start == NULL)
        return -ERR_NOMEM;
    uint8_t *end = varint_store(varint_store_string(start, entry->key), entry->count);

    end = varint_store_string(varint_store(end, entry->removed_ms), entry->value);
    buf_filled(out, (size_t)(end - start));
    return 0;
}

/* NULL if it is malformed. The keys of both trees begin with a number of 8 bytes. */
static inline const uint8_t *load_entry(const uint8_t *p, const uint8_t *end,
                                        struct page_entry *entry)
{
    p = varint_load_string(p, end, &entry->key);
    if (p == NULL || entry->key.len < sizeof(uint64_t) ||
        (p = varint_load(p, end, &entry->count)) == NULL ||
        (p = varint_load(p, end, &entry->removed_ms)) == NULL)
        return NULL;
    return varint_load_string(p, end, &entry->value);
}

bool page_entry_take(struct slice *rest, struct page_entry *entry)
{
    const uint8_t *next = load_entry(rest->data, rest->data + rest->len, entry);

    if (next != NULL)
        slice_skip(rest, (size_t)(next - rest->data));
    return next != NULL;
}

struct page_id page_id_of(struct slice bytes, struct slice last_key)
{
    struct hash128 hash = hash128(bytes.data, bytes.len);
    struct page_id id = {{bytes.data[0]}};

    ASSERT(last_key.len >= KEY_PREFIX);
    memcpy(id.b + 1, last_key.data, KEY_PREFIX);
    store_le64(store_le32(id.b + 1 + KEY_PREFIX, (uint32_t)hash.high), hash.low);
    return id;
}

/* Returns their number, or 0 if the page is malformed. */
static uint32_t read_entries(const struct page_id *id, struct slice bytes,
                             struct page_entry entries[PAGE_ENTRIES])
{
    const uint8_t *end = bytes.data + bytes.len;
    struct page_entry *e = entries;

    for (const uint8_t *p = bytes.data + 1; p < end; e++) {
        if (e == entries + PAGE_ENTRIES || (p = load_entry(p, end, e)) == NULL ||
            (e > entries && slice_compare_short(e[-1].key, e->key) >= 0))
            return 0;
        if (page_level(id) > 0 &&
            (e->value.len != PAGE_ID_BYTES || e->value.data[0] != id->b[0] - 1))
            return 0;
    }
    return (uint32_t)(e - entries);
}

static size_t memory_for(uint32_t len, struct slice bytes)
{
    return sizeof(struct page) + len * sizeof(struct page_entry) + bytes.len;
}

int page_decode(const struct page_id *id, struct slice bytes, struct page **out)
{
    struct page_entry entries[PAGE_ENTRIES];
    uint32_t len = bytes.len > 0 ? read_entries(id, bytes, entries) : 0;

    *out = NULL;
    if (len == 0 || page_level(id) >= PAGE_LEVELS)
        return -ERR_CORRUPT;
    struct page_id real = page_id_of(bytes, entries[len - 1].key);

    if (!page_id_equal(&real, id))
        return -ERR_CORRUPT;
    struct page *page = malloc(memory_for(len, bytes));

    if (page == NULL)
        return -ERR_NOMEM;
    const uint8_t *copy = memcpy(page->entries + len, bytes.data, bytes.len);

    *page =
        (struct page){.id = *id, .bytes = slice_of(copy, bytes.len), .references = 1, .len = len};
    for (uint32_t i = 0; i < len; i++) {
        page->entries[i] = entries[i];
        page->entries[i].key.data = copy + (entries[i].key.data - bytes.data);
        page->entries[i].value.data = copy + (entries[i].value.data - bytes.data);
    }
    *out = page;
    return 0;
}

void page_release(struct page *page)
{
    ASSERT(page == NULL || page->references > 0);
    if (page != NULL && --page->references == 0)
        free(page);
}

uint32_t page_search(const struct page *page, struct slice key)
{
    return LOWER_BOUND(i, 0, page->len, slice_compare_short(page->entries[i].key, key) < 0);
}

/* The cache is set-associative. Each write replaces several branches, and those must take free slots instead of evicting others. */

/* Leaves have sets of their own, so a scan leaves the branches alone. */
static uint32_t first_slot_of(const struct page_id *id)
{
    enum { SETS = PAGE_CACHE_SLOTS / CACHE_WAYS, LEAF_SETS = SETS / 4 };
    uint32_t hash = load_le32(id->b + PAGE_ID_BYTES - sizeof hash);

    return CACHE_WAYS *
           (page_level(id) == 0 ? hash % LEAF_SETS : LEAF_SETS + hash % (SETS - LEAF_SETS));
}

static uint8_t tag_of(const struct page_id *id)
{
    return id->b[1 + KEY_PREFIX];
}

/* An id has at most one slot, even if several keys have such a page. */
static bool find_slot(const struct page_cache *cache, const struct page_id *id, uint32_t *found)
{
    for (uint32_t slot = first_slot_of(id), end = slot + CACHE_WAYS; slot < end; slot++) {
        if (cache->tags[slot] != tag_of(id) || cache->slots[slot] == NULL)
            continue;
        /* A search would otherwise wait for one cache line after the other. */
        prefetch_bytes(cache->slots[slot], PREFETCH_BYTES);
        if (page_id_equal(&cache->slots[slot]->id, id)) {
            *found = slot;
            return true;
        }
    }
    return false;
}

static uint32_t choose_slot(const struct page_cache *cache, const struct page_id *id)
{
    uint32_t first = first_slot_of(id), slot;

    if (find_slot(cache, id, &slot))
        return slot;
    for (slot = first; slot < first + CACHE_WAYS; slot++)
        if (cache->slots[slot] == NULL)
            return slot;
    return first + tag_of(id) % CACHE_WAYS;
}

static void empty_slot(struct page_cache *cache, uint32_t slot)
{
    struct page *page = cache->slots[slot];

    ASSERT(page == NULL || cache->bytes >= memory_for(page->len, page->bytes));
    if (page != NULL)
        cache->bytes -= memory_for(page->len, page->bytes);
    cache->slots[slot] = NULL;
    page_release(page);
}

void page_cache_evict(struct page_cache *cache, const struct page_id *id)
{
    uint32_t slot;

    if (find_slot(cache, id, &slot))
        empty_slot(cache, slot);
}

void page_cache_clear(struct page_cache *cache)
{
    for (uint32_t slot = 0; cache->bytes > 0; slot++)
        empty_slot(cache, slot);
}

static void add_to_cache(struct page_cache *cache, struct page *page)
{
    uint32_t slot = choose_slot(cache, &page->id);

    empty_slot(cache, slot);
    while (cache->bytes > CACHE_BYTES)
        empty_slot(cache, cache->next_victim++ % PAGE_CACHE_SLOTS);
    cache->slots[slot] = page;
    cache->tags[slot] = tag_of(&page->id);
    cache->bytes += memory_for(page->len, page->bytes);
}

static struct page *find_cached(const struct page_store *store, const struct page_id *id)
{
    uint32_t slot;
    struct page *page = find_slot(store->cache, id, &slot) ? store->cache->slots[slot] : NULL;

    return page != NULL && position_compare(&page->owner, &store->owner) == 0 ? page : NULL;
}

int page_load(const struct page_store *store, const struct page_id *id, struct page **out)
{
    struct page *page = find_cached(store, id);
    struct slice bytes;

    *out = NULL;
    if (page == NULL) {
        int rc = store->get(store, id, &bytes);

        if (rc != 0 || (rc = page_decode(id, bytes, &page)) != 0)
            return rc == -ERR_NOTFOUND ? -ERR_CORRUPT : rc;
        page->owner = store->owner;
        add_to_cache(store->cache, page);
    }
    ASSERT(page->references > 0 && page_id_equal(&page->id, id));
    page->references++;
    *out = page;
    return 0;
}

static int search_bytes(const struct page_store *store, const struct page_id *leaf,
                        struct slice key, struct page_entry *entry)
{
    struct slice rest;
    struct page_entry e;
    int rc = store->get(store, leaf, &rest);

    if (rc != 0 || rest.len == 0)
        return rc == 0 || rc == -ERR_NOTFOUND ? -ERR_CORRUPT : rc;
    prefetch_bytes(rest.data, min_u64(rest.len, PREFETCH_BYTES));
    struct page_id real = page_id_of(rest, slice_of(leaf->b + 1, KEY_PREFIX));

    if (!page_id_equal(&real, leaf))
        return -ERR_CORRUPT;
    for (slice_skip(&rest, 1); page_entry_take(&rest, &e);) {
        int order = slice_compare_short(e.key, key);

        if (order == 0)
            *entry = e;
        if (order >= 0 || rest.len == 0)
            return 0;
    }
    return -ERR_CORRUPT;
}

/* Most leaves of a large tree are evicted before their next lookup. So few misses decode theirs, and a hot leaf is soon among them. */
int page_find(const struct page_store *store, const struct page_id *leaf, struct slice key,
              struct page_entry *entry, struct page **page)
{
    *page = NULL;
    if (store->only_reads && find_cached(store, leaf) == NULL &&
        ++store->cache->leaf_misses % ADMIT_EVERY != 0)
        return search_bytes(store, leaf, key, entry);
    int rc = page_load(store, leaf, page);
    uint32_t at = rc == 0 ? page_search(*page, key) : 0;

    if (rc == 0 && at < (*page)->len && slice_equal((*page)->entries[at].key, key))
        *entry = (*page)->entries[at];
    return rc;
}
