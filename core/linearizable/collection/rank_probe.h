/* The lookahead (data_probe.h) of a command that reads the items of a tree in the order of their ranks. Pure. */
#ifndef CLOCKWISE_CORE_COLLECTION_RANK_PROBE_H
#define CLOCKWISE_CORE_COLLECTION_RANK_PROBE_H

#include "core/linearizable/collection/collection_layout.h"
#include "core/linearizable/data/data_probe.h"

struct rank_probe {
    struct data_lookahead lookahead;
    const struct rank_tree *tree;
    const struct data_head *head;
    enum collection_row kind; /* of the row that is read for each item; COLLECTION_NODE: none */
    const struct collection_layout *layout; /* NULL: a stream */
    bool removes; /* so the command needs the items themselves, and their buckets */
};

void rank_probe_run(struct data_txn *txn, const void *probe);

/* Probe the rows of a collection's item. Returns its bytes if they are in memory. */
struct slice rank_probe_item(struct data_txn *txn, uint64_t generation,
                             const struct collection_layout *layout, uint64_t id);

static inline void rank_probe_begin_items(struct rank_probe *probe, const struct rank_tree *tree,
                                          const struct data_head *head,
                                          const struct collection_layout *layout)
{
    probe->tree = tree;
    probe->head = head;
    probe->kind = COLLECTION_ITEM;
    probe->layout = layout;
    probe->removes = false;
    data_lookahead_begin(tree->txn, &probe->lookahead, rank_probe_run);
}

static inline void rank_probe_begin(struct rank_probe *probe, const struct rank_tree *tree,
                                    const struct data_head *head)
{
    rank_probe_begin_items(probe, tree, head, NULL);
}

static inline void rank_probe_end(const struct rank_probe *probe)
{
    data_lookahead_end(probe->tree->txn, &probe->lookahead);
}

/* rank_tree_at() for an item that the command reads next. */
static inline uint64_t rank_probe_at(struct rank_tree *tree, uint64_t rank)
{
    if (rank - tree->last_read + 1 > 2)
        tree->first_read = rank;
    tree->last_read = rank;
    return rank_tree_at(tree, rank);
}

#endif
