/* XREAD and XREADGROUP. Pure. */
#include "base/number.h"
#include "core/linearizable/stream/stream_group.h"

struct xread {
    struct data_call *call;
    bool in_group;            /* XREADGROUP */
    uint32_t group;           /* the argument with its name; the consumer's follows */
    uint32_t first_key, keys; /* the IDs follow the keys */
    bool blocks, no_ack;
    int64_t timeout_ms;
    uint64_t most;
    struct resp_out served; /* a name and an array for each of `served_count` streams */
    uint32_t served_count;
    uint32_t last_read; /* the last key argument that has counted as a hit or a miss */
};

static bool parse_timeout(struct xread *x, uint32_t i)
{
    struct data_call *call = x->call;

    x->blocks = true;
    if (!data_call_integer_in(call, i, INT64_MIN, INT64_MAX,
                              "ERR timeout is not an integer or out of range", &x->timeout_ms))
        return false;
    if (x->timeout_ms < 0)
        return data_call_error(call, "ERR timeout is negative");
    return x->timeout_ms <= INT64_MAX - (int64_t)call->txn->state.time_ms ||
           data_call_error(call, "ERR timeout is out of range");
}

static bool allow_group_option(struct xread *x, const char *option)
{
    if (!x->in_group)
        resp_errorf(x->call->reply,
                    "ERR The %s option is only supported by XREADGROUP. You called XREAD instead.",
                    option);
    return x->in_group;
}

static bool parse_streams(struct xread *x, uint32_t first_key)
{
    struct data_call *call = x->call;

    x->first_key = first_key;
    x->keys = (call->argc - first_key) / 2;
    if ((call->argc - first_key) % 2 == 1)
        return data_call_error(call, "ERR Unbalanced XREAD list of streams: for each stream key an "
                                     "ID or '$' must be specified.");
    return !x->in_group || x->group != 0 ||
           data_call_error(call, "ERR Missing GROUP option for XREADGROUP");
}

/* workers/table/command_keys.c must find the same STREAMS. */
static bool parse_options(struct xread *x)
{
    struct data_call *call = x->call;
    int64_t count = 0;
    bool ok = true;

    for (uint32_t i = 1; ok && i < call->argc; i++) {
        struct slice word = call->argv[i];
        uint32_t more = call->argc - i - 1;

        if (more > 0 && data_call_is(word, "streams")) {
            x->most = count > 0 ? (uint64_t)count : UINT64_MAX;
            return parse_streams(x, i + 1);
        }
        if (more > 0 && data_call_is(word, "block")) {
            ok = parse_timeout(x, ++i);
        } else if (more > 0 && data_call_is(word, "count")) {
            ok = data_call_integer(call, ++i, &count);
        } else if (more > 1 && data_call_is(word, "group")) {
            ok = allow_group_option(x, "GROUP");
            x->group = i + 1;
            i += 2;
        } else if (data_call_is(word, "noack")) {
            ok = x->no_ack = allow_group_option(x, "NOACK");
        } else {
            break;
        }
    }
    return ok && data_call_error(call, DATA_SYNTAX_ERROR);
}

/* One stream of the command, and the ID after which to read. */
struct source {
    struct stream stream;
    struct stream_group group;
    struct stream_id after; /* in a group, STREAM_ID_MAX stands for ">" */
};

static bool open_stream(struct xread *x, uint32_t key, struct source *source)
{
    struct data_call *call = x->call;
    bool woken = data_call_is_woken(call);

    if (!data_call_check_key(call, key))
        return false;
    data_key_lookup(call->txn, call->argv[key], &source->stream.key);
    /* A waiter has already announced its misses. */
    if (key > x->last_read && (!woken || source->stream.key.stored)) {
        x->last_read = key;
        data_key_note_read(call->txn, &source->stream.key);
    }
    /* While a client waits, its keys can change their type. XREAD then keeps waiting. */
    if (woken && source->stream.key.head.type != DATA_STREAM) {
        source->stream.key.stored = false;
        return !x->in_group || data_call_error(call, "UNBLOCKED the stream key no longer exists");
    }
    if (!data_call_check_type(call, &source->stream.key, DATA_STREAM) ||
        !stream_open_head(call->txn, &source->stream))
        return false;
    if (!x->in_group || stream_group_find(&source->stream, call->argv[x->group], &source->group))
        return true;
    if (woken)
        return data_call_error(
            call, "NOGROUP the consumer group this client was blocked on no longer exists");
    return stream_group_error(
        call, "NOGROUP No such key '%' or consumer group '%' in XREADGROUP with GROUP option",
        call->argv[key], call->argv[x->group]);
}

static bool is_relative(struct slice id)
{
    return data_call_is(id, "$") || data_call_is(id, "+");
}

/* "$" reads after the last ID. "+" reads the last entry, and is like "$" if there is none. */
static bool resolve_relative(struct xread *x, char sign, struct source *source)
{
    struct stream *s = &source->stream;

    if (x->in_group) {
        resp_errorf(
            x->call->reply,
            "ERR The %c ID is meaningless in the context of XREADGROUP: you want to read the "
            "history of this consumer by specifying a proper ID, or use the > ID to get new "
            "messages. The %c ID would just return an empty result set.",
            sign, sign);
        return false;
    }
    source->after = s->key.stored ? s->last_id : STREAM_ID_MIN;
    if (sign == '+' && s->key.stored && stream_length(s) > 0) {
        source->after = stream_id_at(s, stream_length(s) - 1);
        stream_id_decrement(&source->after);
    }
    return true;
}

static bool open_source(struct xread *x, uint32_t index, struct source *source)
{
    struct data_call *call = x->call;
    uint32_t id = x->first_key + x->keys + index;

    if (!open_stream(x, x->first_key + index, source))
        return false;
    if (is_relative(call->argv[id]))
        return resolve_relative(x, (char)call->argv[id].data[0], source);
    if (data_call_is(call->argv[id], ">")) {
        source->after = STREAM_ID_MAX;
        return x->in_group ||
               data_call_error(call, "ERR The > ID can be specified only when calling XREADGROUP "
                                     "using the GROUP <group> <consumer> option.");
    }
    return stream_id_argument(call, id, &source->after);
}

/* Start the part of the reply for one stream. An array of entries must follow. */
static struct resp_out *begin_stream(struct xread *x, const struct stream *s)
{
    if (x->served.protocol == 2)
        resp_array(&x->served, 2);
    resp_bulk(&x->served, s->key.name);
    x->served_count++;
    return &x->served;
}

/* The number of entries to reply after an ID. *rank is that of the first. */
static uint64_t count_after(struct xread *x, struct stream *s, struct stream_id id, uint64_t *rank)
{
    *rank = stream_count_through(s, id);
    return stream_length(s) - *rank < x->most ? stream_length(s) - *rank : x->most;
}

static void serve_entries(struct xread *x, struct source *source)
{
    uint64_t rank, count = count_after(x, &source->stream, source->after, &rank);

    if (count > 0)
        stream_reply_range(&source->stream, rank, count, false, begin_stream(x, &source->stream));
}

static void deliver_new(struct xread *x, struct stream_group *group)
{
    struct stream *s = group->stream;
    uint64_t rank, count = count_after(x, s, group->last_id, &rank);
    struct stream_consumer consumer;
    struct stream_pending pending;

    if (count == 0) {
        if (!data_call_is_woken(x->call))
            stream_consumer_note_attempt(group, x->call->argv[x->group + 1]);
        stream_group_save(group);
        return;
    }
    struct stream_id first_id = stream_first_id(s);
    stream_consumer_open(group, x->call->argv[x->group + 1], &consumer);
    resp_array(begin_stream(x, s), count);
    stream_expect(s, rank, count, false);
    for (uint64_t i = 0; i < count && stream_ok(s); i++) {
        struct stream_id id = stream_reply_entry(s, rank + i, &x->served);

        stream_group_advance(group, first_id, id);
        if (x->no_ack)
            continue;
        /* After XGROUP SETID, the entry may be pending already. */
        bool existed = stream_pending_find(group, id, &pending);
        pending.delivered_ms = s->txn->state.time_ms;
        pending.deliveries = 1;
        stream_pending_assign(group, &consumer, &pending, existed);
    }
    stream_consumer_save(group, &consumer);
    stream_group_save(group);
}

/* Deliver the consumer's pending entries again. One that has left the stream has no fields. */
static void deliver_history(struct xread *x, struct stream_group *group, struct stream_id after)
{
    struct slice name = x->call->argv[x->group + 1];
    struct stream_pending pending = {.id = after};
    struct stream_consumer consumer;
    struct resp_out entries;
    uint64_t count = 0, rank;

    resp_init(&entries);
    entries.protocol = x->served.protocol;
    /* As in Redis, the history does not make a consumer active. */
    stream_consumer_note_attempt(group, name);
    if (stream_consumer_find(group, name, &consumer))
        data_txn_expect(x->call->txn, min_u64(x->most, consumer.pending));
    struct stream_pending_loop loop = {
        .group = group, .consumer = &consumer, .at = &pending.id, .count = x->most};

    stream_pending_loop_begin(&loop);
    for (; count < x->most && stream_pending_next(group, &consumer, &pending); count++) {
        if (stream_find(group->stream, pending.id, &rank)) {
            stream_reply_entry(group->stream, rank, &entries);
            pending.delivered_ms = x->call->txn->state.time_ms;
            pending.deliveries++;
            stream_pending_assign(group, &consumer, &pending, true);
        } else {
            resp_array(&entries, 2);
            stream_id_reply(&entries, pending.id);
            resp_null_array(&entries);
        }
    }
    data_lookahead_end(x->call->txn, &loop.lookahead);
    stream_consumer_save(group, &consumer);
    stream_group_save(group);
    resp_array(begin_stream(x, group->stream), count);
    resp_take(&x->served, &entries);
}

/* The ID after which XREAD reads a stream. Only a relative ID needs the stream. */
static bool awaited_id(struct xread *x, uint32_t index, struct source *source)
{
    uint32_t id = x->first_key + x->keys + index;

    return is_relative(x->call->argv[id]) ? open_source(x, index, source)
                                          : stream_id_argument(x->call, id, &source->after);
}

/* Later executions must not resolve "$" or "+" again, or they would skip the entries that they wait for. */
static void wait_with_fixed_ids(struct xread *x)
{
    struct data_call *call = x->call;
    size_t argv_bytes = call->argc * sizeof *call->argv;
    uint8_t *memory = data_txn_scratch(call->txn, argv_bytes + (size_t)x->keys * STREAM_ID_SIZE);
    struct source source;

    if (memory == NULL)
        return;
    struct slice *argv = memcpy(memory, call->argv, argv_bytes);
    char(*texts)[STREAM_ID_SIZE] = (void *)(memory + argv_bytes);
    for (uint32_t i = 0; i < x->keys && awaited_id(x, i, &source); i++) {
        argv[x->first_key + x->keys + i] = stream_id_format(source.after, texts[i]);
        data_call_wait_condition(
            call, (struct hash128){.high = source.after.ms, .low = source.after.sequence});
    }
    if (!data_call_is_woken(call))
        data_call_wait_as(call, argv);
}

/* What one consumer does not find, no other consumer of its group would. */
static void wait_in_group(struct xread *x)
{
    struct data_call *call = x->call;
    struct slice name = call->argv[x->group];
    struct hash128 group = hash128_seed(name.data, name.len, call->txn->state.seed);

    data_call_wait_needs_keys(call);
    for (uint32_t i = 0; i < x->keys; i++)
        data_call_wait_condition(call, group);
    call->txn->wait->blocks_queue = true;
}

static void wait_for_entries(struct xread *x)
{
    data_call_wait(x->call, DATA_STREAM, x->first_key, x->keys, x->timeout_ms);
    if (x->call->txn->wait != NULL)
        (x->in_group ? wait_in_group : wait_with_fixed_ids)(x);
}

static bool serve_stream(struct xread *x, uint32_t index, struct source *source)
{
    if (!open_source(x, index, source))
        return false;
    if (!source->stream.key.stored)
        return true;
    if (!x->in_group)
        serve_entries(x, source);
    else if (stream_id_compare(source->after, STREAM_ID_MAX) == 0)
        deliver_new(x, &source->group);
    else
        deliver_history(x, &source->group, source->after);
    return true;
}

static void probe_stream(struct data_txn *dry, const void *context, uint64_t index)
{
    struct xread x = *(const struct xread *)context;
    struct data_call call = {dry, x.call->command, x.call->argc, x.call->argv, &x.served};
    struct source source;

    x.call = &call;
    resp_init(&x.served);
    serve_stream(&x, (uint32_t)index, &source);
    resp_free(&x.served);
}

static void read_streams(struct data_call *call, bool in_group)
{
    struct xread x = {.call = call, .in_group = in_group};
    struct source source;

    if (!parse_options(&x))
        return;
    if (call->txn->wait != NULL && call->txn->wait->describes) {
        resp_null_array(call->reply);
        wait_for_entries(&x);
        return;
    }
    struct data_loop loop = {.end = x.keys, .dry_run = probe_stream, .context = &x};
    bool ok = true;

    resp_init(&x.served);
    x.served.protocol = call->reply->protocol;
    data_loop_begin(call->txn, &loop);
    /* An error in any stream must come before the first delivery. */
    for (; ok && x.keys > 1 && loop.at < x.keys; loop.at++)
        ok = open_source(&x, (uint32_t)loop.at, &source);
    for (loop.at = 0; ok && loop.at < x.keys; loop.at++)
        ok = serve_stream(&x, (uint32_t)loop.at, &source);
    data_lookahead_end(call->txn, &loop.lookahead);
    if (!ok) {
        resp_free(&x.served);
        return;
    }
    if (x.served_count == 0)
        resp_null_array(call->reply);
    else if (call->reply->protocol == 2)
        resp_array(call->reply, x.served_count);
    else
        resp_map(call->reply, x.served_count);
    resp_take(call->reply, &x.served);
    if (x.served_count == 0 && x.blocks)
        wait_for_entries(&x);
}

void data_cmd_xread(struct data_call *call)
{
    read_streams(call, false);
}

void data_cmd_xreadgroup(struct data_call *call)
{
    read_streams(call, true);
}
