/* Encodes the parts of a stream. See rdb_encoder.h. Pure. */
#include "core/linearizable/stream/rdb_encoder.h"

#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/data/rdb_string.h"

#define LISTPACK_HEADER 6
#define LISTPACK_END    0xff

static void check(struct rdb_encoder *e, int rc)
{
    if (rc != 0 && e->error == 0)
        e->error = rc == -ERR_CORRUPT ? rc : -ERR_NOMEM;
}

void rdb_encoder_number(struct rdb_encoder *e, uint64_t number)
{
    check(e, rdb_write_length(e->out, number));
}

void rdb_encoder_string(struct rdb_encoder *e, struct slice text)
{
    check(e, rdb_write_string(e->out, text));
}

void rdb_encoder_time(struct rdb_encoder *e, uint64_t ms)
{
    check(e, buf_append_le64(e->out, ms));
}

void rdb_encoder_id(struct rdb_encoder *e, struct stream_id id)
{
    rdb_encoder_number(e, id.ms);
    rdb_encoder_number(e, id.sequence);
}

void rdb_encoder_raw_id(struct rdb_encoder *e, struct stream_id id)
{
    check(e, buf_append_le64(e->out, __builtin_bswap64(id.ms)));
    check(e, buf_append_le64(e->out, __builtin_bswap64(id.sequence)));
}

/* An element of a listpack is its encoding, its data, and their size in groups of seven bits. */
static void pack_element(struct rdb_encoder *e, struct slice encoding, struct slice data)
{
    uint8_t trailer[RDB_LISTPACK_TRAILER_MAX];
    size_t groups = rdb_listpack_trailer(encoding.len + data.len, e->as_redis_7, trailer);

    check(e, buf_append(&e->listpack, encoding.data, encoding.len));
    check(e, buf_append(&e->listpack, data.data, data.len));
    check(e, buf_append(&e->listpack, trailer, groups));
    e->elements++;
    if (groups != rdb_listpack_trailer(encoding.len + data.len, !e->as_redis_7, trailer))
        e->ambiguous_len = data.len;
}

/* Redis reads `bits` as a signed number. */
static void pack_integer(struct rdb_encoder *e, uint64_t bits)
{
    bool is_short = bits + 0x8000 <= 0xffff;
    uint8_t bytes[9] = {bits < 0x80 ? (uint8_t)bits : is_short ? 0xf1 : 0xf4};

    store_le64(bytes + 1, bits);
    pack_element(e, slice_of(bytes, bits < 0x80 ? 1 : is_short ? 3 : 9), slice_str(""));
}

static void pack_string(struct rdb_encoder *e, struct slice text)
{
    bool is_short = text.len < 0x40;
    uint8_t bytes[9] = {is_short ? (uint8_t)(0x80 | text.len) : 0xf0};

    store_le64(bytes + 1, text.len);
    pack_element(e, slice_of(bytes, is_short ? 1 : 5), text);
}

static struct slice take_string(struct rdb_encoder *e, struct slice *strings)
{
    struct slice text = slice_str("");

    check(e, varint_take_string(strings, &text) ? 0 : -ERR_CORRUPT);
    return text;
}

static bool has_header_fields(struct rdb_encoder *e, uint64_t fields, struct slice pairs)
{
    struct slice names = buf_slice(&e->names);

    for (; fields > 0 && names.len > 0; fields--) {
        if (!slice_equal(take_string(e, &pairs), take_string(e, &names)))
            return false;
        take_string(e, &pairs);
    }
    return fields == 0 && names.len == 0;
}

static void pack_header(struct rdb_encoder *e, uint64_t entries, uint64_t fields,
                        struct slice pairs)
{
    pack_integer(e, entries);
    pack_integer(e, 0);
    pack_integer(e, fields);
    for (; fields > 0 && e->error == 0; fields--) {
        struct slice name = take_string(e, &pairs);

        pack_string(e, name);
        check(e, buf_append_string(&e->names, name));
        take_string(e, &pairs);
    }
    pack_integer(e, 0);
}

void rdb_encoder_entry(struct rdb_encoder *e, uint64_t entries, struct stream_id id,
                       uint64_t fields, struct slice pairs)
{
    if (e->elements == 0) {
        e->base = id;
        pack_header(e, entries, fields, pairs);
    }
    uint64_t before = e->elements;
    bool same = has_header_fields(e, fields, pairs);

    pack_integer(e, same ? RDB_STREAM_SAME_FIELDS : 0);
    pack_integer(e, id.ms - e->base.ms);
    pack_integer(e, id.sequence - e->base.sequence);
    if (!same)
        pack_integer(e, fields);
    for (; fields > 0 && e->error == 0; fields--) {
        struct slice name = take_string(e, &pairs);

        if (!same)
            pack_string(e, name);
        pack_string(e, take_string(e, &pairs));
    }
    pack_integer(e, e->elements - before);
}

void rdb_encoder_end_block(struct rdb_encoder *e)
{
    uint8_t header[8], end = LISTPACK_END;
    uint64_t size = LISTPACK_HEADER + buf_len(&e->listpack) + sizeof end;

    rdb_encoder_number(e, RDB_STREAM_RAW_ID);
    rdb_encoder_raw_id(e, e->base);
    rdb_encoder_number(e, size);
    store_le64(header, size | min_u64(e->elements, UINT16_MAX) << 32);
    check(e, buf_append(e->out, header, LISTPACK_HEADER));
    check(e, buf_append(e->out, buf_head(&e->listpack), buf_len(&e->listpack)));
    check(e, buf_append(e->out, &end, sizeof end));
    buf_free(&e->listpack);
    buf_free(&e->names);
    e->elements = 0;
}
