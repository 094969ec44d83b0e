/* Reading and writing one node of a counted B+ tree (rank_tree.h). Level 0 is the leaves. Pure. */
#ifndef CLOCKWISE_CORE_COLLECTION_RANK_NODE_H
#define CLOCKWISE_CORE_COLLECTION_RANK_NODE_H

#include "core/linearizable/collection/rank_tree.h"

static inline uint32_t rank_node_most(uint64_t level)
{
    return level == 0 ? RANK_TREE_LEAF : RANK_TREE_BRANCH;
}

/* Read the node that its parent's entry names. False if the transaction has failed. */
bool rank_node_read(struct rank_tree *tree, uint64_t level, struct rank_entry entry,
                    struct rank_node *node);

/* The transaction must also change another row, because a shared node leaves no effect. */
void rank_node_write(struct rank_tree *tree, uint64_t level, struct rank_node *node);
void rank_node_delete(struct rank_tree *tree, uint64_t level, struct rank_node *node);

/* A search by score that only predicts the rows of a command, for prefetching. Each step replaces the id of a branch with
 * that of its child, and the id of a leaf with that of an item with this score. The id becomes 0 if there is none. */
struct rank_guess {
    double score;
    uint64_t id;
};

/* False if the node is not among the shared ones. */
bool rank_node_guess_shared(const struct data_keyspace *keyspace, uint64_t generation,
                            uint64_t level, struct rank_guess *guess);
void rank_node_guess(struct slice row, uint64_t level, struct rank_guess *guess);

#endif
