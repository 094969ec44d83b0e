/* Commands in a linearizable database. Runs in workers. */
#include "workers/linearizable/database/database.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/data/data_wait.h"
#include "core/linearizable/dispatch/group_dispatch.h"
#include "core/linearizable/follower/group_reader.h"
#include "core/linearizable/group/group_place.h"
#include "core/protocol.h"
#include "ipc/resp_split.h"
#include "workers/acl/acl_listing.h"
#include "workers/client/conn_impl.h"
#include "workers/linearizable/database/scripts_request.h"
#include "workers/services/tracking.h"

#include <stdio.h>

#define SUBJECT_SIZE 40

const char *database_advice(const struct engine *e)
{
    if (engine_groups(e).databases > 1)
        return "use database 1 (SELECT 1, or /1 at the end of the URL)";
    return "database 1 would offer it, but this cluster was bootstrapped with databases = 1";
}

/* Errors. */

int database_check(const struct engine *e, uint32_t database)
{
    struct ring_groups groups = engine_groups(e);

    if (!engine_has_ring(e))
        return -ERR_UNAVAILABLE;
    /* The database was selected before this node joined a cluster with fewer of them. */
    return group_exists(&groups, database) ? 0 : -ERR_NOTFOUND;
}

uint8_t database_request_protocol(const struct call *call)
{
    return call->conn->out.protocol | (call->conn->no_touch ? DATA_REQUEST_NO_TOUCH : 0);
}

uint8_t database_trailer_options(const struct call *call)
{
    return DATA_REQUEST_COUNTS | DATA_REQUEST_TIMES_LONG |
           (call->clients->run.started_ns != 0 ? DATA_REQUEST_TIMES_ALL : 0);
}

uint8_t database_counted_protocol(const struct call *call, struct pending *p)
{
    p->counted = true;
    return database_request_protocol(call) | database_trailer_options(call);
}

static void unavailable(const struct engine *e, uint32_t database, const char *subject,
                        const char *end, char *text)
{
    if (!engine_has_ring(e))
        snprintf(text, CALL_ERROR_SIZE, "CLUSTERDOWN this node has not joined a cluster yet%s",
                 end);
    else if (e->view->groups.founding == 0)
        snprintf(text, CALL_ERROR_SIZE,
                 "CLUSTERDOWN database %u is not bootstrapped yet, which needs every member to be "
                 "up: run clockwise cluster status%s",
                 database, end);
    else if (group_is_distant(e->view, database))
        snprintf(text, CALL_ERROR_SIZE,
                 "CLUSTERDOWN %s has no leader that this node can reach; its home is data centre "
                 "%s: run clockwise health%s",
                 subject, e->view->datacenters[e->view->placement[database].home].name, end);
    else
        snprintf(text, CALL_ERROR_SIZE,
                 "CLUSTERDOWN %s has no leader with a majority, or is overloaded: "
                 "run clockwise cluster status%s",
                 subject, end);
}

/* `several`: the failure may be that of any shard. */
static void describe_failure(const struct engine *e, struct group_id group, bool several,
                             bool write, int status, char text[CALL_ERROR_SIZE])
{
    const char *end = write ? "; nothing was written" : "";
    uint32_t database = group_database(group);
    char subject[SUBJECT_SIZE];

    if (engine_shards(e, database) == 1)
        snprintf(subject, sizeof subject, "database %u", database);
    else if (several)
        snprintf(subject, sizeof subject, "a shard of database %u", database);
    else
        snprintf(subject, sizeof subject, "shard %u of database %u", group_shard(group), database);
    switch (-status) {
    case ERR_UNAVAILABLE:
        unavailable(e, database, subject, end, text);
        break;
    case ERR_DISKFULL:
        snprintf(text, CALL_ERROR_SIZE,
                 "DISKFULL the disk of %s's leader, or of most replicas, is full: only "
                 "requests that add no data work%s",
                 subject, end);
        break;
    case ERR_REROUTE:
        snprintf(text, CALL_ERROR_SIZE,
                 "TRYAGAIN database %u has just been sharded: send the command again%s", database,
                 end);
        break;
    case ERR_NOMEM:
        snprintf(text, CALL_ERROR_SIZE, "ERR out of memory%s", end);
        break;
    case ERR_LIMIT:
        snprintf(text, CALL_ERROR_SIZE,
                 "ERR command exceeds maximum allowed size (%u bytes in a linearizable database)%s",
                 LIMIT_GROUP_LARGE, end);
        break;
    case ERR_NOTFOUND:
        snprintf(text, CALL_ERROR_SIZE, "ERR DB index is out of range");
        break;
    default:
        snprintf(text, CALL_ERROR_SIZE,
                 write ? "UNKNOWN outcome unknown: the write may have taken effect, because the "
                         "leader of %s did not confirm it in time"
                       : "TIMEOUT the leader of %s did not answer in time",
                 subject);
        break;
    }
}

void database_error(const struct engine *e, uint32_t database, bool write, int status,
                    char text[CALL_ERROR_SIZE])
{
    describe_failure(e, group_of(database), true, write, status, text);
}

void database_fail(struct pending *p, int status, struct resp_out *out)
{
    char text[CALL_ERROR_SIZE];

    describe_failure(p->conn->clients->engine, p->group, p->several, p->write, status, text);
    call_fail(p, out, "%s", text);
}

static const char *quorum_option(const struct call *call)
{
    for (uint32_t i = 3; i + 1 < call->argc; i++) {
        if (call_is(call, i, "w"))
            return "W";
        if (call_is(call, i, "ctx"))
            return "CTX";
        i += call_is(call, i, "ifeq") || call_is(call, i, "ifne"); /* any word may follow */
    }
    return NULL;
}

/* The parser admits longer strings and more arguments here than in the available database. */
static bool exceeds_size(const struct call *call, char text[CALL_ERROR_SIZE])
{
    if (call->argc > LIMIT_ARGS && !command_runs_at_leader(call->command)) {
        snprintf(text, CALL_ERROR_SIZE, "ERR command exceeds maximum allowed size (%u arguments)",
                 LIMIT_ARGS);
        return true;
    }
    uint32_t most = call->command->flags & (CMD_DATA | CMD_PUBLISHES) ? LIMIT_ELEMENT : LIMIT_VALUE;

    for (uint32_t i = 0; i < call->argc; i++) {
        if (call->argv[i].len <= most || call->command->flags & (CMD_LARGE_VALUES | CMD_SCRIPT))
            continue;
        snprintf(text, CALL_ERROR_SIZE, "ERR string exceeds maximum allowed size (%u bytes)", most);
        return true;
    }
    return false;
}

const char *database_refusal(const struct call *call, char text[CALL_ERROR_SIZE])
{
    const struct command *c = call->command;
    const char *option = c->flags & CMD_SET_OPTIONS ? quorum_option(call) : NULL;

    if (exceeds_size(call, text))
        return text;
    if (option != NULL) {
        snprintf(text, CALL_ERROR_SIZE,
                 "ERR SET with %s is not supported: a linearizable database has no siblings, and "
                 "always writes to a majority",
                 option);
        return text;
    }
    if (database_flushes_only_cache(call) && !engine_has_ring(call->engine))
        return CALL_FLUSH_DISABLED;
    if (command_uses_keys(c) && !command_runs_at_leader(c) && !(c->flags & CMD_ANY_MODE)) {
        char name[COMMAND_NAME_SIZE];

        snprintf(text, CALL_ERROR_SIZE,
                 "ERR %s is not supported: it works on the siblings or slots of an available "
                 "database, and database %u is linearizable",
                 command_title(c, name), call->conn->database);
        return text;
    }
    return NULL;
}

/* Blocking commands. The leader decides what a waiter gets. This worker keeps the timeout. */

/* A longer timeout counts as none. */
#define TIMEOUT_MAX_MS ((uint64_t)1 << 42)

/* A stream, group or consumer that is named BLOCK only makes a read take the slower path. */
static bool may_wait(const struct call *call)
{
    uint64_t flags = call->command->flags;

    if (!(flags & (CMD_BLOCK_OPTION | CMD_WAIT_OPTION)))
        return flags & CMD_BLOCKS;
    for (uint32_t i = 1; i < call->argc; i++)
        if (call_is(call, i, flags & CMD_WAIT_OPTION ? "wait" : "block"))
            return true;
    return false;
}

static void timeout_due(void *conn)
{
    conn_cancel_wait(conn, BLOCKING_TIMEOUT);
}

static void set_waiting(struct conn *conn, bool waiting)
{
    conn->clients->stats.blocked += (uint64_t)waiting - conn->block.waiting;
    conn->block.waiting = waiting;
}

void database_begin_wait(struct conn *conn, const struct pending *p, struct slice timeout)
{
    ASSERT(conn->block.active && timeout.len == 8);
    uint64_t timeout_ms = load_le64(timeout.data);

    set_waiting(conn, true);
    if (timeout_ms > 0 && timeout_ms <= TIMEOUT_MAX_MS)
        loop_arm(conn->clients->loop, &conn->block.timer, p->started_us + timeout_ms * 1000,
                 timeout_due, conn);
    if (conn_reads_ahead(conn))
        conn_watch_input(conn, true);
    clients_finish_turn(conn->clients);
}

void database_end_wait(struct conn *conn)
{
    loop_disarm(conn->clients->loop, &conn->block.timer);
    set_waiting(conn, false);
    conn->block.active = false;
    buf_free(&conn->blocking_command);
}

void database_follow_waiter(const struct clients *c, struct conn *conn, struct slice pipeline)
{
    struct group_pipeline moved;

    ASSERT(pipeline.len == sizeof moved);
    memcpy(&moved, pipeline.data, sizeof moved);
    /* The connection's request numbers are those of the old shard's forwarding session. */
    if (conn != NULL)
        conn->order = (struct group_pipeline){
            .group = moved.group, .waiter = moved.waiter, .pipeline_id = conn->order.pipeline_id};
    if (conn == NULL || conn->block.end != BLOCKING_NOT_CANCELLED)
        group_dispatch_cancel(c->engine->group_set, moved.group, moved.waiter);
}

void clients_group_large_reply(struct clients *c, uint64_t token, struct buf *reply)
{
    c->large_reply = reply;
    clients_group_reply(c, token, 0, slice_of(buf_head(reply), buf_len(reply)));
    c->large_reply = NULL;
}

void database_pass_reply(struct conn *conn, struct slice reply, struct resp_out *out)
{
    struct buf *large = conn->clients->large_reply;

    /* conn_check_reply() must be able to cut a reply that is too long. */
    if (large == NULL || reply.data != buf_head(large) || reply.len > conn_output_limit(conn)) {
        resp_raw(out, reply.data, reply.len);
        return;
    }
    buf_truncate(large, reply.len);
    struct resp_out whole = {.buf = *large};

    resp_move(out, &whole);
    *large = whole.buf;
}

static void reply_to_cancelled(struct pending *p, struct resp_out *out)
{
    char text[CALL_ERROR_SIZE];

    if (p->conn->block.end == BLOCKING_TIMEOUT)
        resp_null_array(out);
    else if (p->conn->block.end == BLOCKING_DENIED)
        call_fail(
            p, out, "%s",
            command_denial(p->conn->user, command_at(p->command), p->conn->block.verdict, text));
    else if (p->conn->block.end == BLOCKING_GATED)
        call_fail(p, out, DATA_IMPORTING);
    else if (p->conn->block.end == BLOCKING_ERROR)
        call_fail(p, out, "UNBLOCKED client unblocked via CLIENT UNBLOCK");
    else if (p->conn->block.end == BLOCKING_ACL)
        call_fail(p, out,
                  "UNBLOCKED the ACL rules of this user have changed: send the command again");
}

/* Requests. */

bool database_needs_rules(const struct call *call)
{
    const struct acl_user *user = call->conn->user;

    if (call->command->key_flags & KEY_LISTS)
        return !acl_listing_of(user, call->conn->database, call->command, call->argc, call->argv)
                    .shows_all;
    return call->command->flags & CMD_SCRIPT || (call->command->key_flags & KEY_DELETES_LEASED &&
                                                 (!user->all_keys || user->selector_count > 0));
}

int database_add_rules(const struct call *call)
{
    const struct acl_user *user = call->conn->user;
    struct buf *request = &call->clients->request, rules = {0};
    int rc =
        acl_user_unlimited(user) ? 0 : acl_user_describe_in(user, call->conn->database, &rules);

    rc = rc != 0 ? rc : buf_append_string(request, buf_slice(&rules));
    buf_free(&rules);
    return rc;
}

static bool may_use_lease(const struct call *call)
{
    const struct command *c = call->command;

    for (uint32_t i = 3; c->flags & CMD_SET_OPTIONS && i + 1 < call->argc; i++)
        if (call_is(call, i, "lease"))
            return true;
    return c->flags & CMD_SCRIPT || c->key_flags & KEY_USES_LEASE;
}

void database_note_user(const struct call *call, struct data_user *user)
{
    const struct acl_user *rules = call->conn->user;

    if (!may_use_lease(call) || call->engine->protocol < PROTOCOL_LEASE_OWNERS)
        return;
    user->id = max_u64(hash64(rules->name, strlen(rules->name)), 1);
    /* The leader decides for each command of a script. */
    if (!(call->command->flags & CMD_SCRIPT))
        user->is_confined |= !acl_check_every_key(rules, call->conn->database, call->command,
                                                  call->argc, call->argv);
}

int database_add_user(const struct call *call, size_t start, const struct data_user *user)
{
    return user->id != 0 ? data_request_add_user(&call->clients->request, start, *user) : 0;
}

uint32_t database_flags(const struct command *c)
{
    if (c->flags & CMD_SCRIPT)
        return command_may_write(c) ? GROUP_SCRIPT | GROUP_WRITE : GROUP_SCRIPT;
    if (!(c->flags & CMD_WRITE))
        return 0;
    return c->flags & CMD_FREES ? GROUP_WRITE | GROUP_FREES : GROUP_WRITE;
}

bool database_reply_is_large(const struct call *call)
{
    const struct command *c = call->command;

    for (uint32_t i = 3; c->flags & CMD_SET_OPTIONS && i < call->argc; i++)
        if (call_is(call, i, "get"))
            return true;
    return c->flags & (CMD_SCRIPT | CMD_READONLY | CMD_FETCH | CMD_TAKES);
}

/* Replies. */

static void count_value(struct client_stats *stats, struct slice value)
{
    *(resp_split_is_null(value) ? &stats->misses : &stats->hits) += 1;
}

__attribute__((noinline)) static void take_timing(struct clients *c, struct pending *p,
                                                  struct slice *reply)
{
    data_timing_take(reply, &c->timing);
    p->executed_ns = c->timing.total_ns;
    if (p->conn == NULL)
        command_abandoned(c, p);
}

bool database_take_trailers(struct clients *c, struct pending *p, struct slice *reply)
{
    struct data_lookups lookups;

    if (data_timing_ends(*reply))
        take_timing(c, p, reply);
    if (!data_request_take_lookups(reply, &lookups))
        return false;
    c->stats.hits += lookups.hits;
    c->stats.misses += lookups.misses;
    return true;
}

/* For replies without a trailer, such as those to the GETs of a batch, which may be discarded. */
static void infer_lookups(struct client_stats *stats, const struct command *command, uint32_t argc,
                          struct slice reply)
{
    struct slice value;
    uint64_t count;
    int64_t found;

    if (reply.len > 0 && reply.data[0] == '-') {
        stats->hits +=
            command->flags & CMD_FETCH && slice_equal(reply, slice_str("-" DATA_WRONG_TYPE "\r\n"));
    } else if (command->flags & CMD_COUNTS_KEYS && resp_split_integer(reply, &found)) {
        stats->hits += (uint64_t)found;
        stats->misses += argc - 1 - (uint64_t)found;
    } else if (command->flags & CMD_FETCH && command->last < 0 &&
               resp_split_array(&reply, &count)) {
        while (resp_split_reply(&reply, &value))
            count_value(stats, value);
    } else if (command->flags & CMD_FETCH) {
        count_value(stats, reply);
    }
}

bool database_count_reply(const struct pending *p, const struct command *command, uint32_t argc,
                          struct slice reply)
{
    struct clients *c = p->conn->clients;

    if (!p->counted)
        infer_lookups(&c->stats, command, argc, reply);
    if (reply.len == 0 || reply.data[0] != '-')
        return false;
    char prefix[ACTIVITY_KIND + 1] = "";

    memcpy(prefix, reply.data + 1, reply.len - 1 < ACTIVITY_KIND ? reply.len - 1 : ACTIVITY_KIND);
    clients_count_error(c, prefix);
    return true;
}

void database_note_refusal(const struct pending *p, struct slice reply)
{
    if (slice_equal(reply, slice_str("-" CALL_FLUSH_DISABLED "\r\n")))
        call_note_unsupported(p->conn, p->command, CALL_FLUSH_DISABLED);
}

void database_answer_command(struct pending *p, uint32_t database, const struct coord_reply *answer,
                             struct resp_out *out)
{
    enum blocking_end end = p->conn->block.end;

    (void)database;
    /* A read that waits has a reply even after it was cancelled. */
    if (answer->status == GROUP_CANCELLED ||
        (p->blocks && !p->write &&
         (end == BLOCKING_ERROR || end == BLOCKING_ACL || end == BLOCKING_DENIED))) {
        reply_to_cancelled(p, out);
        return;
    }
    if (answer->status != 0) {
        database_fail(p, answer->status, out);
        return;
    }
    if (database_count_reply(p, command_at(p->command), p->argc, answer->object))
        database_note_refusal(p, answer->object);
    database_pass_reply(p->conn, answer->object, out);
}

static int add_readable_patterns(const struct acl_user *rules, struct buf *patterns)
{
    int rc = rules->all_keys ? buf_append_string(patterns, slice_str("*")) : 0;

    for (uint32_t i = 0; !rules->all_keys && rc == 0 && i < rules->pattern_count; i++)
        if (rules->patterns[i].access & ACL_ACCESS_READ)
            rc = buf_append_string(patterns, slice_str(rules->patterns[i].text));
    return rc;
}

/* The command with one more argument: the patterns of the keys that the user may read. */
static int add_filtered_command(const struct call *call, struct buf *request)
{
    const struct acl_user *user = call->conn->user;
    struct buf patterns = {0}, argv = {0};
    int rc = 0;

    for (uint32_t i = 0; rc == 0 && i <= user->selector_count; i++)
        if (acl_check_rule_set(acl_user_rule_set(user, i), call->conn->database, call->command,
                               call->argc, call->argv, &(uint32_t){0}) == ACL_ALLOWED)
            rc = add_readable_patterns(acl_user_rule_set(user, i), &patterns);
    const struct slice first[] = {call->argv[0], slice_of(patterns.data, buf_len(&patterns))};

    rc = rc != 0 ? rc : buf_append(&argv, first, sizeof first);
    rc = rc != 0 ? rc : buf_append(&argv, call->argv + 1, (call->argc - 1) * sizeof *call->argv);
    rc = rc != 0 ? rc
                 : data_request_add_command(request, call->argc + 1,
                                            (const struct slice *)(void *)argv.data);
    buf_free(&patterns);
    buf_free(&argv);
    return rc;
}

int database_add_cache_flush(const struct call *call, struct buf *request)
{
    struct slice argv[4];
    uint32_t argc = call->argc < 3 ? call->argc : 3; /* three are a syntax error already */

    memcpy(argv, call->argv, argc * sizeof *argv);
    argv[argc] = slice_str(DATA_FLUSH_IF_CACHE);
    return data_request_add_command(request, argc + 1, argv);
}

static int add_command(struct call *call, struct buf *request)
{
    if (call->command->flags & CMD_SCRIPT)
        return scripts_encode(call, &(struct scripts_overlay){0}, request);
    if (call->command->flags & CMD_FILTERS_KEYS)
        return add_filtered_command(call, request);
    if (database_flushes_only_cache(call))
        return database_add_cache_flush(call, request);
    return data_request_add_pooled(request, call->argc, call->argv);
}

static int encode_command(struct call *call, struct pending *p)
{
    struct buf *request = &call->clients->request;
    struct data_user user = {};
    int rc = database_needs_rules(call) ? database_add_rules(call) : 0;
    size_t start = buf_len(request);

    rc = rc != 0 ? rc
                 : data_request_begin(request, DATA_REQUEST_COMMAND,
                                      database_counted_protocol(call, p), 0);
    rc = rc != 0 ? rc : add_command(call, request);
    database_note_user(call, &user);
    return rc != 0 ? rc : database_add_user(call, start, &user);
}

static uint32_t blocking_flags(const struct command *c)
{
    uint32_t flags = database_flags(c);

    return (flags != 0 ? flags : GROUP_WATCHES) | GROUP_BLOCKS;
}

static enum call_result run_blocking(struct call *call, const struct database_target *target)
{
    struct clients *c = call->clients;

    /* The client has closed while this command was waiting for its turn. */
    if (call->conn->ended) {
        conn_finish(call->conn);
        return CALL_DONE;
    }
    if (c->pending.blocking == LIMIT_GROUP_WAITERS)
        return call_errorf(call, "ERR too many blocked clients (at most %u per worker)",
                           LIMIT_GROUP_WAITERS);
    struct pending *p = database_request_for(call, target, database_answer_command);
    if (p == NULL)
        return CALL_AGAIN;
    int rc = encode_command(call, p);

    if (rc == -ERR_LIMIT || buf_len(&c->request) > LIMIT_GROUP_BLOCKING) {
        pending_release(&c->pending, p);
        database_clear_request(c);
        return call_errorf(call, "ERR a blocking command exceeds maximum allowed size (%u bytes)",
                           LIMIT_GROUP_BLOCKING);
    }
    p->read = true;
    rc = rc != 0 ? rc
                 : data_request_add_command(&call->conn->blocking_command, call->argc, call->argv);
    enum call_result result =
        database_send(call, p, group_database(target->group), blocking_flags(call->command), rc);

    if (result == CALL_AGAIN)
        buf_free(&call->conn->blocking_command);
    return result;
}

static enum call_result run_in_group(struct call *call, const struct database_target *target,
                                     pending_answer_fn *answer)
{
    if (may_wait(call))
        return run_blocking(call, target);
    struct pending *p = database_request_for(call, target, answer);
    if (p == NULL)
        return CALL_AGAIN;
    p->read = database_reply_is_large(call);
    uint32_t flags =
        database_flags(call->command) | (database_needs_rules(call) ? GROUP_SCRIPT : 0);

    if (conn_tracks(call->conn) && call->command->flags & (CMD_READONLY | CMD_SCRIPT))
        flags |= tracking_request_flags(call->conn);
    return database_send(call, p, call->conn->database, flags, encode_command(call, p));
}

enum call_result database_run_in_shard(struct call *call, uint32_t shard)
{
    struct database_target target =
        database_target_direct(group_of_shard(call->conn->database, shard));

    return run_in_group(call, &target, database_answer_command);
}

static enum call_result run_readonly(struct call *call, struct database_target *target,
                                     pending_answer_fn *answer)
{
    enum database_server server =
        may_wait(call) ? DATABASE_LEADER : database_choose_server(call, target);

    target->to_replica = server == DATABASE_REPLICA;
    enum call_result result = run_in_group(call, target, answer);

    if (result == CALL_DONE && server == DATABASE_LEADER_INSTEAD)
        group_reader_note_passed(call->conn->session.reader, target->group);
    return result;
}

enum call_result database_run_routed(struct call *call, pending_answer_fn *answer)
{
    struct database_target target = database_target_of(call->conn->database);

    if (engine_shards(call->engine, call->conn->database) > 1)
        database_target_add(&target, call);
    if (call->conn->port == CLIENTS_WORKER && call->conn->database == 0 && target.count == 1 &&
        !(call->command->flags & CMD_COORDINATION))
        listing_note_shard(call->conn, group_shard(target.group));
    return call->conn->session.readonly ? run_readonly(call, &target, answer)
                                        : run_in_group(call, &target, answer);
}

/* Is it a cluster client's read of all keys? Its handler then limits it to this worker's share (workers/client/listing.h). */
static bool covers_own_share(const struct call *call)
{
    const struct conn *conn = call->conn;
    uint64_t flags =
        call->command->flags & (CMD_KEYSPACE | CMD_READONLY | CMD_LINEARIZABLE_ONLY | CMD_SCRIPT);

    return flags == (CMD_KEYSPACE | CMD_READONLY) &&
           (conn->port == CLIENTS_WORKER || conn->knows_nodes) && route_divides_slots(call->engine);
}

/* Argument i is the number after the option SHARD. */
static enum call_result run_in_named_shard(struct call *call, uint32_t i)
{
    enum call_result result;
    int64_t shard;

    if (!call_int64(call, i, &shard) || shard < 0)
        return call_error(call, DATA_SHARD_RANGE);
    if (!database_learn_shards(call, call->conn->database, (uint64_t)shard + 1, &result))
        return result;
    if (shard >= engine_shards(call->engine, call->conn->database))
        return call_error(call, DATA_SHARD_RANGE);
    return database_run_in_shard(call, (uint32_t)shard);
}

enum call_result database_run(struct call *call)
{
    char text[CALL_ERROR_SIZE];
    const char *refusal = database_refusal(call, text);

    if (call->conn->block.active) {
        call->conn->postponed = true;
        conn_stall(call->conn, CONN_ORDER);
        return CALL_AGAIN;
    }
    if (refusal != NULL)
        return call_refuse(call, refusal);
    if (!(call->command->flags & CMD_DATA) || covers_own_share(call))
        return call->command->run(call);
    uint32_t shard_at =
        call->command->flags & CMD_COORDINATION
            ? command_keys_shard_at(command_line(call->command), call->argc, call->argv)
            : 0;

    if (shard_at != 0)
        return run_in_named_shard(call, shard_at);
    return database_run_routed(call, database_answer_command);
}

enum call_result cmd_linearizable_only(struct call *call)
{
    return call_refusef(call, "ERR %.*s is not supported: database 0 is not linearizable; %s",
                        call_printable(call->argv[0], 32), call->argv[0].data,
                        database_advice(call->engine));
}
