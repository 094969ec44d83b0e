/* SCRIPT KILL. A request to the database would wait behind the script, so the command asks the leader's worker
 * directly. Runs in workers. */
#include "base/err.h"
#include "workers/client/cmd.h"
#include "workers/client/conn_impl.h"
#include "workers/client/database.h"

#define NOT_BUSY "NOTBUSY No scripts in execution right now."

/* The part of a request to a member that is not known to lead. Any other part is the database. */
#define PART_FOLLOWER UINT32_MAX

enum call_result cmd_function_kill(struct call *call)
{
    return call_error(call, NOT_BUSY);
}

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

static void ask_member(struct call *call, struct pending *p, uint16_t member, struct group_id group,
                       bool leads)
{
    struct pending_table *table = &call->clients->pending;
    uint32_t part = leads ? group_database(group) : PART_FOLLOWER;
    int rc = -ERR_BUSY;

    if (pending_room(table)) {
        uint64_t token = pending_request(table, p, part);

        conn_ask(call->conn, p);
        rc = call->engine->kill_script(call->engine->arg, token, member, group);
        if (rc == 0)
            return;
        conn_answered(call->conn, p);
        pending_answered(table, token, &part);
    }
    take_answer(p, part, &(struct coord_reply){.status = rc}, NULL);
}

/* A worker that sends no requests to a group may not know its leader, so the group's members are asked too. */
static void ask_group(struct call *call, struct pending *p, struct group_id group)
{
    const struct engine *e = call->engine;
    uint16_t members[LIMIT_REPLICAS], leader = e->leader(e->arg, group);
    uint32_t count = group_place(e->view, e->index, group, members);

    if (leader != RING_NO_OWNER)
        ask_member(call, p, leader, group, true);
    for (uint32_t i = 0; i < count; i++)
        if (members[i] != leader)
            ask_member(call, p, members[i], group, false);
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
    if (call->conn->in_flight > 0) {
        conn_stall(call->conn, CONN_ORDER);
        return CALL_AGAIN;
    }
    struct pending *p = call_many(call, 0, false, take_answer, finish);

    for (uint32_t database = 0; database < groups.databases; database++)
        if (group_exists(&groups, database) && concerns(call->conn, database))
            ask_group(call, p, group_of(database));
    return call_many_issued(call, p);
}
