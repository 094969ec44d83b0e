/* See catalog_wait.h. Runs in workers. */
#include "workers/client/catalog_wait.h"

#include "base/err.h"
#include "base/varint.h"
#include "workers/acl/acl_author.h"
#include "workers/client/conn_impl.h"

#define NOT_DURABLE                                                                                \
    "UNKNOWN outcome unknown: no node has confirmed in time that it has saved the change; run "    \
    "clockwise health"
#define NO_MAJORITY                                                                                \
    "CLUSTERDOWN nothing has changed: users and libraries need a majority of their voters, which " \
    "has not answered; run clockwise health"
#define NOT_CONFIRMED                                                                              \
    "UNKNOWN outcome unknown: the change of users or libraries was not confirmed in time, and "    \
    "may still take effect; run clockwise health"

uint64_t catalog_wait_begin_step(const struct call *call, pending_answer_fn *answer)
{
    struct call step = *call;
    uint64_t token = call_wait(&step, answer);
    struct pending *p = pending_of(&call->clients->pending, token);

    p->step = true;
    p->write = false;
    return token;
}

/* A step that has failed at once leaves nothing in flight to wake the connection. */
enum call_result catalog_wait_for_steps(struct call *call)
{
    conn_stall(call->conn, call->conn->in_flight > 0 ? CONN_ORDER : CONN_BUSY);
    return CALL_AGAIN;
}

static void ignore_answer(struct pending *p, uint32_t part, const struct coord_reply *answer,
                          struct resp_out *out)
{
    (void)p;
    (void)part;
    (void)answer;
    (void)out;
}

static void start_sync(const struct call *call, enum catalog_scope scope, uint64_t token)
{
    call->engine->scripts.sync(call->engine->arg, scope, token);
}

void catalog_wait_begin_sync(const struct call *call, enum catalog_scope scope)
{
    start_sync(call, scope, catalog_wait_begin_step(call, ignore_answer));
}

enum call_result catalog_wait_sync(struct call *call)
{
    struct conn_scripts *state = &call->conn->scripts;
    bool synced = state->input_synced || state->command_synced;

    state->command_synced = true;
    if (synced)
        return CALL_DONE;
    state->input_synced = true;
    catalog_wait_begin_sync(call, CATALOG_CLUSTER);
    return catalog_wait_for_steps(call);
}

enum call_result catalog_wait_first_sync(struct call *call)
{
    const struct engine_scripts *scripts = &call->engine->scripts;

    return !engine_has_ring(call->engine) || scripts->caught_up ? CALL_DONE
                                                                : catalog_wait_sync(call);
}

enum call_result catalog_wait_prepare_change(struct call *call)
{
    if (!engine_has_ring(call->engine))
        return CALL_DONE;
    /* The sync puts the change's timestamp above those of all reachable nodes, whatever their clocks say. */
    if (catalog_wait_sync(call) == CALL_AGAIN)
        return CALL_AGAIN;
    /* The change could overtake an earlier EVALSHA or FCALL on its way to the leader. */
    return call->conn->in_flight > 0 ? catalog_wait_for_steps(call) : CALL_DONE;
}

/* p->index has the string to reply. */
static void answer_sync(struct pending *p, uint32_t part, const struct coord_reply *answer,
                        struct resp_out *out)
{
    (void)part;
    if (answer->status != 0)
        call_fail(p, out, NOT_DURABLE);
    else if (buf_len(&p->index) > 0)
        resp_bulk(out, buf_slice(&p->index));
    else
        resp_ok(out);
}

enum call_result catalog_wait_confirm(struct call *call)
{
    start_sync(call, CATALOG_CLUSTER, call_wait(call, answer_sync));
    return CALL_DONE;
}

enum call_result catalog_wait_confirm_with(struct call *call, struct slice text)
{
    uint64_t token = call_wait(call, answer_sync);

    if (buf_append(&pending_of(&call->clients->pending, token)->index, text.data, text.len) == 0)
        start_sync(call, CATALOG_CLUSTER, token);
    else
        clients_reply(call->clients, token, &(struct coord_reply){.status = -ERR_NOMEM});
    return CALL_DONE;
}

/* Changes of users and libraries. */

enum call_result catalog_wait_prepare_request(struct call *call)
{
    return call->conn->in_flight > 0 ? catalog_wait_for_steps(call) : CALL_DONE;
}

void catalog_wait_answer_change(struct pending *p, uint32_t part, const struct coord_reply *answer,
                                struct resp_out *out)
{
    struct slice reply = answer->object;
    uint64_t count;

    p->conn->scripts.change = !p->step              ? CHANGE_NONE
                              : answer->status == 0 ? CHANGE_MADE
                                                    : CHANGE_FAILED;
    /* A change that is made proves its author's login. */
    if (answer->status != 0 && p->conn->scripts.login_doubted)
        conn_finish(p->conn);
    p->conn->scripts.login_doubted = false;
    if (answer->status == -ERR_INVAL)
        call_fail(p, out, "%.*s", (int)reply.len, (const char *)reply.data);
    else if (answer->status == -ERR_UNAVAILABLE)
        call_fail(p, out, NO_MAJORITY);
    else if (answer->status == -ERR_UNKNOWN)
        call_fail(p, out, NOT_CONFIRMED);
    else if (answer->status != 0)
        call_fail(p, out, "ERR nothing has changed: %s", err_text(answer->status));
    else if (varint_take(&reply, &count))
        resp_integer(out, (int64_t)count);
    else if (!p->step)
        answer_sync(p, part, answer, out);
}

static void send_change(struct call *call, uint64_t token, struct buf *request, int rc)
{
    struct buf author = {0};

    call->conn->scripts.change = CHANGE_IN_FLIGHT;
    if (rc == 0)
        rc = acl_author_encode(call->conn->user, call->engine->scripts.unconfirmed, call->argv,
                               &author);
    if (rc == 0)
        call->engine->scripts.change(call->engine->arg, token, buf_slice(&author),
                                     buf_slice(request));
    else
        clients_reply(call->clients, token, &(struct coord_reply){.status = rc});
    buf_free(&author);
    buf_free(request);
}

enum call_result catalog_wait_change(struct call *call, struct buf *request, int rc,
                                     struct slice text)
{
    uint64_t token = call_wait(call, catalog_wait_answer_change);

    if (rc == 0 && text.len > 0)
        rc = buf_append(&pending_of(&call->clients->pending, token)->index, text.data, text.len);
    send_change(call, token, request, rc);
    if (call->conn->in_flight > 0)
        conn_stall(call->conn, CONN_ORDER);
    return CALL_DONE;
}

enum call_result catalog_wait_change_step(struct call *call, struct buf *request, int rc)
{
    send_change(call, catalog_wait_begin_step(call, catalog_wait_answer_change), request, rc);
    return catalog_wait_for_steps(call);
}
