/* The background steps: active expiry, and reclaiming rows that no key refers to. Pure. Neither
 * keeps a position, because each deletes from the front of an ordered table. */
#include "base/err.h"
#include "core/data/data_key.h"
#include "core/limits.h"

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

/* Find the next row to reclaim. *row_key is storage for the result. */
static bool find_garbage(struct data_txn *txn, struct data_row_key *row_key, struct slice *garbage)
{
    uint64_t epoch = txn->state.epoch, generation;
    struct data_row_key current;
    struct data_row row;

    struct slice prefix = data_row_space(row_key, DATA_SPACE_EPOCH);
    if (!data_txn_seek(txn, prefix, prefix, &row))
        return false;
    data_row_table(&current, epoch, DATA_TABLE_HEAD);
    if (row.key.len < current.len || memcmp(row.key.data, current.bytes, current.len) < 0) {
        *garbage = row.key;
        return true;
    }

    prefix = data_row_table(row_key, epoch, DATA_TABLE_GARBAGE);
    if (!data_txn_seek(txn, prefix, prefix, &row))
        return false;
    if (!data_row_numbers(row.key, 1, &generation)) {
        data_txn_fail(txn, -ERR_CORRUPT);
        return false;
    }
    prefix = data_row_elements(row_key, epoch, generation);
    if (data_txn_seek(txn, prefix, prefix, &row))
        *garbage = row.key;
    else
        *garbage = data_row_garbage(row_key, epoch, generation);
    return txn->error == 0;
}

bool data_reclaim_step(struct data_txn *txn, uint32_t most)
{
    struct data_row_key row_key;
    struct slice garbage;

    for (uint32_t done = 0; find_garbage(txn, &row_key, &garbage); done++) {
        if (done == most || done == LIMIT_DATA_STEP)
            return true;
        data_txn_delete(txn, garbage);
    }
    return false;
}
