/* Encodes a stream for an RDB file. See stream_output.h. */
#include "tools/move/copy/stream_output.h"

#include "base/varint.h"
#include "core/linearizable/data/rdb_string.h"

/* Redis's defaults for the nodes of a stream. */
#define BLOCK_ENTRIES 100
#define BLOCK_BYTES   4096

#define LISTPACK_HEADER 6
#define LISTPACK_END    0xff

struct consumer {
    struct name_entry entry;
    int64_t idle_ms;
    struct buf pending; /* raw IDs */
};

/* Of an entry or a pending entry. */
static struct stream_id id_of(const struct reply *entry)
{
    struct stream_id id;

    return stream_id_parse(reply_at(entry, 0)->text, &id) ? id : STREAM_ID_MIN;
}

static void put_number(struct stream_output *s, uint64_t number)
{
    rdb_output_put_number(s->copy, &s->out, number);
}

static void put_id(struct stream_output *s, struct stream_id id)
{
    put_number(s, id.ms);
    put_number(s, id.sequence);
}

static void put_raw_id(struct stream_output *s, struct buf *to, struct stream_id id)
{
    rdb_output_put_le64(s->copy, to, __builtin_bswap64(id.ms));
    rdb_output_put_le64(s->copy, to, __builtin_bswap64(id.sequence));
}

static void put_time(struct stream_output *s, struct buf *to, int64_t idle_ms)
{
    int64_t now_ms = server_now_ms(&s->copy->source);

    rdb_output_put_le64(s->copy, to,
                        idle_ms < 0 || idle_ms > now_ms ? 0 : (uint64_t)(now_ms - idle_ms));
}

static void stage(struct stream_output *s, struct buf *bytes, uint64_t blocks)
{
    rdb_output_stage_bytes(s->copy->output, buf_slice(bytes), blocks);
    buf_clear(bytes);
}

/* Entries. */

static void pack(struct stream_output *s, struct slice encoding, struct slice data)
{
    enum answer as_redis_7 = s->copy->output->dialect->has_redis_7_trailers;
    uint8_t trailer[RDB_LISTPACK_TRAILER_MAX];
    size_t size = encoding.len + data.len;
    size_t len = rdb_listpack_trailer(size, as_redis_7 == ANSWER_YES, trailer);

    copy_append(s->copy, &s->listpack, encoding.data, encoding.len);
    copy_append(s->copy, &s->listpack, data.data, data.len);
    copy_append(s->copy, &s->listpack, trailer, len);
    s->elements++;
    if (as_redis_7 == ANSWER_UNKNOWN && len != rdb_listpack_trailer(size, true, trailer))
        s->ambiguous_len = data.len;
}

static void pack_integer(struct stream_output *s, uint64_t bits)
{
    bool is_short = bits + 0x8000 <= 0xffff;
    uint8_t bytes[9] = {bits < 0x80 ? (uint8_t)bits : is_short ? 0xf1 : 0xf4};

    store_le64(bytes + 1, bits);
    pack(s, slice_of(bytes, bits < 0x80 ? 1 : is_short ? 3 : 9), slice_str(""));
}

static void pack_string(struct stream_output *s, struct slice text)
{
    bool is_short = text.len < 0x40;
    uint8_t bytes[9] = {is_short ? (uint8_t)(0x80 | text.len) : 0xf0};

    store_le64(bytes + 1, text.len);
    pack(s, slice_of(bytes, is_short ? 1 : 5), text);
}

static void pack_entry(struct stream_output *s, const struct reply *entry,
                       const struct reply *first)
{
    const struct reply *words = reply_at(entry, 1), *header = reply_at(first, 1);
    struct stream_id id = id_of(entry), base = id_of(first);
    bool has_same_fields = words->span == header->span;
    uint64_t before = s->elements;

    for (uint32_t i = 1; has_same_fields && i < words->span; i += 2)
        has_same_fields = slice_equal(words[i].text, header[i].text);
    pack_integer(s, has_same_fields ? RDB_STREAM_SAME_FIELDS : 0);
    pack_integer(s, id.ms - base.ms);
    pack_integer(s, id.sequence - base.sequence);
    if (!has_same_fields)
        pack_integer(s, words->span / 2);
    for (uint32_t i = 1; i < words->span; i++) {
        if (!has_same_fields || i % 2 == 0)
            pack_string(s, words[i].text);
    }
    pack_integer(s, s->elements - before);
}

static void stage_block(struct stream_output *s, const struct reply *first, uint64_t count)
{
    const struct reply *words = reply_at(first, 1);
    uint8_t header[8];

    s->elements = 0;
    pack_integer(s, count);
    pack_integer(s, 0);
    pack_integer(s, words->span / 2);
    for (uint32_t i = 1; i < words->span; i += 2)
        pack_string(s, words[i].text);
    pack_integer(s, 0);
    for (const struct reply *at = first; count-- > 0; at = reply_next(at))
        pack_entry(s, at, first);
    copy_append(s->copy, &s->listpack, &(uint8_t){LISTPACK_END}, 1);
    uint64_t size = LISTPACK_HEADER + buf_len(&s->listpack);

    put_number(s, RDB_STREAM_RAW_ID);
    put_raw_id(s, &s->out, id_of(first));
    put_number(s, size);
    store_le64(header, size | min_u64(s->elements, UINT16_MAX) << 32);
    copy_append(s->copy, &s->out, header, LISTPACK_HEADER);
    stage(s, &s->out, 0);
    stage(s, &s->listpack, 1);
}

enum copy_result stream_output_entries(struct stream_output *s, const struct reply *page)
{
    for (const struct reply *at = page + 1; at < reply_next(page);) {
        const struct reply *first = at;
        uint64_t count = 0, bytes = 0;

        for (; at < reply_next(page) && count < BLOCK_ENTRIES && bytes < BLOCK_BYTES; count++) {
            for (const struct reply *end = reply_next(at); at < end; at++)
                bytes += at->text.len;
        }
        if (s->length == 0)
            s->first = id_of(first);
        s->length += count;
        stage_block(s, first, count);
    }
    if (s->ambiguous_len == 0)
        return COPY_OK;
    return copy_fail(s->copy, COPY_REJECTED,
                     "servers differ in how they encode a stream's value of exactly %zu bytes; "
                     "name yours with --for",
                     s->ambiguous_len);
}

void stream_output_counters(struct stream_output *s, struct stream_id last,
                            struct stream_id max_deleted, uint64_t added, size_t groups)
{
    put_number(s, s->length);
    put_id(s, last);
    put_id(s, s->first);
    put_id(s, max_deleted);
    put_number(s, max_u64(added, s->length));
    put_number(s, groups);
    stage(s, &s->out, 0);
}

/* Groups. */

void stream_output_consumers(struct stream_output *s, const struct reply *consumers)
{
    for (const struct reply *at = consumers + 1; at < reply_next(consumers); at = reply_next(at)) {
        struct consumer *consumer =
            name_table_add(s->copy, &s->consumers, reply_field(at, "name")->text);

        if (consumer != NULL)
            consumer->idle_ms = reply_field(at, "idle")->number;
    }
}

void stream_output_pending(struct stream_output *s, const struct reply *page)
{
    for (const struct reply *at = page + 1; at < reply_next(page); at = reply_next(at)) {
        struct consumer *consumer = name_table_add(s->copy, &s->consumers, reply_at(at, 1)->text);

        if (consumer == NULL)
            return;
        put_raw_id(s, &consumer->pending, id_of(at));
        put_raw_id(s, &s->pending, id_of(at));
        put_time(s, &s->pending, reply_at(at, 2)->number);
        rdb_output_put_number(s->copy, &s->pending, (uint64_t)reply_at(at, 3)->number);
        s->pending_count++;
    }
}

void stream_output_group(struct stream_output *s, struct slice name, struct stream_id last,
                         int64_t entries_read)
{
    rdb_output_put_string(s->copy, &s->out, name);
    put_id(s, last);
    put_number(s, (uint64_t)entries_read);
    put_number(s, s->pending_count);
    stage(s, &s->out, 0);
    stage(s, &s->pending, 0);
    s->pending_count = 0;
    put_number(s, s->consumers.map.count);
    for (struct consumer *at = NULL; (at = name_table_next(&s->consumers, at)) != NULL;) {
        rdb_output_put_string(s->copy, &s->out, at->entry.name);
        put_time(s, &s->out, at->idle_ms);
        put_number(s, buf_len(&at->pending) / RDB_STREAM_RAW_ID);
        stage(s, &s->out, 0);
        stage(s, &at->pending, 0);
        buf_free(&at->pending);
    }
    stage(s, &s->out, 0);
    name_table_clear(&s->consumers);
}

void stream_output_init(struct stream_output *s, struct copy *c)
{
    *s = (struct stream_output){.copy = c, .consumers.entry_bytes = sizeof(struct consumer)};
}

void stream_output_free(struct stream_output *s)
{
    ASSERT(s->consumers.map.count == 0);
    buf_free(&s->out);
    buf_free(&s->listpack);
    buf_free(&s->pending);
}
