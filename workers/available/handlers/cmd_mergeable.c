/* Commands on counters, hashes, sets and sorted sets in the available database. A write runs at the key's
 * coordinator. Reads are in cmd_mergeable_read.c. Both run core/available/update. */
#include "workers/available/handlers/cmd_mergeable.h"
#include "base/check.h"
#include "base/err.h"
#include "base/varint.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_request.h"
#include "workers/available/order/database_update.h"
#include "workers/available/order/relaxed.h"
#include "workers/linearizable/database/database.h"

#include <stdio.h>
#include <stdlib.h>

/* Refusals. */

/* The index of an option that makes the write depend on one order of writes, or 0. */
static uint32_t condition_of(const struct call *call)
{
    bool zadd = call->command->flags & CMD_ZADD_OPTIONS;

    for (uint32_t i = zadd ? 2 : 3;
         i < call->argc && (zadd || call->command->flags & CMD_SET_OPTIONS); i++) {
        bool compares =
            call_is(call, i, zadd ? "gt" : "ifeq") || call_is(call, i, zadd ? "lt" : "ifne");

        if (call_is(call, i, "nx") || call_is(call, i, "xx") || (compares && !zadd))
            return i;
        if (zadd && !compares && !call_is(call, i, "ch") && !call_is(call, i, "incr"))
            break;
    }
    return 0;
}

const char *cmd_mergeable_unavailable(const struct engine *e, struct slice key)
{
    return coord_check_mergeable(e->coord, key) == 0 ? NULL : "mergeable_types is off for this key";
}

const char *cmd_mergeable_refusal(const struct call *call, char text[CALL_ERROR_SIZE])
{
    const struct command *c = call->command;
    uint32_t option = condition_of(call);
    char title[COMMAND_NAME_SIZE];
    const char *why = NULL;
    const char *advice = option != 0 ? relaxed_advice(call->engine, &call->argv[1]) : NULL;

    if (advice != NULL) {
        snprintf(text, CALL_ERROR_SIZE,
                 "ERR %s with %.*s is not supported: database 0 is not linearizable; %s%s",
                 command_title(c, title), (int)call->argv[option].len, call->argv[option].data,
                 database_advice(call->engine), advice);
        return text;
    }
    for (uint32_t i = 0; why == NULL && (i = command_next_key(c, call->argc, call->argv, i)) != 0;)
        why = cmd_mergeable_unavailable(call->engine, call->argv[i]);
    if (why == NULL)
        return NULL;
    snprintf(text, CALL_ERROR_SIZE, "ERR %s is not supported: %s; %s", command_title(c, title), why,
             database_advice(call->engine));
    return text;
}

bool cmd_mergeable_runs(const struct call *call)
{
    return call->command->flags & (CMD_MERGEABLE | CMD_IN_UPDATE) && condition_of(call) == 0;
}

/* Writes. */

int cmd_mergeable_encode(const struct call *call, uint8_t options, struct buf *request)
{
    int rc =
        data_request_begin(request, DATA_REQUEST_COMMAND, call->conn->out.protocol | options, 0);

    return rc != 0 ? rc : data_request_add_command(request, call->argc, call->argv);
}

enum call_result cmd_mergeable_write(struct call *call)
{
    char text[CALL_ERROR_SIZE];
    const char *refusal = cmd_mergeable_refusal(call, text);

    if (refusal != NULL)
        return call_refuse(call, refusal);
    if (!call_key_ok(call, call->argv[1]))
        return CALL_DONE;
    return database_update_send(
        call, call->argv[1],
        cmd_mergeable_encode(call, database_trailer_options(call), &call->clients->request),
        database_update_answer, 0, &(struct buf){0});
}

enum call_result cmd_data(struct call *call)
{
    char text[CALL_ERROR_SIZE];

    if (!(call->command->flags & CMD_MERGEABLE) && relaxed_refusal(call, text) != NULL)
        return call_refuse(call, text);
    if (call->command->flags & CMD_WRITE)
        return cmd_mergeable_write(call);
    const char *refusal = call->conn->gather == NULL ? cmd_mergeable_refusal(call, text) : NULL;

    return refusal != NULL ? call_refuse(call, refusal) : cmd_mergeable_read(call);
}
