/* EVAL, EVALSHA, FCALL, SCRIPT LOAD, SCRIPT EXISTS and SCRIPT FLUSH in the client's worker. */
#include "workers/catalog/scripts_impl.h"

#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/data/data_request.h"
#include "workers/available/order/database_update.h"
#include "workers/available/order/relaxed.h"
#include "workers/client/conn_impl.h"
#include "workers/linearizable/database/database.h"
#include "workers/script/script_check.h"

static enum call_result stall(struct call *call, enum conn_stall why)
{
    conn_stall(call->conn, why);
    return CALL_AGAIN;
}

enum call_result scripts_catch_up(struct call *call)
{
    const struct engine_scripts *scripts = &call->engine->scripts;

    if (!engine_has_ring(call->engine) || (scripts->caught_up && !scripts_names_unknown(call)))
        return CALL_DONE;
    return catalog_wait_sync(call);
}

/* Checks. Their result stays in conn->scripts until the command is done. */

static void answer_check(struct pending *p, uint32_t part, const struct coord_reply *answer,
                         struct resp_out *out)
{
    struct conn_scripts *state = &p->conn->scripts;

    (void)part;
    (void)out;
    state->check = answer->status == 0 ? SCRIPT_VALID : SCRIPT_INVALID;
    if (answer->status == 0)
        memcpy(state->name.b, answer->object.data, sizeof state->name.b);
}

static void answer_check_aloud(struct pending *p, uint32_t part, const struct coord_reply *answer,
                               struct resp_out *out)
{
    answer_check(p, part, answer, out);
    if (answer->status == -ERR_INVAL)
        database_answer_command(p, part, &(struct coord_reply){.object = answer->object}, out);
    else if (answer->status != 0)
        call_fail(p, out, "ERR cannot compile the script: %s", err_text(answer->status));
}

/* With `aloud`, the client gets the error of an invalid script. */
static enum call_result check_script(struct call *call, struct slice text, bool aloud)
{
    const struct engine_scripts *scripts = &call->engine->scripts;
    struct conn_scripts *state = &call->conn->scripts;

    if (state->check != SCRIPT_UNCHECKED)
        return state->check == SCRIPT_CHECKING ? catalog_wait_for_steps(call) : CALL_DONE;
    const struct catalog_script *known = catalog_find_text(scripts->catalog, text);

    if (known == NULL && text.len > SCRIPT_CHECK_SHORT) {
        if (!script_check_has_room(scripts->checker))
            return stall(call, CONN_BUSY);
        state->check = SCRIPT_CHECKING;
        script_check_start(
            scripts->checker, SCRIPT_CHECK_SCRIPT, text,
            catalog_wait_begin_step(call, aloud ? answer_check_aloud : answer_check));
        return catalog_wait_for_steps(call);
    }
    conn_note_work(call->clients, text.len);
    state->check = known != NULL || scripts_compiles(call, text) ? SCRIPT_VALID : SCRIPT_INVALID;
    if (state->check == SCRIPT_VALID)
        state->name = known != NULL ? known->reference.name : scripts_name_of(text);
    else if (aloud && !script_check_short(call->engine, text, call_out(call)))
        clients_count_error(call->clients, "ERR");
    return CALL_DONE;
}

static enum call_result end_command(struct call *call, enum call_result result)
{
    if (result == CALL_DONE)
        call->conn->scripts.check = SCRIPT_UNCHECKED;
    return result;
}

/* Commands. */

static enum call_result run_at_leader(struct call *call)
{
    return database_is_linearizable(call->conn) ? database_run_routed(call, database_answer_command)
                                                : cmd_linearizable_only(call);
}

/* The reply waits for this node only. A worker of another node that lacks the script syncs before it says so. */
static enum call_result cache_script(struct call *call)
{
    const struct engine *e = call->engine;
    struct conn_scripts *state = &call->conn->scripts;
    struct slice text = call->argv[1];

    if (!engine_has_ring(e) || !scripts_is_cacheable(call) || scripts_find_text(call, text) != NULL)
        return CALL_DONE;
    if (check_script(call, text, false) == CALL_AGAIN)
        return CALL_AGAIN;
    if (state->check != SCRIPT_VALID ||
        catalog_add(e->scripts.catalog, &state->name, text, CATALOG_CACHED, e->wall_ms) != 0)
        return CALL_DONE;
    state->check = SCRIPT_CACHED;
    catalog_wait_begin_sync(call, CATALOG_NODE);
    return pending_room(&call->clients->pending) ? CALL_DONE : stall(call, CONN_BUSY);
}

enum call_result scripts_note_executed(struct call *call)
{
    return end_command(call, cache_script(call));
}

static enum call_result run_at_coordinator(struct call *call)
{
    struct slice key = call->argv[3];

    if (!call_key_ok(call, key))
        return CALL_DONE;
    int rc = data_request_begin(&call->clients->request, DATA_REQUEST_COMMAND,
                                call->conn->out.protocol | database_trailer_options(call), 0);

    rc = rc != 0 ? rc : relaxed_encode_script(call, &(struct scripts_overlay){0});
    return database_update_send(call, key, rc, database_update_answer, 0, &(struct buf){0});
}

enum call_result cmd_eval(struct call *call)
{
    bool linearizable = database_is_linearizable(call->conn);
    char text[CALL_ERROR_SIZE];

    /* A reload can withdraw `relaxed` during a check, whose result must not reach the next command. */
    if (!linearizable && call->conn->scripts.check == SCRIPT_CHECKING)
        return catalog_wait_for_steps(call);
    if (!linearizable && relaxed_refusal(call, text) != NULL)
        return end_command(call, call_refuse(call, text));
    if (scripts_catch_up(call) == CALL_AGAIN || cache_script(call) == CALL_AGAIN)
        return CALL_AGAIN;
    return end_command(call, linearizable ? run_at_leader(call) : run_at_coordinator(call));
}

enum call_result scripts_refuse(struct call *call, struct slice text, int error)
{
    if (error != -ERR_LIMIT)
        return call_error(call, "ERR out of memory");
    if (text.len > CATALOG_TEXT_MAX)
        return call_refusef(call, "ERR script exceeds maximum allowed size (%u bytes): use EVAL",
                            CATALOG_TEXT_MAX);
    return call_refusef(call,
                        "OOM the loaded scripts would exceed their limit of %zu MiB: run SCRIPT "
                        "FLUSH as a user of the databases that have loaded them, or use EVAL",
                        CATALOG_LOADED_BYTES >> 20);
}

/* A known script gets new timestamps too, so that it survives an earlier flush of which this node has not heard. */
static enum call_result load_script(struct call *call, struct slice text)
{
    const struct engine *e = call->engine;
    const struct conn_scripts *state = &call->conn->scripts;

    if (text.len > CATALOG_TEXT_MAX)
        return scripts_refuse(call, text, -ERR_LIMIT);
    if (check_script(call, text, true) == CALL_AGAIN)
        return CALL_AGAIN;
    if (state->check == SCRIPT_INVALID)
        return CALL_DONE;
    int rc = catalog_load(e->scripts.catalog, &state->name, text, scripts_loader(call), e->wall_ms);
    char hex[2 * CATALOG_NAME_BYTES + 1];

    number_format_hex(slice_of(state->name.b, sizeof state->name.b), hex);
    return rc == 0 ? catalog_wait_confirm_with(call, slice_str(hex))
                   : scripts_refuse(call, text, rc);
}

enum call_result cmd_script_load(struct call *call)
{
    if (scripts_catch_up(call) == CALL_AGAIN)
        return CALL_AGAIN;
    /* A check that has begun may have replied already. */
    bool here = engine_has_ring(call->engine) || call->conn->scripts.check != SCRIPT_UNCHECKED;

    return end_command(call, here ? load_script(call, call->argv[2]) : run_at_leader(call));
}

enum call_result cmd_script_exists(struct call *call)
{
    if (scripts_catch_up(call) == CALL_AGAIN)
        return CALL_AGAIN;
    if (!engine_has_ring(call->engine) ||
        (scripts_may_be_in_rows(call) && scripts_names_unknown(call)))
        return run_at_leader(call);
    struct resp_out *out = call_out(call);

    resp_array(out, call->argc - 2);
    for (uint32_t i = 2; i < call->argc; i++)
        resp_integer(out, scripts_find(call, call->argv[i]) != NULL);
    return CALL_DONE;
}

enum call_result cmd_script_flush(struct call *call)
{
    const struct engine *e = call->engine;

    if (catalog_wait_prepare_change(call) == CALL_AGAIN)
        return CALL_AGAIN;
    if (!engine_has_ring(e))
        return database_is_linearizable(call->conn) ? run_at_leader(call) : cmd_ok(call);
    if (!scripts_flush_is_valid(call))
        return call_error(call, "ERR SCRIPT FLUSH only support SYNC|ASYNC option");
    catalog_flush(e->scripts.catalog, scripts_flush_scope(call), e->wall_ms);
    return catalog_wait_confirm(call);
}
