/* The immutable pages of a large collection in database 0, and a cache of decoded ones. Pure, but it allocates.
 *
 *   page    kind | level (1), then entries in the order of their keys
 *   entry   key length, key, count, removal time in ms, value length, value; the numbers are varints
 *   id      kind | level (1), the first 3 bytes of the last key, 12 bytes of the page's XXH3-128
 *
 * A leaf has level 0. An entry of a branch describes a child: its last key, the sum of its counts, its earliest removal
 * time, and its id as the value. Ids sort roughly as the keys do, so neighbouring pages lie together on disk. */
#ifndef CLOCKWISE_CORE_PAGES_PAGE_H
#define CLOCKWISE_CORE_PAGES_PAGE_H

#include "base/buf.h"
#include "core/ring/position.h"

#define PAGE_ID_BYTES   16
#define PAGE_ENTRIES    256
#define PAGE_LEVELS     40
#define PAGE_LEAF_BYTES 1024u /* the unit of many limits; a leaf has half of it on average */

enum page_kind { PAGE_MEMBERS = 0x40, PAGE_SCORES = 0x80 };

/* All zero is the root of an empty tree. */
struct page_id {
    uint8_t b[PAGE_ID_BYTES];
};

struct page_entry {
    struct slice key, value;
    uint64_t count;      /* how many ranks it takes */
    uint64_t removed_ms; /* of the oldest removal that it remembers; 0: none */
};

struct page {
    struct page_id id;
    struct position owner;
    struct slice bytes;
    uint32_t references;
    uint32_t len;
    struct page_entry entries[];
};

#define PAGE_CACHE_SLOTS 16384

/* All zero is empty. Several keys may share it. */
struct page_cache {
    struct page *slots[PAGE_CACHE_SLOTS];
    uint8_t tags[PAGE_CACHE_SLOTS]; /* a byte of each page's hash */
    size_t bytes;
    uint32_t next_victim;
    uint32_t leaf_misses; /* of page_find() */
};

/* Where the pages of one key are kept. */
struct page_store {
    /* The bytes are valid until the next call. After -ERR_COLD, the caller may ask for more pages before it fetches. */
    int (*get)(const struct page_store *store, const struct page_id *id, struct slice *bytes);
    int (*put)(const struct page_store *store, const struct page_id *id, struct slice bytes);
    void *arg;
    struct page_cache *cache;
    struct position owner;
    uint32_t leaf_bytes; /* PAGE_LEAF_BYTES, or less in tests */
    bool only_reads;     /* no edit will need the leaves of the lookups again */

    /* Long work that reads no page calls it now and then, and ends after an error. May be NULL. */
    int (*pause)(const struct page_store *store);
};

/* The limit of a step shrinks with the leaves, so that the small collections of tests take several steps too. */
static inline size_t page_scaled(const struct page_store *store, size_t limit)
{
    return (limit * store->leaf_bytes + PAGE_LEAF_BYTES - 1) / PAGE_LEAF_BYTES;
}

static inline bool page_id_is_set(const struct page_id *id)
{
    return id->b[0] != 0;
}

static inline bool page_id_equal(const struct page_id *a, const struct page_id *b)
{
    return memcmp(a->b, b->b, PAGE_ID_BYTES) == 0;
}

static inline unsigned page_level(const struct page_id *id)
{
    return id->b[0] & 0x3fu;
}

static inline unsigned page_kind(const struct page_id *id)
{
    return id->b[0] & 0xc0u;
}

static inline const struct page_id *page_child(const struct page_entry *entry)
{
    return (const struct page_id *)entry->value.data;
}

static inline struct slice page_last_key(const struct page *page)
{
    return page->entries[page->len - 1].key;
}

/* Where an entry begins in the page's bytes. `index` may be page->len. */
static inline const uint8_t *page_entry_start(const struct page *page, uint32_t index)
{
    if (index == 0)
        return page->bytes.data + 1;
    return page->entries[index - 1].value.data + page->entries[index - 1].value.len;
}

/* Combine two removal times. */
static inline uint64_t page_earlier(uint64_t a_ms, uint64_t b_ms)
{
    return a_ms == 0 || (b_ms != 0 && b_ms < a_ms) ? b_ms : a_ms;
}

size_t page_entry_size(const struct page_entry *entry);
int page_entry_append(struct buf *out, const struct page_entry *entry);

/* Remove an entry from the front of *rest. False if it is malformed. */
bool page_entry_take(struct slice *rest, struct page_entry *entry);

struct page_id page_id_of(struct slice bytes, struct slice last_key);

/* These two return a page that the caller must release. -ERR_CORRUPT: it is missing, or is not the page with this id. */
int page_decode(const struct page_id *id, struct slice bytes, struct page **out);
int page_load(const struct page_store *store, const struct page_id *id, struct page **out);

/* Set *entry if the leaf has this key. It is valid until the caller releases *page, or if that is NULL until the store is used. */
int page_find(const struct page_store *store, const struct page_id *leaf, struct slice key,
              struct page_entry *entry, struct page **page);

/* NULL is allowed. */
void page_release(struct page *page);

/* The index of the first entry whose key is not below this one, or page->len. */
uint32_t page_search(const struct page *page, struct slice key);

/* Make the next page_load() ask the store. */
void page_cache_evict(struct page_cache *cache, const struct page_id *id);
void page_cache_clear(struct page_cache *cache);

#endif
