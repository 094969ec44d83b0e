/* DBSIZE, KEYS and SCAN for cluster clients of a linearizable database. Runs in workers.
 *
 * Such a client sends these commands to every master and adds up the replies. So each worker replies only for the ranges
 * that the client's slot map may give to it (workers/client/listing.h). */
#include "core/linearizable/data/data_scan.h"
#include "ipc/resp_split.h"
#include "workers/client/conn_impl.h"
#include "workers/linearizable/database/database.h"
#include "workers/linearizable/database/database_info.h"

static bool is_own(const struct call *call, struct group_id group)
{
    return route_shard_is_here(call->engine, group_shard(group));
}

static enum call_result count_other_database(struct call *call)
{
    listing_update(call->clients);
    if (!listing_confirm_count(call->conn))
        return call_error(call, LISTING_OLD_MAP);
    if (listing_is_master(call->conn, LISTING_OTHER_DATABASES))
        return database_run_routed(call, database_answer_command);
    resp_integer(call_out(call), 0);
    return CALL_DONE;
}

enum call_result database_count_own(struct call *call)
{
    struct conn *conn = call->conn;
    char text[CALL_ERROR_SIZE];

    if (conn->database != 0)
        return count_other_database(call);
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

static enum call_result list_no_key(struct call *call, bool scans)
{
    struct data_scan_options options;

    if (scans && !data_scan_cursor_of(call->argv[1], &(uint64_t){}))
        return call_error(call, "ERR invalid cursor");
    const char *error =
        scans ? data_options_scan(call->argc, call->argv, 2, DATA_SCAN_KEYS, &options) : nullptr;

    if (error != nullptr)
        return call_error(call, error);
    struct resp_out *out = call_out(call);

    if (scans)
        data_scan_reply_cursor(out, 0);
    resp_array(out, 0);
    return CALL_DONE;
}

enum call_result database_list_own(struct call *call, bool scans)
{
    if (call->conn->port != CLIENTS_WORKER)
        return database_run_routed(call, database_answer_command);
    if (call->conn->database == 0)
        return database_run_routed(call, scans ? answer_scan : answer_keys);
    listing_update(call->clients);
    return listing_covers(call->conn, LISTING_OTHER_DATABASES)
               ? database_run_routed(call, database_answer_command)
               : list_no_key(call, scans);
}
