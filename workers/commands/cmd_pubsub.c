/* The publish/subscribe commands, and the broker's calls to the connections. Runs in workers. */
#include "workers/commands/cmd.h"

#include "base/err.h"
#include "base/rand.h"
#include "workers/client/conn_impl.h"
#include "workers/services/sentinel.h"

#define NOT_JOINED "CLUSTERDOWN this node has not joined a cluster yet"

/* The bytes of a push besides its strings, at most. */
#define PUSH_FRAMING 96

static void begin_push(struct resp_out *out, size_t count)
{
    if (out->protocol == 3)
        resp_raw(out, (char[]){'>', (char)('0' + count), '\r', '\n'}, 4);
    else
        resp_array(out, count);
}

/* The broker's callbacks. */

static bool find_master(void *context, uint16_t slot, uint16_t *member, uint16_t *worker)
{
    const struct engine *e = ((const struct clients *)context)->engine;

    if (!route_has_shards(e))
        return false;
    route_shard(e, data_row_shard_of_slot(slot, engine_shard_bits(e, 0)), member, worker);
    return true;
}

static bool is_in_audience(const struct conn *conn, const struct pubsub_message *m)
{
    if (m->audience == PUBSUB_EVERYONE || !conn_is_cluster_client(conn))
        return true;
    uint32_t shard = data_row_shard_of_slot(m->slot, engine_shard_bits(conn->clients->engine, 0));

    return (m->audience == PUBSUB_IF_MASTER && listing_is_master(conn, shard)) ||
           (m->audience == PUBSUB_IF_FORMER_MASTER && listing_was_master(conn, shard));
}

static void deliver(struct pubsub_subscriber *s, const struct pubsub_message *m)
{
    static const char *const words[PUBSUB_KINDS] = {"message", "pmessage", "smessage"};
    struct conn *conn = conn_of_subscriber(s);

    if (!is_in_audience(conn, m))
        return;
    struct resp_out *out =
        conn_begin_push(conn, m->pattern.len + m->channel.len + m->body.len + PUSH_FRAMING);

    if (out == NULL)
        return;
    begin_push(out, m->kind == PUBSUB_PATTERN ? 4 : 3);
    resp_text(out, words[m->kind]);
    if (m->kind == PUBSUB_PATTERN)
        resp_bulk(out, m->pattern);
    resp_bulk(out, m->channel);
    resp_bulk(out, m->body);
    conn_end_push(conn);
}

static void disconnect(struct pubsub_subscriber *s)
{
    struct conn *conn = conn_of_subscriber(s);
    struct clients *c = conn->clients;

    if (conn->doomed || sentinel_is_only_source(conn))
        return;
    c->stats.subscribers_dropped++;
    log_limited(&c->subscriber_log, LOG_WARN,
                "disconnecting subscriber %llu (%s): it may have missed messages, because a leader "
                "or a link to "
                "another worker failed, or one of its patterns takes too long to match",
                (unsigned long long)conn->id, conn->peer);
    conn_doom(conn);
}

static void confirm(void *context, uint64_t token)
{
    clients_reply(context, token, &(struct coord_reply){0});
}

struct pubsub *cmd_pubsub_open(struct clients *c)
{
    return pubsub_new(&(struct pubsub_clients){c, deliver, disconnect, confirm, find_master},
                      rand_id());
}

bool cmd_pubsub_is_allowed(const struct conn *conn)
{
    struct slice name;

    for (int kind = 0; kind < PUBSUB_KINDS; kind++)
        for (const struct pubsub_subscription *at = NULL;
             (at = pubsub_next(&conn->subscriber, kind, at, &name)) != NULL;)
            if (!acl_check_channel(conn->user, name, kind == PUBSUB_PATTERN))
                return false;
    return true;
}

/* Subscribing. The subscriptions change at once, and the confirmations wait in p->parts until the other
 * workers know. New messages queue behind them. */

static void answer_confirmations(struct pending *p, uint32_t part, const struct coord_reply *answer,
                                 struct resp_out *out)
{
    (void)part;
    (void)answer;
    resp_move(out, &p->parts);
    conn_hold(p->conn, p);
}

static struct pending *owe_confirmations(struct call *call)
{
    struct pending *p = pending_take(&call->clients->pending);

    p->answer = answer_confirmations;
    p->parts.protocol = call->conn->out.protocol;
    command_begun(call, p);
    conn_owe(call->conn, p);
    conn_ask(call->conn, p);
    p->silent = false; /* as in Redis, CLIENT REPLY does not silence pushes */
    return p;
}

static enum call_result await_workers(struct call *call, struct pending *p)
{
    conn_hold(call->conn, p);
    conn_note_work(call->clients, resp_len(&p->parts));
    pubsub_await(conn_broker(call->conn), pending_request(&call->clients->pending, p, 0));
    return CALL_DONE;
}

/* A confirmation is the command's name, the channel or null, and then the count. */
static void begin_confirmation(const struct call *call, const struct slice *name,
                               struct resp_out *out)
{
    resp_seal_if_large(out);
    begin_push(out, 3);
    resp_text(out, call->command->name);
    if (name != NULL)
        resp_bulk(out, *name);
    else
        resp_null(out);
}

static void end_confirmation(const struct call *call, enum pubsub_kind kind, struct resp_out *out)
{
    const struct pubsub_subscriber *s = &call->conn->subscriber;
    uint32_t shards = s->count[PUBSUB_SHARD];

    resp_integer(out, kind == PUBSUB_SHARD ? shards : s->total - shards);
}

static enum pubsub_kind kind_of(const struct command *c)
{
    if (c->flags & CMD_SHARDED)
        return PUBSUB_SHARD;
    return c->flags & CMD_PATTERNS ? PUBSUB_PATTERN : PUBSUB_CHANNEL;
}

enum call_result cmd_subscribe(struct call *call)
{
    struct pubsub *ps = conn_broker(call->conn);
    struct pubsub_subscriber *s = &call->conn->subscriber;
    enum pubsub_kind kind = kind_of(call->command);

    if (pubsub_is_isolated(ps))
        return call_error(call, NOT_JOINED);
    if (!pubsub_has_room(ps, s, kind, call->argv + 1, call->argc - 1))
        return call_errorf(call,
                           "ERR subscription exceeds a limit (%u bytes in a channel, %u bytes in a "
                           "pattern, %u patterns and %u MB of subscriptions in one worker)",
                           LIMIT_PUBSUB_CHANNEL, LIMIT_PUBSUB_PATTERN, LIMIT_PUBSUB_PATTERNS,
                           LIMIT_PUBSUB_BYTES >> 20);
    struct pending *p = owe_confirmations(call);

    for (uint32_t i = 1; i < call->argc; i++) {
        if (pubsub_subscribe(ps, s, kind, call->argv[i]) != 0)
            conn_doom(call->conn); /* no memory */
        sentinel_subscribed(call->conn, kind, call->argv[i]);
        begin_confirmation(call, &call->argv[i], &p->parts);
        end_confirmation(call, kind, &p->parts);
    }
    return await_workers(call, p);
}

enum call_result cmd_psubscribe(struct call *call)
{
    return cmd_subscribe(call);
}

static void unsubscribe_one(struct call *call, const struct slice *name, struct resp_out *out)
{
    enum pubsub_kind kind = kind_of(call->command);

    begin_confirmation(call, name, out);
    if (name != NULL)
        pubsub_unsubscribe(conn_broker(call->conn), &call->conn->subscriber, kind, *name);
    end_confirmation(call, kind, out);
}

enum call_result cmd_unsubscribe(struct call *call)
{
    const struct pubsub_subscriber *s = &call->conn->subscriber;
    enum pubsub_kind kind = kind_of(call->command);
    struct pending *p = owe_confirmations(call);
    struct slice name;

    for (uint32_t i = 1; i < call->argc; i++)
        unsubscribe_one(call, &call->argv[i], &p->parts);
    if (call->argc == 1 && s->count[kind] == 0)
        unsubscribe_one(call, NULL, &p->parts);
    while (call->argc == 1 && pubsub_next(s, kind, NULL, &name) != NULL)
        unsubscribe_one(call, &name, &p->parts);
    return await_workers(call, p);
}

enum call_result cmd_punsubscribe(struct call *call)
{
    return cmd_unsubscribe(call);
}

/* Publishing. */

enum call_result cmd_publish(struct call *call)
{
    struct pubsub *ps = call->engine->pubsub;
    const char *refusal = pubsub_is_isolated(ps) ? NOT_JOINED : pubsub_refusal(ps, call->argv);
    size_t work = 0;

    if (refusal != NULL)
        return call_error(call, refusal);
    /* A subscriber that reacts to the message must see the writes that were pipelined before it. */
    if (call->conn->in_flight > 0) {
        conn_stall(call->conn, CONN_ORDER);
        return CALL_AGAIN;
    }
    /* In Redis Cluster, the node that takes SPUBLISH has all subscribers of the channel. */
    enum pubsub_kind kind = kind_of(call->command);
    enum pubsub_scope scope =
        kind == PUBSUB_SHARD ? PUBSUB_ALL_WORKERS : conn_pubsub_scope(call->conn);
    int64_t count = pubsub_publish(ps, kind, call->argv[1], call->argv[2], scope, &work);

    conn_note_work(call->clients, work);
    if (count == -ERR_BUSY) {
        conn_stall(call->conn, CONN_BUSY);
        return CALL_AGAIN;
    }
    if (count < 0)
        return call_error(call, CMD_PUBLISH_TOO_SLOW);
    resp_integer(call_out(call), count);
    return CALL_DONE;
}

enum call_result cmd_pubsub(struct call *call)
{
    const char *name = strchr(call->command->name, '|') + 1;
    struct resp_out reply;

    if (strstr(name, "channels") != NULL && call->argc > 3)
        return command_too_many_arguments(call);
    resp_init(&reply);
    const char *error = pubsub_inspect(call->engine->pubsub, conn_pubsub_scope(call->conn), name,
                                       call->argc, call->argv, &reply);

    if (error != NULL)
        return call_error(call, error);
    resp_take(call_out(call), &reply);
    return CALL_DONE;
}
