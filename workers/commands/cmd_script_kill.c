/* SCRIPT KILL and FUNCTION KILL. A request to the database would wait behind the script, so the command asks the leader's worker
 * directly. A script across shards runs in its client's worker, so for a sharded database it asks all workers. Runs in workers. */
#include "base/err.h"
#include "workers/client/cmd.h"
#include "workers/client/conn_impl.h"
#include "workers/client/database.h"

#define NOT_BUSY "NOTBUSY No scripts in execution right now."

/* The part of a request to a member that is not known to lead. Any other part is the database. */
#define PART_FOLLOWER UINT32_MAX

static void take_answer(struct pending *p, uint32_t part, const struct coord_reply *answer,
                        struct resp_out *out)
{
    (void)out;
    p->sum += answer->status == 0;
    if (answer->status != 0 && answer->status != -ERR_NOTFOUND && part != PART_FOLLOWER) {
        p->failed = true;
        p->arg[0] = part;
    }
}

static void finish(struct pending *p, struct resp_out *out)
{
    if (p->sum > 0)
        resp_ok(out);
    else if (p->failed)
        call_fail(p, out, "TIMEOUT the leader of database %u did not answer in time",
                  (unsigned)p->arg[0]);
    else
        call_fail(p, out, NOT_BUSY);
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
    int rc = call->engine->kill_script(call->engine->arg, token, member, worker, database,
                                       call_is(call, 0, "function"));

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
    uint16_t members[LIMIT_REPLICAS], leader = e->leader(e->arg, group_of(database));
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

enum call_result cmd_script_kill(struct call *call)
{
    const struct engine *e = call->engine;
    struct ring_groups groups = engine_groups(e);

    if (e->kill_script == NULL || e->index == NULL || groups.founding == 0 ||
        call->conn->transaction.state != TRANSACTION_NONE)
        return call_error(call, NOT_BUSY);
    /* As in Redis, the scripts that precede it in a pipeline run to their end. */
    if (call->conn->in_flight > 0 && call->conn->gather == NULL) {
        conn_stall(call->conn, CONN_ORDER);
        return CALL_AGAIN;
    }
    struct pending *p = call_many(call, groups.databases, false, take_answer, finish);

    for (; p->issued < p->count; p->issued++) {
        uint32_t database = p->issued;

        if (!group_exists(&groups, database) || !concerns(call->conn, database))
            continue;
        /* A split may have ended, although this worker has not heard of that yet. */
        if (group_announced_shards(e->view, database) == 1) {
            send_to_group(call, p, database);
        } else if (!send_to_all_workers(call, p, database)) {
            conn_stall(call->conn, CONN_BUSY);
            return CALL_AGAIN;
        }
    }
    return call_many_issued(call, p);
}

/* An older member would stop a script. */
enum call_result cmd_function_kill(struct call *call)
{
    return engine_has_catalog(call->engine) ? cmd_script_kill(call) : call_error(call, NOT_BUSY);
}
