/* The background steps: active expiry, and reclaiming rows that no key refers to. Pure. Neither
 * keeps a position, because each deletes from the front of an ordered table. */
#include "base/err.h"
#include "core/limits.h"
#include "core/linearizable/data/data_key.h"

#define RECLAIM_BYTES (256u << 10) /* that one step reads */

static void expire_key(struct data_txn *txn, struct hash128 id, uint64_t expiry_ms)
{
    struct data_row_key row_key;
    struct data_head head;
    struct slice value, name;

    if (data_txn_get(txn, data_row_head(&row_key, txn->state.epoch, id), &value) &&
        data_key_decode(txn, id, value, &head, &name) && head.expiry_ms == expiry_ms)
        data_key_remove(txn, id, &head, name, true);
    else
        data_txn_fail(txn, -ERR_CORRUPT);
}

uint64_t data_expire_step(struct data_txn *txn, uint32_t most)
{
    struct data_row_key table;
    struct slice prefix = data_row_table(&table, txn->state.epoch, DATA_TABLE_EXPIRY);
    struct data_row row;

    data_txn_start_command(txn);
    for (uint32_t done = 0; txn->state.expiring > 0; done++) {
        uint64_t numbers[3]; /* the expiry and the two halves of the id */

        if (!data_txn_seek(txn, prefix, prefix, &row) || !data_row_numbers(row.key, 3, numbers)) {
            data_txn_fail(txn, -ERR_CORRUPT);
            break;
        }
        if (done == most || done == LIMIT_DATA_STEP || !data_key_is_expired(txn, numbers[0]))
            return numbers[0] + 1;
        expire_key(txn, (struct hash128){numbers[1], numbers[2]}, numbers[0]);
    }
    return 0;
}

/* Consecutive rows to reclaim. They have the prefix, and sort before `end` unless that is empty. */
struct garbage {
    struct data_row first; /* the cursor is at it */
    struct data_row_key prefix, end;
};

static bool has_read_enough(const struct data_txn *txn)
{
    return txn->bytes_left < LIMIT_DATA_READ - RECLAIM_BYTES;
}

/* Returns how many rows it has deleted. */
static uint32_t delete_garbage(struct data_txn *txn, struct garbage *g, uint32_t most)
{
    struct data_row_key *keys = (void *)data_txn_scratch(txn, most * sizeof *keys);
    struct slice prefix = data_row_slice(&g->prefix), end = data_row_slice(&g->end);
    struct data_row row = g->first;
    uint32_t count = 0;

    /* A delete would move the cursor, so the keys are listed first. */
    for (bool more = keys != NULL; more && (end.len == 0 || slice_compare(row.key, end) < 0);) {
        keys[count].len = 0;
        data_row_add_bytes(&keys[count++], row.key);
        more = count < most && !has_read_enough(txn) && data_txn_next(txn, prefix, &row);
    }
    for (uint32_t i = 0; i < count; i++)
        data_txn_delete(txn, data_row_slice(&keys[i]));
    return count;
}

static bool find_garbage(struct data_txn *txn, struct garbage *g)
{
    uint64_t epoch = txn->state.epoch, generation;
    struct slice prefix = data_row_space(&g->prefix, DATA_SPACE_EPOCH);

    if (!data_txn_seek(txn, prefix, prefix, &g->first))
        return false;
    if (slice_compare(g->first.key, data_row_table(&g->end, epoch, DATA_TABLE_HEAD)) < 0)
        return true;
    g->end.len = 0;

    prefix = data_row_table(&g->prefix, epoch, DATA_TABLE_GARBAGE);
    if (!data_txn_seek(txn, prefix, prefix, &g->first))
        return false;
    if (!data_row_numbers(g->first.key, 1, &generation)) {
        data_txn_fail(txn, -ERR_CORRUPT);
        return false;
    }
    prefix = data_row_elements(&g->prefix, epoch, generation);
    if (data_txn_seek(txn, prefix, prefix, &g->first))
        return true;
    prefix = data_row_garbage(&g->prefix, epoch, generation);
    return data_txn_seek(txn, prefix, prefix, &g->first);
}

bool data_reclaim_step(struct data_txn *txn, uint32_t most)
{
    struct garbage g;

    most = most < LIMIT_DATA_STEP ? most : LIMIT_DATA_STEP;
    for (uint32_t done = 0; find_garbage(txn, &g); done += delete_garbage(txn, &g, most - done))
        if (done == most || (done > 0 && has_read_enough(txn)))
            return true;
    return false;
}
