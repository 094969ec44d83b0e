/* Reads a tree of pages through its pending edits. See page_tree.h. */
#include "core/available/pages/page_tree.h"

#include "base/err.h"
#include "base/number.h"
#include "base/search.h"

/* New edits go to a short list first, so that a long command does not move the whole array for each. */
#define RECENT_EDITS 2048

/* Edits. */

static inline int compare_edit(const struct page_edit_ref *ref, struct slice key)
{
    uint64_t prefix = page_key_prefix(key);

    if (ref->prefix != prefix)
        return ref->prefix < prefix ? -1 : 1;
    return slice_compare_short(ref->edit->entry.key, key);
}

/* The first edit from `low` up to `high` whose key is not below this one. */
static uint32_t search_edits(const struct page_tree *tree, uint32_t low, uint32_t high,
                             struct slice key)
{
    return LOWER_BOUND(i, low, high, compare_edit(&tree->edits[i], key) < 0);
}

/* Without such an edit, *at is its place among the recent ones. */
static bool locate_edit(const struct page_tree *tree, struct slice key, uint32_t *at)
{
    uint32_t older = tree->edit_count - tree->recent;

    *at = search_edits(tree, 0, older, key);
    if (*at < older && compare_edit(&tree->edits[*at], key) == 0)
        return true;
    *at = search_edits(tree, older, tree->edit_count, key);
    return *at < tree->edit_count && compare_edit(&tree->edits[*at], key) == 0;
}

const struct page_edit *page_tree_find_edit(const struct page_tree *tree, struct slice key)
{
    uint32_t at;

    return locate_edit(tree, key, &at) ? tree->edits[at].edit : NULL;
}

void page_tree_edit(struct page_tree *tree, struct page_edit *edit)
{
    uint32_t at;

    ASSERT(tree->edit_count < tree->edit_room);
    if (locate_edit(tree, edit->entry.key, &at)) {
        edit->old_count = tree->edits[at].edit->old_count;
    } else {
        memmove(tree->edits + at + 1, tree->edits + at,
                (tree->edit_count - at) * sizeof *tree->edits);
        tree->edit_count++;
        tree->recent++;
    }
    tree->edits[at] = page_edit_ref(edit);
    if (tree->recent == RECENT_EDITS)
        page_tree_sort(tree);
}

void page_tree_sort(struct page_tree *tree)
{
    struct page_edit_ref recent[RECENT_EDITS];
    uint32_t left = tree->recent, older = tree->edit_count - left;

    if (left == 0)
        return;
    ASSERT(left <= RECENT_EDITS && left <= tree->edit_count);
    memcpy(recent, tree->edits + older, left * sizeof *tree->edits);
    for (; left > 0; left--) {
        uint32_t at = search_edits(tree, 0, older, recent[left - 1].edit->entry.key);

        memmove(tree->edits + at + left, tree->edits + at, (older - at) * sizeof *tree->edits);
        tree->edits[at + left - 1] = recent[left - 1];
        older = at;
    }
    tree->recent = 0;
}

uint32_t page_tree_first_edit(struct page_tree *tree, struct slice key)
{
    page_tree_sort(tree);
    return search_edits(tree, 0, tree->edit_count, key);
}

/* The last child also takes the keys beyond the end of the tree. */
uint32_t page_tree_child_edits(const struct page_tree *tree, const struct page *branch,
                               uint32_t child, uint32_t first, uint32_t end)
{
    ASSERT(tree->recent == 0 && end <= tree->edit_count);
    if (child + 1 == branch->len)
        return end;
    while (first < end && compare_edit(&tree->edits[first], branch->entries[child].key) <= 0)
        first++;
    return first;
}

/* Searches. */

/* Replace *id by its descendant at `level` that would hold the key. It is not set if the key is beyond the last one. */
static int descend(const struct page_store *store, struct page_id *id, unsigned level,
                   struct slice key)
{
    while (page_level(id) > level) {
        struct page *branch;
        int rc = page_load(store, id, &branch);

        if (rc != 0)
            return rc;
        uint32_t at = page_search(branch, key);

        *id = at < branch->len ? *page_child(&branch->entries[at]) : (struct page_id){{0}};
        page_release(branch);
    }
    return 0;
}

int page_tree_get(const struct page_store *store, const struct page_tree *tree, struct slice key,
                  struct page_entry *entry, struct page **page)
{
    const struct page_edit *edit = page_tree_find_edit(tree, key);
    struct page_id id = tree->root;

    *page = NULL;
    *entry = edit != NULL ? edit->entry : (struct page_entry){.key = key};
    if (edit != NULL)
        return 0;
    int rc = descend(store, &id, 0, key);

    return rc != 0 || !page_id_is_set(&id) ? rc : page_find(store, &id, key, entry, page);
}

int page_tree_contains(const struct page_store *store, const struct page_id *root,
                       const struct page_id *id, struct slice last_key)
{
    struct page_id found = *root;

    if (page_kind(root) != page_kind(id))
        return 0;
    int rc = descend(store, &found, page_level(id), last_key);

    return rc != 0 ? rc : page_id_equal(&found, id);
}

int page_tree_load_peer(const struct page_store *store, const struct page_id *root,
                        const struct page_id *id, struct slice last_key, struct page **page)
{
    struct page_id found = *root;
    int rc =
        page_kind(root) == page_kind(id) ? descend(store, &found, page_level(id), last_key) : 0;

    *page = NULL;
    return rc == 0 && found.b[0] == id->b[0] ? page_load(store, &found, page) : rc;
}

void page_tree_mark_shared(const struct page_store *store, const struct page_id *root,
                           const struct page *branch, bool shared[PAGE_ENTRIES])
{
    ASSERT(page_level(&branch->id) > 0 && branch->len <= PAGE_ENTRIES);
    for (uint32_t i = 0; i < branch->len;) {
        struct page *peer;

        page_tree_load_peer(store, root, &branch->id, branch->entries[i].key, &peer);
        if (peer == NULL)
            return;
        uint32_t first = i;

        for (uint32_t at = 0; i < branch->len && at < peer->len;) {
            const struct page_entry *a = &branch->entries[i], *b = &peer->entries[at];
            bool equal = page_id_equal(page_child(a), page_child(b));
            int order = equal ? 0 : slice_compare_short(a->key, b->key);

            shared[i] |= equal;
            i += order <= 0;
            at += order >= 0;
        }
        page_release(peer);
        if (i == first)
            return; /* the tree ends before this child */
    }
}

/* What the sorted edits from `first` up to `end` add to a rank, modulo 2^64. */
static uint64_t rank_in_edits(const struct page_tree *tree, uint32_t first, uint32_t end,
                              page_before_fn *before, void *arg)
{
    uint64_t sum = 0;

    for (uint32_t low = first; low < end;) {
        uint32_t middle = (low + end) / 2;

        if (before(arg, tree->edits[middle].edit->entry.key))
            low = middle + 1;
        else
            end = middle;
    }
    for (uint32_t i = first; i < end; i++)
        sum += tree->edits[i].edit->entry.count - tree->edits[i].edit->old_count;
    return sum;
}

int page_tree_rank(const struct page_store *store, const struct page_tree *tree,
                   page_before_fn *before, void *arg, uint64_t *rank)
{
    *rank = 0;
    for (struct page_id id = tree->root; page_id_is_set(&id);) {
        struct page *page;
        uint32_t at = 0;
        int rc = page_load(store, &id, &page);

        if (rc != 0)
            return rc;
        for (; at < page->len && before(arg, page->entries[at].key); at++)
            *rank += page->entries[at].count;
        id = page_level(&id) > 0 && at < page->len ? *page_child(&page->entries[at])
                                                   : (struct page_id){{0}};
        page_release(page);
    }
    uint32_t older = tree->edit_count - tree->recent;

    *rank += rank_in_edits(tree, 0, older, before, arg) +
             rank_in_edits(tree, older, tree->edit_count, before, arg);
    return 0;
}

/* Scans. Their inner functions return 1 to stop. */

static bool skips(struct page_scan *scan, uint64_t count)
{
    if (!scan->counted || count > scan->skip)
        return false;
    scan->skip -= count;
    return true;
}

/* Returns whether a scan that has missed a page has asked for enough others. */
static bool pass(struct page_scan *scan, uint64_t count)
{
    scan->expected -= min_u64(scan->expected, max_u64(count - scan->skip, 1));
    scan->skip = 0;
    return scan->missed && scan->expected == 0;
}

static int scan_entry(struct page_scan *scan, const struct page_entry *entry)
{
    if (slice_compare_short(entry->key, scan->from) < 0 || skips(scan, entry->count))
        return 0;
    int rc = scan->missed ? 0 : scan->visit(scan, entry);

    return rc != 0 ? rc : pass(scan, entry->count);
}

/* `leaf` is NULL in a tree that has only edits. */
static int scan_leaf(const struct page_tree *tree, const struct page *leaf, uint32_t first,
                     uint32_t end, struct page_scan *scan)
{
    uint32_t len = leaf != NULL ? leaf->len : 0, i = 0;
    int rc = 0;

    while (rc == 0 && (i < len || first < end)) {
        int order = i >= len       ? 1
                    : first >= end ? -1
                                   : slice_compare_short(leaf->entries[i].key,
                                                         tree->edits[first].edit->entry.key);

        if (order < 0)
            rc = scan_entry(scan, &leaf->entries[i]);
        else if (!tree->edits[first].edit->removes)
            rc = scan_entry(scan, &tree->edits[first].edit->entry);
        i += order <= 0;
        first += order >= 0;
    }
    return rc;
}

/* NOLINTNEXTLINE(misc-no-recursion): the level falls with each call */
static int scan_page(const struct page_store *store, const struct page_tree *tree,
                     const struct page_id *id, uint32_t first, uint32_t end, struct page_scan *scan)
{
    struct page *page;
    int rc = page_load(store, id, &page);

    if (rc == 0 && page_level(id) == 0)
        rc = scan_leaf(tree, page, first, end, scan);
    for (uint32_t i = 0, next; rc == 0 && page_level(id) > 0 && i < page->len; i++, first = next) {
        const struct page_entry *child = &page->entries[i];
        uint64_t count = child->count;

        next = page_tree_child_edits(tree, page, i, first, end);
        if (i + 1 < page->len && slice_compare_short(child->key, scan->from) < 0)
            continue;
        for (uint32_t e = first; e < next; e++)
            count += tree->edits[e].edit->entry.count - tree->edits[e].edit->old_count;
        if (skips(scan, count))
            continue;
        int omitted = scan->omits != NULL ? scan->omits(scan, child) : 0;

        if (omitted == 1)
            continue;
        rc = omitted != 0 ? omitted : scan_page(store, tree, page_child(child), first, next, scan);
        if (rc == -ERR_COLD) {
            scan->missed = true;
            rc = pass(scan, count);
        }
    }
    page_release(page);
    return rc;
}

int page_tree_scan(const struct page_store *store, struct page_tree *tree, struct page_scan *scan)
{
    page_tree_sort(tree);
    scan->missed = false;
    int rc = page_id_is_set(&tree->root)
                 ? scan_page(store, tree, &tree->root, 0, tree->edit_count, scan)
                 : scan_leaf(tree, NULL, 0, tree->edit_count, scan);

    return rc < 0 ? rc : scan->missed ? -ERR_COLD : 0;
}
