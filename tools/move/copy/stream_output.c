/* Encodes a stream for an RDB file. See stream_output.h. */
#include "tools/move/copy/stream_output.h"

#include "base/err.h"

/* Redis's defaults for the nodes of a stream. */
#define BLOCK_ENTRIES 100
#define BLOCK_BYTES   4096

struct consumer {
    struct name_entry entry;
    int64_t idle_ms;
    struct buf pending; /* raw IDs */
};

static void put_time(struct stream_output *s, int64_t idle_ms)
{
    int64_t now_ms = server_now_ms(&s->copy->source);

    rdb_encoder_time(&s->encoder,
                     idle_ms < 0 || idle_ms > now_ms ? 0 : (uint64_t)(now_ms - idle_ms));
}

static void stage(struct stream_output *s, struct buf *bytes, uint64_t blocks)
{
    if (s->encoder.error != 0)
        copy_fail(s->copy, COPY_STOP, "%s", err_text(s->encoder.error));
    rdb_output_stage_bytes(s->copy->output, buf_slice(bytes), blocks);
    buf_clear(bytes);
}

/* Entries. */

static void stage_block(struct stream_output *s, const struct reply *first, uint64_t count)
{
    const struct reply *at = first;

    for (uint64_t done = 0; done < count; done++, at = reply_next(at)) {
        const struct reply *words = reply_at(at, 1);

        for (uint32_t i = 1; i < words->span; i++)
            copy_append_name(s->copy, &s->pairs, words[i].text);
        rdb_encoder_entry(&s->encoder, count, copy_stream_id(reply_at(at, 0)), words->span / 2,
                          buf_slice(&s->pairs));
        buf_clear(&s->pairs);
    }
    rdb_encoder_end_block(&s->encoder);
    stage(s, &s->out, 1);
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
            s->first = copy_stream_id(reply_at(first, 0));
        s->length += count;
        stage_block(s, first, count);
    }
    if (s->encoder.ambiguous_len == 0 ||
        s->copy->output->dialect->has_redis_7_trailers != ANSWER_UNKNOWN)
        return COPY_OK;
    return copy_fail(s->copy, COPY_REJECTED,
                     "servers differ in how they encode a stream's value of exactly %zu bytes; "
                     "name yours with --for",
                     s->encoder.ambiguous_len);
}

void stream_output_counters(struct stream_output *s, struct stream_id last,
                            struct stream_id max_deleted, uint64_t added, size_t groups)
{
    rdb_encoder_number(&s->encoder, s->length);
    rdb_encoder_id(&s->encoder, last);
    rdb_encoder_id(&s->encoder, s->first);
    rdb_encoder_id(&s->encoder, max_deleted);
    rdb_encoder_number(&s->encoder, max_u64(added, s->length));
    rdb_encoder_number(&s->encoder, groups);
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
        s->encoder.out = &consumer->pending;
        rdb_encoder_raw_id(&s->encoder, copy_stream_id(reply_at(at, 0)));
        s->encoder.out = &s->pending;
        rdb_encoder_raw_id(&s->encoder, copy_stream_id(reply_at(at, 0)));
        put_time(s, reply_at(at, 2)->number);
        rdb_encoder_number(&s->encoder, (uint64_t)reply_at(at, 3)->number);
        s->encoder.out = &s->out;
        s->pending_count++;
    }
}

void stream_output_group(struct stream_output *s, struct slice name, struct stream_id last,
                         int64_t entries_read)
{
    rdb_encoder_string(&s->encoder, name);
    rdb_encoder_id(&s->encoder, last);
    rdb_encoder_number(&s->encoder, (uint64_t)entries_read);
    rdb_encoder_number(&s->encoder, s->pending_count);
    stage(s, &s->out, 0);
    stage(s, &s->pending, 0);
    s->pending_count = 0;
    rdb_encoder_number(&s->encoder, s->consumers.map.count);
    for (struct consumer *at = NULL; (at = name_table_next(&s->consumers, at)) != NULL;) {
        rdb_encoder_string(&s->encoder, at->entry.name);
        put_time(s, at->idle_ms);
        rdb_encoder_number(&s->encoder, buf_len(&at->pending) / RDB_STREAM_RAW_ID);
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
    s->encoder.out = &s->out;
    s->encoder.as_redis_7 = c->output->dialect->has_redis_7_trailers == ANSWER_YES;
}

void stream_output_free(struct stream_output *s)
{
    ASSERT(s->consumers.map.count == 0);
    buf_free(&s->out);
    buf_free(&s->pairs);
    buf_free(&s->pending);
}
