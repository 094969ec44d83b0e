/* DBSIZE, KEYS and SCAN for cluster clients of a sharded database 0. Runs in workers.
 *
 * Such a client sends these commands to every master and adds up the replies. So each worker replies only for the shards
 * that the client's slot map may give to it (workers/client/listing.h). */
#include "ipc/resp_split.h"
#include "workers/client/conn_impl.h"
#include "workers/linearizable/database/database.h"
#include "workers/linearizable/database/database_info.h"

static bool is_own(const struct call *call, struct group_id group)
{
    return route_shard_is_here(call->engine, group_shard(group));
}

enum call_result database_count_own(struct call *call)
{
    struct conn *conn = call->conn;
    char text[CALL_ERROR_SIZE];

    if (database_info_fetch_shards(call, is_own) == CALL_AGAIN)
        return CALL_AGAIN;
    if (conn->steps.status != 0) {
        database_error(call->engine, 0, false, conn->steps.status, text);
        return call_error(call, text);
    }
    if (!listing_confirm_count(conn))
        return call_error(call, LISTING_OLD_MAP);
    resp_integer(call_out(call), (int64_t)conn->info.database_info.keys);
    return CALL_DONE;
}

/* Write those of the `count` keys in `rest` whose shard this worker covers. */
static void write_own_keys(const struct conn *conn, struct slice rest, uint64_t count,
                           struct resp_out *out)
{
    struct resp_out keys;
    struct slice bulk;
    struct resp_line line;
    size_t kept = 0;

    resp_init(&keys);
    for (; count > 0 && resp_split_reply(&rest, &bulk); count--) {
        if (resp_split_line(&bulk, &line) != 0 || line.type != '$' || line.number < 0)
            continue;
        struct slice key = slice_of(bulk.data, (size_t)line.number);

        if (listing_covers(conn, database_target_shard(conn->clients->engine, 0, key))) {
            resp_bulk(&keys, key);
            kept++;
        }
    }
    resp_array(out, kept);
    resp_take(out, &keys);
}

static void answer_own(struct pending *p, uint32_t database, const struct coord_reply *answer,
                       bool scans, struct resp_out *out)
{
    struct slice rest = answer->object, cursor = {0};
    uint64_t count;

    if (answer->status != 0 || !resp_split_array(&rest, &count) ||
        (scans && !(resp_split_reply(&rest, &cursor) && resp_split_array(&rest, &count)))) {
        database_answer_command(p, database, answer, out);
        return;
    }
    listing_update(p->conn->clients);
    if (scans) {
        resp_array(out, 2);
        resp_raw(out, cursor.data, cursor.len);
    }
    write_own_keys(p->conn, rest, count, out);
}

static void answer_keys(struct pending *p, uint32_t database, const struct coord_reply *answer,
                        struct resp_out *out)
{
    answer_own(p, database, answer, false, out);
}

static void answer_scan(struct pending *p, uint32_t database, const struct coord_reply *answer,
                        struct resp_out *out)
{
    answer_own(p, database, answer, true, out);
}

enum call_result database_list_own(struct call *call, bool scans)
{
    return database_run_routed(call, call->conn->port != CLIENTS_WORKER ? database_answer_command
                                     : scans                            ? answer_scan
                                                                        : answer_keys);
}
