/* See backup_batch.h. */
#include "core/linearizable/copy/backup_batch.h"

#include "base/err.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_extent.h"

/* A key in a backup begins with its table. */
static struct slice row_key_of(struct slice key, struct data_row_key *out)
{
    struct slice suffix = slice_of(key.data + 1, min_u64(key.len - 1, DATA_CHUNK_KEY_BYTES));

    data_row_table(out, 0, (enum data_table)key.data[0]);
    return data_row_add_bytes(out, suffix);
}

static bool is_extent(struct slice key)
{
    struct data_row_key row_key;

    return key.data[0] == DATA_TABLE_ELEMENT && data_is_extent(row_key_of(key, &row_key));
}

bool backup_batch_has_extents(struct row_batch batch)
{
    struct stored_value value;

    for (struct slice key; row_batch_next(&batch, &key, &value);)
        if (is_extent(key))
            return true;
    return false;
}

static int add_put(struct buf *records, struct slice key, struct slice value)
{
    return data_effects_add(records, DATA_EFFECT_PUT, key, &value, 1, &(struct data_effect){0});
}

static int add_chunks(struct buf *records, struct slice key, struct slice extent)
{
    struct data_row_key row_key;
    struct data_place place = data_place_of(row_key_of(key, &row_key));
    int rc = extent.len > 0 && extent.len <= DATA_EXTENT ? 0 : -ERR_FORMAT;

    for (size_t i = 0; rc == 0 && i < data_chunk_count(extent.len); i++, place.chunk++) {
        key = data_chunk_key(&row_key, place);
        slice_skip(&key, DATA_TABLE_PREFIX - 1);
        rc = add_put(records, key, data_extent_chunk(extent, i));
    }
    return rc;
}

/* A replica shows the summary to the readers of keys, in place of the value. */
static bool has_valid_summary(struct slice key, const struct stored_value *value,
                              struct slice plain)
{
    struct data_row_key row_key;

    return !stored_value_is_compressed(value) || value->summary.len == 0 ||
           value->summary.len == data_row_summary_len(row_key_of(key, &row_key), plain);
}

int backup_batch_expand(struct row_batch batch, struct buf *records)
{
    struct stored_value value;
    struct buf scratch = {0};
    int rc = 0;

    for (struct slice key, plain; rc == 0 && row_batch_next(&batch, &key, &value);) {
        rc = stored_value_expand(&value, &scratch, &plain);
        if (rc == 0 && !has_valid_summary(key, &value, plain))
            rc = -ERR_FORMAT;
        if (rc == 0)
            rc = is_extent(key) ? add_chunks(records, key, plain) : add_put(records, key, plain);
    }
    buf_free(&scratch);
    return rc;
}
