/* The bytes of one node of a counted B+ tree (collection_row.h). Level 0 is the leaves. Whatever a row holds, these
 * functions stay within it. Pure. */
#ifndef CLOCKWISE_CORE_COLLECTION_RANK_ROW_H
#define CLOCKWISE_CORE_COLLECTION_RANK_ROW_H

#include "core/linearizable/collection/rank_tree.h"

#define RANK_ROW_BYTES 2100

/* Guesses and edits look at up to so many items with the same score. */
#define RANK_ROW_TIES 4u

static inline uint32_t rank_node_most(uint64_t level)
{
    return level == 0 ? RANK_TREE_LEAF : RANK_TREE_BRANCH;
}

/* By the first byte of a row. */
static inline bool rank_row_has_members(uint8_t first)
{
    return first >= 0xc0;
}

/* The entries of a row that is not empty, and their number. */
struct slice rank_row_entries(struct slice row, uint8_t *count);

struct slice rank_row_encode(const struct rank_node *node, uint64_t level, bool searchable,
                             bool scored, uint8_t bytes[RANK_ROW_BYTES]);

/* `count` is the number of items below the node, according to its parent. False if the row is malformed. */
bool rank_row_decode(bool searchable, uint64_t level, struct slice value, uint64_t count,
                     struct rank_node *node);

/* For prefetching: the child of a branch for a score, or 0. */
uint64_t rank_row_guess_child(struct slice branch, double score);

/* Likewise the first items of a leaf that have the score. Returns their number. */
uint32_t rank_row_guess_ties(struct slice leaf, double score, uint64_t ids[RANK_ROW_TIES]);

/* A copy of a row, with room for one insertion. */
struct rank_row {
    uint64_t id;
    size_t len;
    bool changed;
    uint8_t bytes[RANK_ROW_BYTES + 2 * VARINT_MAX + sizeof(double) + sizeof(struct rank_member)];
};

/* The two steps of rank_tree_edit(). After false, the caller must drop the copy. The first step counts the item in a
 * branch of level 1, and replaces the id and count of that branch in *entry with those of the item's leaf. */
bool rank_row_edit_branch(struct rank_row *row, const struct rank_edit *edit,
                          struct rank_entry *entry);
bool rank_row_edit_leaf(struct rank_row *row, const struct rank_edit *edit, uint64_t count);

#endif
