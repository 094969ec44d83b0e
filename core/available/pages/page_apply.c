/* Applies edits to a tree of pages. The result is the tree that its entries would give if they were added from the first
 * to the last. A subtree without edits is reused wherever all pages below its parent have just ended. */
#include "core/available/pages/page_tree.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"

#define STEP_EDITS 128
#define STEP_BYTES ((size_t)256 << 10)
#define STEP_PAGE_BYTES                                                                            \
    ((size_t)1 << 20) /* of the old pages; a small edit can change a large leaf */
#define LARGE_PAGE_BYTES ((size_t)64 << 10)

/* What a child counts toward the size of its branch. Its real size changes with its count. */
#define CHILD_BYTES 40

/* A branch with very long keys ends sooner: at every second child, and then at once. */
#define LONG_KEYS_BYTES ((size_t)32 << 10)
#define MOST_KEYS_BYTES ((size_t)12 << 20)

/* The unfinished page of one level. */
struct level {
    struct buf bytes;
    uint32_t len;
    size_t size;       /* `bytes` lags behind while a run of entries is counted */
    size_t last_entry; /* its offset */
    size_t key_bytes;
    uint64_t count, removed_ms;
};

struct builder {
    const struct page_store *store;
    const struct page_tree *tree;
    enum page_kind kind;
    uint32_t edits; /* of this step */
    size_t loaded_bytes;
    unsigned height; /* levels that have been used */
    bool missed;     /* a page is cold, so the rest only asks for the others */
    struct level levels[PAGE_LEVELS + 1];
};

static struct page_entry last_entry(const struct level *l)
{
    struct slice rest = buf_slice(&l->bytes);
    struct page_entry entry;

    ASSERT(l->len > 0 && l->len <= PAGE_ENTRIES && l->size == rest.len);
    slice_skip(&rest, l->last_entry);
    ASSERT(page_entry_take(&rest, &entry));
    return entry;
}

/* A write logs a whole page of each level, so small pages make it cheaper. Most keys that end a large page can also end
 * a small one. So an edit of an older tree soon meets one of its boundaries, and reuses the pages after that. */
static size_t average_bytes(const struct page_store *store)
{
    return min_u64(store->leaf_bytes, PAGE_LEAF_BYTES / 2);
}

/* Beyond half of the average size, each byte ends the page with the same probability. */
static bool ends_page(const struct builder *b, unsigned level, struct slice key)
{
    const struct level *l = &b->levels[level];
    size_t half = average_bytes(b->store) / 2;
    size_t child = min_u64(CHILD_BYTES, half / 2);
    size_t size = level == 0 ? l->size : l->len * child;
    size_t added = level == 0 ? size - l->last_entry : child;

    if (level > 0 && l->len > 1 && l->len < PAGE_ENTRIES && l->key_bytes > LONG_KEYS_BYTES)
        return l->key_bytes > MOST_KEYS_BYTES || hash64_seed(key.data, key.len, level) % 2 == 0;
    if (size < half)
        return false;
    return l->len == PAGE_ENTRIES || hash64_seed(key.data, key.len, level) % half < added;
}

static int begin_page(struct builder *b, unsigned level)
{
    struct level *l = &b->levels[level];
    uint8_t tag = (uint8_t)(b->kind | level);

    if (l->len > 0)
        return 0;
    b->height = (unsigned)max_u64(b->height, level + 1);
    l->size = sizeof tag;
    return buf_append(&l->bytes, &tag, sizeof tag);
}

static void count_entry(struct level *l, const struct page_entry *entry, size_t size)
{
    l->len++;
    l->last_entry = l->size;
    l->size += size;
    l->key_bytes += entry->key.len;
    l->count += entry->count;
    l->removed_ms = page_earlier(l->removed_ms, entry->removed_ms);
}

static int append(struct builder *b, unsigned level, const struct page_entry *entry)
{
    struct level *l = &b->levels[level];
    int rc = begin_page(b, level);

    if (rc == 0 && (rc = page_entry_append(&l->bytes, entry)) == 0)
        count_entry(l, entry, buf_len(&l->bytes) - l->size);
    return rc;
}

/* The pages of one edit may exceed the store's buffers, so a repeated step must not put them all again. */
static int put_page(const struct page_store *store, const struct page_id *id, struct slice bytes)
{
    struct slice stored;
    int rc = bytes.len > LARGE_PAGE_BYTES ? store->get(store, id, &stored) : -ERR_NOTFOUND;

    return rc == -ERR_COLD || (rc == 0 && slice_equal(stored, bytes))
               ? rc
               : store->put(store, id, bytes);
}

/* Store the page of this level, and those above it that end with it. */
static int end_page(struct builder *b, unsigned level)
{
    for (; level < PAGE_LEVELS; level++) {
        struct level *l = &b->levels[level];
        struct slice key = last_entry(l).key;
        struct page_id id = page_id_of(buf_slice(&l->bytes), key);
        struct page_entry child = {key, slice_of(id.b, sizeof id.b), l->count, l->removed_ms};
        int rc = put_page(b->store, &id, buf_slice(&l->bytes));

        if (rc != 0 || (rc = append(b, level + 1, &child)) != 0)
            return rc;
        bool ends_parent = ends_page(b, level + 1, key);

        buf_clear(&l->bytes);
        *l = (struct level){.bytes = l->bytes};
        if (!ends_parent)
            return 0;
    }
    return -ERR_LIMIT;
}

/* Copy the entries from `at` up to `end` of an old page, without encoding them again. */
static int keep_entries(struct builder *b, const struct page *page, uint32_t at, uint32_t end)
{
    unsigned level = page_level(&page->id);
    struct level *l = &b->levels[level];
    int rc = 0;

    ASSERT(end <= page->len && level < PAGE_LEVELS);
    while (rc == 0 && !b->missed && at < end && (rc = begin_page(b, level)) == 0) {
        const uint8_t *start = page_entry_start(page, at);
        bool ends = false;

        for (; at < end && !ends; at++) {
            count_entry(l, &page->entries[at],
                        (size_t)(page_entry_start(page, at + 1) - page_entry_start(page, at)));
            ends = ends_page(b, level, page->entries[at].key);
        }
        rc = buf_append(&l->bytes, start, l->size - buf_len(&l->bytes));
        if (rc == 0 && ends)
            rc = end_page(b, level);
    }
    return rc;
}

static int add_edit(struct builder *b, const struct page_edit *edit)
{
    if (b->missed || edit->removes)
        return 0;
    int rc = append(b, 0, &edit->entry);

    return rc == 0 && ends_page(b, 0, edit->entry.key) ? end_page(b, 0) : rc;
}

static int rebuild_leaf(struct builder *b, const struct page *leaf, uint32_t first, uint32_t end)
{
    uint32_t next = 0;

    for (uint32_t i = first; i < end; i++) {
        const struct page_edit *edit = b->tree->edits[i].edit;
        uint32_t at = page_search(leaf, edit->entry.key);
        int rc = keep_entries(b, leaf, next, at);

        if (rc != 0 || (rc = add_edit(b, edit)) != 0)
            return rc;
        next = at + (at < leaf->len && slice_equal(leaf->entries[at].key, edit->entry.key));
    }
    b->loaded_bytes += leaf->bytes.len;
    if (first < end &&
        b->loaded_bytes > page_scaled(b->store, page_scaled(b->store, STEP_PAGE_BYTES)))
        b->edits = end;
    return keep_entries(b, leaf, next, leaf->len);
}

static bool have_ended_below(const struct builder *b, unsigned level)
{
    while (level > 0 && b->levels[level - 1].len == 0)
        level--;
    return level == 0;
}

/* The first child from `child` on that cannot be reused, or branch->len. */
static uint32_t next_changed_child(const struct builder *b, const struct page *branch,
                                   uint32_t child, uint32_t first, uint32_t end)
{
    if (!b->missed && !have_ended_below(b, page_level(&branch->id)))
        return child;
    if (first >= end)
        return branch->len;
    return (uint32_t)min_u64(page_search(branch, b->tree->edits[first].edit->entry.key),
                             branch->len - 1);
}

/* NOLINTNEXTLINE(misc-no-recursion): the level falls with each call */
static int rebuild(struct builder *b, const struct page_id *id, uint32_t first, uint32_t end)
{
    struct page *page;
    int rc = page_load(b->store, id, &page);

    if (rc == -ERR_COLD) {
        b->missed = true;
        return 0;
    }
    if (rc == 0 && page_level(id) == 0)
        rc = rebuild_leaf(b, page, first, end);
    for (uint32_t child = 0; rc == 0 && page_level(id) > 0 && child < page->len; child++) {
        uint32_t kept = child;

        end = (uint32_t)min_u64(end, b->edits);
        first = (uint32_t)min_u64(first, end);
        child = next_changed_child(b, page, child, first, end);
        rc = keep_entries(b, page, kept, child);
        if (rc != 0 || child == page->len)
            break;
        uint32_t next = page_tree_child_edits(b->tree, page, child, first, end);

        rc = rebuild(b, page_child(&page->entries[child]), first, next);
        first = next;
    }
    page_release(page);
    return rc;
}

/* A reused subtree from the end of the old tree may begin with branches that have one child. */
static int skip_single_children(const struct page_store *store, struct page_id *root)
{
    for (bool single = true; single && page_level(root) > 0;) {
        struct page *page;
        int rc = page_load(store, root, &page);

        if (rc != 0)
            return rc;
        single = page->len == 1;
        if (single)
            *root = *page_child(&page->entries[0]);
        page_release(page);
    }
    return 0;
}

static int finish(struct builder *b, struct page_id *root)
{
    for (unsigned level = 0; level < b->height; level++) {
        const struct level *l = &b->levels[level];

        if (level > 0 && level + 1 == b->height && l->len == 1) {
            struct page_entry only = last_entry(l);

            *root = *page_child(&only);
            return skip_single_children(b->store, root);
        }
        int rc = l->len > 0 ? end_page(b, level) : 0;

        if (rc != 0)
            return rc;
    }
    return 0;
}

int page_tree_apply(const struct page_store *store, struct page_tree *tree, enum page_kind kind)
{
    struct builder b = {.store = store, .tree = tree, .kind = kind};
    struct page_id root = {{0}};
    uint32_t count = 0;

    page_tree_sort(tree);
    for (size_t bytes = 0;
         count < tree->edit_count && count < page_scaled(store, STEP_EDITS) && bytes < STEP_BYTES;)
        bytes += page_entry_size(&tree->edits[count++].edit->entry);
    if (count == 0)
        return 0;
    b.edits = count;
    int rc = page_id_is_set(&tree->root) ? rebuild(&b, &tree->root, 0, count)
                                         : rebuild_leaf(&b, &(struct page){0}, 0, count);

    if (rc == 0)
        rc = b.missed ? -ERR_COLD : finish(&b, &root);
    for (unsigned level = 0; level < b.height; level++)
        buf_free(&b.levels[level].bytes);
    if (rc != 0)
        return rc;
    ASSERT(b.edits > 0 && b.edits <= count);
    tree->root = root;
    tree->edits += b.edits;
    tree->edit_count -= b.edits;
    tree->edit_room -= b.edits;
    return 0;
}
