/* CW.SHARD: the server's side of `clockwise database shard`. Runs in workers. */
#include "workers/commands/cmd.h"
#include "workers/linearizable/database/database.h"

static enum call_result reply_shards(struct call *call)
{
    const struct engine *e = call->engine;
    uint32_t database = call->conn->database;
    struct resp_out *out = call_out(call);

    resp_array(out, 2);
    resp_integer(out, engine_shards(e, database));
    resp_integer(out, e->view != NULL && e->view->shards[database].ordered);
    return CALL_DONE;
}

enum call_result cmd_cw_shard(struct call *call)
{
    enum shard_order order = SHARD_ORDER_UNCHANGED;
    int64_t count;

    if (call->argc == 1)
        return reply_shards(call);
    if (call->argc == 3 && call_is(call, 2, "ordered"))
        order = SHARD_ORDER_ON;
    else if (call->argc == 3 && call_is(call, 2, "unordered"))
        order = SHARD_ORDER_OFF;
    else if (call->argc > 2)
        return call_syntax_error(call);
    if (!call_int64(call, 1, &count) || count < 1 || count > LIMIT_SHARDS ||
        (count & (count - 1)) != 0)
        return call_errorf(call, "ERR the number of shards must be a power of two from 1 to %u",
                           LIMIT_SHARDS);
    if (!database_is_linearizable(call->conn))
        return call_error(call, "ERR database 0 is not linearizable, and the ring already spreads "
                                "its keys over all nodes: only a linearizable database has shards");
    if (engine_has_ring(call->engine) && ring_protocol(call->engine->view) == 0)
        return call_error(call,
                          "CLUSTERDOWN this node does not know the version of every member yet");
    return database_shard(call, (uint8_t)__builtin_ctzll((uint64_t)count), order);
}
