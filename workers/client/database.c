/* Commands in a linearizable database. Runs in workers. */
#include "workers/client/database.h"

#include "base/check.h"
#include "base/err.h"
#include "core/data/data_request.h"
#include "core/group/group_place.h"
#include "core/protocol.h"
#include "workers/resp/resp_split.h"

#include <stdio.h>

/* The request buffer is freed after a request larger than this. */
#define REQUEST_KEEP ((size_t)64 << 10)

const char *database_advice(const struct engine *e)
{
    if (engine_groups(e).databases > 1)
        return "use database 1 (SELECT 1, or /1 at the end of the URL)";
    return "database 1 would offer it, but this cluster was bootstrapped with databases = 1";
}

/* Errors. */

/* A member that keeps the groups from being bootstrapped, or NULL. */
static const struct member *old_member(const struct ring_view *v)
{
    uint8_t protocol = v->groups.founding == 0 ? ring_protocol(v) : PROTOCOL_GROUPS;

    for (uint16_t i = 0; protocol != 0 && protocol < PROTOCOL_GROUPS && i < v->member_count; i++) {
        const struct member *m = &v->members[i];
        bool gone = m->state == MEMBER_LEFT ? !m->lingers : m->going == MEMBER_GONE;

        if (!gone && m->protocol == protocol)
            return m;
    }
    return NULL;
}

static bool has_ring(const struct engine *e)
{
    return e->view != NULL && e->view->epoch != 0 && e->view->self < e->view->member_count;
}

static void unavailable(const struct engine *e, uint32_t database, const char *end, char *text)
{
    const struct member *old = has_ring(e) ? old_member(e->view) : NULL;

    if (!has_ring(e))
        snprintf(text, CALL_ERROR_SIZE, "CLUSTERDOWN this node has not joined a cluster yet%s",
                 end);
    else if (old != NULL)
        snprintf(text, CALL_ERROR_SIZE,
                 "CLUSTERDOWN database %u is not available until every member speaks protocol %d: "
                 "upgrade %s or remove its protocol_max%s",
                 database, PROTOCOL_GROUPS, old->name, end);
    else if (e->view->groups.founding == 0)
        snprintf(text, CALL_ERROR_SIZE,
                 "CLUSTERDOWN database %u is not bootstrapped yet, which needs every member to be "
                 "up: run clockwise cluster status%s",
                 database, end);
    else
        snprintf(text, CALL_ERROR_SIZE,
                 "CLUSTERDOWN database %u has no leader with a majority, or is overloaded: "
                 "run clockwise cluster status%s",
                 database, end);
}

void database_error(const struct engine *e, uint32_t database, bool write, int status,
                    char text[CALL_ERROR_SIZE])
{
    const char *end = write ? "; nothing was written" : "";

    switch (-status) {
    case ERR_UNAVAILABLE:
        unavailable(e, database, end, text);
        break;
    case ERR_DISKFULL:
        snprintf(text, CALL_ERROR_SIZE,
                 "DISKFULL the disk of database %u's leader is full (see its log), and only reads "
                 "and deletes work%s",
                 database, end);
        break;
    case ERR_NOMEM:
        snprintf(text, CALL_ERROR_SIZE, "ERR out of memory%s", end);
        break;
    case ERR_LIMIT:
        snprintf(text, CALL_ERROR_SIZE,
                 "ERR command exceeds maximum allowed size (%u bytes in a linearizable database)%s",
                 LIMIT_GROUP_REQUEST, end);
        break;
    case ERR_NOTFOUND:
        snprintf(text, CALL_ERROR_SIZE, "ERR DB index is out of range");
        break;
    default:
        snprintf(text, CALL_ERROR_SIZE,
                 write ? "UNKNOWN outcome unknown: the write may have taken effect, because the "
                         "leader of database %u did not confirm it in time"
                       : "TIMEOUT the leader of database %u did not answer in time",
                 database);
        break;
    }
}

static const char *quorum_option(const struct call *call)
{
    for (uint32_t i = 3; i + 1 < call->argc; i++) {
        if (call_is(call, i, "w"))
            return "W";
        if (call_is(call, i, "ctx"))
            return "CTX";
    }
    return NULL;
}

const char *database_refusal(const struct call *call, char text[CALL_ERROR_SIZE])
{
    const struct command *c = call->command;
    const char *option = c->run == cmd_set ? quorum_option(call) : NULL;

    if (option != NULL) {
        snprintf(text, CALL_ERROR_SIZE,
                 "ERR SET with %s is not supported: a linearizable database has no siblings, and "
                 "always writes to a majority",
                 option);
        return text;
    }
    if (c->run == cmd_flushdb && !call->engine->conf.allow_flush)
        return CALL_FLUSH_DISABLED;
    if (command_uses_keys(c) && command_data(c) == NULL && !(c->flags & CMD_ANY_MODE)) {
        char name[COMMAND_NAME_SIZE];

        snprintf(text, CALL_ERROR_SIZE,
                 "ERR %s is not supported: it works on the siblings or slots of an available "
                 "database, and database %u is linearizable",
                 command_title(c, name), call->conn->database);
        return text;
    }
    return NULL;
}

/* Requests. */

static void wait_for_room(struct conn *conn, uint32_t database)
{
    struct clients *c = conn->clients;

    conn_stall(conn, CONN_GROUP);
    clients_stall(c, conn, &c->groups[database].line);
    c->groups_waiting |= 1u << database;
}

struct pending *database_request(struct call *call, uint32_t database, pending_answer_fn *answer)
{
    struct clients *c = call->clients;

    if (clients_group_is_full(&c->groups[database])) {
        wait_for_room(call->conn, database);
        return NULL;
    }
    struct pending *p = pending_take(&c->pending);

    ASSERT(buf_len(&c->request) == 0);
    p->answer = answer;
    return p;
}

static int submit(struct call *call, uint32_t database, uint64_t token, uint32_t flags)
{
    const struct engine *e = call->engine;
    const struct buf *request = &call->clients->request;
    struct ring_groups groups = engine_groups(e);
    struct group_order unordered = {0};

    if (!has_ring(e) || old_member(e->view) != NULL)
        return -ERR_UNAVAILABLE;
    /* The database was selected before this node joined a cluster with fewer of them. */
    if (!group_exists(&groups, database))
        return -ERR_NOTFOUND;
    /* A command that has waited for room behind requests that timed out has had its wait. */
    uint64_t timed_out_us = call->clients->groups[database].timed_out_us;

    if (call->conn->redo && timed_out_us != 0 &&
        e->now_us - timed_out_us < e->conf.timeout_ms * UINT64_C(1000))
        call->conn->timed_out |= (uint16_t)(1u << database);
    /* A pipeline is admitted in batches. It waits for a leader once, not once for each batch. */
    if (call->conn->timed_out & 1u << database && e->leader != NULL &&
        e->leader(e->arg, database) == RING_NO_OWNER)
        return -ERR_UNAVAILABLE;
    return e->submit(e->arg, database,
                     database == call->conn->database ? &call->conn->order : &unordered, token,
                     flags, slice_of(buf_head(request), buf_len(request)));
}

enum call_result database_send(struct call *call, struct pending *p, uint32_t database,
                               uint32_t flags, int encoded)
{
    struct clients *c = call->clients;
    struct conn *conn = call->conn;
    uint64_t token = pending_request(&c->pending, p, database);
    int rc = encoded != 0 ? encoded : submit(call, database, token, flags);

    buf_clear(&c->request);
    buf_shrink(&c->request, REQUEST_KEEP);
    if (rc == -ERR_AGAIN || rc == -ERR_BUSY) {
        pending_answered(&c->pending, token, &database);
        pending_release(&c->pending, p);
        c->groups[database].busy = rc == -ERR_BUSY && c->groups[database].requests > 0;
        if (rc == -ERR_AGAIN && conn->in_flight > 0)
            conn_stall(conn, CONN_ORDER);
        else
            wait_for_room(conn, database);
        return CALL_AGAIN;
    }
    c->groups[database].requests++;
    c->pending.group_requests++;
    p->write = (flags & GROUP_WRITE) != 0;
    command_begun(call, p);
    conn_owe(conn, p);
    conn_ask(conn, p);
    if (rc != 0)
        clients_group_reply(c, token, rc, slice_of(NULL, 0));
    return CALL_DONE;
}

void clients_group_reply(struct clients *c, uint64_t token, int status, struct slice reply)
{
    uint32_t database;

    if (!pending_part(&c->pending, token, &database))
        return;
    ASSERT(database < LIMIT_DATABASES && c->groups[database].requests > 0);
    c->groups[database].requests--;
    c->groups[database].busy = false;
    c->pending.group_requests--;
    if (status == -ERR_UNAVAILABLE || status == -ERR_UNKNOWN) {
        struct conn *conn = c->pending.requests[(uint32_t)token].pending->conn;

        c->groups[database].timed_out_us = c->engine->now_us;
        if (conn != NULL && conn->stall != CONN_RUNS)
            conn->timed_out |= (uint16_t)(1u << database);
    }
    clients_reply(c, token, &(struct coord_reply){.status = status, .object = reply});
}

uint32_t database_flags(const struct command *c)
{
    uint64_t changes = (c->flags | c->flags >> KEY_REST_SHIFT) & KEY_CHANGES;

    if (!(c->flags & CMD_WRITE))
        return 0;
    return changes == KEY_DELETE || c->run == cmd_flushdb ? GROUP_WRITE | GROUP_FREES : GROUP_WRITE;
}

bool database_reply_is_large(const struct call *call)
{
    const struct command *c = call->command;

    if (c->run == cmd_set)
        return command_key_flags(c, call->argc, call->argv, 1) & KEY_ACCESS;
    return c->flags & (CMD_READONLY | CMD_FETCH);
}

/* Replies. */

static void count_value(struct client_stats *stats, struct slice value)
{
    *(resp_split_is_null(value) ? &stats->misses : &stats->hits) += 1;
}

bool database_count_reply(struct clients *c, const struct command *command, uint32_t argc,
                          struct slice reply)
{
    struct slice value;
    uint64_t count;
    int64_t found;

    if (reply.len > 0 && reply.data[0] == '-') {
        char prefix[ACTIVITY_KIND + 1] = "";

        memcpy(prefix, reply.data + 1,
               reply.len - 1 < ACTIVITY_KIND ? reply.len - 1 : ACTIVITY_KIND);
        clients_count_error(c, prefix);
        return true;
    }
    if (command->run == cmd_exists && resp_split_integer(reply, &found)) {
        c->stats.hits += (uint64_t)found;
        c->stats.misses += argc - 1 - (uint64_t)found;
    } else if (command->run == cmd_mget && resp_split_array(&reply, &count)) {
        while (resp_split_reply(&reply, &value))
            count_value(&c->stats, value);
    } else if (command->flags & CMD_FETCH) {
        count_value(&c->stats, reply);
    }
    return false;
}

static void answer_command(struct pending *p, uint32_t database, const struct coord_reply *answer,
                           struct resp_out *out)
{
    struct clients *c = p->conn->clients;
    char text[CALL_ERROR_SIZE];

    if (answer->status != 0) {
        database_error(c->engine, database, p->write, answer->status, text);
        call_fail(p, out, "%s", text);
        return;
    }
    database_count_reply(c, command_at(p->command), p->argc, answer->object);
    resp_raw(out, answer->object.data, answer->object.len);
}

static int encode_command(struct call *call, uint32_t argc, const struct slice *argv)
{
    struct buf *request = &call->clients->request;
    int rc = data_request_begin(request, DATA_REQUEST_COMMAND, call->conn->out.protocol, 0);

    return rc != 0 ? rc : data_request_add_command(request, argc, argv);
}

enum call_result database_run(struct call *call)
{
    uint32_t database = call->conn->database;
    char text[CALL_ERROR_SIZE];
    const char *refusal = database_refusal(call, text);

    if (refusal != NULL)
        return call_error(call, refusal);
    if (command_data(call->command) == NULL)
        return call->command->run(call);
    struct pending *p = database_request(call, database, answer_command);
    if (p == NULL)
        return CALL_AGAIN;
    p->read = database_reply_is_large(call);
    return database_send(call, p, database, database_flags(call->command),
                         encode_command(call, call->argc, call->argv));
}

/* FLUSHALL. */

static void answer_flushed(struct pending *p, uint32_t database, const struct coord_reply *answer,
                           struct resp_out *out)
{
    struct conn_flush_all *flush = &p->conn->flush;
    bool ok = answer->status == 0 && slice_equal(answer->object, slice_str("+OK\r\n"));

    (void)out;
    if (!ok && flush->status == 0) {
        flush->status = answer->status != 0 ? answer->status : -ERR_IO;
        flush->failed = (uint8_t)database;
    }
}

enum call_result database_flush_all(struct call *call)
{
    struct conn *conn = call->conn;
    struct conn_flush_all *flush = &conn->flush;
    const struct engine *e = call->engine;
    struct ring_groups groups = engine_groups(e);
    const struct slice flushdb = slice_str("flushdb");

    /* Groups that are not bootstrapped hold no keys, and must not keep database 0 from being flushed. */
    if (groups.founding == 0 && !groups.db0_linearizable)
        flush->next = groups.databases;
    for (; flush->next < groups.databases; flush->next++) {
        if (!group_exists(&groups, flush->next))
            continue;
        if (!pending_room(&call->clients->pending)) {
            conn_stall(conn, CONN_BUSY);
            return CALL_AGAIN;
        }
        struct call step = *call;
        struct pending *p = database_request(&step, flush->next, answer_flushed);
        if (p == NULL)
            return CALL_AGAIN;
        p->step = true;
        if (database_send(&step, p, flush->next, GROUP_WRITE | GROUP_FREES,
                          encode_command(call, 1, &flushdb)) == CALL_AGAIN)
            return CALL_AGAIN;
    }
    if (conn->in_flight == 0)
        return CALL_DONE;
    conn_stall(conn, CONN_ORDER);
    return CALL_AGAIN;
}
