/* MULTI, EXEC, DISCARD, WATCH and UNWATCH. Runs in workers. */
#include "workers/dispatch/dispatch.h"

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/data/data_request.h"
#include "ipc/resp_split.h"
#include "workers/available/handlers/cmd_mergeable.h"
#include "workers/available/order/database_update.h"
#include "workers/available/order/relaxed.h"
#include "workers/catalog/scripts.h"
#include "workers/client/command_clock.h"
#include "workers/client/conn_impl.h"
#include "workers/commands/cmd.h"
#include "workers/dispatch/transaction_split.h"
#include "workers/linearizable/database/database.h"
#include "workers/linearizable/database/database_info.h"
#include "workers/pubsub/pubsub.h"
#include "workers/services/monitor.h"
#include "workers/services/tracking.h"

#include <stdio.h>

#define DISCARDED "EXECABORT Transaction discarded because "

/* The bytes of an EXEC request before its watches, at most. */
#define REQUEST_HEADER 16

/* A connection may hold this much even if the others have used up total_input. */
#define ALWAYS_ALLOWED ((size_t)16 << 10)

/* The first byte of a queued command. EXEC sets it. */
enum place {
    PLACE_LOCAL,
    PLACE_LEADER,
    PLACE_COMMAND_DENIED,
    PLACE_KEY_DENIED,
    PLACE_CHANNEL_DENIED
};

/* Reads the queue. */
struct cursor {
    struct slice rest;
    uint8_t *place;
    struct slice encoded; /* the current command, without its first byte */
    struct call call;
    struct buf argv;
    bool failed; /* no memory */
};

/* A command that went to the leader, for the statistics. */
struct sent {
    uint32_t command, argc;
};

static struct cursor cursor_open(const struct call *exec)
{
    const struct buf *queue = &exec->conn->transaction.queue;

    return (struct cursor){.rest = slice_of(buf_head(queue), buf_len(queue)), .call = *exec};
}

static bool cursor_next(struct cursor *at)
{
    const struct buf *queue = &at->call.conn->transaction.queue;

    if (at->rest.len == 0)
        return false;
    at->place = buf_head(queue) + buf_len(queue) - at->rest.len;
    at->encoded = at->rest = slice_of(at->rest.data + 1, at->rest.len - 1);
    at->failed = data_request_take_command(&at->rest, &at->argv, &at->call.argc) != 0;
    if (at->failed)
        return false;
    at->encoded.len -= at->rest.len;
    at->call.argv = (const struct slice *)(const void *)buf_head(&at->argv);
    at->call.command = command_lookup(at->call.argc, at->call.argv);
    ASSERT(at->call.command != NULL);
    return true;
}

/* Returns false if the cursor stopped for lack of memory. */
static bool cursor_close(struct cursor *at)
{
    buf_free(&at->argv);
    return !at->failed;
}

/* Queueing. */

/* Why the connection may not keep what it has just added, or NULL. `rc` is the result of adding it. */
static const char *size_refusal(const struct call *call, int rc, char text[CALL_ERROR_SIZE])
{
    const struct clients *c = call->clients;
    const struct transaction *t = &call->conn->transaction;
    size_t size = buf_len(&t->queue) + buf_len(&t->watches);
    uint64_t total = call->engine->conf.input_total;
    uint32_t longest = size - t->published + REQUEST_HEADER <= LIMIT_GROUP_REQUEST ||
                               database_is_linearizable(call->conn)
                           ? LIMIT_GROUP_LARGE
                           : LIMIT_GROUP_REQUEST;
    uint32_t most = c->limits.max_command < longest ? c->limits.max_command : longest;

    if (rc != 0)
        return "ERR out of memory";
    if (size + REQUEST_HEADER > most) {
        snprintf(text, CALL_ERROR_SIZE,
                 "ERR transaction exceeds maximum allowed size (%u bytes of commands and watched "
                 "keys%s): split it up",
                 most, most == c->limits.max_command ? ", limits.client_input" : "");
        return text;
    }
    /* The one connection that is read beyond the limit may complete its transaction. */
    if (total != 0 && c->favoured == call->conn)
        total += c->limits.max_command;
    if (total != 0 && size > ALWAYS_ALLOWED && c->input_bytes - call->conn->counted_in > total)
        return "BUSY the transactions and commands of other clients fill limits.total_input, try "
               "again";
    return NULL;
}

static bool selects_other_database(const struct call *call)
{
    int64_t n;

    return call->command->flags & CMD_SELECTS && call_int64(call, 1, &n) && n >= 0 &&
           n < engine_groups(call->engine).databases && n != call->conn->database;
}

static bool flush_needs_cache(const struct call *call)
{
    return database_flushes_only_cache(call) && database_is_linearizable(call->conn);
}

enum call_result transaction_prepare(struct call *call)
{
    if (call->command->flags & CMD_SCRIPT)
        return scripts_catch_up(call);
    return flush_needs_cache(call) ? database_info_fetch(call, call->conn->database, true)
                                   : CALL_DONE;
}

/* If the leader has not answered, or the settings change, it decides at EXEC. */
static bool is_no_cache(const struct call *call)
{
    const struct conn_info *info = &call->conn->info;

    return info->valid ? !data_config_evicts(&info->database_info.config)
                       : engine_groups(call->engine).founding == 0;
}

static const char *queue_refusal(const struct call *call, char text[CALL_ERROR_SIZE])
{
    const struct command *c = call->command;

    if (c->flags & CMD_ALL_DATABASES && c->flags & CMD_WRITE)
        return "ERR FLUSHALL inside MULTI is not allowed: a transaction covers one database; use "
               "FLUSHDB";
    if (selects_other_database(call))
        return "ERR SELECT of another database inside MULTI is not allowed: a transaction covers "
               "one "
               "database";
    if (c->flags & CMD_NOT_QUEUED)
        return "ERR Command not allowed inside a transaction";
    if (flush_needs_cache(call) && is_no_cache(call))
        return CALL_FLUSH_DISABLED;
    /* A message is published after the commit, when it is too late to refuse the transaction. */
    if (c->flags & CMD_PUBLISHES && pubsub_refusal(call->engine->pubsub, call->argv) != NULL)
        return pubsub_refusal(call->engine->pubsub, call->argv);
    if (database_is_linearizable(call->conn))
        return database_refusal(call, text);
    if (c->flags & CMD_LINEARIZABLE_ONLY)
        return relaxed_refusal(call, text);
    return c->flags & CMD_MERGEABLE ? cmd_mergeable_refusal(call, text) : NULL;
}

static bool keys_fit(struct call *call)
{
    const struct command *c = call->command;

    for (uint32_t i = 0; (i = command_next_key(c, call->argc, call->argv, i)) != 0;)
        if (!call_key_ok(call, call->argv[i]))
            return false;
    return true;
}

bool transaction_queue(struct call *call)
{
    struct transaction *t = &call->conn->transaction;
    char text[CALL_ERROR_SIZE];

    if (call->command->flags & CMD_LINEARIZABLE_ONLY && !database_is_linearizable(call->conn) &&
        relaxed_refusal(call, text) != NULL) {
        call_refuse(call, text);
        return false;
    }
    if (!keys_fit(call))
        return false;
    const char *refusal = queue_refusal(call, text);
    if (t->libraries && call->command->key_flags & KEY_VIA_FUNCTION)
        refusal = "ERR FCALL after a change of libraries inside MULTI is not allowed: change them "
                  "before MULTI";
    if (refusal != NULL) {
        call_refuse(call, refusal);
        return false;
    }
    if (!t->aborted) {
        int rc = buf_append(&t->queue, &(uint8_t){PLACE_LOCAL}, 1);

        rc = rc != 0 ? rc : data_request_add_command(&t->queue, call->argc, call->argv);
        t->published += rc == 0 && call->command->flags & CMD_PUBLISHES ? call->argv[2].len : 0;
        refusal = size_refusal(call, rc, text);
    }
    if (refusal != NULL) {
        call_error(call, refusal);
        return false;
    }
    t->count++;
    t->libraries |= (call->command->key_flags & KEY_VIA_LIBRARIES) != 0;
    t->writes |= command_may_write(call->command) || call->command->flags & CMD_PUBLISHES;
    resp_simple(call_out(call), "QUEUED");
    return true;
}

enum call_result cmd_multi(struct call *call)
{
    struct transaction *t = &call->conn->transaction;

    if (t->state != TRANSACTION_NONE)
        return call_error(call, "ERR MULTI calls can not be nested");
    /* Beyond total_input, a connection is read for one transaction at a time. */
    if (call->clients->favoured == call->conn)
        call->clients->favoured = NULL;
    t->state = TRANSACTION_QUEUEING;
    return cmd_ok(call);
}

enum call_result cmd_discard(struct call *call)
{
    if (call->conn->transaction.state == TRANSACTION_NONE)
        return call_error(call, "ERR DISCARD without MULTI");
    transaction_discard(&call->conn->transaction);
    return cmd_ok(call);
}

/* WATCH. */

/* Some clients ignore an error from WATCH. Their next EXEC must not run unguarded. */
static void spoil_watch(struct transaction *t, enum transaction_watch how)
{
    if (how > t->watch)
        t->watch = (uint8_t)how;
}

/* p->arg: the generation of the watches, and the offset of this command's keys in them. */
static void answer_watch(struct pending *p, uint32_t database, const struct coord_reply *answer,
                         struct resp_out *out)
{
    struct transaction *t = &p->conn->transaction;
    struct slice reply = answer->object;
    bool wanted = p->arg[0] == t->watch_generation;
    bool ok = false;

    (void)database;
    if (answer->status != 0) {
        database_fail(p, answer->status, out);
    } else if (database_count_reply(p, command_at(p->command), p->argc, reply)) {
        resp_raw(out, reply.data, reply.len);
    } else {
        ok = !wanted ||
             data_request_fill_watches(&t->watches, (size_t)p->arg[1], p->argc - 1, reply);
        resp_ok(out);
    }
    t->watches_pending -= wanted;
    if (wanted && !ok)
        spoil_watch(t, WATCH_FAILED);
}

static enum call_result send_watch(struct call *call, size_t offset)
{
    struct transaction *t = &call->conn->transaction;
    struct buf *request = &call->clients->request;
    struct pending *p = database_request(call, call->conn->database, answer_watch);

    if (p == NULL)
        return CALL_AGAIN;
    p->arg[0] = t->watch_generation;
    p->arg[1] = (int64_t)offset;
    int rc = data_request_begin(request, DATA_REQUEST_WATCH, call->conn->out.protocol, 0);
    rc = rc != 0 ? rc : data_request_add_command(request, call->argc - 1, call->argv + 1);
    t->watches_pending++;
    if (database_send(call, p, call->conn->database, 0, rc) == CALL_DONE)
        return CALL_DONE;
    t->watches_pending--;
    return CALL_AGAIN;
}

enum call_result cmd_watch(struct call *call)
{
    static const uint8_t unknown[DATA_WATCH_BYTES];
    struct transaction *t = &call->conn->transaction;
    size_t offset = buf_len(&t->watches);
    char text[CALL_ERROR_SIZE];
    int rc = 0;

    if (t->state != TRANSACTION_NONE)
        return call_error(call, "ERR WATCH inside MULTI is not allowed");
    if (!database_is_linearizable(call->conn)) {
        spoil_watch(t, WATCH_REFUSED);
        return cmd_linearizable_only(call);
    }
    if (!keys_fit(call)) {
        spoil_watch(t, WATCH_FAILED);
        return CALL_DONE;
    }
    for (uint32_t i = 1; i < call->argc && rc == 0; i++)
        rc = data_request_add_watch(&t->watches, call->argv[i], unknown);
    const char *refusal = size_refusal(call, rc, text);
    if (refusal != NULL) {
        transaction_drop_watches(t);
        spoil_watch(t, WATCH_FAILED);
        return call_error(call, refusal);
    }
    if (send_watch(call, offset) == CALL_AGAIN) {
        buf_truncate(&t->watches, offset);
        return CALL_AGAIN;
    }
    if (t->watch_count > 0 && t->watch_database != call->conn->database)
        spoil_watch(t, WATCH_MIXED);
    t->watch_database = call->conn->database;
    transaction_set_watch_count(t, t->watch_count + call->argc - 1);
    return CALL_DONE;
}

enum call_result cmd_unwatch(struct call *call)
{
    transaction_drop_watches(&call->conn->transaction);
    return cmd_ok(call);
}

/* EXEC: the checks. */

static enum call_result discard_with(struct call *call, const char *error)
{
    transaction_discard(&call->conn->transaction);
    return call_error(call, error);
}

/* How many keys a command uses. Any number above 1 stands for several, or for all. */
static uint32_t keys_used(const struct call *call)
{
    const struct command *c = call->command;

    if (!command_uses_keys(c))
        return 0;
    return c->first != 0 && command_next_key(c, call->argc, call->argv, (uint32_t)c->first) == 0
               ? 1
               : 2;
}

/* The user's rules may have changed since the command was queued. */
static enum place place_of(struct call *call, bool linearizable)
{
    switch (command_check_acl(call)) {
    case ACL_NO_DATABASE:
    case ACL_NO_COMMAND:
        return PLACE_COMMAND_DENIED;
    case ACL_NO_KEY:
        return PLACE_KEY_DENIED;
    case ACL_NO_CHANNEL:
        return PLACE_CHANNEL_DENIED;
    default:
        if (call->command->flags & CMD_SCRIPT && scripts_runs_locally(call))
            return PLACE_LOCAL;
        return linearizable && command_runs_at_leader(call->command) ? PLACE_LEADER : PLACE_LOCAL;
    }
}

/* Does the command use only the key *key? If *key has no data yet, it becomes the command's first key. */
static bool uses_only(const struct call *call, struct slice *key)
{
    for (uint32_t i = 0; (i = command_next_key(call->command, call->argc, call->argv, i)) != 0;) {
        if (key->data == NULL)
            *key = call->argv[i];
        else if (!slice_equal(*key, call->argv[i]))
            return false;
    }
    return true;
}

/* NULL if the command can be in a transaction that is split by key. Otherwise the end of the refusal. */
static const char *split_advice(const struct call *call)
{
    const struct command *c = call->command;
    const char *advice = NULL;
    struct slice key = {0};

    if (!relaxed_offers(call) ||
        !(transaction_split_divides(c) || (uses_only(call, &key) && key.data != NULL)))
        return "";
    for (uint32_t i = 0;
         advice == NULL && (i = command_next_key(c, call->argc, call->argv, i)) != 0;)
        advice = relaxed_advice(call->engine, &call->argv[i]);
    return advice;
}

/* In the available database: send the commands on keys to their coordinators. Returns NULL if they make one update, or if
 * `relaxed` allows them. Otherwise it returns the end of the refusal. */
static const char *place_updates(struct call *call)
{
    struct transaction *t = &call->conn->transaction;
    struct cursor at = cursor_open(call);
    struct slice key = {0};
    const char *advice = NULL;

    t->relaxed = false;
    while (cursor_next(&at)) {
        if (keys_used(&at.call) == 0 || *at.place != PLACE_LOCAL)
            continue;
        t->relaxed |= !cmd_mergeable_runs(&at.call) || !uses_only(&at.call, &key) ||
                      key.data == NULL || cmd_mergeable_unavailable(call->engine, key) != NULL;
        advice = advice != NULL ? advice : split_advice(&at.call);
        *at.place = PLACE_LEADER;
        t->local--;
    }
    return !cursor_close(&at) ? "" : t->relaxed ? advice : NULL;
}

/* Decide where each command runs. Returns the error that refuses the whole transaction, or NULL. */
static const char *check(struct call *call, char text[CALL_ERROR_SIZE])
{
    struct transaction *t = &call->conn->transaction;
    bool linearizable = database_is_linearizable(call->conn), refused = false;
    size_t updated_bytes = 0;
    uint32_t keys = 0;

    if (t->aborted)
        return DISCARDED "of previous errors.";
    if (t->watch == WATCH_REFUSED) {
        snprintf(text, CALL_ERROR_SIZE, DISCARDED "database 0 refused the WATCH before it; %s",
                 database_advice(call->engine));
        return text;
    }
    if (t->watch == WATCH_MIXED ||
        (t->watch_count > 0 && t->watch_database != call->conn->database))
        return DISCARDED "a key is watched in another database: a transaction covers one database";
    struct cursor at = cursor_open(call);
    while (cursor_next(&at)) {
        *at.place = (uint8_t)place_of(&at.call, linearizable);
        t->local += *at.place != PLACE_LEADER;
        t->scripts |= database_needs_rules(&at.call);
        keys += keys_used(&at.call);
        updated_bytes += at.call.command->flags & CMD_MERGEABLE ? at.encoded.len : 0;
        refused |= queue_refusal(&at.call, text) != NULL;
    }
    if (!cursor_close(&at))
        return DISCARDED "the server is out of memory";
    if (refused)
        return DISCARDED "the configuration has changed, and a command is no longer allowed";
    /* One command on a key would fail by itself, and the other commands would run. */
    if (!linearizable && updated_bytes > LIMIT_VALUE - REQUEST_HEADER && keys == 1)
        return DISCARDED "a command exceeds maximum allowed size (8388608 bytes in database 0)";
    const char *advice = linearizable || keys <= 1 ? NULL : place_updates(call);

    if (advice == NULL)
        return NULL;
    snprintf(text, CALL_ERROR_SIZE,
             DISCARDED "database 0 can run commands atomically only on one key, and only those of "
                       "its mergeable types; %s%s",
             database_advice(call->engine), advice);
    return text;
}

/* EXEC: the leader's part. */

/* The leader has timed the first `timed` of c->timing.commands. The other commands of the EXEC share the rest of its time. */
static uint64_t untimed_share_ns(const struct pending *p, uint32_t timed)
{
    const struct clients *c = p->conn->clients;
    uint64_t count = buf_len(&p->index) / sizeof(struct sent);
    uint64_t rest_ns =
        p->executed_ns != 0 ? p->executed_ns : c->activity.commands[p->command].sample_ns;

    for (uint32_t i = 0; i < timed; i++)
        rest_ns -= c->timing.commands[i].ns;
    return count > timed ? rest_ns / (count - timed) : 0;
}

/* Check that the elements of EXEC's reply belong to the commands in p->index, and count them. */
static bool count_replies(const struct pending *p, struct slice elements)
{
    struct clients *c = p->conn->clients;
    const struct data_timing *timing = &c->timing;
    /* If this reply had no trailer, c->timing is that of an earlier one. */
    uint32_t timed = timing->total_ns == p->executed_ns ? timing->count : 0, next = 0;
    uint64_t share_ns = untimed_share_ns(p, timed);
    struct slice reply;

    for (size_t i = 0; i < buf_len(&p->index); i += sizeof(struct sent)) {
        struct sent sent;

        memcpy(&sent, buf_head(&p->index) + i, sizeof sent);
        if (!resp_split_reply(&elements, &reply))
            return false;
        bool is_timed = next < timed && timing->commands[next].index == i / sizeof sent;

        activity_note(&c->activity, sent.command, c->engine->now_us - p->started_us,
                      is_timed ? timing->commands[next++].ns : share_ns);
        c->activity.commands[sent.command].failed +=
            database_count_reply(p, command_at(sent.command), sent.argc, reply);
    }
    return elements.len == 0;
}

/* p->arg[0]: EXEC waits for this answer, and continues if the transaction has run. */
static void answer_exec(struct pending *p, uint32_t database, const struct coord_reply *answer,
                        struct resp_out *out)
{
    struct conn *conn = p->conn;
    struct transaction *t = &conn->transaction;
    struct slice elements = answer->object;
    uint64_t count;

    (void)database;
    /* The writes may have taken effect, but their messages will not be published. */
    if (answer->status == -ERR_UNKNOWN && p->arg[0] != 0 && t->published > 0)
        pubsub_report_loss(conn->clients->engine->pubsub);
    if (answer->status != 0) {
        database_fail(p, answer->status, out);
    } else if (!resp_split_array(&elements, &count)) {
        database_count_reply(p, command_at(p->command), p->argc, answer->object);
        database_note_refusal(p, answer->object);
        resp_raw(out, answer->object.data, answer->object.len);
    } else if (buf_len(&p->index) > 0 && !count_replies(p, elements)) {
        call_fail(p, out, "UNKNOWN outcome unknown: the leader's reply to EXEC is malformed");
    } else if (p->arg[0] == 0) {
        database_pass_reply(conn, answer->object, out);
    } else {
        if (buf_append(&t->replies, elements.data, elements.len) != 0)
            conn_doom(conn);
        resp_array(out, t->count);
        t->state = TRANSACTION_REPLYING;
    }
}

static bool has_local_part(const struct transaction *t)
{
    return t->local > 0 || t->adds_scripts;
}

static int encode_queued(const struct cursor *at, const struct scripts_overlay *scripts)
{
    struct buf *request = &at->call.clients->request;

    if (at->call.command->flags & CMD_SCRIPT)
        return scripts_encode(&at->call, scripts, request);
    return database_flushes_only_cache(&at->call)
               ? database_add_cache_flush(&at->call, request)
               : buf_append(request, at->encoded.data, at->encoded.len);
}

/* Encode the request, and note its commands in p->index. Returns 0 or a negated enum err. */
static int encode_exec(struct call *call, struct pending *p, uint32_t *flags)
{
    struct transaction *t = &call->conn->transaction;
    struct buf *request = &call->clients->request;
    struct cursor at = cursor_open(call);
    struct scripts_overlay scripts = {0};
    struct data_user user = {};
    bool only_frees = true;
    int rc = t->scripts ? database_add_rules(call) : 0;
    size_t start = buf_len(request);

    if (rc == 0)
        rc = data_request_begin(request, DATA_REQUEST_EXEC, database_counted_protocol(call, p),
                                t->watch_count);
    if (rc == 0 && t->watch_count > 0)
        rc = buf_append(request, buf_head(&t->watches), buf_len(&t->watches));
    while (rc == 0 && cursor_next(&at)) {
        struct sent sent = {(uint32_t)(at.call.command - command_at(0)), at.call.argc};
        uint32_t own = database_flags(at.call.command);

        if (own & GROUP_SCRIPT && (*at.place == PLACE_LEADER || *at.place == PLACE_LOCAL))
            rc = scripts_foresee(&at.call, &scripts);
        if (rc != 0 || *at.place != PLACE_LEADER)
            continue;
        *flags |= own & GROUP_WRITE;
        only_frees &= !(own & GROUP_WRITE) || own & GROUP_FREES;
        p->read |= database_reply_is_large(&at.call);
        database_note_user(&at.call, &user);
        rc = encode_queued(&at, &scripts);
        rc = rc != 0 ? rc : buf_append(&p->index, &sent, sizeof sent);
    }
    rc = rc != 0 ? rc : database_add_user(call, start, &user);
    t->adds_scripts = scripts.added != NULL;
    catalog_free(scripts.added);
    if (*flags != 0 && only_frees)
        *flags |= GROUP_FREES;
    if (t->scripts)
        *flags |= GROUP_SCRIPT;
    return cursor_close(&at) ? rc : -ERR_NOMEM;
}

/* For a command that has run at the leader or the coordinator. */
static void note_remote(const struct call *call)
{
    if (monitor_wanted(call->clients->monitor, call->engine->now_us))
        monitor_note(call);
    if (conn_tracks(call->conn))
        tracking_note_command(call);
}

static void note_all_remote(struct call *call)
{
    if (!monitor_wanted(call->clients->monitor, call->engine->now_us) && !conn_tracks(call->conn))
        return;
    struct cursor at = cursor_open(call);
    while (cursor_next(&at))
        note_remote(&at.call);
    if (!cursor_close(&at) && conn_tracks(call->conn))
        conn_doom(call->conn);
}

static struct database_target target_of(const struct call *call)
{
    struct database_target target = database_target_of(call->conn->database);

    if (engine_shards(call->engine, call->conn->database) == 1)
        return target;
    struct cursor at = cursor_open(call);

    while (cursor_next(&at))
        if (*at.place == PLACE_LEADER)
            database_target_add(&target, &at.call);
    target.writes_any |= !cursor_close(&at);
    target.several |= call->conn->transaction.watch_count > 0;
    return target;
}

static enum call_result submit(struct call *call)
{
    struct transaction *t = &call->conn->transaction;
    struct database_target target = target_of(call);
    struct pending *p = database_request_for(call, &target, answer_exec);
    uint32_t flags = 0;

    if (p == NULL)
        return CALL_AGAIN;
    int rc = encode_exec(call, p, &flags);
    p->arg[0] = has_local_part(t);
    if (conn_tracks(call->conn))
        flags |= tracking_request_flags(call->conn);
    if (database_send(call, p, call->conn->database, flags, rc) == CALL_AGAIN)
        return CALL_AGAIN;
    if (!has_local_part(t))
        note_all_remote(call);
    t->state = TRANSACTION_SUBMITTED;
    t->submitted = true;
    return CALL_DONE;
}

/* EXEC: the coordinator's part, in the available database. */

static void answer_update(struct pending *p, uint32_t part, const struct coord_reply *answer,
                          struct resp_out *out)
{
    struct slice reply = answer->context;

    (void)part;
    if (answer->status != 0) {
        call_status(p, answer, out);
        return;
    }
    p->counted = database_take_trailers(p->conn->clients, p, &reply);
    answer_exec(p, 0, &(struct coord_reply){.object = reply}, out);
}

static enum call_result submit_update(struct call *call)
{
    struct transaction *t = &call->conn->transaction;
    struct buf *request = &call->clients->request;
    struct cursor at = cursor_open(call);
    struct slice key = {0};
    struct buf index = {0};
    int rc = data_request_begin(request, DATA_REQUEST_EXEC,
                                call->conn->out.protocol | database_trailer_options(call), 0);

    while (rc == 0 && cursor_next(&at)) {
        struct sent sent = {(uint32_t)(at.call.command - command_at(0)), at.call.argc};

        if (*at.place != PLACE_LEADER)
            continue;
        if (key.data == NULL)
            key = at.call.argv[command_next_key(at.call.command, at.call.argc, at.call.argv, 0)];
        rc = buf_append(request, at.encoded.data, at.encoded.len);
        rc = rc != 0 ? rc : buf_append(&index, &sent, sizeof sent);
    }
    rc = cursor_close(&at) ? rc : -ERR_NOMEM;
    t->state = TRANSACTION_SUBMITTED; /* the answer may come at once */
    enum call_result result =
        database_update_send(call, key, rc, answer_update, t->local > 0, &index);

    buf_free(&index);
    if (result == CALL_AGAIN) {
        t->state = TRANSACTION_CHECKED;
        return CALL_AGAIN;
    }
    if (t->local == 0)
        note_all_remote(call);
    t->submitted = call->begun;
    return CALL_DONE;
}

/* Once this has begun, a change of the user's rules no longer stops the transaction. */
static void begin_split(struct call *call)
{
    struct transaction *t = &call->conn->transaction;
    struct transaction_split split = {.answer = answer_exec};
    struct scripts_overlay scripts = {0};
    struct cursor at = cursor_open(call);
    int rc = 0;

    while (rc == 0 && cursor_next(&at)) {
        struct sent sent = {(uint32_t)(at.call.command - command_at(0)), at.call.argc};

        if (at.call.command->flags & CMD_SCRIPT && *at.place <= PLACE_LEADER)
            rc = scripts_foresee(&at.call, &scripts);
        if (rc != 0 || *at.place != PLACE_LEADER)
            continue;
        rc = transaction_split_add(&split, &at.call, &scripts);
        rc = rc != 0 ? rc : buf_append(&split.index, &sent, sizeof sent);
    }
    t->adds_scripts = scripts.added != NULL;
    catalog_free(scripts.added);
    struct pending *p = transaction_split_begin(call, &split, cursor_close(&at) ? rc : -ERR_NOMEM);

    t->state = TRANSACTION_SUBMITTED;
    t->submitted = p != NULL;
    if (p != NULL && has_local_part(t))
        p->arg[0] = true;
    else if (p != NULL)
        note_all_remote(call);
}

/* EXEC: the local part. */

static enum call_result reply_one(struct cursor *at)
{
    struct call *call = &at->call;
    struct buf *replies = &call->conn->transaction.replies;

    if (*at->place == PLACE_LOCAL)
        return command_clock_run(call, command_execute);
    if (*at->place != PLACE_LEADER)
        return call_errorf(
            call,
            "NOPERM ACLs rules changed between the moment the transaction was "
            "accumulated and the EXEC call. This command is no longer allowed for the "
            "following reason: no permission to %s",
            *at->place == PLACE_KEY_DENIED       ? "touch the specified keys"
            : *at->place == PLACE_CHANNEL_DENIED ? "access one of the channels used as arguments"
                                                 : "execute the command or subcommand");
    if (call->command->flags & CMD_SCRIPT && scripts_note_executed(call) == CALL_AGAIN)
        return CALL_AGAIN;
    struct slice rest = slice_of(buf_head(replies), buf_len(replies)), reply;
    bool complete = resp_split_reply(&rest, &reply);

    ASSERT(complete);
    resp_raw(call_out(call), reply.data, reply.len);
    buf_consume(replies, reply.len);
    note_remote(call);
    return CALL_DONE;
}

/* Each command writes its own reply, so the replies follow EXEC's header in order, even if a command has
 * to wait for other workers or nodes. */
static enum call_result reply_all(struct call *call)
{
    struct conn *conn = call->conn;
    struct buf *queue = &conn->transaction.queue;
    struct cursor at = cursor_open(call);
    size_t done = 0;

    while (cursor_next(&at) && conn_may_continue(conn)) {
        size_t before = conn_unsent(conn);
        enum call_result result = reply_one(&at);

        conn_command_ran(conn, before);
        if (result == CALL_AGAIN)
            break;
        done += 1 + at.encoded.len;
    }
    buf_consume(queue, done);
    if (!cursor_close(&at))
        conn_doom(conn);
    else if (buf_len(queue) > 0)
        return CALL_AGAIN;
    transaction_discard(&conn->transaction);
    return CALL_DONE;
}

static enum call_result wait_for_replies(struct conn *conn)
{
    conn_stall(conn, CONN_ORDER);
    return CALL_AGAIN;
}

/* Returns true if the leader has a part in this transaction. */
static bool needs_leader(const struct transaction *t)
{
    return t->local < t->count || t->watch_count > 0;
}

enum call_result cmd_exec(struct call *call)
{
    struct conn *conn = call->conn;
    struct transaction *t = &conn->transaction;
    char text[CALL_ERROR_SIZE];

    if (t->state == TRANSACTION_NONE)
        return call_error(call, "ERR EXEC without MULTI");
    if (buf_len(&t->queue) > LIMIT_GROUP_WINDOW)
        group_set_expect_pause(call->engine->group_set);
    if (t->state == TRANSACTION_QUEUEING) {
        if (t->watches_pending > 0)
            return wait_for_replies(conn);
        const char *refusal = check(call, text);
        if (refusal != NULL && !t->aborted)
            call_note_unsupported(conn, (uint32_t)(call->command - command_at(0)), refusal);
        if (refusal != NULL)
            return discard_with(call, refusal);
        if (t->watch == WATCH_FAILED) {
            transaction_discard(t);
            resp_null_array(call_out(call));
            return CALL_DONE;
        }
        t->state = needs_leader(t) ? TRANSACTION_CHECKED : TRANSACTION_REPLYING;
        if (t->state == TRANSACTION_REPLYING)
            resp_array(call_out(call), t->count);
    }
    if (t->state == TRANSACTION_CHECKED && t->relaxed)
        begin_split(call);
    if (t->state == TRANSACTION_SUBMITTED && t->relaxed && conn->gather != NULL &&
        transaction_split_send(call) == CALL_AGAIN)
        return CALL_AGAIN;
    if (t->state == TRANSACTION_CHECKED &&
        (database_is_linearizable(conn) ? submit(call) : submit_update(call)) == CALL_AGAIN)
        return CALL_AGAIN;
    call->begun = t->submitted;
    if (t->state == TRANSACTION_REPLYING)
        return reply_all(call);
    if (has_local_part(t) && conn->in_flight > 0)
        return wait_for_replies(conn);
    transaction_discard(t);
    return CALL_DONE;
}
