/* The background steps that find and delete the garbage of streams and lists. data_row.h describes their rows. Pure. */
#include "core/linearizable/stream/stream_sweep.h"
#include "base/check.h"
#include "base/err.h"
#include "core/limits.h"
#include "core/linearizable/collection/collection.h"
#include "core/linearizable/data/data_probe.h"
#include "core/linearizable/data/data_split.h"
#include "core/linearizable/stream/stream.h"

#define SEARCH_BYTES (256u << 10) /* that one step reads */

/* Opening a stream costs about as much as deleting this many entries. */
#define OPEN_COST 4

/* Returns true if garbage is left. The key may have been deleted or replaced since it was listed. */
static bool reclaim_key(struct data_txn *txn, struct hash128 id, uint64_t *most)
{
    struct data_head head;
    struct slice name;
    struct buf copy = {0};

    if (!data_key_read_head(txn, id, &head, &name) || data_split_is_foreign(txn, name))
        return false;
    if (buf_append(&copy, name.data, name.len) != 0)
        data_txn_fail(txn, -ERR_NOMEM);
    name = buf_len(&copy) > 0 ? buf_slice(&copy) : slice_str("");
    bool left = (head.type == DATA_LIST ? collection_reclaim : stream_reclaim)(txn, name, most);

    buf_free(&copy);
    return left;
}

static bool probe_listed_key(struct data_txn *dry, const void *context, struct data_row row)
{
    struct hash128 id;

    (void)context;
    if (data_txn_row_id(dry, row.key, &id))
        reclaim_key(dry, id, &(uint64_t){1});
    return true;
}

bool data_stream_reclaim_step(struct data_txn *txn, uint32_t most)
{
    struct data_row_key table, key;
    struct slice prefix = data_row_table(&table, txn->state.epoch, DATA_TABLE_LISTED);
    struct hash128 id = {0};
    struct data_row row;

    if (txn->state.generation == 0)
        return false;
    data_txn_start_command(txn);
    for (uint64_t left = most;; left -= left < OPEN_COST ? left : OPEN_COST) {
        key = table;
        if (!data_txn_seek(txn, prefix, data_row_add_id(&key, id), &row) ||
            !data_txn_row_id(txn, row.key, &id))
            return false;
        if (data_shard_is_locked(txn, id))
            return false;
        struct data_row_loop loop = {.from = &key,
                                     .prefix_len = prefix.len,
                                     .left = left / OPEN_COST,
                                     .dry_run = probe_listed_key};

        data_row_loop_begin(txn, &loop);
        bool unfinished = left == 0 || reclaim_key(txn, id, &left);

        data_lookahead_end(txn, &loop.lookahead);
        if (unfinished)
            return true;
        key = table;
        data_txn_delete(txn, data_row_add_id(&key, id));
    }
}

bool data_stream_search_step(struct data_txn *txn, uint32_t most)
{
    struct data_row_key search, table, from;
    struct slice search_key = data_row_table(&search, txn->state.epoch, DATA_TABLE_LISTED);
    struct slice prefix = data_row_table(&table, txn->state.epoch, DATA_TABLE_HEAD), value;
    struct hash128 streams[LIMIT_DATA_STEP], id;
    struct data_row row;
    size_t count = 0, bytes = 0;

    ASSERT(most <= LIMIT_DATA_STEP);
    if (txn->state.keys == 0)
        return false;
    from = table;
    if (data_txn_get(txn, search_key, &value)) {
        if (value.len != 0 && value.len != sizeof id)
            data_txn_fail(txn, -ERR_CORRUPT);
        if (value.len != sizeof id)
            return false;
        data_row_add_bytes(&from, value);
    }
    /* Every stream has a generation. A put would move the cursor, so the streams are listed afterwards. */
    bool more =
        txn->state.generation > 0 && data_txn_seek(txn, prefix, data_row_slice(&from), &row);

    for (uint32_t seen = 0; more && data_txn_row_id(txn, row.key, &id); seen++) {
        struct data_head head;
        struct slice name;

        if (seen == most || bytes >= SEARCH_BYTES)
            break;
        if (data_key_decode(txn, id, row.value, &head, &name) && data_head_may_have_garbage(&head))
            streams[count++] = id;
        bytes += row.value.len;
        more = data_txn_next(txn, prefix, &row);
    }
    for (size_t i = 0; i < count; i++)
        data_key_list_stream(txn, streams[i]);
    from.len = 0;
    value = more ? data_row_add_id(&from, id) : slice_of(NULL, 0);
    data_txn_put(txn, search_key, &value, 1);
    return txn->error == 0 && (more || count > 0);
}
