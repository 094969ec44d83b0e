/* Commands that first send requests to one or several databases or shards. Runs in workers. */
#include "workers/linearizable/database/database.h"

#include "base/err.h"
#include "workers/client/conn_impl.h"

void database_answer_step(struct pending *p, uint32_t database, const struct coord_reply *answer,
                          struct resp_out *out)
{
    struct conn_steps *steps = &p->conn->steps;
    struct slice reply = answer->object;

    (void)out;
    if (steps->status != 0 || (answer->status == 0 && slice_equal(reply, slice_str("+OK\r\n"))))
        return;
    /* A transaction in doubt may hold a lock. */
    bool down = (reply.len > 12 && memcmp(reply.data, "-CLUSTERDOWN", 12) == 0) ||
                (reply.len > 9 && memcmp(reply.data, "-TRYAGAIN", 9) == 0);

    steps->status = answer->status != 0 ? answer->status : down ? -ERR_UNAVAILABLE : -ERR_IO;
    steps->failed = (uint8_t)database;
}

static enum call_result send_step(struct call *call, const struct database_steps *steps,
                                  struct group_id group)
{
    struct slice argv[DATABASE_STEP_ARGS];
    uint32_t database = group_database(group), argc = steps->command(call, steps->arg, group, argv);

    if (argc == 0)
        return CALL_DONE;
    struct database_target target =
        steps->each_shard ? database_target_direct(group) : database_target_of(database);

    if (!steps->each_shard && engine_shards(call->engine, database) > 1)
        database_target_add_all(&target, call->engine);
    return database_send_step(call, &target, steps->flags, steps->answer, argc, argv);
}

enum call_result database_run_steps(struct call *call, const struct database_steps *steps)
{
    struct conn *conn = call->conn;
    struct conn_steps *at = &conn->steps;
    struct ring_groups groups = engine_groups(call->engine);

    if (!at->running && conn->in_flight == 0)
        *at = (struct conn_steps){.running = true};
    for (; at->running && at->next < groups.databases; at->next++, at->shard = 0) {
        uint32_t shards = steps->each_shard ? engine_shards(call->engine, at->next) : 1;

        for (; group_exists(&groups, at->next) && at->shard < shards; at->shard++)
            if (send_step(call, steps, group_of_shard(at->next, at->shard)) == CALL_AGAIN)
                return CALL_AGAIN;
    }
    if (conn->in_flight == 0)
        return CALL_DONE;
    conn_stall(conn, CONN_ORDER);
    return CALL_AGAIN;
}

static uint32_t ping_step(const struct call *call, const void *arg, struct group_id group,
                          struct slice *argv)
{
    const uint32_t *database = arg;

    (void)call;
    argv[0] = slice_str("cw.copies");
    argv[1] = slice_str("1"); /* the first entry, which needs no further sync */
    return group_database(group) == *database && group_shard(group) == 0 ? 2 : 0;
}

static void answer_ping(struct pending *p, uint32_t database, const struct coord_reply *answer,
                        struct resp_out *out)
{
    if (answer->status != 0)
        database_answer_step(p, database, answer, out);
}

/* A step that reads nothing. conn->steps.status has its failure. */
static enum call_result ping_first_shard(struct call *call, uint32_t database)
{
    if (database_run_steps(call, &(struct database_steps){ping_step, &database, 0, answer_ping,
                                                          .each_shard = true}) == CALL_AGAIN)
        return CALL_AGAIN;
    call->conn->steps.running = false;
    return CALL_DONE;
}

bool database_learn_shards(struct call *call, uint32_t database, uint64_t count,
                           enum call_result *result)
{
    const struct conn_steps *steps = &call->conn->steps;
    char text[CALL_ERROR_SIZE];

    if (!steps->running && (count <= engine_shards(call->engine, database) || count > LIMIT_SHARDS))
        return true;
    if ((*result = ping_first_shard(call, database)) == CALL_AGAIN)
        return false;
    if (steps->status == 0 || count <= engine_shards(call->engine, database))
        return true;
    database_error(call->engine, database, false, steps->status, text);
    *result = call_error(call, text);
    return false;
}

static uint32_t flush_step(const struct call *call, const void *arg, struct group_id group,
                           struct slice *argv)
{
    struct ring_groups groups = engine_groups(call->engine);

    (void)arg;
    (void)group;
    argv[0] = slice_str("flushdb");
    /* Groups that are not bootstrapped hold no keys, and must not keep database 0 from being flushed. */
    return groups.founding != 0 || groups.db0_linearizable;
}

enum call_result database_flush_all(struct call *call)
{
    return database_run_steps(call, &(struct database_steps){.command = flush_step,
                                                             .flags = GROUP_WRITE | GROUP_FREES,
                                                             .answer = database_answer_step});
}
