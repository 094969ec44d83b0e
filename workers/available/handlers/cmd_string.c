/* Commands on values: GET, SET and their relatives. Runs in workers. */
#include "base/err.h"
#include "core/linearizable/data/data_call.h"
#include "workers/available/handlers/cmd_mergeable.h"
#include "workers/available/handlers/expiry.h"
#include "workers/available/order/call_key.h"
#include "workers/available/order/relaxed.h"
#include "workers/client/call.h"
#include "workers/client/spread.h"
#include "workers/linearizable/database/database.h"

#include <stdio.h>

enum call_result cmd_get(struct call *call)
{
    struct msg_GET get = {.key = call->argv[1]};

    if (!call_key_ok(call, get.key))
        return CALL_DONE;
    return call_get(call, &get, call_value, 0, 0);
}

/* A condition makes SET an update, whose options the coordinator parses. Without `relaxed`, it replies the error. */
static bool take_condition(struct call *call, const char *options, struct msg_PUT *put)
{
    const char *advice = relaxed_advice(call->engine, &call->argv[1]);

    if (advice == NULL)
        put->op = PUT_UPDATE;
    else
        call_refusef(call,
                     "ERR SET with %s is not supported: in database 0 it could succeed on "
                     "both sides of a network partition; %s%s",
                     options, database_advice(call->engine), advice);
    return advice == NULL;
}

/* SET's options from argument 3 on. Replies the error and returns false. */
static bool set_options(struct call *call, struct msg_PUT *put)
{
    struct data_expiry_options choice = {0};

    for (uint32_t i = 3; i < call->argc; i++) {
        bool more = i + 1 < call->argc;

        if (data_options_take_expiry(call->argc, call->argv, "keepttl", &i, &choice)) {
            put->flags |= choice.no_time ? PUT_KEEP_TTL : 0;
        } else if (call_is(call, i, "get")) {
            put->flags |= PUT_RETURN_OLD;
        } else if (more && call_is(call, i, "ctx")) {
            put->flags |= PUT_HAS_CONTEXT;
            put->context = call->argv[++i];
        } else if (more && call_is(call, i, "w")) {
            if (!call_quorum(call, ++i, &put->w))
                return false;
        } else if (call_is(call, i, "nx") || call_is(call, i, "xx")) {
            if (!take_condition(call, "NX or XX", put))
                return false;
        } else if (call_is(call, i, "ifeq") || call_is(call, i, "ifne")) {
            if (!take_condition(call, "IFEQ or IFNE", put))
                return false;
            i++;
        } else if (call_is(call, i, "ifrev") || call_is(call, i, "lease")) {
            call_errorf(
                call,
                "ERR SET with IFREV or LEASE is not supported: database 0 is not linearizable; %s",
                database_advice(call->engine));
            return false;
        } else {
            call_syntax_error(call);
            return false;
        }
    }
    /* As in Redis, the time is looked at when all options have been understood. */
    return choice.time_arg == 0 ||
           expiry_read(call, choice.time_arg, choice.unit, true, &put->expiry);
}

enum call_result cmd_set(struct call *call)
{
    struct msg_PUT put = {.key = call->argv[1], .value = call->argv[2], .op = PUT_SET};

    if (call->argc > 3 && !set_options(call, &put))
        return CALL_DONE;
    if (put.op == PUT_UPDATE && (put.w != 0 || put.flags & PUT_HAS_CONTEXT))
        return call_error(call, "ERR SET with a condition takes neither W nor CTX");
    if (put.op == PUT_UPDATE)
        return cmd_mergeable_write(call);
    if (!call_key_ok(call, put.key) || !call_value_ok(call, put.value))
        return CALL_DONE;
    return call_put(call, &put, put.flags & PUT_RETURN_OLD ? call_value : call_ok, 0, 0);
}

enum call_result cmd_getset(struct call *call)
{
    struct msg_PUT put = {
        .key = call->argv[1], .value = call->argv[2], .op = PUT_SET, .flags = PUT_RETURN_OLD};

    if (!call_key_ok(call, put.key) || !call_value_ok(call, put.value))
        return CALL_DONE;
    return call_put(call, &put, call_value, 0, 0);
}

static enum call_result set_expiring(struct call *call, enum data_time_unit unit)
{
    struct msg_PUT put = {.key = call->argv[1], .value = call->argv[3], .op = PUT_SET};

    if (!expiry_read(call, 2, unit, true, &put.expiry) || !call_key_ok(call, put.key) ||
        !call_value_ok(call, put.value))
        return CALL_DONE;
    return call_put(call, &put, call_ok, 0, 0);
}

enum call_result cmd_setex(struct call *call)
{
    return set_expiring(call, DATA_EX);
}

enum call_result cmd_psetex(struct call *call)
{
    return set_expiring(call, DATA_PX);
}

enum call_result cmd_getdel(struct call *call)
{
    struct msg_PUT put = {
        .key = call->argv[1], .op = PUT_DELETE, .flags = PUT_RETURN_OLD | PUT_IF_EXISTS};

    if (!call_key_ok(call, put.key))
        return CALL_DONE;
    return call_put(call, &put, call_value, 0, 0);
}

/* As in Redis, a bad time (p->arg[0]: how it is bad) matters only if there is such a key. */
static void answer_bad_time(struct pending *p, uint32_t part, const struct coord_reply *answer,
                            struct resp_out *out)
{
    struct coord_reply error = *answer;
    struct sibling winner;

    (void)part;
    bool found = call_string(p, answer, &winner, &error.status);
    if (error.status != 0) {
        call_status(p, &error, out);
    } else if (!found) {
        resp_null(out);
    } else {
        call_fail(p, out, "%s",
                  p->arg[0] == -ERR_FORMAT ? "ERR value is not an integer or out of range"
                                           : "ERR invalid expire time in 'getex' command");
    }
}

enum call_result cmd_getex(struct call *call)
{
    struct msg_PUT put = {
        .key = call->argv[1], .op = PUT_EXPIRE, .flags = PUT_RETURN_OLD | PUT_IF_EXISTS};
    struct data_expiry_options choice = {0};

    if (call->argc == 2)
        return cmd_get(call);
    for (uint32_t i = 2; i < call->argc; i++) {
        if (!data_options_take_expiry(call->argc, call->argv, "persist", &i, &choice))
            return call_syntax_error(call);
    }
    if (!call_key_ok(call, put.key))
        return CALL_DONE;
    int rc = choice.time_arg != 0
                 ? expiry_try(call, choice.time_arg, choice.unit, true, &put.expiry)
                 : 0;
    if (rc != 0) {
        struct msg_GET get = {.key = put.key};

        return call_get(call, &get, answer_bad_time, rc, 0);
    }
    return call_put(call, &put, call_value, 0, 0);
}

/* The winner for a command that answers something about it; false if an error was replied. */
static bool look(struct pending *p, const struct coord_reply *answer, struct resp_out *out,
                 struct sibling *winner)
{
    int status;

    if (!call_string(p, answer, winner, &status))
        winner->value = slice_of(NULL, 0);
    if (status != 0) {
        struct coord_reply error = *answer;
        error.status = status;
        call_status(p, &error, out);
    }
    return status == 0;
}

static void answer_length(struct pending *p, uint32_t part, const struct coord_reply *answer,
                          struct resp_out *out)
{
    struct sibling winner;

    (void)part;
    if (look(p, answer, out, &winner))
        resp_integer(out, (int64_t)winner.value.len);
}

enum call_result cmd_strlen(struct call *call)
{
    struct msg_GET get = {.key = call->argv[1]};

    if (!call_key_ok(call, get.key))
        return CALL_DONE;
    return call_get(call, &get, answer_length, 0, 0);
}

/* Both ends count, negative ones from the end of the value. */
static void answer_range(struct pending *p, uint32_t part, const struct coord_reply *answer,
                         struct resp_out *out)
{
    int64_t start = p->arg[0], end = p->arg[1];
    struct sibling winner;

    (void)part;
    if (!look(p, answer, out, &winner))
        return;
    if ((start < 0 && end < start) ||
        !data_call_clamp_range((int64_t)winner.value.len, &start, &end))
        resp_text(out, "");
    else
        resp_bulk(out, slice_of(winner.value.data + start, (size_t)(end - start + 1)));
}

enum call_result cmd_getrange(struct call *call)
{
    struct msg_GET get = {.key = call->argv[1]};
    int64_t start, end;

    if (!call_int64(call, 2, &start) || !call_int64(call, 3, &end))
        return call_not_integer(call);
    if (!call_key_ok(call, get.key))
        return CALL_DONE;
    return call_get(call, &get, answer_range, start, end);
}

/* --- many keys --- */

static void part_done(struct pending *p, uint32_t part, const struct coord_reply *answer,
                      struct resp_out *out)
{
    (void)part;
    (void)out;
    call_part_failed(p, answer);
}

enum call_result cmd_mset(struct call *call)
{
    uint32_t count = (call->argc - 1) / 2;

    if (call->argc % 2 == 0)
        return call_error(call, "ERR wrong number of arguments for 'mset' command");
    if (call->conn->gather == NULL)
        for (uint32_t i = 1; i < call->argc; i += 2)
            if (!call_key_ok(call, call->argv[i]) || !call_value_ok(call, call->argv[i + 1]))
                return CALL_DONE;
    struct pending *p = call_many(call, count, true, part_done, spread_finish_ok);
    while (p->issued < count) {
        const struct slice *pair = &call->argv[1 + 2 * p->issued];
        struct msg_PUT put = {.key = pair[0], .value = pair[1], .op = PUT_SET};
        if (call_part_put(call, p, &put) == CALL_AGAIN)
            return CALL_AGAIN;
    }
    return call_many_issued(call, p);
}
