/* Commands that look for keys in the whole cluster: SCAN, KEYS, RANDOMKEY, DBSIZE, FLUSHALL, and those of a
 * slot. Runs in workers. In a linearizable database only cluster clients get here. */
#include "workers/client/call.h"

#include "base/err.h"
#include "core/available/object/mergeable.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_scan.h"
#include "workers/acl/acl_listing.h"
#include "workers/available/scan/key_walk.h"
#include "workers/client/route.h"
#include "workers/linearizable/database/database.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#define SCAN_MOST_ROWS  1000000
#define KEYS_MOST       1000000u
#define KEYS_MOST_BYTES (LIMIT_CLIENT_OUTPUT / 4)

static bool keep_key(struct pending *p, struct key_walk *walk, struct slice key)
{
    (void)walk;
    resp_seal_if_large(&p->parts);
    resp_bulk(&p->parts, key);
    if (++p->sum > 1)
        conn_check_parts(p);
    return true;
}

static bool keep_up_to_most(struct pending *p, struct key_walk *walk, struct slice key)
{
    if ((uint64_t)p->sum >= key_walk_most(walk))
        return false;
    return keep_key(p, walk, key);
}

/* Write the error, if there is one. */
static bool ended_badly(struct pending *p, struct resp_out *out)
{
    if (!p->failed && !key_walk_stopped(p) && !key_walk_complete(p)) {
        p->failed = true;
        p->error = (struct coord_reply){.status = -ERR_BUSY};
    }
    if (p->too_large)
        conn_refuse_reply(p->conn, out);
    else if (p->failed && p->error.status == KEY_WALK_NO_QUORUM)
        call_fail(p, out,
                  "NOQUORUM too few in-sync primaries of partition %u answered (got %u): run "
                  "clockwise cluster status%s",
                  p->error.flags, p->error.got,
                  p->write ? "; some keys may have been deleted" : "");
    else if (p->failed)
        call_status(p, &p->error, out);
    return p->failed;
}

static void write_keys(struct pending *p, struct resp_out *out)
{
    resp_array(out, (size_t)p->sum);
    resp_move(out, &p->parts);
}

static void finish_keys(struct pending *p, struct resp_out *out)
{
    if (!ended_badly(p, out))
        write_keys(p, out);
}

/* --- SCAN --- */

static void finish_scan(struct pending *p, struct resp_out *out)
{
    uint64_t cursor = key_walk_cursor(p);
    char text[24];

    /* A walk that could not leave its place at 0 is not complete: 0 would tell the client that it is. */
    if ((p->failed || cursor == 0) && ended_badly(p, out))
        return;
    snprintf(text, sizeof text, "%llu", (unsigned long long)cursor);
    resp_array(out, 2);
    resp_text(out, text);
    write_keys(p, out);
}

static uint8_t type_named(struct slice name)
{
    static const uint8_t types[] = {MERGEABLE_STRING, MERGEABLE_SET, MERGEABLE_ZSET,
                                    MERGEABLE_HASH};

    for (size_t k = 0; k < sizeof types; k++)
        if (data_call_is(name, data_key_type_name((enum data_type)types[k])))
            return types[k];
    return MERGEABLE_NONE;
}

/* Replies the error and returns false. *nothing: no key can be of the type asked for. */
static bool scan_options(struct call *call, struct key_walk_setup *setup, bool *nothing)
{
    struct data_scan_options options;
    const char *error = data_options_scan(call->argc, call->argv, 2, DATA_SCAN_KEYS, &options);

    if (error != NULL) {
        call_error(call, error);
        return false;
    }
    setup->rows = options.count < SCAN_MOST_ROWS ? (uint32_t)options.count : SCAN_MOST_ROWS;
    if (options.pattern != NULL)
        setup->pattern = *options.pattern;
    if (options.type != NULL) {
        setup->type = type_named(*options.type);
        *nothing = setup->type == MERGEABLE_NONE;
    }
    return true;
}

static bool drop_key(struct pending *p, struct key_walk *walk, struct slice key)
{
    (void)p;
    (void)walk;
    (void)key;
    return true;
}

enum call_result cmd_scan(struct call *call)
{
    struct key_walk_setup setup = {
        .each = keep_key, .finish = finish_scan, .lanes = 1, .resumable = true, .slot = -1};
    bool nothing = false;

    if (call->conn->port == CLIENTS_WORKER &&
        acl_listing_is_complete(call->command, call->argc, call->argv, &(struct slice){0}))
        return call_error(call, "ERR this is a worker port, which lists only a part of the keys; "
                                "use the node's front port");
    if (database_is_linearizable(call->conn))
        return database_list_own(call, true);
    if (!data_scan_cursor_of(call->argv[1], &setup.cursor))
        return call_error(call, "ERR invalid cursor");
    if (!scan_options(call, &setup, &nothing))
        return CALL_DONE;
    if (setup.cursor >> KEY_WALK_CURSOR_BITS != 0) { /* never given out: the end, as in Redis */
        struct resp_out *out = call_out(call);
        resp_array(out, 2);
        resp_text(out, "0");
        resp_array(out, 0);
        return CALL_DONE;
    }
    if (nothing)
        setup.each = drop_key;
    return key_walk_begin(call, &setup);
}

/* --- all keys --- */

static void finish_all_keys(struct pending *p, struct resp_out *out)
{
    if (!p->failed && key_walk_stopped(p)) {
        call_fail(p, out, "ERR KEYS matched more than %u keys or %u MiB of key names: use SCAN",
                  KEYS_MOST, KEYS_MOST_BYTES >> 20);
        return;
    }
    finish_keys(p, out);
}

static bool keep_key_if_room(struct pending *p, struct key_walk *walk, struct slice key)
{
    if (resp_len(&p->parts) > KEYS_MOST_BYTES)
        return false;
    return keep_up_to_most(p, walk, key);
}

enum call_result cmd_keys(struct call *call)
{
    struct key_walk_setup setup = {.each = keep_key_if_room,
                                   .finish = finish_all_keys,
                                   .lanes = 4,
                                   .slot = -1,
                                   .most = KEYS_MOST,
                                   .pattern = call->argv[1]};

    if (database_is_linearizable(call->conn))
        return database_list_own(call, false);
    return key_walk_begin(call, &setup);
}

static bool take_one(struct pending *p, struct key_walk *walk, struct slice key)
{
    keep_key(p, walk, key);
    return false;
}

static void finish_random(struct pending *p, struct resp_out *out)
{
    if (ended_badly(p, out))
        return;
    if (p->sum == 0)
        resp_null(out);
    else
        resp_raw(out, buf_head(&p->parts.buf), buf_len(&p->parts.buf));
    out->failed |= p->parts.failed;
}

enum call_result cmd_randomkey(struct call *call)
{
    struct key_walk_setup setup = {
        .each = take_one, .finish = finish_random, .lanes = 1, .round = true, .slot = -1};

    if (database_is_linearizable(call->conn))
        return database_run_routed(call, database_answer_command);
    return key_walk_begin(call, &setup);
}

/* --- one slot --- */

/* Who has looked at the nodes of the cluster, as redis-cli --cluster does, asks each of them and adds up:
 * the front port then speaks for the worker that CLUSTER NODES calls `myself`. */
static bool counts_own(const struct call *call)
{
    return call->conn->port == CLIENTS_WORKER || call->conn->knows_nodes;
}

static bool count_key(struct pending *p, struct key_walk *walk, struct slice key)
{
    (void)walk;
    (void)key;
    p->sum++;
    return true;
}

static void finish_count(struct pending *p, struct resp_out *out)
{
    if (!ended_badly(p, out))
        resp_integer(out, p->sum);
}

enum call_result cmd_cluster_countkeysinslot(struct call *call)
{
    struct key_walk_setup setup = {
        .each = count_key, .finish = finish_count, .lanes = 1, .mine = counts_own(call)};
    int64_t slot;

    if (!call_int64(call, 2, &slot))
        return call_not_integer(call);
    if (slot < 0 || slot >= LIMIT_SLOTS)
        return call_error(call, "ERR Invalid slot");
    setup.slot = (int32_t)slot;
    return key_walk_begin(call, &setup);
}

enum call_result cmd_cluster_getkeysinslot(struct call *call)
{
    struct key_walk_setup setup = {
        .each = keep_up_to_most, .finish = finish_keys, .lanes = 1, .mine = counts_own(call)};
    int64_t slot, most;

    if (!call_int64(call, 2, &slot) || !call_int64(call, 3, &most))
        return call_not_integer(call);
    if (slot < 0 || slot >= LIMIT_SLOTS || most < 0)
        return call_error(call, "ERR Invalid slot or number of keys");
    setup.slot = (int32_t)slot;
    setup.most = (uint64_t)most < KEYS_MOST ? (uint64_t)most : KEYS_MOST;
    return key_walk_begin(call, &setup);
}

/* --- DBSIZE --- */

static void finish_dbsize(struct pending *p, struct resp_out *out)
{
    if (p->failed || listing_confirm_count(p->conn))
        finish_count(p, out);
    else
        call_fail(p, out, LISTING_OLD_MAP);
}

enum call_result cmd_dbsize(struct call *call)
{
    struct key_walk_setup setup = {.each = count_key,
                                   .finish = finish_dbsize,
                                   .counts = true,
                                   .lanes = 4,
                                   .slot = -1,
                                   .mine = counts_own(call)};

    if (database_is_linearizable(call->conn))
        return database_count_own(call);
    return key_walk_begin(call, &setup);
}

/* --- FLUSHALL --- */

static void finish_flush(struct pending *p, struct resp_out *out)
{
    if (!ended_badly(p, out))
        resp_ok(out);
}

/* Replies the error and returns false. */
static bool may_flush(struct call *call)
{
    if (call->argc > 2 ||
        (call->argc == 2 && !call_is(call, 1, "async") && !call_is(call, 1, "sync"))) {
        call_syntax_error(call);
        return false;
    }
    if (!call->engine->conf.allow_flush)
        call_refuse(call, CALL_FLUSH_DISABLED);
    return call->engine->conf.allow_flush;
}

static enum call_result flush_database_0(struct call *call, pending_finish_fn *finish)
{
    struct key_walk_setup setup = {
        .each = key_walk_delete, .finish = finish, .write = true, .lanes = 4, .slot = -1};

    return key_walk_begin(call, &setup);
}

enum call_result cmd_flushdb(struct call *call)
{
    return may_flush(call) ? flush_database_0(call, finish_flush) : CALL_DONE;
}

/* The outcome in the linearizable databases. */
static void reply_flush_all(struct conn *conn, struct resp_out *out)
{
    char text[CALL_ERROR_SIZE];

    if (conn->steps.status == 0) {
        resp_ok(out);
        return;
    }
    database_error(conn->clients->engine, conn->steps.failed, conn->steps.status == -ERR_UNKNOWN,
                   conn->steps.status, text);
    clients_count_error(conn->clients, text);
    resp_errorf(out, "%s; other databases may have been flushed", text);
}

static void finish_flush_all(struct pending *p, struct resp_out *out)
{
    if (!ended_badly(p, out))
        reply_flush_all(p->conn, out);
}

enum call_result cmd_flushall(struct call *call)
{
    struct conn *conn = call->conn;
    enum call_result result = CALL_DONE;

    if (!conn->steps.running && !may_flush(call))
        return CALL_DONE;
    if (database_flush_all(call) == CALL_AGAIN)
        return CALL_AGAIN;
    if (engine_groups(call->engine).db0_linearizable)
        reply_flush_all(conn, call_out(call));
    else
        result = flush_database_0(call, finish_flush_all);
    conn->steps.running = result == CALL_AGAIN;
    return result;
}
