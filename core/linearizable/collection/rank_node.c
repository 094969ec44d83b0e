/* Reads and writes the nodes of a counted B+ tree, and keeps the decoded nodes that a run of transactions shares. Pure. */
#include "core/linearizable/collection/rank_node.h"

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/collection/collection_row.h"

#include <stdlib.h>

/* What a node's row depends on besides the node. */
struct node_form {
    uint64_t epoch, generation;
    uint8_t level;
    bool searchable, scored;
};

static struct node_form form_of(const struct rank_tree *tree, uint64_t level)
{
    return (struct node_form){tree->txn->state.epoch, tree->generation, (uint8_t)level,
                              tree->searchable, tree->scored};
}

static struct slice node_key(struct data_row_key *key, struct node_form form, uint64_t id)
{
    return collection_row_key_in(key, form.epoch, form.generation, COLLECTION_NODE, id);
}

static struct slice encode_node(uint8_t bytes[RANK_ROW_BYTES], struct node_form form,
                                const struct rank_node *node)
{
    return rank_row_encode(node, form.level, form.searchable, form.scored, bytes);
}

/* Shared nodes. Commands on one collection pass the same upper nodes, and pushes and pops also the same leaf. So a run
 * decodes such a node once and writes it once. Each slot has two sides. A transaction leaves the side that it has
 * found as it is, so that the host undoes it by restoring struct data_shared_nodes. */

/* The two lowest levels of a tree have one slot each, because random accesses would displace all other nodes. */
enum { SLOTS = 64, LOW_LEVELS = 2, LOW_SLOTS = 8 };

struct shared_node {
    struct node_form form;
    struct rank_node node;
};

struct rank_slots {
    struct shared_node sides[DATA_NODE_WAYS][SLOTS][2];
};

struct slot {
    struct data_shared_nodes *state; /* NULL: nothing is shared */
    struct shared_node *sides;
    uint64_t bit;
};

static struct slot slot_at(const struct data_keyspace *keyspace, size_t way, uint64_t number)
{
    ASSERT(number < SLOTS);
    return (struct slot){&keyspace->shared->nodes[way], keyspace->leader->slots->sides[way][number],
                         (uint64_t)1 << number};
}

static struct shared_node *occupant(struct slot s)
{
    return &s.sides[(s.state->sides & s.bit) != 0];
}

static bool holds(struct slot s, struct node_form form, uint64_t id)
{
    if (s.state == NULL || !(s.state->used & s.bit))
        return false;
    const struct shared_node *shared = occupant(s);

    return shared->node.id == id && shared->form.generation == form.generation &&
           shared->form.epoch == form.epoch;
}

/* The slot that holds the node, or else a free one. A full set gives up its last way. The others have the nodes that
 * the run needed first, which are the highest. */
__attribute__((always_inline)) static inline struct slot
find_slot(const struct data_keyspace *keyspace, struct node_form form, uint64_t id)
{
    if (form.level < LOW_LEVELS)
        return slot_at(keyspace, 0, (form.generation * LOW_LEVELS + form.level) % LOW_SLOTS);
    uint64_t set = LOW_SLOTS + (form.generation * 13 + id) % (SLOTS - LOW_SLOTS);
    size_t chosen = DATA_NODE_WAYS - 1;

    for (size_t way = 0; way < DATA_NODE_WAYS; way++) {
        struct slot s = slot_at(keyspace, way, set);

        if (holds(s, form, id))
            return s;
        if (way < chosen && !(s.state->used & s.bit))
            chosen = way;
    }
    return slot_at(keyspace, chosen, set);
}

static int store_slots(const struct data_keyspace *keyspace);

__attribute__((always_inline)) static inline struct slot
slot_for(const struct data_txn *txn, struct node_form form, uint64_t id)
{
    const struct data_keyspace *keyspace = txn->keyspace;

    if (keyspace->shared == NULL || !txn->state.counts || keyspace->leader == NULL)
        return (struct slot){0};
    if (keyspace->leader->slots == NULL) {
        if ((keyspace->leader->slots = calloc(1, sizeof(struct rank_slots))) == NULL)
            return (struct slot){0};
        keyspace->leader->store_slots = store_slots;
    }
    return find_slot(keyspace, form, id);
}

static void copy_node(struct rank_node *to, const struct rank_node *from)
{
    ASSERT(from->len <= RANK_TREE_LEAF && !from->dirty);
    /* A compiler would expand memcpy() into a string instruction that starts slowly. */
    memmove(to, from, offsetof(struct rank_node, entries) + from->len * sizeof *from->entries);
    if (from->has_members)
        memmove(to->members, from->members, from->len * sizeof *from->members);
}

static inline void fill(struct slot s, const struct rank_tree *tree, uint64_t level,
                        const struct rank_node *node)
{
    s.state->sides ^= ~s.state->flipped & s.bit;
    s.state->flipped |= s.bit;
    s.state->used |= s.bit;
    occupant(s)->form = form_of(tree, level);
    copy_node(&occupant(s)->node, node);
}

/* A branch is not written when only the count of its last entry changes. */
static bool take_shared(const struct shared_node *shared, uint64_t level, uint64_t count,
                        struct rank_node *node)
{
    copy_node(node, &shared->node);
    if (level == 0 || level != shared->form.level)
        return level == shared->form.level && count == node->len;
#pragma GCC unroll 4
    for (uint32_t i = 0; i + 1 < node->len; i++) {
        if (node->entries[i].count >= count)
            return false;
        count -= node->entries[i].count;
    }
    node->entries[node->len - 1].count = count;
    return true;
}

/* Rows. */

static bool read_row(struct rank_tree *tree, uint64_t level, struct rank_entry entry,
                     struct rank_node *node)
{
    struct node_form form = form_of(tree, level);
    struct slot s = slot_for(tree->txn, form, entry.id);
    struct data_row_key key;
    struct slice value;

    if (holds(s, form, entry.id))
        return data_txn_pause(tree->txn) && take_shared(occupant(s), level, entry.count, node);
    if (!data_txn_read(tree->txn, node_key(&key, form, entry.id), &value) ||
        !rank_row_decode(tree->searchable, level, value, entry.count, node))
        return false;
    /* A read displaces no changed node, because that would be a write. */
    if (s.state != NULL && !(s.state->changed & s.bit))
        fill(s, tree, level, node);
    return true;
}

bool rank_node_read(struct rank_tree *tree, uint64_t level, struct rank_entry entry,
                    struct rank_node *node)
{
    node->id = entry.id;
    node->dirty = false;
    if (!read_row(tree, level, entry, node))
        data_txn_fail(tree->txn, -ERR_CORRUPT);
    return tree->txn->error == 0;
}

static void put_row(struct data_txn *txn, struct node_form form, const struct rank_node *node)
{
    uint8_t bytes[RANK_ROW_BYTES];
    struct slice value = encode_node(bytes, form, node);
    struct data_row_key key;

    data_txn_put(txn, node_key(&key, form, node->id), &value, 1);
}

static int store_way(const struct data_keyspace *keyspace, size_t way)
{
    struct data_shared_nodes *state = &keyspace->shared->nodes[way];
    uint8_t bytes[RANK_ROW_BYTES];
    struct data_row_key key;
    int rc = 0;

    ASSERT((state->changed & ~state->used) == 0);
    for (; state->changed != 0 && rc == 0; state->changed &= state->changed - 1) {
        const struct shared_node *shared =
            occupant(slot_at(keyspace, way, (uint64_t)__builtin_ctzll(state->changed)));

        rc = keyspace->put(keyspace->context, node_key(&key, shared->form, shared->node.id),
                           encode_node(bytes, shared->form, &shared->node));
    }
    return rc;
}

static int store_slots(const struct data_keyspace *keyspace)
{
    int rc = 0;

    for (size_t way = 0; way < DATA_NODE_WAYS && rc == 0; way++)
        rc = store_way(keyspace, way);
    return rc;
}

void rank_node_write(struct rank_tree *tree, uint64_t level, struct rank_node *node)
{
    struct node_form form = form_of(tree, level);
    struct slot s = slot_for(tree->txn, form, node->id);

    node->dirty = false;
    if (tree->txn->error != 0)
        return;
    if (s.state == NULL) {
        put_row(tree->txn, form_of(tree, level), node);
        return;
    }
    if (s.state->changed & s.bit && !holds(s, form, node->id))
        put_row(tree->txn, occupant(s)->form, &occupant(s)->node);
    fill(s, tree, level, node);
    s.state->changed |= s.bit;
}

void rank_node_delete(struct rank_tree *tree, uint64_t level, struct rank_node *node)
{
    struct node_form form = form_of(tree, level);
    struct slot s = slot_for(tree->txn, form, node->id);
    struct data_row_key key;

    if (holds(s, form, node->id)) {
        s.state->used &= ~s.bit;
        s.state->changed &= ~s.bit;
    }
    data_txn_delete(tree->txn, node_key(&key, form, node->id));
    node->id = 0;
    node->dirty = false;
}

bool rank_node_copy_row(struct rank_tree *tree, uint64_t level, uint64_t id, struct rank_row *row)
{
    struct node_form form = form_of(tree, level);
    struct data_row_key key;
    struct slice value;

    /* A decoded node may be newer than its row, and would not follow a change of the row. */
    if (tree->path[level].id == id || holds(slot_for(tree->txn, form, id), form, id) ||
        !data_txn_read(tree->txn, node_key(&key, form, id), &value) || value.len == 0 ||
        value.len > RANK_ROW_BYTES)
        return false;
    row->id = id;
    row->len = value.len;
    row->changed = false;
    memmove(row->bytes, value.data, value.len); /* see copy_node() */
    return true;
}

void rank_node_put_row(struct rank_tree *tree, const struct rank_row *row)
{
    struct data_row_key key;

    if (row->changed)
        data_txn_put(tree->txn, node_key(&key, form_of(tree, 0), row->id),
                     &(struct slice){row->bytes, row->len}, 1);
}

/* Guesses. */

bool rank_node_guess_shared(const struct data_keyspace *keyspace, uint64_t generation,
                            uint64_t level, struct rank_guess *guess)
{
    struct node_form form = {keyspace->shared->state.epoch, generation, (uint8_t)level, true, true};

    if (level < LOW_LEVELS || keyspace->leader->slots == NULL)
        return false;
    struct slot s = find_slot(keyspace, form, guess->id);

    if (!holds(s, form, guess->id))
        return false;
    const struct rank_node *node = &occupant(s)->node;
    uint32_t at = 0;

    for (uint32_t left = node->len; left > 1; left -= left / 2)
        at += left / 2 & -(uint32_t)(node->entries[at + left / 2].score < guess->score);
    guess->id = node->entries[at].id;
    return true;
}

uint64_t rank_node_guess_end(const struct data_keyspace *keyspace, uint64_t generation, bool last,
                             uint64_t *step)
{
    if (keyspace->leader->slots == NULL)
        return 0;
    struct slot s = find_slot(keyspace, (struct node_form){.generation = generation}, 0);
    const struct rank_node *leaf = &occupant(s)->node;

    if (!(s.state->used & s.bit) || occupant(s)->form.generation != generation || leaf->len < 2)
        return 0;
    uint64_t id = leaf->entries[last ? leaf->len - 1 : 0].id;

    *step = leaf->entries[last ? leaf->len - 2 : 1].id - id;
    return id;
}
