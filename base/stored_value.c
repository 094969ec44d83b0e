/* See stored_value.h. */
#include "base/stored_value.h"

#include "base/err.h"
#include "base/number.h"

enum { MORE_PLAIN = 0xff };

/* Returns the frame. *more is the plain bytes that follow the prefix. */
static struct slice find_frame(const struct stored_value *v, struct slice *more)
{
    struct slice rest = v->bytes;

    ASSERT(stored_value_is_compressed(v) && rest.len > STORED_PLAIN_PREFIX);
    slice_skip(&rest, STORED_PLAIN_PREFIX);
    *more = slice_of(rest.data, 0);
    if (rest.data[0] == MORE_PLAIN && rest.len > 2 && rest.len - 2 > rest.data[1]) {
        *more = slice_of(rest.data + 2, rest.data[1]);
        slice_skip(&rest, 2 + more->len);
    }
    return rest;
}

int stored_value_decompress(const struct stored_value *v, uint8_t *out)
{
    struct slice more, frame = find_frame(v, &more);

    out = mempcpy(mempcpy(out, v->bytes.data, STORED_PLAIN_PREFIX), more.data, more.len);
    return compress_decode_with(v->dictionary, frame, out,
                                v->plain_len - STORED_PLAIN_PREFIX - more.len);
}

struct stored_value stored_value_edit(const struct stored_value *v, struct slice edited,
                                      size_t start, size_t summary_len, struct buf *scratch)
{
    if (!stored_value_is_compressed(v))
        return stored_value_plain(edited);
    struct stored_value out = *v;
    struct slice more, frame = find_frame(v, &more);
    size_t count = more.len + edited.len - v->plain_len;

    buf_clear(scratch);
    if (count > UINT8_MAX || start > STORED_PLAIN_PREFIX + count ||
        buf_append(scratch, edited.data, STORED_PLAIN_PREFIX) != 0 ||
        buf_append(scratch, (uint8_t[]){MORE_PLAIN, (uint8_t)count}, count > 0 ? 2 : 0) != 0 ||
        buf_append(scratch, edited.data + STORED_PLAIN_PREFIX, count) != 0 ||
        buf_append(scratch, frame.data, frame.len) != 0 || buf_len(scratch) >= edited.len ||
        edited.len > STORED_COMPRESSED_MAX)
        return stored_value_plain(edited);
    out.plain_len = edited.len;
    out.bytes = buf_slice(scratch);
    out.summary = slice_of(
        edited.data, summary_len <= min_u64(out.bytes.len, STORED_SUMMARY_MAX) ? summary_len : 0);
    return out;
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
