/* SCRIPT KILL, FUNCTION KILL and FUNCTION STATS. A request to the database would wait behind the script, so the command asks the leader's worker
 * directly. A script across shards runs in its client's worker, so for a sharded database it asks all workers. So it does for
 * the available database, whose scripts run at their keys' coordinators. Runs in workers. */
#include "base/err.h"
#include "base/varint.h"
#include "core/catalog/catalog_library.h"
#include "workers/available/order/relaxed.h"
#include "workers/catalog/scripts.h"
#include "workers/client/call.h"
#include "workers/client/conn_impl.h"
#include "workers/linearizable/database/database.h"

#define NOT_BUSY "NOTBUSY No scripts in execution right now."

/* The part of a request to a member that is not known to lead. Any other part is the database. */
#define PART_FOLLOWER UINT32_MAX

static void take_answer(struct pending *p, uint32_t part, const struct coord_reply *answer,
                        struct resp_out *out)
{
    (void)out;
    p->sum += answer->status == 0;
    /* Without memory, FUNCTION STATS shows no function. */
    if (answer->status == 0 && answer->object.len > 0 && buf_len(&p->index) == 0)
        (void)buf_append(&p->index, answer->object.data, answer->object.len);
    if (answer->status != 0 && answer->status != -ERR_NOTFOUND && part != PART_FOLLOWER) {
        p->failed = true;
        p->arg[0] = part;
    }
}

static void finish_kill(struct pending *p, struct resp_out *out)
{
    if (p->sum > 0)
        resp_ok(out);
    else if (p->failed)
        call_fail(p, out, "TIMEOUT the leader of database %u did not answer in time",
                  (unsigned)p->arg[0]);
    else
        call_fail(p, out, NOT_BUSY);
}

static enum engine_script_action action_of(const struct call *call)
{
    if (call_is(call, 1, "stats"))
        return ENGINE_SHOW_FUNCTION;
    return call_is(call, 0, "function") ? ENGINE_KILL_FUNCTION : ENGINE_KILL_SCRIPT;
}

/* Returns 0 if an answer comes or has come. */
static int send_to_worker(struct call *call, struct pending *p, uint16_t member, uint16_t worker,
                          uint32_t database, uint32_t part)
{
    struct pending_table *table = &call->clients->pending;

    if (!pending_room(table))
        return -ERR_BUSY;
    uint64_t token = pending_request(table, p, part);

    conn_ask(call->conn, p);
    int rc = call->engine->request_script_control(call->engine->arg, token, member, worker,
                                                  database, action_of(call));

    if (rc != 0) {
        conn_answered(call->conn, p);
        pending_answered(table, token, &part);
    }
    return rc;
}

static void send_to_member(struct call *call, struct pending *p, uint16_t member, uint32_t database,
                           bool leads)
{
    uint16_t worker =
        group_worker_of(group_of(database), call->engine->view->members[member].workers);
    uint32_t part = leads ? database : PART_FOLLOWER;
    int rc = send_to_worker(call, p, member, worker, database, part);

    if (rc != 0)
        take_answer(p, part, &(struct coord_reply){.status = rc}, NULL);
}

/* A worker that sends no requests to a group may not know its leader, so the group's members are asked too. */
static void send_to_group(struct call *call, struct pending *p, uint32_t database)
{
    const struct engine *e = call->engine;
    uint16_t members[LIMIT_REPLICAS], leader = group_set_leader(e->group_set, group_of(database));
    uint32_t count = group_place(e->view, e->index, group_of(database), members);

    if (leader != RING_NO_OWNER)
        send_to_member(call, p, leader, database, true);
    for (uint32_t i = 0; i < count; i++)
        if (members[i] != leader)
            send_to_member(call, p, members[i], database, false);
}

/* p->arg[1] is the next worker: member * LIMIT_WORKERS + its index. Returns false if that must wait for room. */
static bool send_to_all_workers(struct call *call, struct pending *p, uint32_t database)
{
    const struct engine *e = call->engine;

    while (p->arg[1] / LIMIT_WORKERS < ring_node_count(e->view)) {
        uint16_t member = (uint16_t)(p->arg[1] / LIMIT_WORKERS), worker = p->arg[1] % LIMIT_WORKERS;

        if (worker >= e->view->members[member].workers ||
            (member != e->view->self && !route_is_up(e, member)))
            p->arg[1] += LIMIT_WORKERS - worker;
        else if (send_to_worker(call, p, member, worker, database, database) != -ERR_BUSY)
            p->arg[1]++;
        else
            return false;
    }
    p->arg[1] = 0;
    return true;
}

static bool concerns(const struct conn *conn, uint32_t database)
{
    return (database == conn->database || !database_is_linearizable(conn)) &&
           acl_user_may_use(conn->user, database);
}

static bool can_reach_scripts(const struct call *call)
{
    const struct engine *e = call->engine;

    return e->index != NULL && engine_groups(e).founding != 0 &&
           call->conn->transaction.state == TRANSACTION_NONE;
}

static enum call_result send_to_databases(struct call *call, pending_finish_fn *finish)
{
    const struct engine *e = call->engine;
    struct ring_groups groups = engine_groups(e);

    /* As in Redis, the scripts that precede it in a pipeline run to their end. */
    if (call->conn->in_flight > 0 && call->conn->gather == NULL) {
        conn_stall(call->conn, CONN_ORDER);
        return CALL_AGAIN;
    }
    struct pending *p = call_many(call, groups.databases, false, take_answer, finish);

    for (; p->issued < p->count; p->issued++) {
        uint32_t database = p->issued;
        bool exists = group_exists(&groups, database);

        if (!(exists || (database == 0 && relaxed_advice(e, NULL) == NULL)) ||
            !concerns(call->conn, database))
            continue;
        /* A split may have ended, although this worker has not heard of that yet. */
        if (exists && group_announced_shards(e->view, database) == 1) {
            send_to_group(call, p, database);
        } else if (!send_to_all_workers(call, p, database)) {
            conn_stall(call->conn, CONN_BUSY);
            return CALL_AGAIN;
        }
    }
    return call_many_issued(call, p);
}

enum call_result cmd_script_kill(struct call *call)
{
    return can_reach_scripts(call) ? send_to_databases(call, finish_kill)
                                   : call_error(call, NOT_BUSY);
}

enum call_result cmd_function_kill(struct call *call)
{
    return cmd_script_kill(call);
}

/* The command lacks its keys and arguments, which may belong to another user. */
static void reply_running(struct slice function, struct resp_out *out)
{
    struct slice command;
    uint64_t duration_ms;

    if (function.len == 0 || !varint_take(&function, &duration_ms) ||
        !varint_take_string(&function, &command)) {
        resp_null(out);
        return;
    }
    resp_map(out, 3);
    resp_text(out, "name");
    resp_bulk(out, function);
    resp_text(out, "command");
    resp_array(out, 2);
    resp_bulk(out, command);
    resp_bulk(out, function);
    resp_text(out, "duration_ms");
    resp_integer(out, (int64_t)duration_ms);
}

static void reply_stats(const struct catalog *c, struct slice function, struct resp_out *out)
{
    resp_map(out, 2);
    resp_text(out, "running_script");
    reply_running(function, out);
    resp_text(out, "engines");
    resp_map(out, 1);
    resp_text(out, "LUA");
    resp_map(out, 2);
    resp_text(out, "libraries_count");
    resp_integer(out, c != NULL ? (int64_t)catalog_register_usage(c, CATALOG_LIBRARY).values : 0);
    resp_text(out, "functions_count");
    resp_integer(out, c != NULL ? (int64_t)catalog_library_total_functions(c) : 0);
}

static void finish_stats(struct pending *p, struct resp_out *out)
{
    p->failed = false; /* the counts need no leader */
    reply_stats(p->conn->clients->engine->scripts.catalog, buf_slice(&p->index), out);
}

enum call_result cmd_function_stats(struct call *call)
{
    const struct catalog *c = call->engine->scripts.catalog;

    if (call->conn->gather != NULL)
        return send_to_databases(call, finish_stats);
    if (scripts_catch_up(call) == CALL_AGAIN)
        return CALL_AGAIN;
    if (catalog_register_usage(c, CATALOG_LIBRARY).registers > 0 && can_reach_scripts(call))
        return send_to_databases(call, finish_stats);
    reply_stats(c, slice_str(""), call_out(call));
    return CALL_DONE;
}
