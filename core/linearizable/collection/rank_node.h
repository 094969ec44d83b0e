/* Reading and writing one node of a counted B+ tree (rank_tree.h). Level 0 is the leaves. Pure. */
#ifndef CLOCKWISE_CORE_COLLECTION_RANK_NODE_H
#define CLOCKWISE_CORE_COLLECTION_RANK_NODE_H

#include "core/linearizable/collection/rank_row.h"

/* Read the node that its parent's entry names. False if the transaction has failed. */
bool rank_node_read(struct rank_tree *tree, uint64_t level, struct rank_entry entry,
                    struct rank_node *node);

/* The transaction must also change another row, because a shared node leaves no effect. */
void rank_node_write(struct rank_tree *tree, uint64_t level, struct rank_node *node);
void rank_node_delete(struct rank_tree *tree, uint64_t level, struct rank_node *node);

/* Copy the row of a node that neither the tree nor its run holds in decoded form. Otherwise false. */
bool rank_node_copy_row(struct rank_tree *tree, uint64_t level, uint64_t id, struct rank_row *row);

/* Write such a copy if it has changed. */
void rank_node_put_row(struct rank_tree *tree, const struct rank_row *row);

/* A search by score that only predicts the rows of a command, for prefetching. Each step replaces the id of a branch with
 * that of its child. The id becomes 0 if there is none. */
struct rank_guess {
    double score;
    uint64_t id;
};

/* False if the node is not among the shared ones. */
bool rank_node_guess_shared(const struct data_keyspace *keyspace, uint64_t generation,
                            uint64_t level, struct rank_guess *guess);

/* The first or last item of a tree's shared leaf, or 0. Adding *step to that id gives the id of its neighbour. */
uint64_t rank_node_guess_end(const struct data_keyspace *keyspace, uint64_t generation, bool last,
                             uint64_t *step);

#endif
