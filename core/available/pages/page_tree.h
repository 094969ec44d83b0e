/* A counted B+ tree of immutable pages, with a list of pending edits on top. Pure, but it allocates.
 *
 * The hashes of the keys decide where a page ends (a "prolly tree"). So the same entries always give the same pages,
 * whatever the order of their changes. Two trees can be compared or copied by skipping the subtrees that they share.
 *
 * Readers see the edits. Only page_tree_apply() creates pages, and nothing here deletes one. All functions return 0
 * or an error of page_load(), unless they say otherwise. */
#ifndef CLOCKWISE_CORE_PAGES_PAGE_TREE_H
#define CLOCKWISE_CORE_PAGES_PAGE_TREE_H

#include "core/available/pages/page.h"

struct page_edit {
    struct page_entry entry;
    uint64_t old_count; /* of the entry with this key in the pages, or 0 */
    bool removes;       /* `entry` has only a key */
};

/* The first 8 bytes of the key decide most comparisons, so a search among many edits seldom follows the pointer. */
struct page_edit_ref {
    uint64_t prefix;
    const struct page_edit *edit;
};

static inline uint64_t page_key_prefix(struct slice key)
{
    ASSERT(key.len >= sizeof(uint64_t));
    return load_be64(key.data);
}

static inline struct page_edit_ref page_edit_ref(const struct page_edit *edit)
{
    return (struct page_edit_ref){page_key_prefix(edit->entry.key), edit};
}

/* The owner provides the memory of the edits, and of their array. */
struct page_tree {
    struct page_id root;
    struct page_edit_ref *edits;
    uint32_t edit_count, edit_room;
    uint32_t recent; /* so many edits at the end are sorted only among themselves */
};

/* NULL if there is none. */
const struct page_edit *page_tree_find_edit(const struct page_tree *tree, struct slice key);

/* There must be room. An edit that replaces another one inherits its old_count. */
void page_tree_edit(struct page_tree *tree, struct page_edit *edit);

/* Put all edits in the order of their keys. */
void page_tree_sort(struct page_tree *tree);

/* The same, and return the index of the first edit whose key is not below this one. */
uint32_t page_tree_first_edit(struct page_tree *tree, struct slice key);

/* An absent entry has only its key. Otherwise as page_find(). */
int page_tree_get(const struct page_store *store, const struct page_tree *tree, struct slice key,
                  struct page_entry *entry, struct page **page);

/* Is the page with this id and last key a part of the tree? Returns 1, 0 or an error. It reads only that page's ancestors. */
int page_tree_contains(const struct page_store *store, const struct page_id *root,
                       const struct page_id *id, struct slice last_key);

/* The same for all children of a branch. It sets shared[i] for those that the tree has, as far as its pages can be read. */
void page_tree_mark_shared(const struct page_store *store, const struct page_id *root,
                           const struct page *branch, bool shared[PAGE_ENTRIES]);

/* Load the page that has the place of that one in the tree. *page is NULL if there is none. */
int page_tree_load_peer(const struct page_store *store, const struct page_id *root,
                        const struct page_id *id, struct slice last_key, struct page **page);

/* Add up the counts of the entries for which before() is true. They must precede all others. */
typedef bool page_before_fn(void *arg, struct slice key);
int page_tree_rank(const struct page_store *store, const struct page_tree *tree,
                   page_before_fn *before, void *arg, uint64_t *rank);

/* A visit of the entries in the order of their keys. */
struct page_scan {
    struct slice from; /* the least key; may be empty */
    bool counted;      /* leave out the entries whose count is 0, and the first `skip` ranks */
    uint64_t skip;     /* in the first visit: how many ranks of that entry are still to skip */
    uint64_t
        expected; /* ranks. After a miss, the scan asks for all their pages that it can name. */

    /* Returns 1 to leave out this child of a branch, 0 or an error. May be NULL. */
    int (*omits)(struct page_scan *scan, const struct page_entry *child);
    /* Returns 0 to go on, 1 to stop, or an error. */
    int (*visit)(struct page_scan *scan, const struct page_entry *entry);
    void *arg;

    bool missed; /* private */
};

int page_tree_scan(const struct page_store *store, struct page_tree *tree, struct page_scan *scan);

/* Move the first edits into new pages, as many as a short step allows. After a failure the tree is unchanged, and a
 * repetition puts the same pages again. */
int page_tree_apply(const struct page_store *store, struct page_tree *tree, enum page_kind kind);

/* For page_apply.c: the edits from `first` up to `end` belong to the children of `branch` from this one on. Where do this one's end? */
uint32_t page_tree_child_edits(const struct page_tree *tree, const struct page *branch,
                               uint32_t child, uint32_t first, uint32_t end);

#endif
