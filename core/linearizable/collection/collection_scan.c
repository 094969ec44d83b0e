/* The pages of HSCAN, SSCAN and ZSCAN. Pure. */
#include "base/number.h"
#include "core/linearizable/collection/collection_impl.h"
#include "core/linearizable/data/data_lender.h"
#include "core/linearizable/data/data_probe.h"
#include "core/linearizable/data/data_scan.h"

#include <stdlib.h>

#define UNINDEXED_PAGES 256

static struct slice index_prefix(struct data_row_key *key, const struct collection *c)
{
    return collection_row_key(key, c->txn, c->key.head.generation, COLLECTION_INDEX, 0);
}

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

static bool probe_indexed_item(struct data_txn *dry, const void *c, struct data_row row)
{
    struct data_row_key key;
    uint64_t id;

    if (varint_take(&row.value, &id))
        data_txn_read(dry, item_key(&key, c, id), &row.value);
    return true;
}

uint64_t collection_scan(struct collection *c, uint64_t cursor, uint64_t count,
                         struct item_batch *batch)
{
    uint64_t bytes_before = c->txn->bytes_read;
    struct data_row_key table, from;
    struct data_row row;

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
    struct slice prefix = index_prefix(&table, c);
    index_prefix(&from, c);
    data_row_add_number(&from, cursor << DATA_SCAN_SHIFT, 8);
    for (uint64_t seen = 0; data_txn_seek(c->txn, prefix, data_row_slice(&from), &row); seen++) {
        if (row.key.len != prefix.len + sizeof(struct hash128)) {
            fail_corrupt(c);
            break;
        }
        uint64_t position =
            __builtin_bswap64(load_le64(row.key.data + prefix.len)) >> DATA_SCAN_SHIFT;

        /* A cursor cannot point between two members with the same position. */
        if (data_scan_is_full(c->txn, seen, count, bytes_before) && position > cursor)
            return position;
        cursor = position;
        /* Reading the item invalidates the host's cursor, so each round seeks past the last key. */
        from.len = 0;
        data_row_add_bytes(&from, row.key);
        data_row_add_number(&from, 0, 1);
        struct data_row_loop loop = {.from = &from,
                                     .prefix_len = prefix.len,
                                     .left = count - min_u64(seen, count),
                                     .dry_run = probe_indexed_item,
                                     .context = c};

        data_row_loop_begin(c->txn, &loop);
        struct item item = collection_read_row(c, take_id(c, &row.value));

        data_lookahead_end(c->txn, &loop.lookahead);
        if (collection_ok(c) && !is_expired(c, &item))
            item_batch_add(c->txn, batch, item);
    }
    return 0;
}
