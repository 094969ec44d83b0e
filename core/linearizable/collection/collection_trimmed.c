/* The trimmed items of a list (collection_row.h). A large trim only notes their ids, which the leaves hold, and a
 * background step deletes their rows. Pure. */
#include "base/number.h"
#include "core/linearizable/collection/collection_impl.h"
#include "core/linearizable/collection/packed_row.h"
#include "core/linearizable/collection/rank_probe.h"
#include "core/linearizable/data/data_probe.h"

#define IDS_PER_ROW   256
#define RECLAIM_BYTES (256u << 10) /* that one step reads */

bool collection_trimmed_applies(const struct collection *c, uint64_t count)
{
    const struct data_leader *leader = c->txn->keyspace->leader;

    /* Trimmed items count toward maxmemory until they are deleted, but the next command may need their room. */
    return count > COLLECTION_DELETE_AT_ONCE && has_type(c, DATA_LIST) && leader != NULL &&
           c->txn->state.config.maxmemory == 0;
}

void collection_trimmed_add(struct collection *c, uint64_t rank, uint64_t count)
{
    struct rank_probe probe;

    ASSERT(has_type(c, DATA_LIST) && !is_inline(c));
    collection_expect(c, rank, count, false);
    rank_probe_begin(&probe, &c->tree, &c->key.head);
    probe.kind = COLLECTION_NODE;
    for (uint64_t end = rank + count; rank < end && collection_ok(c);) {
        uint8_t ids[IDS_PER_ROW * VARINT_MAX], *p = ids;
        struct data_row_key key;

        collection_row_key(&key, c->txn, c->key.head.generation, COLLECTION_TRIMMED,
                           rank_probe_at(&c->tree, rank));
        for (uint64_t row_end = min_u64(rank + IDS_PER_ROW, end); rank < row_end; rank++)
            p = varint_store(p, rank_probe_at(&c->tree, rank));
        data_txn_put(c->txn, data_row_slice(&key), &(struct slice){ids, (size_t)(p - ids)}, 1);
    }
    rank_probe_end(&probe);
    data_key_list_stream(c->txn, c->key.id);
}

struct trimmed_items {
    struct data_lookahead lookahead;
    const struct collection *list;
    const struct slice *ids;
};

static void probe_items(struct data_txn *txn, const void *lookahead)
{
    const struct trimmed_items *items = lookahead;
    struct slice ids = *items->ids;

    for (uint64_t id; varint_take(&ids, &id);)
        rank_probe_item(txn, items->list->key.head.generation, &items->list->layout, id);
}

/* Returns the ids that are left. */
static struct slice delete_items(struct collection *list, struct slice ids, uint64_t *most)
{
    struct trimmed_items items = {.list = list, .ids = &ids};
    struct data_txn *txn = list->txn;
    struct item item;

    data_lookahead_begin(txn, &items.lookahead, probe_items);
    for (uint64_t bytes = 0, id; ids.len > 0 && *most > 0 && bytes < RECLAIM_BYTES; --*most) {
        if (!varint_take(&ids, &id)) {
            fail_corrupt(list);
            break;
        }
        collection_items_read(list, id, COLLECTION_MEMBER, &item);
        size_t len = collection_items_replace(list, id, NULL);

        txn->reclaimed_bytes += len;
        bytes += len;
    }
    data_lookahead_end(txn, &items.lookahead);
    packed_row_flush(txn);
    return ids;
}

bool collection_reclaim(struct data_txn *txn, struct slice name, uint64_t *most)
{
    uint8_t ids[IDS_PER_ROW * VARINT_MAX];
    struct data_row_key elements, key;
    struct collection list;
    struct data_row row;

    if (collection_open_any(txn, name, &list) == DATA_NONE || is_inline(&list))
        return false;
    ASSERT(has_type(&list, DATA_LIST));
    if (!data_txn_seek(
            txn, data_row_elements(&elements, txn->state.epoch, list.key.head.generation),
            collection_row_key(&key, txn, list.key.head.generation, COLLECTION_TRIMMED, 0), &row))
        return false;
    if (row.value.len == 0 || row.value.len > sizeof ids) {
        data_txn_fail(txn, -ERR_CORRUPT);
        return false;
    }
    key.len = 0;
    data_row_add_bytes(&key, row.key);
    memcpy(ids, row.value.data, row.value.len);
    struct slice left = delete_items(&list, slice_of(ids, row.value.len), most);

    if (left.len > 0)
        data_txn_put(txn, data_row_slice(&key), &left, 1);
    else
        data_txn_delete(txn, data_row_slice(&key));
    data_key_rewrite(txn, &list.key);
    return txn->error == 0;
}
