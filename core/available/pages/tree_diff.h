/* The edits that turn one tree into another. Pure, but it allocates.
 *
 *   edit   1 if it removes, else 0 (1); the entry (page.h). Their keys ascend. */
#ifndef CLOCKWISE_CORE_PAGES_TREE_DIFF_H
#define CLOCKWISE_CORE_PAGES_TREE_DIFF_H

#include "core/available/pages/page_tree.h"

/* What further diffs may take. */
struct tree_diff_budget {
    size_t page_bytes, edit_bytes;
};

/* Append the edits, and skip the subtrees that both trees share. If the budget ends or a page cannot be read, the result
 * has only the first edits. Both roots must be set. Returns 0 or -ERR_NOMEM. */
int tree_diff_encode(const struct page_store *store, const struct page_id *from,
                     const struct page_id *to, struct tree_diff_budget *budget, struct buf *out);

/* As page_tree_apply(): apply the first edits to *root, and remove them from *edits. -ERR_FORMAT if they are malformed. */
int tree_diff_apply(const struct page_store *store, enum page_kind kind, struct page_id *root,
                    struct slice *edits);

#endif
