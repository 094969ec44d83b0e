/* Reading LMDB's trees page by page. See lmdb_cursor.h, and lmdb_page.h for the layout. */
#include "store/lmdb/lmdb_cursor.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "base/prefetch.h"
#include "base/varint.h"
#include "core/ring/position.h"
#include "store/lmdb/lmdb_page.h"

enum {
    META_PAGES = 2,
    KINDS = 0x6f,     /* the flags of a page that say what it holds */
    LARGE_VALUE = 1,  /* the flag of an entry whose value has pages of its own */
    FEW_ENTRIES = 32, /* a page with no more has all of its keys prefetched */
    VALUE_LINES = 3, /* cache lines of a value that are prefetched; the CPU follows a longer copy */
    PLACE_LINES = 3, /* likewise of a page's head and places */
    KEY_REACH = 40,  /* a key mostly ends this far into its entry */
    LINE = 64
};

void lmdb_cursor_open(struct lmdb_cursor *c, const struct mapped_file *file, uint32_t page_bytes,
                      uint64_t pages, uint64_t root)
{
    c->pages = min_u64(pages, file->bytes / page_bytes);
    c->page_bytes = page_bytes;
    c->root = root;
    c->depth = 0;
    c->foreseen_count = 0;
    if (file->map != c->residency.map || file->bytes != c->residency.bytes)
        residency_open(&c->residency, file);
}

static struct lmdb_cursor_level *top(struct lmdb_cursor *c)
{
    return &c->levels[c->depth - 1];
}

static uint32_t place_of(const uint8_t *page, int32_t index)
{
    return load16(page + HEADER + 2 * (size_t)index);
}

/* NULL if the entry and its key do not lie within the page. */
static inline const uint8_t *entry_at(const struct lmdb_cursor *c, const uint8_t *page,
                                      int32_t index)
{
    uint32_t place = place_of(page, index), last = c->page_bytes - ENTRY;

    return place <= last && place + load16(page + place + 6) <= last ? page + place : NULL;
}

static struct slice key_of(const uint8_t *entry)
{
    return slice_of(entry + ENTRY, load16(entry + 6));
}

static uint64_t child_of(const uint8_t *entry)
{
    return load64(entry) & 0xffffffffffffu;
}

static int miss(struct lmdb_cursor *c, uint64_t offset, uint64_t len);

/* Add a page to the path. */
static inline int enter(struct lmdb_cursor *c, uint64_t number)
{
    uint64_t offset = number * c->page_bytes;

    if (number < META_PAGES || number >= c->pages || c->depth == LMDB_CURSOR_DEPTH)
        return -ERR_CORRUPT;
    if (residency_tests_pages() && !residency_has(&c->residency, offset)) {
        int err = miss(c, offset, c->page_bytes);

        if (err != 0)
            return err;
    }
    const uint8_t *page = c->residency.map + offset;
    uint32_t kind = load16(page + 10) & KINDS, places_end = load16(page + 12);

    if ((kind != BRANCH && kind != LEAF) || places_end < HEADER + 2 || places_end > c->page_bytes)
        return -ERR_CORRUPT;
    c->levels[c->depth++] = (struct lmdb_cursor_level){page, 0, (int32_t)(places_end - HEADER) / 2};
    return 0;
}

static inline int enter_child(struct lmdb_cursor *c)
{
    const uint8_t *entry = entry_at(c, top(c)->page, top(c)->index);

    return entry == NULL ? -ERR_CORRUPT : enter(c, child_of(entry));
}

/* Point the last level at its first entry that is not below the key. Returns 1 if they are equal, else 0
 * or -ERR_CORRUPT. The first entry of a branch has no key. */
static inline __attribute__((always_inline)) int search_page(struct lmdb_cursor *c,
                                                             struct slice key)
{
    struct lmdb_cursor_level *level = top(c);
    const uint8_t *page = level->page;
    int32_t low = is_branch(page), high = level->count - 1;

    /* A search in a large tree mostly waits for memory. */
    for (int32_t i = 0; level->count <= FEW_ENTRIES && c->depth > 1 && i < level->count; i++)
        __builtin_prefetch(page + place_of(page, i) + ENTRY);
    while (low <= high) {
        int32_t middle = (low + high) >> 1;
        const uint8_t *entry = entry_at(c, page, middle);

        if (entry == NULL)
            return -ERR_CORRUPT;
        int order = slice_compare_short(key, key_of(entry));

        if (order == 0) {
            level->index = middle;
            return 1;
        }
        if (order > 0)
            low = middle + 1;
        else
            high = middle - 1;
    }
    level->index = low;
    return 0;
}

/* Go to the leaf in which the key belongs. Returns as search_page() does for that leaf, or an error. */
static int descend(struct lmdb_cursor *c, struct slice key)
{
    c->depth = 0;
    int rc = c->root == LMDB_NO_ROOT ? -ERR_NOTFOUND : enter(c, c->root);

    while (rc == 0) {
        rc = search_page(c, key);
        if (rc < 0 || !is_branch(top(c)->page))
            break;
        top(c)->index -= rc == 0;
        rc = enter_child(c);
    }
    return rc;
}

/* Move by one row. The last level may also be a branch whose child is to be skipped. */
static int move(struct lmdb_cursor *c, int32_t direction)
{
    uint32_t depth = c->depth;

    for (; depth > 0; depth--) {
        int32_t index = c->levels[depth - 1].index + direction;

        if (index >= 0 && index < c->levels[depth - 1].count)
            break;
    }
    if (depth == 0)
        return -ERR_NOTFOUND;
    c->depth = depth;
    top(c)->index += direction;
    while (is_branch(top(c)->page)) {
        int rc = enter_child(c);

        if (rc != 0)
            return rc;
        top(c)->index = direction > 0 ? 0 : top(c)->count - 1;
    }
    return 0;
}

static bool skips_value(const struct lmdb_cursor *c, size_t len)
{
    return c->skips_above != 0 && len > c->skips_above;
}

static int read_large_value(struct lmdb_cursor *c, uint64_t number, size_t len, struct slice *value)
{
    uint64_t offset = number * c->page_bytes + HEADER;

    if (number < META_PAGES || number >= c->pages || offset + len > c->pages * c->page_bytes)
        return -ERR_CORRUPT;
    if (!skips_value(c, len) && residency_tests_pages() &&
        !residency_has_range(&c->residency, offset, len)) {
        int err = miss(c, offset, len);

        if (err != 0)
            return err;
    }
    *value = slice_of(c->residency.map + offset, len);
    return 0;
}

static inline int read_row(struct lmdb_cursor *c, struct slice *key, struct slice *value)
{
    const uint8_t *page = top(c)->page, *entry = entry_at(c, page, top(c)->index);

    if (entry == NULL)
        return -ERR_CORRUPT;
    *key = key_of(entry);
    const uint8_t *rest = key->data + key->len;
    size_t len = load32(entry), room = (size_t)(page + c->page_bytes - rest);
    uint16_t flags = load16(entry + 4);

    if (flags == LARGE_VALUE && room >= sizeof(uint64_t))
        return read_large_value(c, load64(rest), len, value);
    if (flags != 0 || len > room)
        return -ERR_CORRUPT;
    *value = slice_of(rest, len);
    return 0;
}

/* After a miss, note the missing pages that follow in key order. */
static void read_ahead(struct lmdb_cursor *c)
{
    const struct residency_thread *t = &residency_thread;
    uint64_t left = (uint64_t)t->ahead * c->page_bytes;
    struct slice key = {0}, value = {0};

    while (left > 0 && t->miss_count < LIMIT_COLD_MISSES) {
        int rc = move(c, 1);

        if (rc == 0)
            rc = read_row(c, &key, &value);
        if (rc != 0 && rc != -ERR_COLD)
            return;
        if (skips_value(c, value.len))
            value.len = 0;
        left -= min_u64(left, ENTRY + key.len + residency_bytes_of(rc, value));
    }
}

/* The cursor needs these bytes next. Returns 0 if the thread has waited for them. */
static __attribute__((noinline)) int miss(struct lmdb_cursor *c, uint64_t offset, uint64_t len)
{
    struct residency_thread *t = &residency_thread;
    int err = residency_note_miss(&c->residency, offset, len);

    if (!t->waits)
        return err;
    struct lmdb_cursor scout = *c;

    t->waits = false;
    read_ahead(&scout);
    t->waits = true;
    return residency_await(&c->residency, offset, len);
}

static int end_read(struct lmdb_cursor *c, int rc)
{
    if (rc == -ERR_COLD)
        read_ahead(c);
    if (rc != 0)
        c->depth = 0;
    return rc;
}

static inline int read_found(struct lmdb_cursor *c, struct slice key, struct slice *value)
{
    int rc = read_row(c, &key, value);

    for (size_t line = 1; rc == 0 && line <= VALUE_LINES; line++)
        __builtin_prefetch(value->data + line * LINE);
    return end_read(c, rc);
}

int lmdb_cursor_get(struct lmdb_cursor *c, struct slice key, struct slice *value)
{
    int rc = descend(c, key);

    return rc <= 0 ? end_read(c, rc == 0 ? -ERR_NOTFOUND : rc) : read_found(c, key, value);
}

/* The 16 bytes of a key in the leaf. A damaged place gives other bytes of the page. */
static inline const uint8_t *position_at(struct lmdb_cursor *c, int32_t index)
{
    uint32_t last = c->page_bytes - ENTRY - POSITION_BYTES;

    return top(c)->page + min_u64(place_of(top(c)->page, index), last) + ENTRY;
}

/* Returns 1 if the row at this index resembles the wanted one, 0, or -ERR_CORRUPT if it is out of order with the row beyond it. */
static inline int check_neighbour(struct lmdb_cursor *c, const uint8_t *wanted, int32_t index,
                                  int32_t direction)
{
    if ((uint32_t)index >= (uint32_t)top(c)->count)
        return 0;
    const uint8_t *near = position_at(c, index);

    if ((uint32_t)(index + direction) < (uint32_t)top(c)->count) {
        const uint8_t *far = position_at(c, index + direction);

        if (slice_compare_short(slice_of(direction > 0 ? near : far, POSITION_BYTES),
                                slice_of(direction > 0 ? far : near, POSITION_BYTES)) >= 0)
            return -ERR_CORRUPT;
    }
    return load32(near + 4) == load32(wanted + 4) || load32(near + 12) == load32(wanted + 12);
}

/* A search has ended at the edge of its leaf. If a damaged branch has misled it, the next leaf begins on the wrong side of the key. */
static int check_next_leaf(struct lmdb_cursor *c, struct slice key, int32_t direction)
{
    top(c)->index = direction > 0 ? top(c)->count - 1 : 0;
    int rc = move(c, direction);

    if (rc != 0)
        return rc;
    int order = slice_compare_short(slice_of(position_at(c, top(c)->index), POSITION_BYTES), key);

    return (direction > 0 ? order > 0 : order < 0) ? -ERR_NOTFOUND : -ERR_CORRUPT;
}

/* A damaged key that misleads a binary search becomes one of its bounds. So the search ends beside that key. */
static int check_miss(struct lmdb_cursor *c, struct slice key, struct slice *value)
{
    int32_t index = top(c)->index;
    int left = check_neighbour(c, key.data, index - 1, -1);
    int right = check_neighbour(c, key.data, index, 1);

    if (left < 0 || right < 0)
        return -ERR_CORRUPT;
    if (left + right > 0) {
        top(c)->index -= left;
        int rc = read_row(c, &key, value);

        return rc != 0 ? rc : LMDB_SIMILAR_ROW;
    }
    if (index == 0 || index == top(c)->count)
        return check_next_leaf(c, key, index == 0 ? -1 : 1);
    return -ERR_NOTFOUND;
}

int lmdb_cursor_get_position(struct lmdb_cursor *c, struct slice key, struct slice *value)
{
    ASSERT(key.len == POSITION_BYTES);
    int rc = descend(c, key);

    if (rc <= 0)
        return end_read(c, rc == 0 ? check_miss(c, key, value) : rc);
    return read_found(c, key, value);
}

int lmdb_cursor_seek(struct lmdb_cursor *c, struct slice from, struct slice *key,
                     struct slice *value)
{
    int rc = descend(c, from);

    if (rc == 0 && top(c)->index == top(c)->count)
        rc = move(c, 1);
    return end_read(c, rc < 0 ? rc : read_row(c, key, value));
}

int lmdb_cursor_value(struct lmdb_cursor *c, struct slice *value)
{
    ASSERT(c->depth > 0);
    return end_read(c, read_row(c, &(struct slice){0}, value));
}

int lmdb_cursor_step(struct lmdb_cursor *c, struct slice *key, struct slice *value)
{
    int rc = move(c, 1);

    return end_read(c, rc != 0 ? rc : read_row(c, key, value));
}

int lmdb_cursor_back(struct lmdb_cursor *c, struct slice *key, struct slice *value)
{
    int rc = move(c, -1);

    return end_read(c, rc != 0 ? rc : read_row(c, key, value));
}

/* Lookups without a search. */

/* lmdb_cursor_foresee() takes all its searches through one level of the tree, and there through one comparison, at a time.
 * No jump depends on the result of a comparison, so the CPU waits for the memory of all searches together. */
struct search {
    struct slice key;
    uint64_t number; /* of its next page */
    struct lmdb_cursor_level
        at;       /* the last entry that is known not to exceed the key, or the first */
    int32_t left; /* entries in question, from that one on */
};

/* slice_compare_short(a, b) < 0 */
static inline bool is_below(struct slice a, struct slice b)
{
    size_t common = a.len < b.len ? a.len : b.len, word = sizeof(uint64_t);

    if (common < word)
        return slice_compare_short(a, b) < 0;
    for (size_t at = 0; at < common - word; at += word)
        if (load64(a.data + at) != load64(b.data + at))
            return load_be64(a.data + at) < load_be64(b.data + at);
    uint64_t x = load_be64(a.data + common - word), y = load_be64(b.data + common - word);

    return (x < y) | ((x == y) & (a.len < b.len));
}

static inline void prefetch_middle(const struct search *s)
{
    const uint8_t *entry = s->at.page + place_of(s->at.page, s->at.index + s->left / 2);

    __builtin_prefetch(entry);
    __builtin_prefetch(entry + KEY_REACH);
}

/* Returns the count of the searches that go on, which it keeps at the front. */
static uint32_t enter_pages(struct lmdb_cursor *c, struct search *searches, uint32_t count)
{
    uint32_t kept = 0;

    /* The walks of the page table overlap only if nothing lies between the prefetches. */
    for (uint32_t i = 0; i < count; i++)
        if (searches[i].number < c->pages)
            prefetch_bytes(c->residency.map + searches[i].number * c->page_bytes,
                           (size_t)PLACE_LINES * LINE);
    for (uint32_t i = 0; i < count; i++) {
        uint64_t number = searches[i].number;

        c->depth = 0;
        if (number >= c->pages || !residency_has(&c->residency, number * c->page_bytes) ||
            enter(c, number) != 0)
            continue;
        searches[kept] = (struct search){searches[i].key, number, *top(c), top(c)->count};
        prefetch_middle(&searches[kept++]);
    }
    return kept;
}

static void bisect_pages(const struct lmdb_cursor *c, struct search *searches, uint32_t count)
{
    for (bool more = true; more;) {
        more = false;
        for (struct search *s = searches; s < searches + count; s++) {
            int32_t half = s->left / 2;
            const uint8_t *entry = entry_at(c, s->at.page, s->at.index + half);

            s->at.index += half & -(int32_t)(entry != NULL && !is_below(s->key, key_of(entry)));
            s->left -= half;
            more |= s->left > 1;
            prefetch_middle(s);
        }
    }
}

/* Keys mostly differ at their ends. The key is not empty. */
static uint32_t tail_of(struct slice key)
{
    return key.len < sizeof(uint32_t) ? key.data[0] : load32(key.data + key.len - sizeof(uint32_t));
}

/* Like enter_pages(). Those that have reached a leaf end, and note their rows. */
static uint32_t leave_pages(struct lmdb_cursor *c, struct search *searches, uint32_t count)
{
    uint32_t kept = 0;

    for (const struct search *s = searches; s < searches + count; s++) {
        const uint8_t *entry = entry_at(c, s->at.page, s->at.index);

        if (entry != NULL && is_branch(s->at.page)) {
            searches[kept].key = s->key;
            searches[kept++].number = child_of(entry);
        } else if (entry != NULL && s->key.len > 0 &&
                   slice_compare_short(s->key, key_of(entry)) == 0) {
            size_t at = c->foreseen_count++ % LMDB_CURSOR_FORESEEN;

            prefetch_bytes(entry + LINE, (size_t)VALUE_LINES * LINE);
            c->foreseen_ends[at] = s->key.data[s->key.len - 1];
            c->foreseen_tails[at] = tail_of(s->key);
            c->foreseen[at] = s->at;
        }
    }
    return kept;
}

void lmdb_cursor_foresee(struct lmdb_cursor *c, const struct slice *keys, uint32_t count)
{
    struct search searches[LIMIT_PREFETCH];

    ASSERT(count <= LIMIT_PREFETCH);
    for (uint32_t i = 0; i < count; i++)
        searches[i] = (struct search){.key = keys[i], .number = c->root};
    /* Damaged pages may form a cycle. */
    for (uint32_t level = 0; count > 0 && level < LMDB_CURSOR_DEPTH; level++) {
        count = enter_pages(c, searches, count);
        bisect_pages(c, searches, count);
        count = leave_pages(c, searches, count);
    }
    c->depth = 0;
}

/* A value in pages of its own may be cold, so it is left to a seek. Keys mostly differ at their ends. */
static bool is_at(const struct lmdb_cursor *c, const struct lmdb_cursor_level *leaf, int32_t index,
                  struct slice key)
{
    if (index < 0 || index >= leaf->count ||
        !residency_has(&c->residency, (uint64_t)(leaf->page - c->residency.map)))
        return false;
    const uint8_t *entry = entry_at(c, leaf->page, index);

    return entry != NULL && key_of(entry).len == key.len &&
           key_of(entry).data[key.len - 1] == key.data[key.len - 1] && load16(entry + 4) == 0 &&
           slice_compare_short(key_of(entry), key) == 0 && !is_branch(leaf->page);
}

static bool move_to_foreseen(struct lmdb_cursor *c, struct slice key)
{
    const uint8_t *first = c->foreseen_ends;
    const uint8_t *end = first + (c->foreseen_count < LMDB_CURSOR_FORESEEN ? c->foreseen_count
                                                                           : LMDB_CURSOR_FORESEEN);

    for (const uint8_t *p = first;
         (p = memchr(p, key.data[key.len - 1], (size_t)(end - p))) != NULL; p++) {
        size_t i = (size_t)(p - first);

        if (c->foreseen_tails[i] != tail_of(key) ||
            !is_at(c, &c->foreseen[i], c->foreseen[i].index, key))
            continue;
        c->levels[0] = c->foreseen[i];
        c->depth = 1;
        return true;
    }
    return false;
}

/* The items of a list or a stream are mostly read in the order of their keys, or the reverse. */
static bool move_to_neighbour(struct lmdb_cursor *c, struct slice key)
{
    for (int32_t direction = 1; c->depth > 0 && direction >= -1; direction -= 2) {
        struct lmdb_cursor_level *leaf = top(c);
        int32_t beyond = leaf->index + 2 * direction;

        if (!is_at(c, leaf, leaf->index + direction, key))
            continue;
        leaf->index += direction;
        if (beyond >= 0 && beyond < leaf->count)
            prefetch_bytes(leaf->page + place_of(leaf->page, beyond), (size_t)VALUE_LINES * LINE);
        return true;
    }
    return false;
}

bool lmdb_cursor_recall(struct lmdb_cursor *c, struct slice wanted, struct slice *key,
                        struct slice *value)
{
    return wanted.len > 0 && (move_to_foreseen(c, wanted) || move_to_neighbour(c, wanted)) &&
           read_row(c, key, value) == 0;
}
