/* Probes the nodes and items of a range of ranks. See rank_probe.h. */
#include "core/linearizable/collection/rank_probe.h"

#include "base/number.h"
#include "core/linearizable/collection/rank_row.h"

/* A command that has read some neighbours in a row is expected to read this many times as many. */
#define STREAK_TIMES 16

/* What a row takes in a page besides its value, about. */
#define ROW_OVERHEAD 48

struct search {
    struct data_txn *txn;
    const struct rank_probe *probe;
    struct rank_range range;
    uint64_t missed; /* the id of the last item that was not in memory, or 0 */
    uint64_t near;   /* ids that differ by less mostly share a page */
};

static bool probe_row(const struct search *s, enum collection_row kind, uint64_t id,
                      struct slice *value)
{
    struct data_row_key key;

    return data_probe_get(
        s->txn, collection_row_key(&key, s->txn, s->probe->tree->generation, kind, id), value);
}

struct slice rank_probe_item(struct data_txn *txn, uint64_t generation,
                             const struct collection_layout *layout, uint64_t id)
{
    struct data_row_key key;
    struct slice value, item = {0};

    collection_layout_item_key(&key, txn->state.epoch, generation, layout, id);
    if (data_probe_get(txn, data_row_slice(&key), &value))
        item = collection_layout_guess_item(layout, value, id);
    if (item.len == 0 && collection_layout_may_page(layout, id) &&
        data_probe_get(txn, collection_row_key(&key, txn, generation, COLLECTION_ITEM, id), &value))
        item = value;
    return item;
}

static void probe_item(struct search *s, uint64_t id)
{
    const struct rank_probe *probe = s->probe;
    struct slice item = {0}, member;
    struct data_row_key key;

    if (s->missed != 0 && max_u64(id, s->missed) - min_u64(id, s->missed) < s->near)
        return;
    if (probe->layout == NULL) {
        s->missed = probe_row(s, probe->kind, id, &item) ? 0 : id;
        return;
    }
    item = rank_probe_item(s->txn, probe->tree->generation, probe->layout, id);
    s->missed = item.len > 0 ? 0 : id;
    if (probe->removes && probe->layout->buckets > 0 && varint_take_string(&item, &member))
        data_probe_get(
            s->txn,
            collection_layout_index_key(&key, s->txn->state.epoch, probe->head, probe->layout,
                                        hash128_seed(member.data, member.len, s->txn->state.seed)),
            &item);
}

/* The node's first item has the rank `base`. Its row is out of date if it is on the tree's path and dirty. */
static void probe_node(struct search *s, uint64_t level, struct rank_entry entry, uint64_t base)
{
    const struct rank_tree *tree = s->probe->tree;
    const struct rank_range *range = &s->range;
    const struct rank_node *node = &tree->path[level];
    struct rank_node stored;
    struct slice value;

    if (node->id != entry.id || !node->dirty) {
        if (!probe_row(s, COLLECTION_NODE, entry.id, &value) ||
            !rank_row_decode(tree->searchable, level, value, entry.count, &stored))
            return;
        node = &stored;
    }
    for (uint64_t i = 0, passed = 0; i < node->len && data_probe_is_allowed(s->txn); i++) {
        size_t at = range->reverse ? node->len - 1 - i : i;
        struct rank_entry child = node->entries[at];
        uint64_t count = level > 0 ? child.count : 1;
        uint64_t rank = base + (range->reverse ? entry.count - passed - count : passed);

        passed += count;
        if (rank >= range->end || rank + count <= range->first)
            continue;
        if (level > 0)
            probe_node(s, level - 1, child, rank);
        else if (s->probe->kind != COLLECTION_NODE &&
                 (s->probe->removes || !rank_tree_member(node, at, &value)))
            probe_item(s, child.id);
    }
}

static struct rank_range range_ahead(const struct rank_tree *tree)
{
    struct rank_range range = tree->expected;
    uint64_t rank = tree->last_read;

    if (rank < range.first || rank >= range.end) {
        uint64_t count =
            STREAK_TIMES * (max_u64(rank, tree->first_read) - min_u64(rank, tree->first_read));

        range = (struct rank_range){.first = rank - min_u64(rank, count),
                                    .end = rank + count,
                                    .reverse = rank < tree->first_read};
    }
    if (range.reverse)
        range.end = rank;
    else
        range.first = rank + 1;
    return range;
}

void rank_probe_run(struct data_txn *txn, const void *probe)
{
    struct search s = {.txn = txn, .probe = probe};
    const struct rank_root *root = &s.probe->tree->root;
    const struct data_head *head = s.probe->head;

    s.range = range_ahead(s.probe->tree);
    if (s.probe->kind == COLLECTION_ITEM && head->uncounted_item == 0 && head->size > 0)
        s.near = DATA_CHUNK / (ROW_OVERHEAD + min_u64(head->bytes / head->size, DATA_CHUNK));
    if (s.range.first < s.range.end && root->height > 0 && root->height <= RANK_TREE_HEIGHT)
        probe_node(&s, root->height - 1, (struct rank_entry){.id = root->node, .count = root->size},
                   0);
}
