/* The counted B+ tree: its nodes as rows, descent, splitting and merging. Pure. Level 0 is the leaves. */
#include "core/linearizable/collection/rank_tree.h"

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/collection/collection_row.h"

#define NODE_BYTES_MAX (1 + RANK_TREE_BRANCH * 3 * VARINT_MAX)

_Static_assert(RANK_TREE_LEAF <= 3 * RANK_TREE_BRANCH, "a leaf fits NODE_BYTES_MAX");

static uint32_t most_entries(uint64_t level)
{
    return level == 0 ? RANK_TREE_LEAF : RANK_TREE_BRANCH;
}

static uint32_t fewest_entries(uint64_t level)
{
    return most_entries(level) / 4;
}

static struct slice node_key(struct data_row_key *key, const struct rank_tree *tree, uint64_t id)
{
    return collection_row_key(key, tree->txn, tree->generation, COLLECTION_NODE, id);
}

static uint8_t *store_id(uint8_t *p, uint64_t id, uint64_t previous)
{
    uint64_t difference = id - previous;

    return varint_store(p, difference << 1 ^ -(difference >> 63));
}

/* Every command decodes a node per level. It reads a copy that is padded with zeros, so that it checks the
 * length only once. */
struct reader {
    const uint8_t *p;
    bool malformed;
};

static uint64_t take_long_number(struct reader *in)
{
    uint64_t number = 0;
    const uint8_t *after = varint_load(in->p, in->p + VARINT_MAX, &number);

    in->malformed |= after == NULL;
    if (after != NULL)
        in->p = after;
    return number;
}

__attribute__((always_inline)) static inline uint64_t take_number(struct reader *in)
{
    const uint8_t *p = in->p;

    if (p[0] < 0x80) {
        in->p += 1;
        return p[0];
    }
    if (p[1] > 0 && p[1] < 0x80) {
        in->p += 2;
        return (p[0] & 0x7fu) | (uint64_t)p[1] << 7;
    }
    if (p[1] >= 0x80 && p[2] > 0 && p[2] < 0x80) {
        in->p += 3;
        return (p[0] & 0x7fu) | (p[1] & 0x7fu) << 7 | (uint64_t)p[2] << 14;
    }
    struct reader copy = *in; /* so that *in can stay in registers */
    uint64_t number = take_long_number(&copy);

    *in = copy;
    return number;
}

__attribute__((always_inline)) static inline uint64_t take_id(struct reader *in, uint64_t previous)
{
    uint64_t zigzag = take_number(in), id = previous + (zigzag >> 1 ^ -(zigzag & 1));

    in->malformed |= id == 0;
    return id;
}

static void write_node(struct rank_tree *tree, uint64_t level, struct rank_node *node)
{
    uint8_t bytes[NODE_BYTES_MAX], *p = bytes;
    struct rank_entry previous = {0};
    struct data_row_key key;

    node->dirty = false;
    if (tree->txn->error != 0)
        return;
    ASSERT(node->len > 0 && node->len <= most_entries(level));
    p = varint_store(p, node->len);
    for (uint32_t i = 0; i < node->len; i++) {
        struct rank_entry entry = node->entries[i];

        p = store_id(p, entry.id, previous.id);
        if (level > 0 && tree->searchable)
            p = store_id(p, entry.first, previous.first);
        if (level > 0 && i + 1 < node->len)
            p = varint_store(p, entry.count);
        previous = entry;
    }
    struct slice value = slice_of(bytes, (size_t)(p - bytes));
    data_txn_put(tree->txn, node_key(&key, tree, node->id), &value, 1);
}

/* `count` is the number of items below the node, according to its parent. */
static bool decode_node(const struct rank_tree *tree, uint64_t level, struct slice value,
                        uint64_t count, struct rank_node *node)
{
    uint8_t bytes[NODE_BYTES_MAX];
    struct reader in = {bytes + 1, false};
    struct rank_entry entry = {.count = 1};
    bool searchable = tree->searchable;

    if (value.len == 0 || value.len > sizeof bytes || value.data[0] < (level == 0 ? 1 : 2) ||
        value.data[0] > most_entries(level))
        return false;
    memcpy(bytes, value.data, value.len);
    memset(bytes + value.len, 0, sizeof bytes - value.len);
    uint32_t len = node->len = bytes[0];

    if (level == 0) {
        for (uint32_t i = 0; i < len; i++) {
            entry.id = take_id(&in, entry.id);
            entry.first = searchable ? entry.id : 0;
            node->entries[i] = entry;
        }
        return !in.malformed && in.p == bytes + value.len && count == len;
    }
    for (uint32_t i = 0; i < len; i++) {
        entry.id = take_id(&in, entry.id);
        if (searchable)
            entry.first = take_id(&in, entry.first);
        entry.count = i + 1 < len ? take_number(&in) : count;
        if (entry.count == 0 || entry.count > count)
            return false;
        count -= entry.count;
        node->entries[i] = entry;
    }
    return !in.malformed && in.p == bytes + value.len;
}

static bool read_node(struct rank_tree *tree, uint64_t level, struct rank_entry entry,
                      struct rank_node *node)
{
    struct data_row_key key;
    struct slice value;

    node->id = entry.id;
    node->dirty = false;
    if (data_txn_read(tree->txn, node_key(&key, tree, entry.id), &value) &&
        decode_node(tree, level, value, entry.count, node))
        return true;
    data_txn_fail(tree->txn, -ERR_CORRUPT);
    return false;
}

static void delete_node(struct rank_tree *tree, struct rank_node *node)
{
    struct data_row_key key;

    data_txn_delete(tree->txn, node_key(&key, tree, node->id));
    node->id = 0;
    node->dirty = false;
}

/* The entry that a parent must hold for this node. */
static struct rank_entry entry_for(const struct rank_node *node)
{
    struct rank_entry entry = {.id = node->id, .first = node->entries[0].first};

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
            write_node(tree, level, node);
        read_node(tree, level, entry, node);
    }
    return tree->txn->error == 0 ? node : NULL;
}

static struct rank_entry root_entry(const struct rank_tree *tree)
{
    return (struct rank_entry){.id = tree->root.node, .count = tree->root.size};
}

/* Set the path to a rank. For an append, the rank is the size and lies past the end of the last leaf. */
static bool descend(struct rank_tree *tree, uint64_t rank, bool inserting)
{
    struct rank_entry entry = root_entry(tree);

    if (tree->txn->error != 0)
        return false;
    ASSERT(rank < tree->root.size + inserting);
    for (uint64_t level = tree->root.height - 1; level > 0; level--) {
        struct rank_node *node = visit(tree, level, entry);

        if (node == NULL)
            return false;
        uint32_t at = 0, last = node->len - 1;

        while (at < last && rank >= node->entries[at].count)
            rank -= node->entries[at++].count;
        node->at = at;
        entry = node->entries[at];
    }
    struct rank_node *leaf = visit(tree, 0, entry);
    if (leaf == NULL || rank >= leaf->len + (uint64_t)inserting) {
        data_txn_fail(tree->txn, -ERR_CORRUPT);
        return false;
    }
    leaf->at = (uint32_t)rank;
    return true;
}

static void insert_entry(struct rank_node *node, uint32_t at, struct rank_entry entry)
{
    ASSERT(at <= node->len && node->len <= RANK_TREE_LEAF);
    memmove(node->entries + at + 1, node->entries + at, (node->len - at) * sizeof entry);
    node->entries[at] = entry;
    node->len++;
    node->dirty = true;
}

static void remove_entry(struct rank_node *node, uint32_t at)
{
    ASSERT(at < node->len);
    node->len--;
    memmove(node->entries + at, node->entries + at + 1, (node->len - at) * sizeof *node->entries);
    node->dirty = true;
}

/* A branch's row does not hold the count of its last entry. */
static void set_entry(struct rank_node *parent, uint32_t at, struct rank_entry entry)
{
    struct rank_entry old = parent->entries[at];

    parent->entries[at] = entry;
    parent->dirty |= entry.first != old.first || (entry.count != old.count && at + 1 < parent->len);
}

static void update_entry(struct rank_node *parent, uint32_t at, const struct rank_node *child)
{
    set_entry(parent, at, entry_for(child));
}

/* Move entries between two neighbours until the left one has `left_len`. */
static void shift_entries(struct rank_node *left, struct rank_node *right, uint32_t left_len)
{
    while (left->len > left_len) {
        insert_entry(right, 0, left->entries[left->len - 1]);
        remove_entry(left, left->len - 1);
    }
    while (left->len < left_len) {
        insert_entry(left, left->len, right->entries[0]);
        remove_entry(right, 0);
    }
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
    return root;
}

/* Split the overfull node on the path. After an insertion at one of its ends, most entries go to the
 * other side, so that pushes leave full nodes behind. */
static void split(struct rank_tree *tree, uint64_t level)
{
    struct rank_node *node = &tree->path[level], right = {.id = ++tree->root.last_node};
    uint32_t edge = fewest_entries(level) + 1, left_len = node->len / 2;

    if (level + 1 == tree->root.height) {
        struct rank_node *root = add_level(tree);

        if (root == NULL)
            return;
        insert_entry(root, 0, entry_for(node));
    }
    if (node->at == 0)
        left_len = edge;
    else if (node->at + 2 >= node->len)
        left_len = node->len - edge;
    shift_entries(node, &right, left_len);
    struct rank_node *parent = &tree->path[level + 1];
    insert_entry(parent, parent->at + 1, entry_for(&right));
    write_node(tree, level, &right);
}

/* Merge the underfull node on the path with a neighbour, or share the neighbour's entries. */
static void rebalance(struct rank_tree *tree, uint64_t level)
{
    struct rank_node *node = &tree->path[level], *parent = &tree->path[level + 1], other;
    bool on_left = parent->at == 0;
    uint32_t other_at = on_left ? 1 : parent->at - 1;

    if (!read_node(tree, level, parent->entries[other_at], &other))
        return;
    struct rank_node *left = on_left ? node : &other, *right = on_left ? &other : node;
    uint32_t total = node->len + other.len;

    if (total > most_entries(level)) {
        shift_entries(left, right, total / 2);
        update_entry(parent, other_at, &other);
        write_node(tree, level, &other);
        return;
    }
    shift_entries(left, right, on_left ? total : 0);
    delete_node(tree, &other);
    remove_entry(parent, other_at);
    parent->at -= !on_left;
}

void rank_tree_open(struct rank_tree *tree, struct data_txn *txn, uint64_t generation,
                    bool searchable, struct rank_root root)
{
    tree->txn = txn;
    tree->generation = generation;
    tree->searchable = searchable;
    tree->root = root;
    for (uint32_t level = 0; level < RANK_TREE_HEIGHT; level++) {
        tree->path[level].id = 0;
        tree->path[level].dirty = false;
    }
    if (root.height > RANK_TREE_HEIGHT || root.node > root.last_node ||
        root.last_node > INT64_MAX || (root.size == 0) != (root.height == 0) ||
        (root.size == 0) != (root.node == 0))
        data_txn_fail(txn, -ERR_CORRUPT);
}

void rank_tree_flush(struct rank_tree *tree)
{
    for (uint32_t level = 0; level < RANK_TREE_HEIGHT; level++) {
        if (tree->path[level].dirty)
            write_node(tree, level, &tree->path[level]);
    }
}

uint64_t rank_tree_at(struct rank_tree *tree, uint64_t rank)
{
    return descend(tree, rank, false) ? tree->path[0].entries[tree->path[0].at].id : 0;
}

void rank_tree_insert(struct rank_tree *tree, uint64_t rank, uint64_t item)
{
    struct rank_node *path = tree->path;

    if (tree->root.height == 0)
        add_level(tree);
    if (!descend(tree, rank, true))
        return;
    insert_entry(&path[0], path[0].at, (struct rank_entry){item, tree->searchable ? item : 0, 1});
    tree->root.size++;
    for (uint64_t level = 0; level < tree->root.height; level++) {
        bool splits = path[level].len > most_entries(level);

        if (splits)
            split(tree, level);
        if (level + 1 == tree->root.height)
            break;
        struct rank_node *parent = &path[level + 1];

        if (splits)
            update_entry(parent, parent->at, &path[level]);
        else
            set_entry(parent, parent->at,
                      (struct rank_entry){path[level].id, path[level].entries[0].first,
                                          parent->entries[parent->at].count + 1});
    }
}

void rank_tree_remove(struct rank_tree *tree, uint64_t rank)
{
    struct rank_node *path = tree->path;

    if (!descend(tree, rank, false))
        return;
    if (tree->root.size == 1) {
        delete_node(tree, &path[0]);
        tree->root = (struct rank_root){.last_node = tree->root.last_node};
        return;
    }
    remove_entry(&path[0], path[0].at);
    tree->root.size--;
    for (uint64_t level = 0; level + 1 < tree->root.height; level++) {
        if (path[level].len < fewest_entries(level))
            rebalance(tree, level);
        update_entry(&path[level + 1], path[level + 1].at, &path[level]);
    }
    struct rank_node *root = &path[tree->root.height - 1];
    if (tree->root.height > 1 && root->len == 1) {
        tree->root.node = root->entries[0].id;
        tree->root.height--;
        delete_node(tree, root);
    }
}

uint64_t rank_tree_search(struct rank_tree *tree, bool (*before)(void *context, uint64_t item),
                          void *context)
{
    struct rank_entry entry = root_entry(tree);
    uint64_t rank = 0;

    ASSERT(tree->searchable);
    for (uint64_t level = tree->root.height; tree->txn->error == 0 && level-- > 0;) {
        const struct rank_node *node = visit(tree, level, entry);

        if (node == NULL)
            break;
        /* In a branch, the boundary lies below the last entry that starts before it, or the first. */
        uint32_t is_branch = level > 0, low = is_branch, high = node->len;
        while (low < high) {
            uint32_t middle = (low + high) / 2;

            if (before(context, node->entries[middle].first))
                low = middle + 1;
            else
                high = middle;
        }
        for (uint32_t i = 0; i + is_branch < low; i++)
            rank += node->entries[i].count;
        if (is_branch)
            entry = node->entries[low - 1];
    }
    /* A damaged branch can name a cached node, whose count visit() does not check again. */
    if (rank > tree->root.size)
        data_txn_fail(tree->txn, -ERR_CORRUPT);
    return tree->txn->error == 0 ? rank : 0;
}
