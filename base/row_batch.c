/* See row_batch.h. */
#include "base/row_batch.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/varint.h"

enum { VERSION = 1, CHECKSUM_BYTES = 8 };

void row_batch_begin(struct row_batch_writer *w, struct buf *out)
{
    *w = (struct row_batch_writer){.out = out, .start = buf_len(out)};
    w->error = buf_append(out, &(uint8_t){VERSION}, 1);
}

void row_batch_add(struct row_batch_writer *w, struct slice key, const struct stored_value *value)
{
    const bool is_compressed = stored_value_is_compressed(value);
    size_t len = varint_size(key.len) + key.len + varint_size(value->bytes.len) + value->bytes.len;

    ASSERT(key.len > 0 && key.len <= ROW_BATCH_KEY_MAX);
    len += is_compressed ? varint_size(value->plain_len) + varint_size(value->summary.len) +
                               value->summary.len
                         : 1;
    uint8_t *p = w->error == 0 ? buf_reserve(w->out, len) : NULL;

    if (p == NULL) {
        w->error = w->error != 0 ? w->error : -ERR_NOMEM;
        return;
    }
    p = varint_store(varint_store_string(p, key), is_compressed ? value->plain_len : 0);
    varint_store_string(is_compressed ? varint_store_string(p, value->summary) : p, value->bytes);
    buf_filled(w->out, len);
    w->rows++;
}

int row_batch_end(struct row_batch_writer *w)
{
    if (w->error == 0)
        w->error = buf_append_le64(w->out, hash64(buf_head(w->out) + w->start, row_batch_len(w)));
    if (w->error != 0)
        buf_truncate(w->out, w->start);
    return w->error;
}

bool row_batch_next(struct row_batch *b, struct slice *key, struct stored_value *value)
{
    uint64_t plain_len;

    *value = (struct stored_value){0};
    if (!varint_take_string(&b->rest, key) || !varint_take(&b->rest, &plain_len) ||
        (plain_len > 0 && !varint_take_string(&b->rest, &value->summary)) ||
        !varint_take_string(&b->rest, &value->bytes))
        return false;
    value->plain_len = plain_len > 0 ? plain_len : value->bytes.len;
    return plain_len == 0 || (plain_len <= STORED_COMPRESSED_MAX && value->bytes.len < plain_len &&
                              value->bytes.len > STORED_PLAIN_PREFIX &&
                              value->summary.len <= min_u64(value->bytes.len, STORED_SUMMARY_MAX));
}

int row_batch_open(struct row_batch *b, struct slice bytes)
{
    if (bytes.len <= CHECKSUM_BYTES)
        return -ERR_CORRUPT;
    bytes.len -= CHECKSUM_BYTES;
    if (hash64(bytes.data, bytes.len) != load_le64(bytes.data + bytes.len))
        return -ERR_CORRUPT;
    if (bytes.data[0] != VERSION)
        return -ERR_VERSION;
    slice_skip(&bytes, 1);
    *b = (struct row_batch){.rest = bytes, .first = slice_str(""), .last = slice_str("")};
    while (b->rest.len > 0) {
        struct stored_value value;
        struct slice key;

        if (!row_batch_next(b, &key, &value) || key.len > ROW_BATCH_KEY_MAX ||
            slice_compare_short(b->last, key) >= 0)
            return -ERR_CORRUPT;
        b->first = b->rows++ == 0 ? key : b->first;
        b->last = key;
        b->plain_bytes += key.len + value.plain_len;
    }
    b->rest = bytes;
    return 0;
}
