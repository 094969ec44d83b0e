/* Reads and writes ranges of string values. Pure. A long string is stored in chunks, so that APPEND
 * or SETBIT logs one chunk and not the whole value. One that is written whole starts as extents. */
#include "core/linearizable/data/data_bytes.h"

#include "base/buf_pool.h"
#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/limits.h"
#include "core/linearizable/data/data_change.h"
#include "core/linearizable/data/data_extent.h"
#include "core/linearizable/data/data_lender.h"
#include "core/linearizable/data/data_pin.h"
#include "core/linearizable/data/data_probe.h"

/* False if the transaction has failed. */
static bool expect_work(struct data_txn *txn, size_t len)
{
    data_txn_expect(txn, len / DATA_ELEMENT_BYTES);
    return txn->error == 0;
}

static struct data_place place_of(const struct data_txn *txn, const struct data_key *key,
                                  size_t chunk)
{
    return (struct data_place){txn->state.epoch, key->head.generation, chunk};
}

static struct slice chunk_key(struct data_row_key *row_key, const struct data_txn *txn,
                              const struct data_key *key, size_t index)
{
    return data_chunk_key(row_key, place_of(txn, key, index));
}

static struct slice extent_key(struct data_row_key *row_key, const struct data_txn *txn,
                               const struct data_key *key, size_t index)
{
    return data_extent_key(row_key, place_of(txn, key, index * DATA_EXTENT_CHUNKS));
}

/* False if that part of the string is in chunks. */
static bool get_extent(struct data_txn *txn, const struct data_key *key, size_t index,
                       struct slice *extent)
{
    struct data_row_key row_key;

    if (key->head.extents == 0 || !data_txn_get(txn, extent_key(&row_key, txn, key, index), extent))
        return false;
    if (extent->len != data_extent_length(key->head.size, index))
        data_txn_fail(txn, -ERR_CORRUPT);
    return txn->error == 0;
}

/* The stored bytes of a chunk within the string. An inline value counts as chunk 0. */
static struct slice get_chunk(struct data_txn *txn, const struct data_key *key, size_t index)
{
    struct data_row_key row_key;
    struct slice chunk;

    ASSERT(index < data_chunk_count(key->head.size));
    if (key->lent != NULL)
        return slice_of(key->lent_string.data + index * DATA_CHUNK,
                        min_u64(DATA_CHUNK, key->head.size - index * DATA_CHUNK));
    if (key->head.generation == 0)
        return slice_of(key->inline_value, key->inline_len);
    if (data_txn_get(txn, chunk_key(&row_key, txn, key, index), &chunk) &&
        chunk.len <= min_u64(DATA_CHUNK, key->head.size - index * DATA_CHUNK))
        return chunk;
    data_txn_fail(txn, -ERR_CORRUPT);
    return slice_of(NULL, 0);
}

static void put_chunk(struct data_txn *txn, const struct data_key *key, size_t index,
                      struct slice chunk)
{
    struct data_row_key row_key;

    data_txn_put(txn, chunk_key(&row_key, txn, key, index), &chunk, 1);
}

static void probe_chunk(struct data_txn *dry, const void *key, uint64_t index)
{
    get_chunk(dry, key, index);
}

static void probe_extent(struct data_txn *dry, const void *key, uint64_t index)
{
    get_extent(dry, key, index, &(struct slice){0});
}

static void read_chunks(struct data_txn *txn, const struct data_key *key, size_t offset, size_t len,
                        uint8_t *out)
{
    struct data_loop loop = {.end = data_chunk_count(min_u64(offset + len, key->head.size)),
                             .dry_run = probe_chunk,
                             .context = key};

    data_loop_begin(txn, &loop);
    while (len > 0) {
        size_t skip = offset % DATA_CHUNK, take = min_u64(len, DATA_CHUNK - skip), stored = 0;

        if (offset < key->head.size) {
            loop.at = offset / DATA_CHUNK;
            struct slice chunk = get_chunk(txn, key, loop.at);

            if (chunk.len > skip) {
                stored = min_u64(take, chunk.len - skip);
                memcpy(out, chunk.data + skip, stored);
            }
        }
        /* Zero bytes that no row holds are work too. */
        data_txn_charge(txn, take - stored);
        memset(out + stored, 0, take - stored);
        out += take;
        offset += take;
        len -= take;
    }
    data_lookahead_end(txn, &loop.lookahead);
}

const uint8_t *data_bytes_peek(struct data_txn *txn, const struct data_key *key, size_t offset,
                               size_t len, uint8_t *room)
{
    struct slice extent;

    if (get_extent(txn, key, offset / DATA_EXTENT, &extent))
        return extent.data + offset % DATA_EXTENT;
    read_chunks(txn, key, offset, len, room);
    return room;
}

/* Read a range of one extent, or of the chunks in its place. It lies within the string. */
static void read_extent(struct data_txn *txn, const struct data_key *key, size_t offset, size_t len,
                        uint8_t *out)
{
    const uint8_t *bytes = data_bytes_peek(txn, key, offset, len, out);

    if (bytes != out)
        memcpy(out, bytes, len);
}

static void probe_extent_or_chunks(struct data_txn *dry, const void *context, uint64_t index)
{
    const struct data_key *key = context;
    uint8_t bytes[DATA_EXTENT];

    read_extent(dry, key, index * DATA_EXTENT, data_extent_length(key->head.size, index), bytes);
}

void data_bytes_read(struct data_txn *txn, const struct data_key *key, size_t offset, size_t len,
                     uint8_t *out)
{
    size_t at = offset, end = key->head.extents > 0 ? min_u64(offset + len, key->head.size) : 0;
    struct data_loop loop = {
        .end = data_extent_count(end), .dry_run = probe_extent_or_chunks, .context = key};

    ASSERT(key->head.type == DATA_STRING || key->head.type == DATA_NONE);
    data_loop_begin(txn, &loop);
    for (size_t take; at < end; at += take) {
        take = min_u64(end - at, DATA_EXTENT - at % DATA_EXTENT);
        loop.at = at / DATA_EXTENT;
        read_extent(txn, key, at, take, out + (at - offset));
    }
    data_lookahead_end(txn, &loop.lookahead);
    if (at < offset + len)
        read_chunks(txn, key, at, offset + len - at, out + (at - offset));
}

struct slice data_bytes_view(struct data_txn *txn, const struct data_key *key, size_t offset,
                             size_t len)
{
    ASSERT(offset <= key->head.size && len <= key->head.size - offset);
    if (key->lent != NULL)
        return slice_of(key->lent_string.data + offset, data_txn_charge(txn, len) ? len : 0);
    if (key->head.generation == 0)
        return slice_of(key->inline_value + offset, len);
    uint8_t *copy = expect_work(txn, len) ? data_txn_scratch(txn, len) : NULL;
    if (copy == NULL)
        return slice_of(NULL, 0);
    data_bytes_read(txn, key, offset, len, copy);
    return slice_of(copy, txn->error == 0 ? len : 0);
}

bool data_bytes_equal(struct data_txn *txn, const struct data_key *key, struct slice bytes)
{
    uint8_t part[DATA_EXTENT];
    bool equal = key->head.size == bytes.len;

    for (size_t at = 0; equal && at < bytes.len; at += sizeof part) {
        size_t len = min_u64(sizeof part, bytes.len - at);

        data_bytes_read(txn, key, at, len, part);
        equal = txn->error == 0 && memcmp(part, bytes.data + at, len) == 0;
    }
    return equal;
}

static uint8_t *reserve_reply(struct data_txn *txn, size_t len, struct resp_out *reply)
{
    if (!expect_work(txn, len) || !data_admit(txn, len))
        return NULL;
    buf_pool_expect(&reply->buf, len);
    return resp_bulk_space(reply, len);
}

void data_bytes_reply(struct data_txn *txn, const struct data_key *key, size_t offset, size_t len,
                      struct resp_out *reply)
{
    uint8_t *to;

    if (key->lent != NULL || key->head.generation == 0)
        resp_bulk(reply, data_bytes_view(txn, key, offset, len));
    else if ((to = reserve_reply(txn, len, reply)) != NULL)
        data_bytes_read(txn, key, offset, len, to);
}

/* Overwrite a range of a buffer that holds `len` bytes. Returns the new length. */
static size_t patch(uint8_t buffer[DATA_CHUNK], size_t len, size_t offset, struct slice bytes)
{
    ASSERT(offset + bytes.len <= DATA_CHUNK);
    if (offset > len)
        memset(buffer + len, 0, offset - len);
    slice_copy(buffer + offset, bytes);
    return offset + bytes.len > len ? offset + bytes.len : len;
}

/* Write `bytes` at `skip` within one chunk. `exists` says whether the chunk has a row yet. */
static void patch_chunk(struct data_txn *txn, const struct data_key *key, size_t index, bool exists,
                        size_t skip, struct slice bytes)
{
    uint8_t buffer[DATA_CHUNK];
    size_t len = 0;

    if (exists && bytes.len < DATA_CHUNK)
        len = patch(buffer, 0, 0, get_chunk(txn, key, index));
    put_chunk(txn, key, index, slice_of(buffer, patch(buffer, len, skip, bytes)));
}

static void split_extent(struct data_txn *txn, struct data_key *key, size_t index)
{
    uint8_t copy[DATA_EXTENT];
    struct data_row_key row_key;
    struct slice extent;

    if (!get_extent(txn, key, index, &extent))
        return;
    extent.data = memcpy(copy, extent.data, extent.len);
    data_pin_delete_row(txn, extent_key(&row_key, txn, key, index));
    for (size_t i = 0; i < data_chunk_count(extent.len); i++)
        put_chunk(txn, key, index * DATA_EXTENT_CHUNKS + i, data_extent_chunk(extent, i));
    key->head.extents--;
}

/* Before a write to a range: turn the extents into chunks that it would change or lengthen. Inlined, it would enlarge the
 * stack frame of every SET. */
__attribute__((noinline)) static void split_extents(struct data_txn *txn, struct data_key *key,
                                                    size_t offset, size_t end)
{
    struct data_loop loop = {.at = min_u64(offset, key->head.size) / DATA_EXTENT,
                             .end = data_extent_count(min_u64(end, key->head.size)),
                             .dry_run = probe_extent,
                             .context = key};

    data_loop_begin(txn, &loop);
    for (; loop.at < loop.end; loop.at++)
        split_extent(txn, key, loop.at);
    data_lookahead_end(txn, &loop.lookahead);
}

static void write_range(struct data_txn *txn, struct data_key *key, size_t offset,
                        struct slice bytes)
{
    size_t end = offset + bytes.len, existing = data_chunk_count(key->head.size);

    ASSERT(key->head.type == DATA_STRING || key->head.type == DATA_NONE);
    ASSERT(offset <= end && end <= data_txn_string_limit(txn));
    if (key->lent != NULL) {
        data_txn_fail(txn, -ERR_INVAL);
        return;
    }
    data_txn_count_stored(txn, bytes.len + (offset > key->head.size ? offset - key->head.size : 0));
    key->head.type = DATA_STRING;
    if (key->head.generation == 0 && end <= DATA_CHUNK) {
        key->head.size = key->inline_len = patch(key->inline_value, key->inline_len, offset, bytes);
        key->inline_changed = true;
        return;
    }
    if (key->head.generation == 0) {
        data_key_new_generation(txn, key);
        if (key->inline_len > 0)
            put_chunk(txn, key, 0, slice_of(key->inline_value, key->inline_len));
        key->inline_len = 0;
    }
    if (key->head.extents > 0)
        split_extents(txn, key, offset, end);

    size_t padded = bytes.len > 0 ? offset / DATA_CHUNK : data_chunk_count(end);
    for (size_t index = existing; index < padded; index++)
        put_chunk(txn, key, index, slice_of(NULL, 0));
    for (size_t at = offset; at < end && txn->error == 0;) {
        size_t index = at / DATA_CHUNK, skip = at % DATA_CHUNK;
        size_t take = min_u64(end - at, DATA_CHUNK - skip);

        patch_chunk(txn, key, index, index < existing, skip,
                    slice_of(bytes.data + (at - offset), take));
        at += take;
    }
    if (end > key->head.size)
        key->head.size = end;
}

/* An inline string is recorded whole, when it is saved. */
void data_bytes_write(struct data_txn *txn, struct data_key *key, size_t offset, struct slice bytes)
{
    bool pads = bytes.len == 0 && offset > key->head.size;

    if (key->head.generation != 0 || offset + bytes.len > DATA_CHUNK) {
        if (key->inline_changed)
            data_change_set(txn, key, slice_of(key->inline_value, key->inline_len));
        data_change_begin(txn, key, DATA_OP_SETRANGE);
        data_change_add_integer(txn, (int64_t)offset - pads);
        data_change_add_long(txn, pads ? slice_of("", 1) : bytes);
    }
    write_range(txn, key, offset, bytes);
}

/* data_txn_grow() would take a block that is too large for the pool. */
static void reserve_effects(struct data_txn *txn, size_t len)
{
    size_t room = len + DATA_EXTENT; /* with the keys of the rows */

    if (!expect_work(txn, len) || buf_len(txn->effects) > len || room > BUF_POOL_BLOCK_MAX)
        return;
    buf_pool_expect(txn->effects, room);
    (void)buf_reserve(txn->effects, room);
}

static void write_extents(struct data_txn *txn, struct data_key *key, struct slice bytes)
{
    struct data_row_key row_key;

    ASSERT(bytes.len > DATA_CHUNK && bytes.len <= data_txn_string_limit(txn));
    reserve_effects(txn, bytes.len);
    data_txn_count_stored(txn, bytes.len);
    data_key_new_generation(txn, key);
    key->head.size = bytes.len;
    key->head.extents = (uint16_t)data_extent_count(bytes.len);
    for (size_t i = 0; i < key->head.extents; i++) {
        struct slice extent =
            slice_of(bytes.data + i * DATA_EXTENT, data_extent_length(bytes.len, i));

        data_txn_put(txn, extent_key(&row_key, txn, key, i), &extent, 1);
    }
}

void data_bytes_replace(struct data_txn *txn, struct data_key *key, struct slice bytes)
{
    if (key->lent != NULL) {
        txn->keyspace->lender->set_string(txn, key->lent, bytes);
        key->head.type = DATA_STRING;
        key->head.size = bytes.len;
        key->lent_string = bytes;
        return;
    }
    data_key_reset(txn, key, DATA_STRING);
    if (bytes.len > DATA_CHUNK && txn->keyspace->leader != NULL)
        write_extents(txn, key, bytes);
    else
        write_range(txn, key, 0, bytes);
    if (bytes.len > DATA_CHUNK && !data_change_refer(txn, key))
        data_change_set(txn, key, bytes);
}
