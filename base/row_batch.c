/* See row_batch.h. */
#include "base/row_batch.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/varint.h"

enum { VERSION = 1, CHECKSUM_BYTES = 8, DICTIONARY_TAG_MAX = 2 * ROW_BATCH_DICTIONARIES };

static_assert((int)DICTIONARY_TAG_MAX <= STORED_PLAIN_PREFIX, "a tag is no plain length");

void row_batch_begin(struct row_batch_writer *w, struct buf *out)
{
    *w = (struct row_batch_writer){.out = out, .start = buf_len(out)};
    w->error = buf_append(out, &(uint8_t){VERSION}, 1);
}

/* NULL if the batch has met too many dictionaries. */
static struct row_batch_use *find_use(struct row_batch_writer *w, uint64_t id)
{
    for (struct row_batch_use *use = w->uses; use < w->uses + ROW_BATCH_DICTIONARIES; use++)
        if (use->id == id || use->id == 0) {
            use->id = id;
            return use;
        }
    return NULL;
}

static uint8_t *store_dictionary(struct row_batch_writer *w, struct row_batch_use *use,
                                 struct slice bytes, uint8_t *p)
{
    if (use->number != 0)
        return varint_store(p, 2 * (uint64_t)use->number - 1);
    use->number = ++w->dictionary_count;
    return varint_store_string(varint_store(p, 2 * (uint64_t)use->number), bytes);
}

/* `use` is that of the value's dictionary, if it has one. */
static int append_row(struct row_batch_writer *w, struct slice key, const struct stored_value *v,
                      struct row_batch_use *use)
{
    const bool is_compressed = stored_value_is_compressed(v);
    size_t len = varint_size(key.len) + key.len + varint_size(v->bytes.len) + v->bytes.len;

    len += is_compressed ? varint_size(v->plain_len) + varint_size(v->summary.len) + v->summary.len
                         : 1;
    if (use != NULL)
        len +=
            1 +
            (use->number == 0 ? varint_size(v->dictionary.bytes.len) + v->dictionary.bytes.len : 0);
    uint8_t *p = buf_reserve(w->out, len);

    if (p == NULL)
        return -ERR_NOMEM;
    p = varint_store_string(p, key);
    if (use != NULL)
        p = store_dictionary(w, use, v->dictionary.bytes, p);
    p = varint_store(p, is_compressed ? v->plain_len : 0);
    varint_store_string(is_compressed ? varint_store_string(p, v->summary) : p, v->bytes);
    buf_filled(w->out, len);
    w->rows++;
    return 0;
}

static int append_expanded(struct row_batch_writer *w, struct slice key,
                           const struct stored_value *v)
{
    struct stored_value plain = {.plain_len = v->plain_len};
    struct buf scratch = {0};
    int err = stored_value_expand(v, &scratch, &plain.bytes);

    if (err == 0)
        err = append_row(w, key, &plain, NULL);
    buf_free(&scratch);
    return err;
}

void row_batch_add(struct row_batch_writer *w, struct slice key, const struct stored_value *value)
{
    ASSERT(key.len > 0 && key.len <= ROW_BATCH_KEY_MAX);
    if (w->error != 0)
        return;
    if (!stored_value_is_compressed(value) || value->dictionary.id == 0) {
        w->error = append_row(w, key, value, NULL);
        return;
    }
    struct row_batch_use *use = find_use(w, value->dictionary.id);

    if (use != NULL && use->number == 0)
        use->lost_bytes += (uint32_t)(value->plain_len - value->bytes.len);
    w->error = use != NULL && use->lost_bytes >= value->dictionary.bytes.len
                   ? append_row(w, key, value, use)
                   : append_expanded(w, key, value);
}

int row_batch_end(struct row_batch_writer *w)
{
    if (w->error == 0)
        w->error = buf_append_le64(w->out, hash64(buf_head(w->out) + w->start, row_batch_len(w)));
    if (w->error != 0)
        buf_truncate(w->out, w->start);
    return w->error;
}

/* row_batch_open() collects the dictionaries, so a later pass only meets them again. */
static bool take_dictionary(struct row_batch *b, uint64_t tag, struct dictionary *out)
{
    const uint64_t index = (tag - 1) / 2;
    struct slice bytes;

    if (tag % 2 == 0) {
        if (!varint_take_string(&b->rest, &bytes) || bytes.len == 0 || bytes.len > DICTIONARY_MAX)
            return false;
        if (index == b->dictionary_count)
            b->dictionaries[b->dictionary_count++] = dictionary_of(bytes);
        if (b->dictionaries[index].bytes.data != bytes.data)
            return false;
    }
    *out = b->dictionaries[index];
    return index < b->dictionary_count;
}

bool row_batch_next(struct row_batch *b, struct slice *key, struct stored_value *value)
{
    uint64_t plain_len;

    *value = (struct stored_value){0};
    if (!varint_take_string(&b->rest, key) || !varint_take(&b->rest, &plain_len))
        return false;
    if (plain_len > 0 && plain_len <= DICTIONARY_TAG_MAX &&
        !(take_dictionary(b, plain_len, &value->dictionary) && varint_take(&b->rest, &plain_len) &&
          plain_len > 0))
        return false;
    if ((plain_len > 0 && !varint_take_string(&b->rest, &value->summary)) ||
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

void row_batch_move(struct row_batch *b, const uint8_t *from, const uint8_t *to)
{
    ASSERT(b->rows > 0);
    b->rest.data = to + (b->rest.data - from);
    b->first.data = to + (b->first.data - from);
    b->last.data = to + (b->last.data - from);
    for (struct dictionary *d = b->dictionaries; d < b->dictionaries + b->dictionary_count; d++)
        d->bytes.data = to + (d->bytes.data - from);
}
