/* Commands on the pending entries of a consumer group: XACK, XPENDING, XCLAIM and XAUTOCLAIM. Pure. */
#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/stream/stream_group.h"

/* XAUTOCLAIM examines up to this many pending entries for each one that it may claim. */
#define ATTEMPTS_PER_CLAIM 10

#define DEFAULT_AUTOCLAIM_COUNT 100

static bool open_group(struct data_call *call, struct stream *s, struct stream_group *group)
{
    if (!stream_open(call, 1, s))
        return false;
    data_call_note_read(call, &s->key);
    return stream_group_find(s, call->argv[2], group) ||
           stream_group_error(call, "NOGROUP No such key '%' or consumer group '%'", call->argv[1],
                              call->argv[2]);
}

void data_cmd_xack(struct data_call *call)
{
    struct stream_pending pending;
    struct stream_group group;
    struct stream_id id;
    struct stream s;
    int64_t acknowledged = 0;

    if (!stream_open(call, 1, &s))
        return;
    data_call_note_read(call, &s.key);
    bool exists = stream_group_find(&s, call->argv[2], &group);
    for (uint32_t i = 3; exists && i < call->argc && data_txn_pause(call->txn); i++) {
        if (!stream_id_argument(call, i, &id))
            return;
    }
    DATA_FOR_ELEMENTS (i, call, 3, 1) {
        if (exists && stream_id_parse(call->argv[i], &id) &&
            stream_pending_find(&group, id, &pending)) {
            stream_pending_delete(&group, NULL, &pending);
            acknowledged++;
        }
    }
    stream_group_save(&group);
    resp_integer(call->reply, acknowledged);
}

/* An array whose length is known only after its elements. */
struct listing {
    struct data_txn *txn;
    struct resp_out elements;
    uint64_t count;
    size_t held; /* bytes of `elements` that count toward request_memory */
};

static void listing_init(struct listing *listing, const struct data_call *call)
{
    resp_init(&listing->elements);
    listing->elements.protocol = call->reply->protocol;
    listing->txn = call->txn;
    listing->count = listing->held = 0;
}

/* Where the next element goes. */
static struct resp_out *listing_add(struct listing *listing)
{
    data_txn_hold(listing->txn, resp_len(&listing->elements) - listing->held);
    listing->held = resp_len(&listing->elements);
    listing->count++;
    return &listing->elements;
}

static void listing_reply(struct listing *listing, struct resp_out *reply)
{
    resp_array(reply, listing->count);
    resp_take(reply, &listing->elements);
}

/* XPENDING. */

static void reply_counts_by_consumer(struct data_call *call, struct stream_group *group)
{
    char text[NUMBER_INT64_SIZE];
    struct stream_consumer consumer;
    struct item_batch names = {0};
    struct listing listing;

    listing_init(&listing, call);
    stream_group_list_consumers(group, &names);
    for (size_t i = 0; i < names.len; i++) {
        if (!stream_consumer_find(group, names.items[i].member, &consumer) || consumer.pending == 0)
            continue;
        struct resp_out *out = listing_add(&listing);
        resp_array(out, 2);
        resp_bulk(out, consumer.name);
        resp_bulk(out, number_format_int64((int64_t)consumer.pending, text));
    }
    listing_reply(&listing, call->reply);
    item_batch_free(&names);
}

static void reply_summary(struct data_call *call, struct stream_group *group)
{
    struct stream_pending first;

    resp_array(call->reply, 4);
    resp_integer(call->reply, (int64_t)group->pending);
    if (group->pending == 0) {
        resp_null(call->reply);
        resp_null(call->reply);
        resp_null_array(call->reply);
    } else if (stream_pending_seek(group, NULL, STREAM_ID_MIN, &first)) {
        stream_id_reply(call->reply, first.id);
        stream_id_reply(call->reply, stream_pending_last(group, first.id));
        reply_counts_by_consumer(call, group);
    } else {
        data_txn_fail(call->txn, -ERR_CORRUPT);
    }
}

struct xpending {
    int64_t min_idle_ms, count;
    struct stream_id start, end;
    const struct slice *consumer; /* NULL: any */
};

static bool parse_xpending(struct data_call *call, struct xpending *query)
{
    uint32_t i = 3;

    if (call->argc < 6 || call->argc > 9)
        return data_call_error(call, DATA_SYNTAX_ERROR);
    if (data_call_is(call->argv[3], "idle")) {
        if (!data_call_integer(call, 4, &query->min_idle_ms))
            return false;
        if (call->argc < 8)
            return data_call_error(call, DATA_SYNTAX_ERROR);
        i = 5;
    }
    query->consumer = i + 3 < call->argc ? &call->argv[i + 3] : NULL;
    return data_call_integer(call, i + 2, &query->count) &&
           stream_id_bound(call, i, false, &query->start) &&
           stream_id_bound(call, i + 1, true, &query->end);
}

static void reply_details(struct data_call *call, struct stream_group *group,
                          const struct xpending *query)
{
    struct stream_consumer named, *consumer = query->consumer != NULL ? &named : NULL;
    struct stream_pending pending;
    struct listing listing;
    bool more = (consumer == NULL || stream_consumer_find(group, *query->consumer, consumer)) &&
                stream_pending_seek(group, consumer, query->start, &pending);

    if (more && query->count > 0)
        data_txn_expect(call->txn, min_u64((uint64_t)query->count,
                                           consumer != NULL ? consumer->pending : group->pending));
    listing_init(&listing, call);
    for (; more && (int64_t)listing.count < query->count &&
           stream_id_compare(pending.id, query->end) <= 0;
         more = stream_pending_next(group, consumer, &pending)) {
        int64_t idle_ms = stream_idle_ms(group, pending.delivered_ms);

        if (idle_ms < query->min_idle_ms)
            continue;
        struct resp_out *out = listing_add(&listing);
        resp_array(out, 4);
        stream_id_reply(out, pending.id);
        resp_bulk(out, consumer != NULL ? consumer->name : stream_pending_owner(group, &pending));
        resp_integer(out, idle_ms);
        resp_integer(out, (int64_t)pending.deliveries);
    }
    listing_reply(&listing, call->reply);
}

void data_cmd_xpending(struct data_call *call)
{
    struct xpending query = {0};
    struct stream_group group;
    struct stream s;

    if ((call->argc > 3 && !parse_xpending(call, &query)) || !open_group(call, &s, &group))
        return;
    if (call->argc == 3)
        reply_summary(call, &group);
    else
        reply_details(call, &group, &query);
}

/* XCLAIM and XAUTOCLAIM. */

struct claim {
    struct data_call *call;
    struct stream_group group;
    struct stream_consumer consumer; /* opened by the first claim */
    struct listing claimed;
    int64_t min_idle_ms, delivered_ms;
    int64_t deliveries; /* negative: count this delivery */
    bool force, just_id;
};

static bool parse_number(struct data_call *call, uint32_t i, const char *error, int64_t *value)
{
    return data_call_integer_in(call, i, INT64_MIN, INT64_MAX, error, value);
}

static void claim_entry(struct claim *c, struct stream_pending *pending, bool existed,
                        uint64_t rank)
{
    if (existed && stream_idle_ms(&c->group, pending->delivered_ms) < c->min_idle_ms)
        return;
    if (c->claimed.count == 0)
        stream_consumer_open(&c->group, c->call->argv[3], &c->consumer);
    pending->delivered_ms = (uint64_t)c->delivered_ms;
    pending->deliveries = c->deliveries >= 0 ? (uint64_t)c->deliveries
                                             : (existed ? pending->deliveries : 1) + !c->just_id;
    stream_pending_assign(&c->group, &c->consumer, pending, existed);
    if (c->just_id)
        stream_id_reply(listing_add(&c->claimed), pending->id);
    else
        stream_reply_entry(c->group.stream, rank, listing_add(&c->claimed));
}

/* Remove a pending entry that is no longer in the stream. */
static void drop_entry(struct claim *c, const struct stream_pending *pending)
{
    stream_pending_delete(&c->group, c->claimed.count > 0 ? &c->consumer : NULL, pending);
}

static void finish_claim(struct claim *c)
{
    if (c->claimed.count > 0)
        stream_consumer_save(&c->group, &c->consumer);
    else
        stream_consumer_note_attempt(&c->group, c->call->argv[3]);
    stream_group_save(&c->group);
    listing_reply(&c->claimed, c->call->reply);
}

static bool parse_xclaim_options(struct claim *c, uint32_t i, struct stream_id *last_id)
{
    struct data_call *call = c->call;
    int64_t now_ms = (int64_t)call->txn->state.time_ms, idle_ms = 0;
    bool ok = true;

    for (c->delivered_ms = now_ms; ok && i < call->argc; i++) {
        struct slice word = call->argv[i];
        bool more = i + 1 < call->argc;

        if (data_call_is(word, "force")) {
            c->force = true;
        } else if (data_call_is(word, "justid")) {
            c->just_id = true;
        } else if (more && data_call_is(word, "idle")) {
            ok = parse_number(call, ++i, "ERR Invalid IDLE option argument for XCLAIM", &idle_ms);
            c->delivered_ms = idle_ms > 0 ? now_ms - idle_ms : now_ms;
        } else if (more && data_call_is(word, "time")) {
            ok = parse_number(call, ++i, "ERR Invalid TIME option argument for XCLAIM",
                              &c->delivered_ms);
        } else if (more && data_call_is(word, "retrycount")) {
            ok = parse_number(call, ++i, "ERR Invalid RETRYCOUNT option argument for XCLAIM",
                              &c->deliveries);
        } else if (more && data_call_is(word, "lastid")) {
            ok = stream_id_argument(call, ++i, last_id);
        } else {
            ok = stream_group_error(call, "ERR Unrecognized XCLAIM option '%%'", word,
                                    slice_str(""));
        }
    }
    if (c->delivered_ms < 0 || c->delivered_ms > now_ms)
        c->delivered_ms = now_ms;
    return ok;
}

void data_cmd_xclaim(struct data_call *call)
{
    struct claim c = {.call = call, .deliveries = -1};
    struct stream_id id, last_id = STREAM_ID_MIN;
    struct stream_pending pending;
    struct stream s;
    uint32_t end = 5;
    uint64_t rank;

    while (end < call->argc && stream_id_parse(call->argv[end], &id))
        end++;
    if (!open_group(call, &s, &c.group) ||
        !parse_number(call, 4, "ERR Invalid min-idle-time argument for XCLAIM", &c.min_idle_ms) ||
        !parse_xclaim_options(&c, end, &last_id))
        return;
    if (stream_id_compare(last_id, c.group.last_id) > 0) {
        c.group.last_id = last_id;
        c.group.changed = true;
    }
    listing_init(&c.claimed, call);
    DATA_FOR_ELEMENTS (i, call, 5, 1) {
        if (!stream_id_parse(call->argv[i], &id))
            break;
        bool is_pending = stream_pending_find(&c.group, id, &pending);

        if ((is_pending || c.force) && stream_find(&s, id, &rank))
            claim_entry(&c, &pending, is_pending, rank);
        else if (is_pending)
            drop_entry(&c, &pending);
    }
    finish_claim(&c);
}

static bool parse_xautoclaim(struct claim *c, struct stream_id *start, int64_t *count)
{
    struct data_call *call = c->call;
    bool ok = parse_number(call, 4, "ERR Invalid min-idle-time argument for XAUTOCLAIM",
                           &c->min_idle_ms) &&
              stream_id_bound(call, 5, false, start);

    for (uint32_t i = 6; ok && i < call->argc; i++) {
        if (i + 1 < call->argc && data_call_is(call->argv[i], "count"))
            ok = data_call_integer_in(call, ++i, 1, INT64_MAX / (int64_t)sizeof(struct stream_id),
                                      "ERR COUNT must be > 0", count);
        else if (data_call_is(call->argv[i], "justid"))
            c->just_id = true;
        else
            ok = data_call_error(call, DATA_SYNTAX_ERROR);
    }
    return ok;
}

void data_cmd_xautoclaim(struct data_call *call)
{
    struct claim c = {
        .call = call, .delivered_ms = (int64_t)call->txn->state.time_ms, .deliveries = -1};
    int64_t count = DEFAULT_AUTOCLAIM_COUNT;
    struct stream_pending pending;
    struct listing dropped;
    struct stream_id start;
    struct stream s;
    uint64_t rank;

    if (!parse_xautoclaim(&c, &start, &count) || !open_group(call, &s, &c.group))
        return;
    data_txn_expect(call->txn, min_u64((uint64_t)count, c.group.pending));
    listing_init(&c.claimed, call);
    listing_init(&dropped, call);
    bool more = stream_pending_seek(&c.group, NULL, start, &pending);
    struct stream_pending_loop loop = {.group = &c.group,
                                       .at = &pending.id,
                                       .count = (uint64_t)count,
                                       .min_idle_ms = c.just_id ? INT64_MAX : c.min_idle_ms};

    stream_pending_loop_begin(&loop);
    for (int64_t attempts = count * ATTEMPTS_PER_CLAIM;
         more && attempts > 0 && c.claimed.count + dropped.count < (uint64_t)count; attempts--) {
        if (stream_find(&s, pending.id, &rank)) {
            claim_entry(&c, &pending, true, rank);
        } else {
            drop_entry(&c, &pending);
            stream_id_reply(listing_add(&dropped), pending.id);
        }
        more = stream_pending_next(&c.group, NULL, &pending);
    }
    data_lookahead_end(call->txn, &loop.lookahead);
    resp_array(call->reply, 3);
    stream_id_reply(call->reply, more ? pending.id : STREAM_ID_MIN);
    finish_claim(&c);
    listing_reply(&dropped, call->reply);
}
