/* The counted B+ tree: descent, splitting and merging. Pure. Level 0 is the leaves. */
#include "core/linearizable/collection/rank_tree.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/collection/rank_node.h"

/* rank_tree_edit() does not decode the nodes of so many levels. */
#define EDITED_LEVELS 2

/* The top bit of a leaf's id, if the next bits come from a score. */
#define ID_BY_SCORE ((uint64_t)1 << 63)

static uint32_t most_entries(uint64_t level, bool has_members)
{
    return has_members ? RANK_TREE_MEMBER_LEAF : rank_node_most(level);
}

static uint32_t fewest_entries(uint64_t level, bool has_members)
{
    return most_entries(level, has_members) / 4;
}

/* The entry that a parent must hold for this node. */
static struct rank_entry entry_for(const struct rank_node *node)
{
    struct rank_entry entry = {node->id, node->entries[0].first, 0, node->entries[0].score};

    for (uint32_t i = 0; i < node->len; i++)
        entry.count += node->entries[i].count;
    return entry;
}

/* Put the node that `entry` names on the path. NULL after a failure. */
static struct rank_node *visit(struct rank_tree *tree, uint64_t level, struct rank_entry entry)
{
    struct rank_node *node = &tree->path[level];

    if (node->id != entry.id) {
        if (node->dirty)
            rank_node_write(tree, level, node);
        rank_node_read(tree, level, entry, node);
    }
    return tree->txn->error == 0 ? node : NULL;
}

static struct rank_entry root_entry(const struct rank_tree *tree)
{
    return (struct rank_entry){.id = tree->root.node, .count = tree->root.size};
}

/* The entry of a branch with `count` items that holds *rank, which becomes a rank within that entry. */
static uint32_t find_child(const struct rank_node *node, uint64_t count, uint64_t *rank)
{
    uint32_t at = 0, last = node->len - 1;

    /* Appends and pops would otherwise pass all entries. */
    if (count - *rank <= node->entries[last].count) {
        *rank = node->entries[last].count - (count - *rank);
        return last;
    }
    while (at < last && *rank >= node->entries[at].count)
        *rank -= node->entries[at++].count;
    return at;
}

/* Set the path to a rank. For an append, the rank is the size and lies past the end of the last leaf. */
static bool descend(struct rank_tree *tree, uint64_t rank, bool inserting)
{
    struct rank_entry entry = root_entry(tree);
    bool in_leaf = rank - tree->leaf_rank < tree->leaf_len;

    tree->leaf_len = 0;
    if (tree->txn->error != 0)
        return false;
    ASSERT(rank < tree->root.size + inserting);
    if (in_leaf) {
        tree->path[0].at = (uint32_t)(rank - tree->leaf_rank);
        return true;
    }
    for (uint64_t level = tree->root.height - 1; level > 0; level--) {
        struct rank_node *node = visit(tree, level, entry);

        if (node == NULL)
            return false;
        node->at = find_child(node, entry.count, &rank);
        entry = node->entries[node->at];
    }
    struct rank_node *leaf = visit(tree, 0, entry);
    if (leaf == NULL || rank >= leaf->len + (uint64_t)inserting) {
        data_txn_fail(tree->txn, -ERR_CORRUPT);
        return false;
    }
    leaf->at = (uint32_t)rank;
    return true;
}

static void add_members(struct rank_node *leaf)
{
    for (uint32_t i = 0; i < leaf->len && !leaf->has_members; i++)
        leaf->members[i].size = 0;
    leaf->has_members = true;
}

/* Both nodes have members, or neither. */
static void move_entries(struct rank_node *to, uint32_t to_at, const struct rank_node *from,
                         uint32_t from_at, uint32_t count)
{
    memmove(to->entries + to_at, from->entries + from_at, count * sizeof *to->entries);
    if (from->has_members)
        memmove(to->members + to_at, from->members + from_at, count * sizeof *to->members);
    to->dirty = true;
}

static void insert_entry(struct rank_node *node, uint32_t at, struct rank_entry entry)
{
    ASSERT(at <= node->len && node->len <= RANK_TREE_LEAF);
    move_entries(node, at + 1, node, at, node->len++ - at);
    node->entries[at] = entry;
    if (node->has_members)
        node->members[at].size = 0;
}

static void remove_entries(struct rank_node *node, uint32_t at, uint32_t count)
{
    ASSERT(at + count <= node->len);
    node->len -= count;
    move_entries(node, at, node, at + count, node->len - at);
}

/* A branch's row does not hold the count of its last entry. */
static void set_entry(struct rank_node *parent, uint32_t at, struct rank_entry entry)
{
    struct rank_entry old = parent->entries[at];

    if (entry.first == old.first && __builtin_isnan(entry.score))
        entry.score = old.score;
    parent->entries[at] = entry;
    parent->dirty |= entry.first != old.first || (entry.count != old.count && at + 1 < parent->len);
}

static void update_entry(struct rank_node *parent, uint32_t at, const struct rank_node *child)
{
    set_entry(parent, at, entry_for(child));
}

/* The same for the child on the path, if it has exchanged no entries with a neighbour. */
static void adjust_entry(struct rank_node *parent, const struct rank_node *child, int64_t added)
{
    set_entry(parent, parent->at,
              (struct rank_entry){child->id, child->entries[0].first,
                                  parent->entries[parent->at].count + (uint64_t)added,
                                  child->entries[0].score});
}

/* Move entries between two neighbours until the left one has `left_len`. */
static void shift_entries(struct rank_node *left, struct rank_node *right, uint32_t left_len)
{
    ASSERT(left_len <= RANK_TREE_LEAF && left->len + right->len - left_len <= RANK_TREE_LEAF);
    if (left->has_members || right->has_members) {
        add_members(left);
        add_members(right);
    }
    if (left->len > left_len) {
        uint32_t count = left->len - left_len;

        move_entries(right, count, right, 0, right->len);
        move_entries(right, 0, left, left_len, count);
        right->len += count;
    } else {
        move_entries(left, left->len, right, 0, left_len - left->len);
        remove_entries(right, 0, left_len - left->len);
    }
    left->len = left_len;
    left->dirty = right->dirty = true;
}

/* Put a new, empty root on the path. */
static struct rank_node *add_level(struct rank_tree *tree)
{
    if (tree->root.height == RANK_TREE_HEIGHT) {
        data_txn_fail(tree->txn, -ERR_LIMIT);
        return NULL;
    }
    struct rank_node *root = &tree->path[tree->root.height++];
    root->id = tree->root.node = ++tree->root.last_node;
    root->len = root->at = 0;
    root->dirty = root->has_members = false;
    return root;
}

/* Rows lie on disk in the order of their ids. So a leaf with members, which is all that a range reads, gets an id that sorts by score. */
static uint64_t new_id(struct rank_tree *tree, const struct rank_node *node)
{
    uint64_t number = ++tree->root.last_node, bits;

    if (!node->has_members || number > UINT32_MAX)
        return number;
    memcpy(&bits, &node->entries[0].score, sizeof bits);
    bits ^= bits >> 63 ? UINT64_MAX : (uint64_t)1 << 63;
    return ID_BY_SCORE | bits >> 33 << 32 | number;
}

/* Split the overfull node on the path. After an insertion at one of its ends, most entries go to the
 * other side, so that pushes leave full nodes behind. */
static void split(struct rank_tree *tree, uint64_t level)
{
    struct rank_node *node = &tree->path[level], right;
    uint32_t edge = fewest_entries(level, node->has_members) + 1, left_len = node->len / 2;

    if (node->at == 0)
        left_len = edge;
    else if (node->at + 1 + (level == 0) >= node->len)
        left_len = node->len - edge;
    memset(&right, 0, offsetof(struct rank_node, entries));
    shift_entries(node, &right, left_len);
    right.id = new_id(tree, &right);
    if (level + 1 == tree->root.height) {
        struct rank_node *root = add_level(tree);

        if (root == NULL)
            return;
        insert_entry(root, 0, entry_for(node));
    }
    struct rank_node *parent = &tree->path[level + 1];
    insert_entry(parent, parent->at + 1, entry_for(&right));
    if (node->at < left_len) {
        rank_node_write(tree, level, &right);
        return;
    }
    /* The path stays with the new entry, so that appends write each node once. */
    update_entry(parent, parent->at++, node);
    rank_node_write(tree, level, node);
    right.at = node->at - left_len;
    *node = right;
}

/* Merge the underfull node on the path with a neighbour, or share the neighbour's entries. */
static void rebalance(struct rank_tree *tree, uint64_t level)
{
    struct rank_node *node = &tree->path[level], *parent = &tree->path[level + 1], other;
    bool on_left = parent->at == 0;
    uint32_t other_at = on_left ? 1 : parent->at - 1;

    if (!rank_node_read(tree, level, parent->entries[other_at], &other))
        return;
    struct rank_node *left = on_left ? node : &other, *right = on_left ? &other : node;
    uint32_t total = node->len + other.len;

    if (total > most_entries(level, node->has_members || other.has_members)) {
        shift_entries(left, right, total / 2);
        update_entry(parent, other_at, &other);
        rank_node_write(tree, level, &other);
        return;
    }
    shift_entries(left, right, on_left ? total : 0);
    rank_node_delete(tree, level, &other);
    remove_entries(parent, other_at, 1);
    parent->at -= !on_left;
}

/* The levels of the path that are in use. A damaged root may claim more than there are. */
static uint64_t levels_of(const struct rank_tree *tree)
{
    return min_u64(tree->root.height, RANK_TREE_HEIGHT);
}

void rank_tree_open(struct rank_tree *tree, struct data_txn *txn, uint64_t generation,
                    bool searchable, struct rank_root root)
{
    tree->txn = txn;
    tree->generation = generation;
    tree->searchable = searchable;
    tree->scored = false;
    tree->root = root;
    tree->leaf_rank = tree->leaf_len = 0;
    tree->expected = (struct rank_range){0};
    tree->first_read = tree->last_read = 0;
    for (uint32_t level = 0; level < levels_of(tree); level++) {
        tree->path[level].id = 0;
        tree->path[level].dirty = false;
    }
    if (root.height > RANK_TREE_HEIGHT || (root.node > root.last_node && root.node < ID_BY_SCORE) ||
        root.last_node > INT64_MAX || (root.size == 0) != (root.height == 0) ||
        (root.size == 0) != (root.node == 0))
        data_txn_fail(txn, -ERR_CORRUPT);
}

void rank_tree_flush(struct rank_tree *tree)
{
    for (uint32_t level = 0; level < levels_of(tree); level++) {
        if (tree->path[level].dirty)
            rank_node_write(tree, level, &tree->path[level]);
    }
}

uint64_t rank_tree_at(struct rank_tree *tree, uint64_t rank)
{
    const struct rank_node *leaf = &tree->path[0];

    if (rank - tree->leaf_rank >= tree->leaf_len && descend(tree, rank, false)) {
        tree->leaf_rank = rank - leaf->at;
        tree->leaf_len = leaf->len;
    }
    return tree->txn->error == 0 ? leaf->entries[rank - tree->leaf_rank].id : 0;
}

void rank_tree_insert_member(struct rank_tree *tree, uint64_t rank, uint64_t item, double score,
                             const struct slice *member)
{
    struct rank_node *path = tree->path;

    if (tree->root.height == 0)
        add_level(tree);
    if (!descend(tree, rank, true))
        return;
    insert_entry(&path[0], path[0].at,
                 (struct rank_entry){item, tree->searchable ? item : 0, 1, score});
    if (member != NULL) {
        ASSERT(tree->scored && member->len <= RANK_MEMBER_BYTES);
        add_members(&path[0]);
        path[0].members[path[0].at].size = (uint8_t)(member->len + 1);
        slice_copy(path[0].members[path[0].at].bytes, *member);
    }
    tree->root.size++;
    for (uint64_t level = 0; level < tree->root.height; level++) {
        bool splits = path[level].len > most_entries(level, path[level].has_members);

        if (splits)
            split(tree, level);
        if (level + 1 == tree->root.height)
            break;
        struct rank_node *parent = &path[level + 1];

        if (splits)
            update_entry(parent, parent->at, &path[level]);
        else
            adjust_entry(parent, &path[level], 1);
    }
}

/* Remove `count` items of the leaf on the path. */
static void remove_from_leaf(struct rank_tree *tree, uint32_t count)
{
    struct rank_node *path = tree->path;

    if (tree->root.size == count) {
        rank_node_delete(tree, 0, &path[0]);
        tree->root = (struct rank_root){.last_node = tree->root.last_node};
        return;
    }
    remove_entries(&path[0], path[0].at, count);
    tree->root.size -= count;
    for (uint64_t level = 0; level + 1 < tree->root.height; level++) {
        struct rank_node *parent = &path[level + 1];

        if (path[level].len < fewest_entries(level, path[level].has_members)) {
            rebalance(tree, level);
            update_entry(parent, parent->at, &path[level]);
        } else {
            adjust_entry(parent, &path[level], -(int64_t)count);
        }
    }
    struct rank_node *root = &path[tree->root.height - 1];
    if (tree->root.height > 1 && root->len == 1) {
        tree->root.node = root->entries[0].id;
        tree->root.height--;
        rank_node_delete(tree, tree->root.height, root);
    }
}

void rank_tree_remove(struct rank_tree *tree, uint64_t rank, uint64_t count)
{
    while (count > 0 && descend(tree, rank, false)) {
        uint32_t step = (uint32_t)min_u64(count, tree->path[0].len - tree->path[0].at);

        remove_from_leaf(tree, step);
        count -= step;
    }
}

/* Exclude the entries with other scores. A node is so small that one pass is faster than a binary search. */
static void narrow(const struct rank_node *node, double score, uint32_t *low, uint32_t *high)
{
    uint32_t at = *low;

    while (at < *high && node->entries[at].score < score)
        at++;
    *low = at;
    while (at < *high && !(node->entries[at].score > score))
        at++;
    *high = at;
}

uint64_t rank_tree_search(struct rank_tree *tree, double score, rank_before_fn *before,
                          void *context)
{
    struct rank_entry entry = root_entry(tree);
    uint64_t rank = 0;

    ASSERT(tree->searchable);
    tree->leaf_len = 0;
    for (uint64_t level = tree->root.height; tree->txn->error == 0 && level-- > 0;) {
        struct rank_node *node = visit(tree, level, entry);

        if (node == NULL)
            break;
        /* In a branch, the boundary lies below the last entry that starts before it, or the first. */
        uint32_t is_branch = level > 0, low = is_branch, high = node->len;

        if (!__builtin_isnan(score))
            narrow(node, score, &low, &high);
        while (low < high) {
            uint32_t middle = (low + high) / 2;

            if (before(context, &node->entries[middle]))
                low = middle + 1;
            else
                high = middle;
        }
        if (is_branch) {
            node->at = low - 1;
            entry = node->entries[node->at];
            for (uint32_t i = 0; i < node->at; i++)
                rank += node->entries[i].count;
        } else {
            /* The caller mostly goes on in this leaf, and then needs no descent. */
            tree->leaf_rank = rank;
            tree->leaf_len = node->len;
            rank += low;
        }
    }
    /* A damaged branch can name a cached node, whose count visit() does not check again. */
    if (rank > tree->root.size)
        data_txn_fail(tree->txn, -ERR_CORRUPT);
    return tree->txn->error == 0 ? rank : 0;
}

/* Set the path down to level 2, and *entry to its next step. False if the scores alone do not decide that. */
static bool descend_by_score(struct rank_tree *tree, double score, struct rank_entry *entry)
{
    *entry = root_entry(tree);
    tree->leaf_len = 0;
    for (uint64_t level = tree->root.height - 1; level >= EDITED_LEVELS; level--) {
        struct rank_node *node = visit(tree, level, *entry);

        if (node == NULL)
            return false;
        uint32_t low = 1, high = node->len;

        narrow(node, score, &low, &high);
        if (low < high)
            return false;
        node->at = low - 1;
        *entry = node->entries[node->at];
    }
    return true;
}

/* Rising or falling scores, such as times, change one leaf again and again. A run decodes that leaf only once. */
static bool leads_to_an_end(const struct rank_tree *tree)
{
    bool first = true, last = true;

    for (uint64_t level = EDITED_LEVELS; level < tree->root.height; level++) {
        first &= tree->path[level].at == 0;
        last &= tree->path[level].at + 1 == tree->path[level].len;
    }
    return first || last;
}

bool rank_tree_edit(struct rank_tree *tree, const struct rank_edit *edit)
{
    uint64_t added = (uint64_t)edit->added;
    struct rank_row branch, leaf;
    struct rank_entry entry;

    ASSERT(tree->searchable && (edit->added == 1 || edit->added == -1));
    if (tree->txn->error != 0 || !tree->scored || tree->root.height <= EDITED_LEVELS ||
        !descend_by_score(tree, edit->score, &entry) || leads_to_an_end(tree))
        return false;
    if (!rank_node_copy_row(tree, 1, entry.id, &branch) ||
        !rank_row_edit_branch(&branch, edit, &entry))
        return false;
    if (!rank_node_copy_row(tree, 0, entry.id, &leaf) ||
        entry.count + added < fewest_entries(0, rank_row_has_members(leaf.bytes[0])) ||
        entry.count + added > most_entries(0, rank_row_has_members(leaf.bytes[0])) ||
        !rank_row_edit_leaf(&leaf, edit, entry.count))
        return false;
    rank_node_put_row(tree, &leaf);
    rank_node_put_row(tree, &branch);
    for (uint64_t level = EDITED_LEVELS; level < tree->root.height; level++) {
        struct rank_node *node = &tree->path[level];

        node->entries[node->at].count += added;
        node->dirty |= node->at + 1 < node->len;
    }
    tree->root.size += added;
    return true;
}
