/* XINFO. Pure. */
#include "base/err.h"
#include "core/linearizable/stream/stream_group.h"

/* Without COUNT, FULL lists this many entries, and as many pending entries per group and consumer. */
#define DEFAULT_FULL_COUNT 10

static void reply_number(struct resp_out *reply, const char *name, uint64_t number)
{
    resp_text(reply, name);
    resp_integer(reply, (int64_t)number);
}

static void reply_id(struct resp_out *reply, const char *name, struct stream_id id)
{
    resp_text(reply, name);
    stream_id_reply(reply, id);
}

static void reply_name(struct resp_out *reply, size_t pairs, struct slice name)
{
    resp_map(reply, pairs);
    resp_text(reply, "name");
    resp_bulk(reply, name);
}

static void reply_if_known(struct resp_out *reply, const char *name, bool known, int64_t number)
{
    resp_text(reply, name);
    if (known)
        resp_integer(reply, number);
    else
        resp_null(reply);
}

static void reply_progress(struct resp_out *reply, struct stream_group *group)
{
    int64_t lag;
    bool has_lag = stream_group_lag(group, &lag);

    reply_id(reply, "last-delivered-id", group->last_id);
    reply_if_known(reply, "entries-read", group->entries_read != STREAM_READ_UNKNOWN,
                   group->entries_read);
    reply_if_known(reply, "lag", has_lag, lag);
}

/* The pending entries of a consumer or, with NULL, of the group. */
static void reply_pending(struct resp_out *reply, struct stream_group *group,
                          const struct stream_consumer *consumer, uint64_t most)
{
    uint64_t count = consumer != NULL ? consumer->pending : group->pending;
    struct stream_pending pending;

    reply_number(reply, "pel-count", count);
    count = count < most ? count : most;
    data_txn_expect(group->stream->txn, count);
    resp_text(reply, "pending");
    resp_array(reply, count);
    for (uint64_t i = 0; i < count; i++) {
        if (i == 0 ? !stream_pending_seek(group, consumer, STREAM_ID_MIN, &pending)
                   : !stream_pending_next(group, consumer, &pending)) {
            data_txn_fail(group->stream->txn, -ERR_CORRUPT);
            return;
        }
        resp_array(reply, consumer != NULL ? 3 : 4);
        stream_id_reply(reply, pending.id);
        if (consumer == NULL)
            resp_bulk(reply, stream_pending_owner(group, &pending));
        resp_integer(reply, (int64_t)pending.delivered_ms);
        resp_integer(reply, (int64_t)pending.deliveries);
    }
}

/* `full` is the COUNT of XINFO STREAM FULL, and 0 for the short forms. */
static void reply_consumers(struct resp_out *reply, struct stream_group *group, uint64_t full)
{
    struct stream_consumer consumer;
    struct item_batch names = {0};

    stream_group_list_consumers(group, &names);
    resp_array(reply, names.len);
    for (size_t i = 0; i < names.len && stream_ok(group->stream); i++) {
        if (!stream_consumer_find(group, names.items[i].member, &consumer))
            data_txn_fail(group->stream->txn, -ERR_CORRUPT);
        uint64_t active_ms = stream_consumer_active_ms(group, &consumer);

        reply_name(reply, full > 0 ? 5 : 4, consumer.name);
        if (full > 0) {
            reply_number(reply, "seen-time", consumer.seen_ms);
            resp_text(reply, "active-time");
            resp_integer(reply, active_ms != 0 ? (int64_t)active_ms : -1);
            reply_pending(reply, group, &consumer, full);
        } else {
            reply_number(reply, "pending", consumer.pending);
            reply_number(reply, "idle", (uint64_t)stream_idle_ms(group, consumer.seen_ms));
            resp_text(reply, "inactive");
            resp_integer(reply, active_ms != 0 ? stream_idle_ms(group, active_ms) : -1);
        }
    }
    item_batch_free(&names);
}

static void reply_groups(struct resp_out *reply, struct stream *s, uint64_t full)
{
    struct item_batch names = {0};
    struct stream_group group;

    stream_group_list(s, &names);
    resp_array(reply, names.len);
    for (size_t i = 0; i < names.len && stream_ok(s); i++) {
        if (!stream_group_find(s, names.items[i].member, &group))
            data_txn_fail(s->txn, -ERR_CORRUPT);
        reply_name(reply, full > 0 ? 7 : 6, group.name);
        if (full == 0) {
            reply_number(reply, "consumers", group.consumers);
            reply_number(reply, "pending", group.pending);
        }
        reply_progress(reply, &group);
        if (full > 0) {
            reply_pending(reply, &group, NULL, full);
            resp_text(reply, "consumers");
            reply_consumers(reply, &group, full);
        }
    }
    item_batch_free(&names);
}

static void reply_edge(struct resp_out *reply, struct stream *s, const char *name, uint64_t rank)
{
    resp_text(reply, name);
    if (stream_length(s) > 0)
        stream_reply_entry(s, rank, reply);
    else
        resp_null(reply);
}

static void reply_stream(struct resp_out *reply, struct stream *s, uint64_t full)
{
    uint64_t length = stream_length(s), blocks = stream_blocks(s);

    resp_map(reply, full > 0 ? 9 : 10);
    reply_number(reply, "length", length);
    /* There is no radix tree, but client libraries require these two fields. */
    reply_number(reply, "radix-tree-keys", blocks);
    reply_number(reply, "radix-tree-nodes", blocks + 1);
    reply_id(reply, "last-generated-id", s->last_id);
    reply_id(reply, "max-deleted-entry-id", s->max_deleted_id);
    reply_number(reply, "entries-added", s->entries_added);
    reply_id(reply, "recorded-first-entry-id", stream_first_id(s));
    if (full > 0) {
        resp_text(reply, "entries");
        stream_reply_range(s, 0, length < full ? length : full, false, reply);
        resp_text(reply, "groups");
        reply_groups(reply, s, full);
    } else {
        reply_number(reply, "groups", s->groups);
        reply_edge(reply, s, "first-entry", 0);
        reply_edge(reply, s, "last-entry", length - 1);
    }
}

/* Parse "[FULL [COUNT n]]". */
static bool parse_full(struct data_call *call, uint64_t *full)
{
    int64_t count = -1;

    if (call->argc == 3)
        return true;
    if (!data_call_is(call->argv[3], "full") ||
        (call->argc != 4 && (call->argc != 6 || !data_call_is(call->argv[4], "count"))))
        return stream_subcommand_error(call, "XINFO");
    if (call->argc == 6 && !data_call_integer(call, 5, &count))
        return false;
    *full = count < 0 ? DEFAULT_FULL_COUNT : count == 0 ? UINT64_MAX : (uint64_t)count;
    return true;
}

void data_cmd_xinfo(struct data_call *call)
{
    struct slice subcommand = call->argv[1];
    struct stream_group group;
    struct stream s;
    uint64_t full = 0;

    if (!stream_open(call, 2, &s))
        return;
    if (!s.key.stored) {
        data_call_error(call, "ERR no such key");
    } else if (data_call_is(subcommand, "stream")) {
        if (parse_full(call, &full))
            reply_stream(call->reply, &s, full);
    } else if (data_call_is(subcommand, "groups") && call->argc == 3) {
        reply_groups(call->reply, &s, 0);
    } else if (data_call_is(subcommand, "consumers") && call->argc == 4) {
        if (stream_group_require(call, 3, &s, &group))
            reply_consumers(call->reply, &group, 0);
    } else {
        stream_subcommand_error(call, "XINFO");
    }
}
