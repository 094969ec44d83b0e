/* Compares two trees, and applies the result. See tree_diff.h. */
#include "core/available/pages/tree_diff.h"

#include "base/err.h"

#define STEP_EDITS 128

/* The path to the next entry, which may be in a branch. It is empty at the end of the tree. */
struct cursor {
    struct page *pages[PAGE_LEVELS + 1];
    uint32_t at[PAGE_LEVELS + 1];
    unsigned depth;
};

static const struct page_entry *entry_of(const struct cursor *c)
{
    ASSERT(c->depth > 0);
    return &c->pages[c->depth - 1]->entries[c->at[c->depth - 1]];
}

static unsigned level_of(const struct cursor *c)
{
    return c->depth > 0 ? page_level(&c->pages[c->depth - 1]->id) : 0;
}

static void advance(struct cursor *c)
{
    while (c->depth > 0 && ++c->at[c->depth - 1] == c->pages[c->depth - 1]->len)
        page_release(c->pages[--c->depth]);
}

static int spend(size_t *left, size_t bytes)
{
    if (bytes > *left)
        return -ERR_LIMIT;
    *left -= bytes;
    return 0;
}

static int descend(const struct page_store *store, struct cursor *c, const struct page_id *id,
                   struct tree_diff_budget *budget)
{
    ASSERT(c->depth <= PAGE_LEVELS);
    int rc = page_load(store, id, &c->pages[c->depth]);

    if (rc != 0)
        return rc;
    c->at[c->depth] = 0;
    return spend(&budget->page_bytes, c->pages[c->depth++]->bytes.len);
}

static bool are_equal(const struct page_entry *a, const struct page_entry *b)
{
    return a->count == b->count && a->removed_ms == b->removed_ms && slice_equal(a->key, b->key) &&
           slice_equal(a->value, b->value);
}

/* Each cursor is in a leaf or at its end, and their entries differ. */
static int add_edit(struct cursor *from, struct cursor *to, struct tree_diff_budget *budget,
                    struct buf *out)
{
    int order = from->depth == 0 ? 1
                : to->depth == 0 ? -1
                                 : slice_compare_short(entry_of(from)->key, entry_of(to)->key);
    uint8_t removes = order < 0;
    struct page_entry entry =
        removes ? (struct page_entry){.key = entry_of(from)->key, .value = slice_str("")}
                : *entry_of(to);
    int rc = spend(&budget->edit_bytes, sizeof removes + page_entry_size(&entry));

    rc = rc != 0 ? rc : buf_append(out, &removes, sizeof removes);
    rc = rc != 0 ? rc : page_entry_append(out, &entry);
    if (order <= 0)
        advance(from);
    if (order >= 0)
        advance(to);
    return rc;
}

int tree_diff_encode(const struct page_store *store, const struct page_id *from,
                     const struct page_id *to, struct tree_diff_budget *budget, struct buf *out)
{
    struct cursor a = {0}, b = {0};
    int rc = descend(store, &a, from, budget);

    rc = rc != 0 ? rc : descend(store, &b, to, budget);
    while (rc == 0 && a.depth + b.depth > 0) {
        struct cursor *higher = level_of(&a) > level_of(&b) ? &a : &b;

        if (a.depth > 0 && b.depth > 0 && level_of(&a) == level_of(&b) &&
            are_equal(entry_of(&a), entry_of(&b))) {
            advance(&a);
            advance(&b);
        } else if (level_of(higher) > 0) {
            rc = descend(store, higher, page_child(entry_of(higher)), budget);
        } else {
            rc = add_edit(&a, &b, budget, out);
        }
    }
    while (a.depth > 0)
        page_release(a.pages[--a.depth]);
    while (b.depth > 0)
        page_release(b.pages[--b.depth]);
    return rc == -ERR_NOMEM ? rc : 0;
}

static bool take_edit(struct slice *rest, struct page_edit *edit)
{
    struct slice tag;

    if (!slice_take(rest, 1, &tag) || tag.data[0] > 1)
        return false;
    *edit = (struct page_edit){.removes = tag.data[0]};
    return page_entry_take(rest, &edit->entry) && edit->entry.key.len >= sizeof(uint64_t);
}

int tree_diff_apply(const struct page_store *store, enum page_kind kind, struct page_id *root,
                    struct slice *edits)
{
    struct page_edit list[STEP_EDITS];
    struct page_edit_ref refs[STEP_EDITS];
    struct slice rest = *edits;
    uint32_t count = 0;

    for (; count < STEP_EDITS && rest.len > 0; count++) {
        if (!take_edit(&rest, &list[count]) ||
            (count > 0 &&
             slice_compare_short(list[count - 1].entry.key, list[count].entry.key) >= 0))
            return -ERR_FORMAT;
        refs[count] = page_edit_ref(&list[count]);
    }
    struct page_tree tree = {.root = *root, .edits = refs, .edit_count = count, .edit_room = count};
    int rc = page_tree_apply(store, &tree, kind);

    *root = tree.root;
    for (; count > tree.edit_count; count--)
        take_edit(edits, list);
    return rc;
}
