/* The pages of HSCAN, SSCAN and ZSCAN. Pure. */
#include "base/number.h"
#include "core/linearizable/collection/collection_impl.h"
#include "core/linearizable/collection/rank_probe.h"
#include "core/linearizable/data/data_lender.h"
#include "core/linearizable/data/data_scan.h"

#include <stdlib.h>

#define UNINDEXED_PAGES 256

/* An inline item has the position of its index row, so a cursor stays valid when the collection moves. */
uint64_t collection_scan_position(const struct collection *c, struct slice member)
{
    struct hash128 hash = is_lent(c) ? hash128(member.data, member.len)
                                     : hash128_seed(member.data, member.len, c->txn->state.seed);

    return hash.high >> DATA_SCAN_SHIFT;
}

/* An inline collection has no index. Each page reads all of it, so a scan has at most UNINDEXED_PAGES. */
static uint64_t scan_unindexed(struct collection *c, uint64_t cursor, uint64_t count,
                               struct item_batch *batch)
{
    uint64_t size = collection_size(c), left = 0, end = DATA_SCAN_END;
    uint64_t *positions = (void *)data_txn_scratch(c->txn, size * sizeof *positions);

    count = count > size / UNINDEXED_PAGES ? count : size / UNINDEXED_PAGES;
    for (uint64_t rank = 0; rank < size && collection_ok(c); rank++) {
        positions[left] = collection_scan_position(c, collection_at(c, rank).member);
        left += positions[left] >= cursor;
    }
    if (left > count) {
        qsort(positions, left, sizeof *positions, compare_u64);
        end = positions[count - 1] + 1;
    }
    for (uint64_t rank = 0; rank < size && collection_ok(c); rank++) {
        uint64_t position = collection_scan_position(c, collection_at(c, rank).member);

        if (position >= cursor && position < end)
            item_batch_add(c->txn, batch, collection_at(c, rank));
    }
    return end % DATA_SCAN_END;
}

struct index_scan {
    struct data_lookahead lookahead;
    const struct collection *c;
    struct hash128 from;
    uint64_t left;
};

static bool probe_index_row(struct data_txn *dry, const void *context, struct data_row row)
{
    const struct collection *c = context;
    struct data_row_key key;
    uint64_t id;

    if (varint_take(&row.value, &id))
        data_txn_read(dry,
                      collection_row_key(&key, dry, c->key.head.generation, COLLECTION_ITEM, id),
                      &row.value);
    return true;
}

static void probe_index(struct data_txn *txn, const void *lookahead)
{
    const struct index_scan *scan = lookahead;
    const struct collection *c = scan->c;
    uint64_t generation = c->key.head.generation, at = scan->from.high, hash, id;
    struct data_row_key key;

    collection_row_index_key(&key, txn->state.epoch, generation, scan->from);
    if (c->layout.index_rows > 0)
        data_probe_rows(txn, &(struct data_row_loop){.from = &key,
                                                     .prefix_len = key.len - sizeof scan->from,
                                                     .left = scan->left,
                                                     .dry_run = probe_index_row,
                                                     .context = c});
    for (uint64_t seen = 0;
         c->layout.buckets > 0 && seen <= scan->left && data_probe_is_allowed(txn);) {
        uint64_t path = collection_layout_path(c->layout.buckets, at);
        uint8_t copy[COLLECTION_PACKED_BYTES];
        struct slice rest;

        collection_row_key(&key, txn, generation, COLLECTION_BUCKET,
                           collection_layout_bucket(path));
        if (!data_probe_get(txn, data_row_slice(&key), &rest) || rest.len > sizeof copy) {
            seen += 1 + stored_size(c) / c->layout.buckets;
            rest.len = 0;
        }
        slice_copy(copy, rest);
        for (rest.data = copy; collection_layout_next_entry(&rest, &hash, &id); seen += hash >= at)
            if (hash >= at)
                rank_probe_item(txn, generation, &c->layout, id);
        if ((at = collection_layout_path_end(path)) == 0)
            break;
    }
}

uint64_t collection_scan(struct collection *c, uint64_t cursor, uint64_t count,
                         struct item_batch *batch)
{
    uint64_t bytes_before = c->txn->bytes_read;
    struct index_scan scan = {.c = c, .from.high = cursor << DATA_SCAN_SHIFT, .left = count};
    struct item item;

    if (collection_size(c) == 0)
        return 0;
    if (is_lent(c) && c->txn->keyspace->lender->scan(c->txn, c->key.lent, &cursor, count, batch))
        return cursor;
    if (!is_lent(c) && is_inline(c) && collection_size(c) <= COLLECTION_TINY_ITEMS &&
        c->key.inline_len <= COLLECTION_TINY_BYTES)
        return scan_unindexed(c, cursor < DATA_SCAN_END ? cursor : 0, COLLECTION_TINY_ITEMS, batch);
    if (is_inline(c))
        return scan_unindexed(c, cursor, count, batch);
    if (cursor >= DATA_SCAN_END)
        return 0;
    data_txn_expect(c->txn, min_u64(count, collection_size(c)));
    data_lookahead_begin(c->txn, &scan.lookahead, probe_index);
    uint64_t next = 0;

    for (uint64_t seen = 0, id; (id = collection_index_seek(c, &scan.from)) != 0; seen++) {
        uint64_t position = scan.from.high >> DATA_SCAN_SHIFT;

        /* A cursor cannot point between two members with the same position. */
        if (data_scan_is_full(c->txn, seen, count, bytes_before) && position > cursor) {
            next = position;
            break;
        }
        cursor = position;
        scan.left = count - min_u64(seen, count);
        collection_items_read(c, id, omitted_part(c), &item);
        if (collection_ok(c) && !is_expired(c, &item))
            item_batch_add(c->txn, batch, item);
        if (++scan.from.low == 0 && ++scan.from.high == 0)
            break;
    }
    data_lookahead_end(c->txn, &scan.lookahead);
    return next;
}
