/* Client tracking: the way of an invalidation to its connection, or to the redirect target on any worker of the node.
 * Runs in workers. */
#include "workers/services/tracking_impl.h"

#include "base/check.h"
#include "base/err.h"
#include "workers/client/conn_impl.h"
#include "workers/client/spread.h"
#include "workers/resp/packed.h"

/* A longer queue becomes a null invalidation. */
#define QUEUE_BYTES ((size_t)8 << 20)
/* So does one above this size, once the worker's output takes half of its share of total_output. */
#define SHORT_QUEUE_BYTES ((size_t)1 << 10)

/* Another worker gets about this much at a time. */
#define DELIVERY_BYTES ((size_t)64 << 10)

#define PUSH_FRAMING 64
#define KEY_FRAMING  16

#define ALL_KEYS UINT32_MAX

/* A queue is a sequence of prefix(4) and a packed key. The prefix of a null invalidation is ALL_KEYS. */
struct invalidation {
    uint32_t prefix;
    struct slice key;
};

static bool take(struct slice *rest, struct invalidation *out)
{
    if (rest->len < 4)
        return false;
    out->prefix = load_le32(rest->data);
    *rest = slice_of(rest->data + 4, rest->len - 4);
    return packed_take(rest, &out->key);
}

/* One change can be copied for thousands of clients before any of them is flushed. */
static uint8_t *reserve(struct conn *conn, struct buf *queue, size_t len)
{
    const struct clients *c = conn->clients;
    uint64_t share = c->engine->conf.output_total;
    size_t needed = buf_len(queue) + len;

    if (needed <= queue->capacity)
        return buf_reserve(queue, len);
    if (needed > QUEUE_BYTES ||
        (needed > SHORT_QUEUE_BYTES && share != 0 && c->output_bytes + needed > share / 2))
        return NULL;
    uint8_t *to = buf_reserve(queue, len);

    conn_account(conn);
    return to;
}

bool tracking_send_key(struct conn *conn, struct buf *queue, uint32_t prefix, struct slice key)
{
    uint8_t *to = reserve(conn, queue, 8 + key.len);

    if (to == NULL)
        return false;
    store_le32(to, prefix);
    store_le32(to + 4, (uint32_t)key.len);
    if (key.len > 0)
        memcpy(to + 8, key.data, key.len);
    buf_filled(queue, 8 + key.len);
    clients_dirty(conn->clients, conn);
    return true;
}

void tracking_send_null(struct conn *conn, struct buf *queue)
{
    buf_free(queue);
    if (!tracking_send_key(conn, queue, ALL_KEYS, slice_of(NULL, 0)))
        conn_doom(conn);
}

/* Writing the messages. */

/* Write one message, with the invalidations at the start of *rest. */
static bool push_message(struct conn *to, struct slice *rest)
{
    struct slice keys = *rest;
    struct invalidation first, next;
    size_t count = 1;

    if (!take(rest, &first))
        return false;
    for (struct slice ahead = *rest; first.prefix != 0 && first.prefix != ALL_KEYS &&
                                     take(&ahead, &next) && next.prefix == first.prefix;
         count++)
        *rest = ahead;
    struct resp_out *out =
        conn_begin_push(to, keys.len - rest->len + count * KEY_FRAMING + PUSH_FRAMING);

    if (out == NULL)
        return false;
    if (out->protocol == 3) {
        resp_raw(out, ">2\r\n", 4);
        resp_text(out, "invalidate");
    } else {
        resp_array(out, 3);
        resp_text(out, "message");
        resp_text(out, "__redis__:invalidate");
    }
    if (first.prefix == ALL_KEYS)
        resp_null(out);
    else
        resp_array(out, count);
    for (; first.prefix != ALL_KEYS && count > 0 && take(&keys, &next); count--)
        resp_bulk(out, next.key);
    conn_end_push(to);
    return true;
}

/* As in Redis, a RESP2 connection gets them only as a redirect target with a subscription. */
static void push_all(struct conn *to, struct slice invalidations, bool redirected)
{
    if (to->out.protocol == 3 || (redirected && conn_is_subscribed_mode(to)))
        while (push_message(to, &invalidations))
            continue;
}

/* Returns false if the target has gone. */
static bool push_to_target(struct clients *c, uint64_t target, struct slice invalidations)
{
    struct conn *to = clients_find(c, target);

    if (to == NULL || to->closing || to->doomed)
        return false;
    push_all(to, invalidations, true);
    return true;
}

static void report_broken(struct conn *conn)
{
    struct resp_out *out = conn->out.protocol == 3 ? conn_begin_push(conn, PUSH_FRAMING) : NULL;

    conn->tracking.broken = true;
    if (out == NULL)
        return;
    resp_raw(out, ">2\r\n", 4);
    resp_text(out, "tracking-redir-broken");
    resp_integer(out, (int64_t)conn->tracking.target);
    conn_end_push(conn);
}

/* Other workers. */

static uint16_t worker_of(uint64_t id)
{
    return id % LIMIT_WORKERS;
}

/* Words: the target, and invalidations. Without any, the target is only looked up. The text is the target, or
 * empty if there is none. */
void spread_invalidate(struct clients *c, uint64_t asker, struct slice words, struct resp_out *text)
{
    uint64_t target;
    struct slice name, invalidations;

    (void)asker;
    if (!packed_take(&words, &name) || name.len != sizeof target ||
        !packed_take(&words, &invalidations))
        return;
    memcpy(&target, name.data, sizeof target);
    if (push_to_target(c, target, invalidations))
        resp_raw(text, &target, sizeof target);
}

static int send_to_worker(const struct engine *e, uint64_t token, uint64_t target,
                          struct slice invalidations)
{
    struct buf words = {0};
    int rc = packed_add(&words, slice_str("invalidate"));

    rc = rc != 0 ? rc : packed_add(&words, slice_str("0"));
    rc = rc != 0 ? rc : packed_add(&words, slice_of(&target, sizeof target));
    rc = rc != 0 ? rc : packed_add(&words, invalidations);
    rc = rc != 0 ? rc : e->run(e->arg, token, worker_of(target), buf_slice(&words));
    buf_free(&words);
    return rc;
}

/* Returns false, with p released, if no answer will come. */
static bool send_request(struct clients *c, struct pending *p, uint64_t target,
                         struct slice invalidations)
{
    uint64_t token = pending_request(&c->pending, p, 0);

    if (send_to_worker(c->engine, token, target, invalidations) == 0)
        return true;
    pending_answered(&c->pending, token, &(uint32_t){0});
    pending_release(&c->pending, p);
    return false;
}

static void answer_found(struct pending *p, uint32_t part, const struct coord_reply *answer,
                         struct resp_out *out)
{
    uint64_t *found = &p->conn->tracking.found;

    (void)part, (void)out;
    if (answer->status == 0 && answer->object.len == sizeof *found)
        memcpy(found, answer->object.data, sizeof *found);
}

bool tracking_find_target(struct call *call, uint64_t id, uint64_t *out)
{
    struct conn *conn = call->conn;
    struct tracking_client *t = &conn->tracking;

    *out = clients_find(call->clients, id) != NULL ? id : 0;
    if (worker_of(id) == call->engine->worker || worker_of(id) >= call->engine->workers)
        return true;
    if (!t->asked) {
        struct pending *p = pending_take(&call->clients->pending);

        p->answer = answer_found;
        p->step = true;
        if (!send_request(call->clients, p, id, slice_of(NULL, 0)))
            return true;
        t->asked = true;
        t->found = *out;
        conn_owe(conn, p);
        conn_ask(conn, p);
    }
    if (conn->in_flight > 0) {
        conn_stall(conn, CONN_ORDER);
        return false;
    }
    *out = t->found;
    return true;
}

/* p->arg: the connection's ID, and the bytes of `outgoing` that were sent. After a failure, tracking_tick() has them
 * sent again. */
static void answer_delivered(struct pending *p, uint32_t part, const struct coord_reply *answer,
                             struct resp_out *out)
{
    struct conn *conn = clients_find(p->owner, (uint64_t)p->arg[0]);

    (void)part, (void)out;
    if (conn == NULL || conn->tracking.delivery != p)
        return;
    conn->tracking.delivery = NULL;
    if (answer->status != 0)
        return;
    buf_consume(&conn->tracking.outgoing, (size_t)p->arg[1]);
    buf_shrink(&conn->tracking.outgoing, 0);
    if (answer->object.len == 0)
        report_broken(conn);
    clients_dirty(conn->clients, conn);
}

static void deliver_to_worker(struct conn *conn)
{
    struct clients *c = conn->clients;
    struct tracking_client *t = &conn->tracking;
    struct slice all = buf_slice(&t->outgoing), rest = all;
    struct invalidation skipped;

    ASSERT(t->delivery == NULL && all.len > 0);
    if (!pending_room(&c->pending))
        return;
    while (all.len - rest.len < DELIVERY_BYTES && take(&rest, &skipped))
        continue;
    struct pending *p = pending_take(&c->pending);

    p->answer = answer_delivered;
    p->owner = c;
    p->arg[0] = (int64_t)conn->id;
    p->arg[1] = (int64_t)(all.len - rest.len);
    if (send_request(c, p, t->target, slice_of(all.data, all.len - rest.len)))
        t->delivery = p;
}

/* Flushing. */

/* The target is another socket, so invalidations wait until the replies that they cover have been written. */
static void flush_redirected(struct conn *conn)
{
    struct tracking_client *t = &conn->tracking;

    if (buf_len(&t->outgoing) == 0 && buf_len(&t->queue) > 0 && !conn_is_inside_exec(conn)) {
        struct buf unused = t->outgoing;

        t->outgoing = t->queue;
        t->queue = unused;
        buf_free(&t->queue);
        t->barrier = conn->replied + conn->owed;
    }
    if (buf_len(&t->outgoing) == 0 || t->delivery != NULL ||
        (conn->head != NULL && !conn->head->blocks && conn->replied < t->barrier))
        return;
    if (worker_of(t->target) != conn->clients->engine->worker) {
        deliver_to_worker(conn);
        return;
    }
    if (!push_to_target(conn->clients, t->target, buf_slice(&t->outgoing)))
        report_broken(conn);
    buf_free(&t->outgoing);
    if (buf_len(&t->queue) > 0 && !conn_is_inside_exec(conn))
        clients_dirty(conn->clients, conn);
}

static bool is_redirected(const struct conn *conn)
{
    return conn->tracking.target != 0 && conn->tracking.target != conn->id;
}

void tracking_flush(struct conn *conn, bool sent)
{
    struct tracking_client *t = &conn->tracking;

    if (buf_len(&t->blocked) > 0 && !conn->block.active) {
        if (buf_append(&t->queue, buf_head(&t->blocked), buf_len(&t->blocked)) != 0)
            tracking_invalidate_all(conn);
        buf_free(&t->blocked);
    }
    if (is_redirected(conn)) {
        if (sent)
            flush_redirected(conn);
        return;
    }
    /* A push behind a blocking command might wait for ever. It passes that command once the earlier ones are done. */
    if (buf_len(&t->queue) == 0 || (conn->block.active && !conn->head->blocks))
        return;
    struct pending *tail = conn->tail;

    /* It also passes published messages that wait behind that command. */
    if (conn->block.active)
        conn->tail = conn->head;
    push_all(conn, buf_slice(&t->queue), t->target != 0);
    if (conn->block.active)
        conn->tail = tail;
    buf_free(&t->queue);
}

void tracking_send_rest(struct conn *conn)
{
    struct tracking_client *t = &conn->tracking;
    struct clients *c = conn->clients;

    if (t->delivery != NULL) /* these are on their way */
        buf_consume(&t->outgoing, (size_t)t->delivery->arg[1]);
    if (is_redirected(conn) && !c->draining) {
        if (buf_len(&t->outgoing) > 0 || buf_len(&t->queue) > DELIVERY_BYTES)
            tracking_send_null(conn, &t->queue);
        if (worker_of(t->target) == c->engine->worker)
            push_to_target(c, t->target, buf_slice(&t->queue));
        else if (buf_len(&t->queue) > 0)
            (void)send_to_worker(c->engine, PENDING_NOBODY, t->target, buf_slice(&t->queue));
    }
    t->delivery = NULL;
    buf_free(&t->queue);
    buf_free(&t->outgoing);
    buf_free(&t->blocked);
}
