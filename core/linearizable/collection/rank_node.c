/* The nodes of a counted B+ tree as rows, and the decoded nodes that a run of transactions shares. Pure. */
#include "core/linearizable/collection/rank_node.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "base/prefetch.h"
#include "core/linearizable/collection/collection_row.h"

#include <stdlib.h>

#define NODE_BYTES_MAX (1 + RANK_TREE_BRANCH * 3 * VARINT_MAX)

/* A zero is a whole number, so a reader passes at most one for each number of a node. */
#define PADDING_BYTES (3 * RANK_TREE_BRANCH + VARINT_MAX)

#define NODE_HAS_SCORES 0x80
#define SCORES_FIXED    10 /* bytes of base, shift and width */
#define SCORES_MAX      (SCORES_FIXED + 8 * RANK_TREE_LEAF)

_Static_assert(RANK_TREE_LEAF <= 3 * RANK_TREE_BRANCH, "a leaf fits NODE_BYTES_MAX");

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

static uint64_t score_bits(const struct rank_entry *entry)
{
    uint64_t bits;

    memcpy(&bits, &entry->score, sizeof bits);
    return bits;
}

/* Neighbouring scores share their high bits, and integers also their low ones. Returns the end. */
static uint8_t *store_scores(uint8_t *p, const struct rank_node *node)
{
    uint64_t base = score_bits(&node->entries[0]), differing = 0;

    for (uint32_t i = 1; i < node->len; i++)
        differing |= score_bits(&node->entries[i]) ^ base;
    unsigned shift = differing == 0 ? 0 : (unsigned)__builtin_ctzll(differing);
    unsigned width = differing == 0 ? 0 : 8 - (unsigned)__builtin_clzll(differing >> shift) / 8;

    p = store_le64(p, base);
    for (uint32_t i = 0; i < node->len; i++, p += width)
        store_le64(p, (score_bits(&node->entries[i]) ^ base) >> shift);
    *p++ = (uint8_t)shift;
    *p++ = (uint8_t)width;
    return p;
}

struct slice rank_tree_strip_scores(struct slice node, uint8_t *first)
{
    ASSERT(node.len > 0);
    struct slice rest = slice_of(node.data + 1, node.len - 1);

    *first = node.data[0];
    if (*first < NODE_HAS_SCORES || rest.len < SCORES_FIXED)
        return rest;
    size_t shift = rest.data[rest.len - 2], width = rest.data[rest.len - 1];
    size_t bytes = SCORES_FIXED + width * (size_t)(*first - NODE_HAS_SCORES);

    if (shift < 64 && width <= 8 && bytes <= rest.len) {
        *first -= NODE_HAS_SCORES;
        rest.len -= bytes;
    }
    return rest;
}

struct scores {
    const uint8_t *bytes;
    uint64_t base;
    unsigned shift, width;
};

/* `entries` is the result of rank_tree_strip_scores(), which has checked the scores. */
static struct scores scores_of(struct slice row, struct slice entries)
{
    const uint8_t *bytes = entries.data + entries.len;

    return (struct scores){bytes, load_le64(bytes), row.data[row.len - 2], row.data[row.len - 1]};
}

/* Each load ends with its difference, so that it stays within the row. */
static double score_at(struct scores s, size_t i)
{
    uint64_t difference =
        s.width == 0 ? 0 : load_le64(s.bytes + (i + 1) * s.width) >> (64 - 8 * s.width);
    uint64_t bits = s.base ^ difference << s.shift;
    double score;

    memcpy(&score, &bits, sizeof score);
    return score;
}

static void load_scores(struct scores scores, struct rank_node *node)
{
    for (size_t i = 0; i < node->len; i++)
        node->entries[i].score = score_at(scores, i);
}

static struct slice encode_node(uint8_t bytes[NODE_BYTES_MAX + SCORES_MAX], struct node_form form,
                                const struct rank_node *node)
{
    uint8_t *p = varint_store(bytes, node->len);
    uint64_t id = 0, first = 0;
    uint32_t len = node->len;

    ASSERT(len > 0 && len <= rank_node_most(form.level));
    for (uint32_t i = 0; i < len; i++) {
        p = store_id(p, node->entries[i].id, id);
        id = node->entries[i].id;
        if (form.level == 0)
            continue;
        if (form.searchable)
            p = store_id(p, node->entries[i].first, first);
        first = node->entries[i].first;
        if (i + 1 < len)
            p = varint_store(p, node->entries[i].count);
    }
    if (form.scored) {
        bytes[0] += NODE_HAS_SCORES;
        p = store_scores(p, node);
    }
    return slice_of(bytes, (size_t)(p - bytes));
}

/* `count` is the number of items below the node, according to its parent. */
static bool decode_entries(const struct rank_tree *tree, uint64_t level, struct slice value,
                           uint64_t count, struct rank_node *node)
{
    uint8_t bytes[NODE_BYTES_MAX + PADDING_BYTES];
    struct reader in = {bytes, false};
    struct rank_entry entry = {.count = 1, .score = RANK_NO_SCORE};
    bool searchable = tree->searchable;
    uint32_t len = node->len;

    if (value.len > NODE_BYTES_MAX)
        return false;
    memcpy(bytes, value.data, value.len);
    memset(bytes + value.len, 0, PADDING_BYTES);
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

static bool decode_node(const struct rank_tree *tree, uint64_t level, struct slice value,
                        uint64_t count, struct rank_node *node)
{
    uint8_t len;

    if (value.len == 0)
        return false;
    prefetch_bytes(value.data, min_u64(value.len, NODE_BYTES_MAX));
    struct slice entries = rank_tree_strip_scores(value, &len);

    if (len < (level == 0 ? 1 : 2) || len > rank_node_most(level))
        return false;
    node->len = len;
    if (!decode_entries(tree, level, entries, count, node))
        return false;
    if (len != value.data[0])
        load_scores(scores_of(value, entries), node);
    return true;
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
static struct slot find_slot(const struct data_keyspace *keyspace, struct node_form form,
                             uint64_t id)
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

static struct slot slot_for(const struct data_txn *txn, struct node_form form, uint64_t id)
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
}

static void fill(struct slot s, struct node_form form, const struct rank_node *node)
{
    s.state->sides ^= ~s.state->flipped & s.bit;
    s.state->flipped |= s.bit;
    s.state->used |= s.bit;
    occupant(s)->form = form;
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
        !decode_node(tree, level, value, entry.count, node))
        return false;
    /* A read displaces no changed node, because that would be a write. */
    if (s.state != NULL && !(s.state->changed & s.bit))
        fill(s, form, node);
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
    uint8_t bytes[NODE_BYTES_MAX + SCORES_MAX];
    struct slice value = encode_node(bytes, form, node);
    struct data_row_key key;

    data_txn_put(txn, node_key(&key, form, node->id), &value, 1);
}

static int store_way(const struct data_keyspace *keyspace, size_t way)
{
    struct data_shared_nodes *state = &keyspace->shared->nodes[way];
    uint8_t bytes[NODE_BYTES_MAX + SCORES_MAX];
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
        put_row(tree->txn, form, node);
        return;
    }
    if (s.state->changed & s.bit && !holds(s, form, node->id))
        put_row(tree->txn, occupant(s)->form, &occupant(s)->node);
    fill(s, form, node);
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

    for (uint32_t i = 1; i < node->len; i++)
        at += node->entries[i].score < guess->score;
    guess->id = node->entries[at].id;
    return true;
}

void rank_node_guess(struct slice row, uint64_t level, struct rank_guess *guess)
{
    uint8_t len = 0;
    struct slice entries = row.len > 0 ? rank_tree_strip_scores(row, &len) : row;
    struct reader in = {entries.data, false};
    uint64_t id = 0;
    uint32_t at = 0;

    guess->id = 0;
    if (len == 0 || len == row.data[0])
        return;
    struct scores scores = scores_of(row, entries);

    for (uint32_t i = level > 0; i < len; i++)
        at += score_at(scores, i) < guess->score;
    if (level == 0 && (at == len || score_at(scores, at) != guess->score))
        return;
    /* A number that starts among the entries ends within the row. */
    _Static_assert(SCORES_FIXED >= VARINT_MAX, "the scores pad the entries");
    for (uint32_t i = 0; i <= at && in.p < scores.bytes; i++) {
        id = take_id(&in, id);
        for (unsigned other = 0; level > 0 && other < 2 && in.p < scores.bytes; other++)
            take_number(&in);
    }
    guess->id = id;
}
