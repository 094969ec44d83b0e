/* Blocks of a sorted run. See run_block.h. */
#include "store/runs/run_block.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/prefetch.h"

enum {
    HEAD = 4,
    SLOT = 4,
    CHECKSUM = 4,
    KINDS = 4,
    SHORT_KEY = 128 / KINDS, /* a shorter suffix has a varint of one byte */
    PREFETCH_MAX = 512,
};

size_t run_key_shared(struct slice a, struct slice b)
{
    size_t most = min_u64(a.len, b.len), at = 0;

    while (at + 8 <= most && load_le64(a.data + at) == load_le64(b.data + at))
        at += 8;
    while (at < most && a.data[at] == b.data[at])
        at++;
    return at;
}

static uint32_t hint_of(struct slice suffix)
{
    return (suffix.len > 0 ? (uint32_t)suffix.data[0] << 8 : 0) |
           (suffix.len > 1 ? suffix.data[1] : 0);
}

static uint32_t checksum_of(uint64_t seed, uint32_t index, uint32_t hint, const uint8_t *row,
                            const uint8_t *end)
{
    return (uint32_t)hash64_seed(row + CHECKSUM, (size_t)(end - row) - CHECKSUM,
                                 seed + (index << 16 | hint) * 0xd6e8feb86659fd93u);
}

/* Reading. */

int run_block_open(struct run_block *b, struct slice bytes, uint64_t seed)
{
    if (bytes.len < HEAD)
        return -ERR_CORRUPT;
    size_t count = run_load_le16(bytes.data), prefix_len = run_load_le16(bytes.data + 2);
    size_t rows_at = HEAD + prefix_len + count * SLOT;

    if (count == 0 || prefix_len > RUN_KEY_MAX || rows_at > bytes.len)
        return -ERR_CORRUPT;
    *b = (struct run_block){.prefix = slice_of(bytes.data + HEAD, prefix_len),
                            .rows = slice_of(bytes.data + rows_at, bytes.len - rows_at),
                            .slots = bytes.data + HEAD + prefix_len,
                            .seed = hash64_seed(bytes.data, HEAD + prefix_len, seed),
                            .count = (int32_t)count};
    return 0;
}

static uint32_t hint_at(const struct run_block *b, int32_t index)
{
    return run_load_le16(b->slots + (size_t)index * SLOT);
}

static size_t start_of(const struct run_block *b, int32_t index)
{
    return index == 0 ? 0 : run_load_le16(b->slots + (size_t)index * SLOT - 2);
}

static inline bool parse_row(const struct run_block *b, int32_t index, struct run_row *out)
{
    size_t start = start_of(b, index), end = start_of(b, index + 1);
    uint64_t tag;

    if (start + CHECKSUM > end || end > b->rows.len)
        return false;
    out->value = slice_of(b->rows.data + start + CHECKSUM, end - start - CHECKSUM);
    if (!varint_take(&out->value, &tag) || tag / KINDS > RUN_KEY_MAX - b->prefix.len)
        return false;
    out->kind = (enum run_kind)(tag % KINDS);
    return slice_take(&out->value, tag / KINDS, &out->key);
}

int run_block_row(const struct run_block *b, int32_t index, struct run_row *out)
{
    ASSERT(index >= 0 && index < b->count);
    if (!parse_row(b, index, out))
        return -ERR_CORRUPT;
    const uint8_t *row = b->rows.data + start_of(b, index);

    return load_le32(row) == checksum_of(b->seed, (uint32_t)index, hint_at(b, index), row,
                                         out->value.data + out->value.len)
               ? 0
               : -ERR_CORRUPT;
}

/* Is the key below or above all keys with the block's prefix? If it is neither, this removes the prefix from it. */
static int take_prefix(const struct run_block *b, struct slice *key)
{
    int order =
        slice_compare_short(slice_of(key->data, min_u64(key->len, b->prefix.len)), b->prefix);

    if (order == 0 && b->prefix.len > 0)
        slice_skip(key, b->prefix.len);
    return order;
}

/* No jump depends on a comparison, because the CPU could not guess it. */
static int32_t count_hints_below(const struct run_block *b, uint32_t hint)
{
    int32_t low = 0;

    for (int32_t left = b->count; left > 1; left -= left / 2)
        low += left / 2 & -(int32_t)(hint_at(b, low + left / 2 - 1) < hint);
    return low + (hint_at(b, low) < hint);
}

struct run_span run_block_narrow(const struct run_block *b, struct slice key)
{
    int order = take_prefix(b, &key);

    if (order != 0)
        return order < 0 ? (struct run_span){0, 0} : (struct run_span){b->count, b->count};
    uint32_t hint = hint_of(key);
    int32_t low = count_hints_below(b, hint), high = low;

    high += high < b->count && hint_at(b, high) == hint;
    if (high < b->count && hint_at(b, high) == hint)
        high = count_hints_below(b, hint + 1);
    size_t start = start_of(b, low - (low == high && low > 0));
    size_t end = start_of(b, high + (low == high && high < b->count));

    if (start < end && end <= b->rows.len)
        prefetch_bytes(b->rows.data + start,
                       min_u64(end - start, PREFETCH_MAX) + PREFETCH_LINE - 1);
    return (struct run_span){low, high};
}

int run_block_find(const struct run_block *b, struct slice key, struct run_span span,
                   int32_t *index, struct run_row *row)
{
    int outside = take_prefix(b, &key);
    struct run_row next;

    while (outside == 0 && span.low < span.high) {
        *index = (span.low + span.high) / 2;
        if (!parse_row(b, *index, row))
            return -ERR_CORRUPT;
        int order = slice_compare_short(key, row->key);

        if (order == 0)
            return run_block_row(b, *index, row) == 0 ? 1 : -ERR_CORRUPT;
        if (order < 0)
            span.high = *index;
        else
            span.low = *index + 1;
    }
    /* Damage may have misled the search. Only sound rows on both sides of the key prove its result. */
    *index = span.low - 1;
    if (span.low > 0 && (run_block_row(b, *index, row) != 0 ||
                         (outside != 0 ? outside : slice_compare_short(key, row->key)) <= 0))
        return -ERR_CORRUPT;
    if (span.low < b->count && (run_block_row(b, span.low, &next) != 0 ||
                                (outside != 0 ? outside : slice_compare_short(key, next.key)) >= 0))
        return -ERR_CORRUPT;
    return 0;
}

/* Building. */

static size_t size_of(size_t count, size_t prefix_len, size_t used, size_t long_keys)
{
    return HEAD + count * RUN_ROW_OVERHEAD + long_keys + used - (count - 1) * prefix_len;
}

size_t run_block_size(const struct run_block_builder *b)
{
    return size_of(b->count, b->prefix_len, b->used, b->long_keys);
}

size_t run_block_room(const struct run_block_builder *b, struct slice key)
{
    if (b->count == 0)
        return RUN_VALUE_MAX;
    size_t size = size_of(b->count + 1, run_key_shared(slice_of(b->bytes, b->prefix_len), key),
                          b->used + key.len, b->long_keys + (key.len >= SHORT_KEY));

    return size < RUN_PAGE ? min_u64(RUN_PAGE - size, RUN_VALUE_MAX) : 0;
}

bool run_block_add(struct run_block_builder *b, const struct run_row *row)
{
    ASSERT(row->key.len > 0 && row->key.len <= RUN_KEY_MAX && row->value.len <= RUN_VALUE_MAX);
    if (b->count == 0)
        b->used = b->long_keys = 0;
    size_t prefix_len =
        b->count == 0 ? row->key.len : run_key_shared(slice_of(b->bytes, b->prefix_len), row->key);
    size_t used = b->used + row->key.len + row->value.len;
    size_t long_keys = b->long_keys + (row->key.len >= SHORT_KEY);

    if (used > sizeof b->bytes || size_of(b->count + 1, prefix_len, used, long_keys) > RUN_PAGE)
        return false;
    b->items[b->count++] = (struct run_block_item){(uint16_t)b->used, (uint16_t)row->key.len,
                                                   (uint16_t)row->value.len, (uint16_t)row->kind};
    memmove(b->bytes + b->used, row->key.data, row->key.len);
    if (row->value.len > 0)
        memmove(b->bytes + b->used + row->key.len, row->value.data, row->value.len);
    b->prefix_len = prefix_len;
    b->used = used;
    b->long_keys = long_keys;
    return true;
}

struct slice run_block_added_key(const struct run_block_builder *b, uint32_t index)
{
    ASSERT(index < b->count);
    return slice_of(b->bytes + b->items[index].at, b->items[index].key_len);
}

size_t run_block_write(struct run_block_builder *b, uint64_t seed, uint8_t *out)
{
    ASSERT(b->count > 0);
    uint8_t *slot = out + HEAD + b->prefix_len, *rows = slot + (size_t)b->count * SLOT, *end = rows;

    memcpy(store_le32(out, b->count | (uint32_t)b->prefix_len << 16), b->bytes, b->prefix_len);
    seed = hash64_seed(out, HEAD + b->prefix_len, seed);
    for (uint32_t i = 0; i < b->count; i++) {
        struct slice suffix = run_block_added_key(b, i);
        uint8_t *row = end;

        slice_skip(&suffix, b->prefix_len);
        end = varint_store(row + CHECKSUM, suffix.len * KINDS + b->items[i].kind);
        end = mempcpy(end, suffix.data, suffix.len + b->items[i].value_len);
        store_le32(row, checksum_of(seed, i, hint_of(suffix), row, end));
        slot = store_le32(slot, hint_of(suffix) | (uint32_t)(end - rows) << 16);
    }
    ASSERT((size_t)(end - out) <= run_block_size(b));
    b->count = 0;
    return (size_t)(end - out);
}
