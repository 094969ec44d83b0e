/* See stored_value.h. */
#include "base/stored_value.h"

#include "base/compress.h"
#include "base/err.h"

int stored_value_decompress(const struct stored_value *v, uint8_t *out)
{
    struct slice frame = v->bytes;

    ASSERT(stored_value_is_compressed(v) && frame.len > STORED_PLAIN_PREFIX);
    slice_skip(&frame, STORED_PLAIN_PREFIX);
    return compress_decode(frame, mempcpy(out, v->bytes.data, STORED_PLAIN_PREFIX),
                           v->plain_len - STORED_PLAIN_PREFIX);
}

int stored_value_expand(const struct stored_value *v, struct buf *scratch, struct slice *plain)
{
    *plain = v->bytes;
    if (!stored_value_is_compressed(v))
        return 0;
    buf_clear(scratch);
    uint8_t *out = buf_reserve(scratch, v->plain_len);
    int err = out != NULL ? stored_value_decompress(v, out) : -ERR_NOMEM;

    if (err != 0)
        return err;
    buf_filled(scratch, v->plain_len);
    *plain = buf_slice(scratch);
    return slice_equal(v->summary, slice_of(out, v->summary.len)) ? 0 : -ERR_CORRUPT;
}
