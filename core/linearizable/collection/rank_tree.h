/* A sequence of item ids as a counted B+ tree in element rows (collection_row.h). Reading, inserting and
 * removing at a rank access O(log n) rows. Ranks start at 0. Pure.
 *
 * The struct caches one node per level, and writes a changed node when another takes its place. So
 * operations on neighbouring ranks share their row accesses. After a failure of the transaction, the
 * functions do nothing and return 0. */
#ifndef CLOCKWISE_CORE_COLLECTION_RANK_TREE_H
#define CLOCKWISE_CORE_COLLECTION_RANK_TREE_H

#include "core/linearizable/data/data_txn.h"

/* Entries of a node. A node other than the root is at least a quarter full. Nodes are small because a
 * change logs one per level. */
#define RANK_TREE_LEAF   32u
#define RANK_TREE_BRANCH 16u

/* A leaf of a sorted set may hold copies of members up to this length. It then splits at fewer entries. */
#define RANK_MEMBER_BYTES     40u
#define RANK_TREE_MEMBER_LEAF 16u

/* The smallest tree that needs another level has more than two billion items. */
#define RANK_TREE_HEIGHT 15u

#define RANK_NO_SCORE __builtin_nan("")

struct rank_entry {
    uint64_t id;    /* of the child; in a leaf, of the item */
    uint64_t first; /* the first item id below this entry, if the tree is searchable */
    uint64_t count; /* items below this entry */
    double score;   /* of that first item, or NaN if it is not known */
};

struct rank_member {
    uint8_t size; /* the length + 1; 0: only the item has the member */
    uint8_t bytes[RANK_MEMBER_BYTES];
};

struct rank_node {
    uint64_t id; /* 0: no node is cached */
    uint32_t len;
    uint32_t at; /* the entry on the path to the last rank */
    bool dirty;
    bool has_members;
    struct rank_entry entries[RANK_TREE_LEAF + 1];
    struct rank_member members[RANK_TREE_LEAF + 1];
};

/* The copy of an entry's member. Such an entry has its score. */
static inline bool rank_tree_member(const struct rank_node *leaf, size_t at, struct slice *member)
{
    if (!leaf->has_members || leaf->members[at].size == 0)
        return false;
    *member = slice_of(leaf->members[at].bytes, leaf->members[at].size - 1u);
    return true;
}

/* What the owner stores. All but last_node are zero for an empty tree, which has no rows. */
struct rank_root {
    uint64_t last_node, node, height, size;
};

struct rank_range {
    uint64_t first, end;
    bool reverse;
    bool names_only; /* a lender may leave the values out */
};

struct rank_tree {
    struct data_txn *txn;
    uint64_t generation;
    bool searchable;
    bool scored; /* nodes are written with their scores; the owner may set it after opening */
    struct rank_root root;
    uint64_t leaf_rank, leaf_len; /* the ranks of the cached leaf; none if they are not known */
    struct rank_node path[RANK_TREE_HEIGHT]; /* the leaf comes first */

    /* For rank_probe.h. */
    struct rank_range expected;     /* the command has announced that it will read these ranks */
    uint64_t first_read, last_read; /* the ends of the neighbouring ranks that it has just read */
};

/* Reads no row. `searchable` must be the same whenever a tree is opened. */
void rank_tree_open(struct rank_tree *tree, struct data_txn *txn, uint64_t generation,
                    bool searchable, struct rank_root root);

/* Write the changed nodes. The owner then stores tree->root. */
void rank_tree_flush(struct rank_tree *tree);

uint64_t rank_tree_at(struct rank_tree *tree, uint64_t rank);
void rank_tree_remove(struct rank_tree *tree, uint64_t rank, uint64_t count);

/* The item's score must not change until the item is removed. `member` may be NULL, and otherwise needs a scored tree. */
void rank_tree_insert_member(struct rank_tree *tree, uint64_t rank, uint64_t item, double score,
                             const struct slice *member);

static inline void rank_tree_insert(struct rank_tree *tree, uint64_t rank, uint64_t item,
                                    double score)
{
    rank_tree_insert_member(tree, rank, item, score, NULL);
}

/* Count the items for which before() is true, by binary search. They must precede all others. The callback is
 * asked about the entry's first item. It may read rows, and may fill in the score. The tree must be searchable.
 * Unless `score` is NaN, the callback is true for lower scores and false for higher ones. */
typedef bool rank_before_fn(void *context, struct rank_entry *entry);
uint64_t rank_tree_search(struct rank_tree *tree, double score, rank_before_fn *before,
                          void *context);

/* The insertion or removal of an item in a tree that is ordered by score. */
struct rank_edit {
    int added; /* 1 or -1 */
    uint64_t item;
    double score;
    rank_before_fn *before; /* an insertion asks it about items with the same score */
    void *context;
    const struct slice *member; /* of an insertion, or NULL */
};

/* Scattered changes of a large tree use each low node only once, so decoding and encoding it would be most of their work.
 * This edits the rows of the leaf and its parent instead. It handles only the usual case, in which the branches change
 * nothing but a count. Otherwise it changes nothing and returns false, and the caller goes by rank. */
bool rank_tree_edit(struct rank_tree *tree, const struct rank_edit *edit);

/* The row of a node without its scores: the byte *first, and then the result. A malformed row stays as it is, and so does
 * a leaf with members. */
struct slice rank_tree_strip_scores(struct slice node, uint8_t *first);

#endif
