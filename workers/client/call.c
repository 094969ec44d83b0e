/* What command handlers share. Runs in workers. */
#include "workers/client/call.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "core/linearizable/data/data_call.h"
#include "core/ring/datacenter.h"
#include "workers/client/command_clock.h"

#include <strings.h>

#define SHOWN 256 /* bytes of an argument in an error; Redis shows all of it */

struct resp_out *call_out(struct call *call)
{
    return conn_out(call->conn);
}

enum call_result call_error(struct call *call, const char *text)
{
    clients_count_error(call->clients, text);
    resp_error(conn_out(call->conn), text);
    return CALL_DONE;
}

enum call_result call_errorf(struct call *call, const char *format, ...)
{
    char text[CALL_ERROR_SIZE];

    FORMAT_ARGUMENTS(text, sizeof text, format);
    return call_error(call, text);
}

void call_note_unsupported(const struct conn *conn, uint32_t kind, const char *text)
{
    struct clients *c = conn->clients;
    const struct engine *e = c->engine;

    ASSERT(kind < LIMIT_REFUSAL_KINDS);
    c->stats.refused++;
    c->stats.refused_us = e->now_us;
    if (e->first_refusal(e->arg, kind))
        log_warn("refused a command of client %s in database %u, and logs no more of this "
                 "command (see refused_commands in INFO): %s",
                 conn->peer, conn->database, text);
}

enum call_result call_refuse(struct call *call, const char *text)
{
    call_note_unsupported(call->conn, (uint32_t)(call->command - command_at(0)), text);
    return call_error(call, text);
}

enum call_result call_refusef(struct call *call, const char *format, ...)
{
    char text[CALL_ERROR_SIZE];

    FORMAT_ARGUMENTS(text, sizeof text, format);
    return call_refuse(call, text);
}

int call_shown(struct slice argument)
{
    return argument.len < SHOWN ? (int)argument.len : SHOWN;
}

enum call_result call_syntax_error(struct call *call)
{
    return call_error(call, "ERR syntax error");
}

enum call_result call_not_integer(struct call *call)
{
    return call_error(call, "ERR value is not an integer or out of range");
}

#define NOT_SERVING "CLUSTERDOWN data centre %s %s%s"

static const char *why_not_serving(const struct ring_view *v)
{
    switch (v->datacenters[0].state) {
    case DATACENTER_WAITING:
        return "has not joined the cluster: run clockwise cluster join-datacenter";
    case DATACENTER_JOINING:
        return "is joining and does not have all of database 0 yet: try again later, or use "
               "another data centre";
    case DATACENTER_LEAVING:
    case DATACENTER_DRAINING:
        return "is leaving the cluster: use another data centre";
    case DATACENTER_LEFT:
    case DATACENTER_REMOVED:
        return "is no longer part of the cluster: use another data centre";
    default: /* another worker has refused, by a view that differs from this one */
        return "is joining or leaving the cluster: try again";
    }
}

bool call_refused_by_datacenter(struct call *call)
{
    const struct ring_view *v = call->engine->view;

    if (v == NULL || datacenter_serves(&v->datacenters[0]))
        return false;
    call_errorf(call, NOT_SERVING, v->datacenters[0].name, why_not_serving(v), "");
    return true;
}

/* --- requests --- */

struct pending *call_owe_one(struct call *call, bool write, pending_answer_fn *answer, int64_t arg0,
                             int64_t arg1)
{
    struct pending *p = pending_take(&call->clients->pending);

    p->answer = answer;
    p->write = write;
    p->arg[0] = arg0;
    p->arg[1] = arg1;
    command_begun(call, p);
    conn_owe(call->conn, p);
    return p;
}

bool call_may_change(const struct call *call, uint64_t databases)
{
    return acl_check_databases(call->conn->user, databases, call->command, call->argc, call->argv);
}

bool call_require_databases(struct call *call, uint64_t databases)
{
    if (call_may_change(call, databases))
        return true;
    call->clients->stats.denied_commands++;
    call_note_refusal(call, ACL_REFUSED_DATABASE, slice_str(call->command->name),
                      slice_str(call->conn->user->name));
    call_errorf(call, "NOPERM No permissions to access database%s",
                databases == ACL_ALL_DATABASES
                    ? ": the command affects every database, and needs alldbs"
                    : "");
    return false;
}

void call_note_refusal(struct call *call, enum acl_refusal reason, struct slice object,
                       struct slice user)
{
    struct resp_out text;

    call->clients->acl_log.most = call->engine->conf.acl_log;
    resp_init(&text);
    cmd_client_describe(call->conn, &text);
    size_t len = buf_len(&text.buf);
    acl_log_note(&call->clients->acl_log, call->engine->wall_ms, reason,
                 call->conn->transaction.state != TRANSACTION_NONE, object, user,
                 slice_of(buf_head(&text.buf), len > 0 ? len - 1 : 0));
    resp_free(&text);
}

uint64_t call_wait(struct call *call, pending_answer_fn *answer)
{
    struct pending *p = call_owe_one(call, true, answer, 0, 0);

    conn_ask(call->conn, p);
    return pending_request(&call->clients->pending, p, 0);
}

/* --- commands of many keys --- */

struct pending *call_many(struct call *call, uint32_t count, bool write, pending_answer_fn *answer,
                          pending_finish_fn *finish)
{
    struct pending *p = call->conn->gather;

    if (p != NULL) {
        p->answer = answer;
        p->finish = finish;
        return p;
    }
    p = call_owe_one(call, write, answer, 0, 0);
    p->finish = finish;
    p->count = count;
    p->waiting = 1;
    p->parts.protocol = call->conn->out.protocol;
    call->conn->gather = p;
    return p;
}

enum call_result call_many_issued(struct call *call, struct pending *p)
{
    struct conn *conn = call->conn;

    ASSERT(conn->gather == p && p->issued == p->count && p->waiting > 0);
    conn->gather = NULL;
    if (--p->waiting == 0) {
        uint64_t errors = call->clients->stats.command_errors;

        command_clock_finish(p, conn_answer_out(conn, p));
        command_ended(conn, p, call->clients->stats.command_errors != errors);
        conn_ready(conn, p);
    }
    return CALL_DONE;
}

void call_finish_error(struct pending *p, struct resp_out *out)
{
    call_status(p, &p->error, out);
}

bool call_part_failed(struct pending *p, const struct coord_reply *answer)
{
    if (answer->status == 0)
        return false;
    if (!p->failed) {
        p->failed = true;
        p->error = (struct coord_reply){
            .status = answer->status,
            .need = answer->need,
            .got = answer->got,
            .flags = p->count == 1 ? answer->flags : 0}; /* others may have been written */
    }
    return true;
}

/* --- answers --- */

void call_fail(struct pending *p, struct resp_out *out, const char *format, ...)
{
    char text[CALL_ERROR_SIZE];

    FORMAT_ARGUMENTS(text, sizeof text, format);
    clients_count_error(p->conn->clients, text);
    resp_error(out, text);
}

void call_status(struct pending *p, const struct coord_reply *answer, struct resp_out *out)
{
    bool unheard = (answer->flags & PUT_UNHEARD) != 0, write = p->write && !unheard;
    const char *nothing =
        unheard ? ": the key could not be read first, and nothing was written" : "";

    switch (-answer->status) {
    case ERR_NOQUORUM:
    case ERR_NOPRIMARIES:
        call_fail(p, out, "NOQUORUM need %s%c=%u got %u%s",
                  answer->status == -ERR_NOPRIMARIES ? "P" : "", write ? 'W' : 'R', answer->need,
                  answer->got, write ? ", the write may still take effect" : nothing);
        return;
    case ERR_TIMEOUT:
    case ERR_UNKNOWN:
        call_fail(p, out, "%s%s",
                  write ? "UNKNOWN outcome unknown: the write may have taken effect"
                        : "TIMEOUT not enough replicas answered in time",
                  nothing);
        return;
    case ERR_DISKFULL:
        call_fail(p, out,
                  "DISKFULL write refused: the disk is full, or the key's partition has reached "
                  "storage.map_size (see the node's log); reads and deletes still work");
        return;
    case ERR_BADCTX:
        call_fail(p, out, "BADCTX the context is damaged or belongs to another key");
        return;
    case ERR_SIBLINGS:
        call_fail(p, out,
                  "SIBLINGS the key has too many concurrent versions: read it and write with "
                  "its context");
        return;
    case ERR_UNAVAILABLE:
        call_fail(p, out, "CLUSTERDOWN %s",
                  p->write ? "no replica of the key can be reached, nothing was written"
                           : "no replica can be reached, or this node has not joined a cluster: "
                             "run clockwise cluster status");
        return;
    case ERR_NOTWHOLE:
        if (p->write)
            call_fail(p, out,
                      "CLUSTERDOWN every reachable replica of the key is out of sync and is being "
                      "repaired, nothing was written");
        else
            call_fail(p, out, "ERR %s", err_text(answer->status));
        return;
    case ERR_NOTSERVING: {
        const struct ring_view *v = p->conn->clients->engine->view;

        call_fail(p, out, NOT_SERVING, v->datacenters[0].name, why_not_serving(v),
                  p->write && p->finish == NULL ? "; nothing was written" : "");
        return;
    }
    case ERR_BEHIND:
        call_fail(p, out,
                  "TRYAGAIN no reachable replica has seen all the writes of the AFTER context yet");
        return;
    case ERR_AGAIN:
        call_fail(p, out,
                  "TRYAGAIN the reachable replicas are still copying this large collection%s",
                  p->write && p->count <= 1 ? ", nothing was written" : "");
        return;
    case ERR_LIMIT:
        call_fail(p, out, "ERR string exceeds maximum allowed size (all versions of the key)");
        return;
    case ERR_WRONGTYPE:
        call_fail(p, out, DATA_WRONG_TYPE);
        return;
    case ERR_BUSY:
        call_fail(p, out, "BUSY too many requests in flight, try again");
        return;
    case ERR_CORRUPT:
        call_fail(p, out, "CORRUPT the stored data is damaged and is being repaired, try again");
        return;
    default:
        call_fail(p, out, "ERR %s", err_text(answer->status));
        return;
    }
}

void call_ok(struct pending *p, uint32_t part, const struct coord_reply *answer,
             struct resp_out *out)
{
    (void)part;
    if (answer->status != 0)
        call_status(p, answer, out);
    else
        resp_ok(out);
}

/* --- arguments --- */

bool call_is(const struct call *call, uint32_t i, const char *option)
{
    return i < call->argc && slice_is_word(call->argv[i], option);
}

bool call_int64(const struct call *call, uint32_t i, int64_t *out)
{
    return number_parse_int64(call->argv[i], out);
}

bool call_key_ok(struct call *call, struct slice key)
{
    if (key.len <= LIMIT_KEY)
        return true;
    call_errorf(call, "ERR key exceeds maximum allowed size (%u bytes)", LIMIT_KEY);
    return false;
}

bool call_value_ok(struct call *call, struct slice value)
{
    if (value.len <= LIMIT_VALUE)
        return true;
    call_errorf(call, "ERR string exceeds maximum allowed size (%u bytes)", LIMIT_VALUE);
    return false;
}

enum call_result cmd_ok(struct call *call)
{
    resp_ok(call_out(call));
    return CALL_DONE;
}
