/* Stored scripts.
 *
 *   row      key                        value
 *   epoch    0x04                       the number of SCRIPT FLUSHes(8, little-endian); missing: 0
 *   script   0x05 epoch(8) name(40)     the text */
#include "core/linearizable/data/data_script.h"

#include "base/err.h"
#include "core/linearizable/data/data_shard.h"
#include "core/linearizable/data/data_txn.h"

static uint64_t load_epoch(struct data_txn *txn)
{
    struct data_row_key key;
    struct slice value;

    if (!data_txn_get(txn, data_row_space(&key, DATA_SPACE_SCRIPT_EPOCH), &value))
        return 0;
    if (value.len == 8)
        return load_le64(value.data);
    data_txn_fail(txn, -ERR_CORRUPT);
    return 0;
}

static struct slice script_key(struct data_txn *txn, struct data_row_key *key, struct slice name)
{
    data_row_space(key, DATA_SPACE_SCRIPTS);
    data_row_add_number(key, load_epoch(txn), 8);
    return data_row_add_bytes(key, name);
}

struct slice data_script_prefix(struct data_txn *txn, struct data_row_key *key)
{
    return script_key(txn, key, slice_str(""));
}

bool data_script_get(struct data_txn *txn, struct slice name, struct slice *text)
{
    struct data_row_key key;

    return data_shard_use_scripts(txn) && data_txn_get(txn, script_key(txn, &key, name), text);
}

bool data_script_reclaim(struct data_txn *txn, uint32_t most)
{
    struct data_row_key key, current;
    struct slice all = data_row_space(&key, DATA_SPACE_SCRIPTS),
                 kept = script_key(txn, &current, slice_str(""));
    struct data_row row;

    for (uint32_t done = 0; data_txn_seek(txn, all, all, &row); done++) {
        if (row.key.len >= kept.len && memcmp(row.key.data, kept.data, kept.len) >= 0)
            break;
        if (done == most)
            return true;
        data_txn_delete(txn, row.key);
    }
    return false;
}

void data_script_fail(struct data_txn *txn, int error, const char *text)
{
    if (txn->error != 0)
        return;
    data_txn_fail(txn, error);
    txn->failure = text;
}
