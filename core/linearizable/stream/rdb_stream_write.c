/* Writes the DUMP payload of a stream. Pure. */
#include "core/linearizable/stream/rdb_stream.h"

#include "base/err.h"
#include "core/linearizable/data/rdb_string.h"
#include "core/linearizable/stream/rdb_encoder.h"
#include "core/linearizable/stream/stream_group.h"
#include "core/linearizable/stream/stream_row.h"

/* The RDB version of Redis 7.0. */
#define VERSION 10

/* Entries. */

static void write_block(struct rdb_encoder *e, struct stream *s, uint64_t from, uint64_t to)
{
    for (uint64_t rank = from; rank < to && stream_ok(s); rank++) {
        uint64_t strings;
        struct slice pairs;
        struct stream_id id = stream_read_entry(s, rank, &pairs);

        if (stream_row_take(s->txn, &pairs, &strings, 1))
            rdb_encoder_entry(e, to - from, id, strings / 2, pairs);
    }
    data_txn_hold(s->txn, buf_len(&e->listpack));
    rdb_encoder_end_block(e);
    if (e->error != 0)
        data_txn_fail(s->txn, e->error);
}

static void write_blocks(struct rdb_encoder *e, struct stream *s)
{
    uint64_t blocks = 0;

    for (uint64_t rank = 0; rank < stream_length(s) && stream_ok(s); blocks++)
        rank = stream_block_end(s, rank);
    rdb_encoder_number(e, blocks);
    stream_expect(s, 0, stream_length(s), false);
    for (uint64_t from = 0, to; from < stream_length(s) && stream_ok(s); from = to) {
        to = stream_block_end(s, from);
        write_block(e, s, from, to);
    }
}

/* Groups. */

/* Those of one consumer or, with NULL, of the whole group. */
static void write_pending(struct rdb_encoder *e, struct stream_group *group,
                          const struct stream_consumer *consumer)
{
    struct stream_pending pending;

    rdb_encoder_number(e, consumer != NULL ? consumer->pending : group->pending);
    for (bool more = stream_pending_seek(group, consumer, STREAM_ID_MIN, &pending); more;
         more = stream_pending_next(group, consumer, &pending)) {
        rdb_encoder_raw_id(e, pending.id);
        if (consumer == NULL) {
            rdb_encoder_time(e, pending.delivered_ms);
            rdb_encoder_number(e, pending.deliveries);
        }
    }
}

static void write_group(struct rdb_encoder *e, struct stream_group *group)
{
    struct item_batch names = {0};
    struct stream_consumer consumer;

    rdb_encoder_string(e, group->name);
    rdb_encoder_id(e, group->last_id);
    rdb_encoder_number(e, (uint64_t)group->entries_read);
    write_pending(e, group, NULL);
    stream_group_list_consumers(group, &names);
    rdb_encoder_number(e, names.len);
    for (size_t i = 0;
         i < names.len && stream_consumer_find(group, names.items[i].member, &consumer); i++) {
        rdb_encoder_string(e, consumer.name);
        rdb_encoder_time(e, consumer.seen_ms);
        write_pending(e, group, &consumer);
    }
    item_batch_free(&names);
}

void rdb_stream_write(struct buf *out, struct stream *s)
{
    struct rdb_encoder e = {.out = out, .as_redis_7 = true};
    struct item_batch names = {0};
    struct stream_group group;

    rdb_encoder_number(&e, RDB_STREAM_7_0); /* a number below 64 is that one byte */
    write_blocks(&e, s);
    rdb_encoder_number(&e, stream_length(s));
    rdb_encoder_id(&e, s->last_id);
    rdb_encoder_id(&e, stream_first_id(s));
    rdb_encoder_id(&e, s->max_deleted_id);
    rdb_encoder_number(&e, s->entries_added);
    stream_group_list(s, &names);
    rdb_encoder_number(&e, names.len);
    for (size_t i = 0; i < names.len && stream_group_find(s, names.items[i].member, &group); i++)
        write_group(&e, &group);
    if (e.error != 0 || rdb_write_footer(s->txn, out, VERSION) != 0)
        data_txn_fail(s->txn, -ERR_NOMEM);
    item_batch_free(&names);
}
