/* Walks the pages of a large collection for a backup. See member_walk.h. */
#include "tools/backup/save/member_walk.h"

#include "base/err.h"
#include "base/hash.h"

/* A page, and the hashes that belong to it. */
struct subtree {
    struct page_id id;
    uint64_t first, last;
};

static struct subtree root_of(const struct mergeable_part *part)
{
    return (struct subtree){part->members.root, 0, UINT64_MAX};
}

static struct subtree child_of(const struct subtree *parent, const struct page *page, uint32_t i)
{
    return (struct subtree){*page_child(&page->entries[i]),
                            i > 0 ? load_be64(page->entries[i - 1].key.data) + 1 : parent->first,
                            i + 1 < page->len ? load_be64(page->entries[i].key.data)
                                              : parent->last};
}

static int load_page(struct pinned_key *k, const struct page_id *id, struct page **page)
{
    int rc;

    do
        rc = page_load(&k->fetch.store, id, page);
    while (page_fetch_retry(&k->fetch, &rc));
    return rc;
}

/* Fingerprints. */

/* Does the part have this page, and no other entries in its range? Returns 1, 0 or an error. */
static int shares(struct pinned_key *k, const struct mergeable_part *part,
                  const struct subtree *wanted)
{
    struct subtree at = root_of(part);
    int rc = 0;

    while (rc == 0 && page_level(&at.id) > page_level(&wanted->id)) {
        struct page *page;
        uint32_t i = 0;

        if ((rc = load_page(k, &at.id, &page)) == 0) {
            while (child_of(&at, page, i).last < wanted->last)
                i++;
            at = child_of(&at, page, i);
        }
        page_release(page);
    }
    return rc != 0 ? rc : page_id_equal(&at.id, &wanted->id) && at.first <= wanted->first;
}

/* Add the pending edits in the range to *hash. Returns whether there are any. */
static bool hash_edits(struct page_tree *tree, const struct subtree *range, uint64_t *hash)
{
    uint8_t first[sizeof range->first];
    bool found = false;

    store_be64(first, range->first);
    for (uint32_t i = page_tree_first_edit(tree, slice_of(first, sizeof first));
         i < tree->edit_count; i++) {
        const struct page_entry *entry = &tree->edits[i].edit->entry;

        if (load_be64(entry->key.data) > range->last)
            break;
        *hash = hash64_seed(entry->value.data, entry->value.len,
                            hash64_seed(entry->key.data, entry->key.len, *hash));
        found = true;
    }
    return found;
}

/* Returns 1, 0 if the members of the range depend on a join, or an error. */
static int fingerprint_of(struct pinned_key *k, const struct subtree *range, uint64_t *fingerprint)
{
    const struct mergeable_paged *p = k->state.paged;
    const struct mergeable_part *base = &p->parts[k->resolver.base];
    int rc = 1;

    *fingerprint = hash64_seed(range->id.b, PAGE_ID_BYTES, range->last);
    for (uint32_t i = 0; p->part_count > 1 && i < p->removed_count; i++)
        *fingerprint = hash64_seed(p->removed[i].root.b, PAGE_ID_BYTES, *fingerprint);
    for (struct mergeable_part *part = p->parts; rc == 1 && part < p->parts + p->part_count;
         part++) {
        if (hash_edits(&part->members, range, fingerprint) && p->part_count > 1)
            rc = 0;
        else if (part != base && page_id_is_set(&part->members.root))
            rc = shares(k, part, range);
        else if (part != base)
            rc = !mergeable_has_seen_any(part, base);
    }
    return rc;
}

/* Returns 1 if the visitor skips the range, 0 or an error. */
static int is_known(struct pinned_key *k, const struct member_visitor *v,
                    const struct subtree *tree)
{
    struct member_range range = {tree->first, tree->last, page_level(&tree->id), 0};
    int rc = v->knows != NULL ? fingerprint_of(k, tree, &range.fingerprint) : 0;

    return rc == 1 ? v->knows(v->arg, &range) : rc;
}

/* The walk. */

static int visit_leaf(struct pinned_key *k, const struct subtree *leaf)
{
    int rc;

    k->resolver.next_hash = leaf->first;
    do
        rc = mergeable_resolve_until(&k->resolver, leaf->last);
    while (page_fetch_retry(&k->fetch, &rc) || rc == 0);
    return rc < 0 ? rc : 0;
}

/* NOLINTNEXTLINE(misc-no-recursion): the level falls with each call */
static int visit_subtree(struct pinned_key *k, const struct member_visitor *v,
                         const struct subtree *tree)
{
    struct page *page = NULL;
    int rc = is_known(k, v, tree);

    if (rc == 1) {
        k->fetch.window = 1; /* a read-ahead would fetch unchanged pages */
        return 0;
    }
    if (rc == 0)
        rc = page_level(&tree->id) == 0 ? visit_leaf(k, tree) : load_page(k, &tree->id, &page);
    for (uint32_t i = 0; rc == 0 && page != NULL && i < page->len; i++) {
        struct subtree child = child_of(tree, page, i);

        rc = visit_subtree(k, v, &child);
    }
    page_release(page);
    if (rc != -ERR_CORRUPT || !k->may_lose_pages)
        return rc;
    k->has_lost_pages = true;
    return 0;
}

int member_walk(struct pinned_key *key, const struct member_visitor *visitor)
{
    ASSERT(key->is_collection);
    struct subtree root = root_of(&key->state.paged->parts[key->resolver.base]);

    key->resolver.visit = visitor->visit;
    key->resolver.arg = visitor->arg;
    return visit_subtree(key, visitor, &root);
}
