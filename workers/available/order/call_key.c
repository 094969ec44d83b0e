/* A handler's requests for keys of database 0, and the values in their answers. Runs in workers. */
#include "workers/available/order/call_key.h"

#include "base/check.h"
#include "base/err.h"
#include "core/available/object/object_mergeable.h"
#include "core/available/object/object_summary.h"
#include "workers/available/order/key_order.h"
#include "workers/batch/read_batch.h"

#define COUNTER_KEEP 4096

/* The engine did not take a request: undo its entry. CALL_AGAIN if it may be tried again, else the
 * refusal is handled like an answer. */
static enum call_result refused(struct call *call, uint64_t token, int status)
{
    struct coord_reply reply = {.status = status};

    if (status != -ERR_BUSY && status != -ERR_AGAIN) {
        key_order_reply(call->clients, token, &reply);
        return CALL_DONE;
    }
    uint32_t part;
    struct pending *p = pending_answered(&call->clients->pending, token, &part);
    ASSERT(p != NULL);
    key_order_ended(call->clients, token);
    conn_answered(call->conn, p);
    conn_stall(call->conn, status == -ERR_BUSY ? CONN_BUSY : CONN_ORDER);
    return CALL_AGAIN;
}

/* A ring with fewer than N nodes keeps one replica on each. */
static uint8_t replicas_of(const struct engine *e, struct slice key)
{
    uint8_t n = coord_replicas(e->coord, key);

    if (!engine_has_ring(e) || e->index == NULL)
        return n;
    struct position pos = position_of(key);
    uint8_t nodes = e->index->walk[position_partition(&pos, e->view->q_bits)].count;

    return nodes > 0 && nodes < n ? nodes : n;
}

bool call_quorum(struct call *call, uint32_t i, uint8_t *quorum)
{
    uint8_t most = replicas_of(call->engine, call->argv[1]);
    struct slice name = call->argv[i - 1];
    int64_t n;

    if (i < call->argc && call_int64(call, i, &n) && n >= 1 && n <= most) {
        *quorum = (uint8_t)n;
        return true;
    }
    call_errorf(call,
                "ERR %.*s must be a number from 1 to %u, the key's replicas in this data centre",
                (int)name.len, name.data, most);
    return false;
}

enum call_result call_get(struct call *call, const struct msg_GET *get, pending_answer_fn *answer,
                          int64_t arg0, int64_t arg1)
{
    if (call->conn->batch != NULL && call_get_batched(call, get, answer, arg0, arg1))
        return CALL_DONE;
    struct pending *p = call_owe_one(call, false, answer, arg0, arg1);
    uint64_t token = pending_request(&call->clients->pending, p, 0);

    p->read = true;
    conn_ask(call->conn, p);
    int status = key_order_get(call, p, token, get);
    if (status == 0 || refused(call, token, status) == CALL_DONE)
        return CALL_DONE;
    conn_disown(call->conn, p);
    return CALL_AGAIN;
}

enum call_result call_get_after(struct call *call, const struct msg_GET *get, struct slice context,
                                pending_answer_fn *answer)
{
    struct pending *p = call_owe_one(call, false, answer, 0, 0);
    uint64_t token = pending_request(&call->clients->pending, p, 0);

    p->read = true;
    conn_ask(call->conn, p);
    int status = key_order_get_after(call->conn, token, get, context);
    if (status == 0 || refused(call, token, status) == CALL_DONE)
        return CALL_DONE;
    conn_disown(call->conn, p);
    return CALL_AGAIN;
}

static inline enum call_result send_put(struct call *call, struct pending *p,
                                        const struct msg_PUT *put, bool update)
{
    uint64_t token = pending_request(&call->clients->pending, p, 0);

    p->read = put->flags & PUT_RETURN_OLD;
    conn_ask(call->conn, p);
    int status = (update ? key_order_update : key_order_put)(call, p, token, put);
    if (status == 0 || refused(call, token, status) == CALL_DONE)
        return CALL_DONE;
    conn_disown(call->conn, p);
    return CALL_AGAIN;
}

enum call_result call_put(struct call *call, const struct msg_PUT *put, pending_answer_fn *answer,
                          int64_t arg0, int64_t arg1)
{
    return send_put(call, call_owe_one(call, true, answer, arg0, arg1), put, false);
}

enum call_result call_put_indexed(struct call *call, const struct msg_PUT *put,
                                  pending_answer_fn *answer, int64_t arg0, struct buf *index)
{
    struct pending *p = call_owe_one(call, true, answer, arg0, 0);

    buf_free(&p->index);
    p->index = *index;
    *index = (struct buf){0};
    return send_put(call, p, put, true);
}

/* At the first key of each group. */
static void prefetch_parts(const struct call *call, const struct pending *p)
{
    const struct command *c = call->command;

    if (p->issued % LIMIT_PREFETCH != 0 || c->last >= 0)
        return;
    struct lookahead l = {0};

    for (uint32_t i = c->first + p->issued * c->step; i < call->argc && l.count < LIMIT_PREFETCH;
         i += c->step)
        l.keys[l.count++] = call->argv[i];
    lookahead_prefetch(&l, call->engine);
}

/* Room for one more request of this command? Stalls the connection if not. */
static bool part_room(struct call *call, struct pending *p)
{
    if (p->read && conn_output_full(call->conn, p)) {
        conn_stall(call->conn, CONN_OUTPUT);
        return false;
    }
    if (call->conn->in_flight >= conn_queue_limit(call->conn)) {
        conn_stall(call->conn, CONN_PIPELINE);
        return false;
    }
    if (call->clients->turn_over || !pending_room(&call->clients->pending)) {
        conn_stall(call->conn, CONN_BUSY);
        return false;
    }
    conn_ask(call->conn, p);
    return true;
}

enum call_result call_part_get(struct call *call, struct pending *p, const struct msg_GET *get)
{
    p->read = true;
    if (!part_room(call, p))
        return CALL_AGAIN;
    prefetch_parts(call, p);
    uint64_t token = pending_request(&call->clients->pending, p, p->issued);
    struct coord_reply reply;
    int status = 0;

    if (call->conn->batch != NULL && read_batch_take(call->conn, get, &reply)) {
        p->started_us = read_batch_started_us(call->conn);
        key_order_reply(call->clients, token, &reply);
    } else {
        status = key_order_get(call, p, token, get);
    }
    if (status != 0 && refused(call, token, status) == CALL_AGAIN)
        return CALL_AGAIN;
    p->issued++;
    return CALL_DONE;
}

enum call_result call_part_put(struct call *call, struct pending *p, const struct msg_PUT *put)
{
    if (!part_room(call, p))
        return CALL_AGAIN;
    prefetch_parts(call, p);
    uint64_t token = pending_request(&call->clients->pending, p, p->issued);
    int status = key_order_put(call, p, token, put);
    if (status != 0 && refused(call, token, status) == CALL_AGAIN)
        return CALL_AGAIN;
    p->issued++;
    return CALL_DONE;
}

bool call_winner(struct pending *p, const struct coord_reply *answer, struct sibling *winner,
                 int *status)
{
    struct clients *c = p->conn->clients;

    *status = answer->status;
    if (*status != 0 || answer->object.len == 0)
        return false;
    *status = answer->is_own && !object_is_summary(answer->object)
                  ? object_open_unverified(&c->object, answer->object)
                  : object_summary_open_either(&c->object, answer->object);
    return *status == 0 && object_winner(&c->object, c->engine->wall_ms, winner, NULL);
}

bool call_read(struct pending *p, const struct coord_reply *answer, struct sibling *winner,
               int *status)
{
    struct client_stats *stats = &p->conn->clients->stats;
    bool found = call_winner(p, answer, winner, status);

    stats->hits += found;
    stats->misses += !found && *status == 0;
    return found;
}

int call_counter(struct clients *c, struct mergeable *state, struct slice *value)
{
    struct slice text;

    buf_clear(&c->counter);
    buf_shrink(&c->counter, COUNTER_KEEP);
    int rc = state->error == 0 && mergeable_get(state, slice_str(""), &text)
                 ? buf_append(&c->counter, text.data, text.len)
                 : state->error;

    *value = buf_len(&c->counter) > 0 ? buf_slice(&c->counter) : slice_str("");
    return rc;
}

bool call_string(struct pending *p, const struct coord_reply *answer, struct sibling *winner,
                 int *status)
{
    struct clients *c = p->conn->clients;
    struct mergeable state;

    if (!call_read(p, answer, winner, status))
        return false;
    if (winner->type != MERGEABLE_STRING) {
        *status = -ERR_WRONGTYPE;
    } else if (winner->flags & SIBLING_MERGEABLE) {
        object_mergeable_load(&c->object, c->engine->wall_ms, &state);
        *status = call_counter(c, &state, &winner->value);
        mergeable_free(&state);
    }
    return *status == 0;
}

void call_value(struct pending *p, uint32_t part, const struct coord_reply *answer,
                struct resp_out *out)
{
    struct sibling winner;
    int status;

    (void)part;
    if (call_string(p, answer, &winner, &status)) {
        resp_bulk(out, winner.value);
    } else if (status != 0) {
        struct coord_reply error = *answer;
        error.status = status;
        call_status(p, &error, out);
    } else {
        resp_null(out);
    }
}
