/* Commands on keys whatever their value: DEL, EXISTS, TYPE and the expiry family. Runs in workers. */
#include "base/err.h"
#include "core/linearizable/data/data_key.h"
#include "workers/available/handlers/expiry.h"
#include "workers/available/order/call_key.h"
#include "workers/client/call.h"

/* --- counting over many keys --- */

static bool keys_ok(struct call *call)
{
    for (uint32_t i = 1; call->conn->gather == NULL && i < call->argc; i++)
        if (!call_key_ok(call, call->argv[i]))
            return false;
    return true;
}

static void part_existed(struct pending *p, uint32_t part, const struct coord_reply *answer,
                         struct resp_out *out)
{
    (void)part;
    (void)out;
    if (!call_part_failed(p, answer))
        p->sum += (answer->flags & PUT_EXISTED) != 0;
}

static void part_exists(struct pending *p, uint32_t part, const struct coord_reply *answer,
                        struct resp_out *out)
{
    struct coord_reply error = *answer;
    struct sibling winner;

    (void)part;
    (void)out;
    bool found = call_read(p, answer, &winner, &error.status);
    if (call_part_failed(p, &error))
        return;
    p->sum += found;
}

static void finish_sum(struct pending *p, struct resp_out *out)
{
    if (p->failed)
        call_status(p, &p->error, out);
    else
        resp_integer(out, p->sum);
}

enum call_result cmd_del(struct call *call)
{
    uint32_t count = call->argc - 1;

    if (!keys_ok(call))
        return CALL_DONE;
    struct pending *p = call_many(call, count, true, part_existed, finish_sum);
    while (p->issued < count) {
        struct msg_PUT put = {
            .key = call->argv[1 + p->issued], .op = PUT_DELETE, .flags = PUT_IF_EXISTS};
        if (call_part_put(call, p, &put) == CALL_AGAIN)
            return CALL_AGAIN;
    }
    return call_many_issued(call, p);
}

enum call_result cmd_exists(struct call *call)
{
    uint32_t count = call->argc - 1;

    if (!keys_ok(call))
        return CALL_DONE;
    struct pending *p = call_many(call, count, false, part_exists, finish_sum);
    while (p->issued < count) {
        struct msg_GET get = {.key = call->argv[1 + p->issued], .flags = GET_SUMMARY};
        if (call_part_get(call, p, &get) == CALL_AGAIN)
            return CALL_AGAIN;
    }
    return call_many_issued(call, p);
}

/* --- one key --- */

static void answer_type(struct pending *p, uint32_t part, const struct coord_reply *answer,
                        struct resp_out *out)
{
    struct coord_reply error = *answer;
    struct sibling winner;

    (void)part;
    bool found = call_read(p, answer, &winner, &error.status);
    if (error.status != 0)
        call_status(p, &error, out);
    else
        resp_simple(out, data_key_type_name(found ? (enum data_type)winner.type : DATA_NONE));
}

enum call_result cmd_type(struct call *call)
{
    struct msg_GET get = {.key = call->argv[1], .flags = GET_SUMMARY};

    if (!call_key_ok(call, get.key))
        return CALL_DONE;
    return call_get(call, &get, answer_type, 0, 0);
}

/* 1 if something was changed. */
static void answer_applied(struct pending *p, uint32_t part, const struct coord_reply *answer,
                           struct resp_out *out)
{
    (void)part;
    if (answer->status != 0)
        call_status(p, answer, out);
    else
        resp_integer(out, (answer->flags & PUT_APPLIED) != 0);
}

/* NX, XX, GT, LT behind argument 2. Replies the error and returns false. */
static bool expire_conditions(struct call *call, uint32_t *flags)
{
    struct data_expire_conditions c;
    const char *error = data_options_expire(call->argc, call->argv, &c);

    if (c.unknown != NULL)
        call_errorf(call, "%s%.*s", error, call_shown(*c.unknown), c.unknown->data);
    else if (error != NULL)
        call_error(call, error);
    *flags |= (c.nx ? PUT_IF_NO_TTL : 0) | (c.xx ? PUT_IF_TTL : 0) | (c.gt ? PUT_IF_LATER : 0) |
              (c.lt ? PUT_IF_EARLIER : 0);
    return error == NULL;
}

enum call_result cmd_expire(struct call *call)
{
    const char *name = call->command->name;
    bool at = name[strlen(name) - 1] == 't';
    enum data_time_unit unit =
        name[0] == 'p' ? (at ? DATA_PXAT : DATA_PX) : (at ? DATA_EXAT : DATA_EX);
    struct msg_PUT put = {.key = call->argv[1], .op = PUT_EXPIRE, .flags = PUT_IF_EXISTS};

    if (!expire_conditions(call, &put.flags) || !expiry_read(call, 2, unit, false, &put.expiry) ||
        !call_key_ok(call, put.key))
        return CALL_DONE;
    return call_put(call, &put, answer_applied, 0, 0);
}

enum call_result cmd_persist(struct call *call)
{
    struct msg_PUT put = {
        .key = call->argv[1], .op = PUT_EXPIRE, .flags = PUT_IF_EXISTS | PUT_IF_TTL};

    if (!call_key_ok(call, put.key))
        return CALL_DONE;
    return call_put(call, &put, answer_applied, 0, 0);
}

/* arg[0]: absolute time wanted; arg[1]: in milliseconds. -2: no such key; -1: it does not expire. */
static void answer_ttl(struct pending *p, uint32_t part, const struct coord_reply *answer,
                       struct resp_out *out)
{
    struct coord_reply error = *answer;
    struct sibling winner;
    int64_t ms;

    (void)part;
    bool found = call_read(p, answer, &winner, &error.status);
    if (error.status != 0) {
        call_status(p, &error, out);
        return;
    }
    if (!found || winner.expiry_ms == 0) {
        resp_integer(out, found ? -1 : -2);
        return;
    }
    ms = (int64_t)winner.expiry_ms;
    if (!p->arg[0])
        ms -= (int64_t)p->conn->clients->engine->wall_ms;
    if (ms < 0)
        ms = 0;
    /* Redis rounds to the nearest second, a time left as well as an absolute one. */
    if (!p->arg[1])
        ms = (int64_t)(((uint64_t)ms + 500) / 1000);
    resp_integer(out, ms);
}

enum call_result cmd_ttl(struct call *call)
{
    const char *name = call->command->name;
    struct msg_GET get = {.key = call->argv[1], .flags = GET_SUMMARY};

    if (!call_key_ok(call, get.key))
        return CALL_DONE;
    return call_get(call, &get, answer_ttl, strstr(name, "time") != NULL, name[0] == 'p');
}
