/* See data_stage.h. */
#include "core/linearizable/data/data_stage.h"

#include "base/err.h"
#include "core/linearizable/data/data_key.h"
#include "core/planted.h"

int data_stage_decode_head(const struct stored_value *value, struct buf *scratch,
                           struct data_head *head, struct slice *name)
{
    const struct slice start = value->summary.len > 0 ? value->summary : stored_value_start(value);
    struct slice plain, inline_value;
    uint8_t *padded;

    buf_clear(scratch);
    if (stored_value_is_compressed(value) &&
        (padded = buf_reserve(scratch, value->plain_len + DATA_HEAD_MAX)) != NULL) {
        memset(mempcpy(padded, start.data, start.len), 0, DATA_HEAD_MAX);
        plain = slice_of(padded, value->plain_len);
        if (data_row_decode_head(plain, head, name, &inline_value) == 0 &&
            inline_value.data <= padded + start.len)
            return 0;
    }
    int rc = stored_value_expand(value, scratch, &plain);

    return rc != 0 ? rc : data_row_decode_head(plain, head, name, &inline_value);
}

void data_stage_index_batch(struct data_txn *txn, struct row_batch batch, uint64_t *keys,
                            uint64_t *expiring)
{
    struct data_row_key table;
    struct slice prefix = data_row_table(&table, data_staged_epoch(txn), DATA_TABLE_HEAD), key,
                 name;
    struct stored_value value;
    struct buf scratch = {0};
    struct data_head head;
    struct hash128 id;
    struct data_row row;
    bool overlaps =
        data_txn_seek(txn, prefix, slice_compare(batch.first, prefix) > 0 ? batch.first : prefix,
                      &row) &&
        slice_compare(row.key, batch.last) <= 0;

    while (data_txn_pause(txn) && row_batch_next(&batch, &key, &value)) {
        if (!slice_has_prefix(key, prefix))
            continue;
        int rc = key.len == prefix.len + sizeof id
                     ? data_stage_decode_head(&value, &scratch, &head, &name)
                     : -ERR_FORMAT;

        if (rc != 0) {
            data_txn_fail(txn, rc == -ERR_NOMEM ? rc : -ERR_FORMAT);
            break;
        }
        data_txn_row_id(txn, key, &id);
        if (overlaps)
            data_key_unstage(txn, id, false, keys, expiring);
        if (!COORD_BUG(GROUP_SPLIT_BATCH_LACKS_EXPIRY))
            data_key_index_staged(txn, data_staged_epoch(txn), id, &head);
        (*keys)++;
        *expiring += head.expiry_ms != 0;
    }
    buf_free(&scratch);
}
