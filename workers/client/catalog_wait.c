/* See catalog_wait.h. Runs in workers. */
#include "workers/client/catalog_wait.h"

#include "base/err.h"
#include "workers/client/conn_impl.h"

#define NOT_DURABLE                                                                                \
    "UNKNOWN outcome unknown: no node has confirmed in time that it has saved the change; run "    \
    "clockwise health"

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

    return scripts->home == SCRIPTS_IN_ROWS || scripts->caught_up ? CALL_DONE
                                                                  : catalog_wait_sync(call);
}

enum call_result catalog_wait_prepare_change(struct call *call)
{
    if (call->engine->scripts.home == SCRIPTS_IN_ROWS)
        return CALL_DONE;
    /* The sync puts the change's timestamp above those of all reachable nodes, whatever their clocks say. */
    if (catalog_wait_sync(call) == CALL_AGAIN)
        return CALL_AGAIN;
    /* The change could overtake an earlier EVALSHA or FCALL on its way to the leader. */
    return call->conn->in_flight > 0 ? catalog_wait_for_steps(call) : CALL_DONE;
}

/* p->index has the string to reply, or p->arg[0] the count plus 1. */
static void answer_change(struct pending *p, uint32_t part, const struct coord_reply *answer,
                          struct resp_out *out)
{
    (void)part;
    if (answer->status != 0)
        call_fail(p, out, NOT_DURABLE);
    else if (buf_len(&p->index) > 0)
        resp_bulk(out, buf_slice(&p->index));
    else if (p->arg[0] > 0)
        resp_integer(out, p->arg[0] - 1);
    else
        resp_ok(out);
}

enum call_result catalog_wait_confirm(struct call *call)
{
    start_sync(call, CATALOG_CLUSTER, call_wait(call, answer_change));
    return CALL_DONE;
}

enum call_result catalog_wait_confirm_with(struct call *call, struct slice text)
{
    uint64_t token = call_wait(call, answer_change);

    if (buf_append(&pending_of(&call->clients->pending, token)->index, text.data, text.len) == 0)
        start_sync(call, CATALOG_CLUSTER, token);
    else
        clients_reply(call->clients, token, &(struct coord_reply){.status = -ERR_NOMEM});
    return CALL_DONE;
}

enum call_result catalog_wait_confirm_count(struct call *call, uint32_t count)
{
    uint64_t token = call_wait(call, answer_change);

    pending_of(&call->clients->pending, token)->arg[0] = (int64_t)count + 1;
    start_sync(call, CATALOG_CLUSTER, token);
    return CALL_DONE;
}
