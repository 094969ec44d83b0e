/* Expiry options of commands. Runs in workers; the time is the engine's. */
#include "workers/available/handlers/expiry.h"

#include "base/err.h"
#include "workers/client/call.h"

int expiry_try(const struct call *call, uint32_t i, enum data_time_unit unit, bool positive,
               uint64_t *expiry_ms)
{
    int64_t ms;
    int rc = data_options_time(call->argv[i], unit, positive, call->engine->wall_ms, &ms);

    if (rc == 0)
        *expiry_ms = ms > 0 ? (uint64_t)ms : 1;
    return rc;
}

bool expiry_read(struct call *call, uint32_t i, enum data_time_unit unit, bool positive,
                 uint64_t *expiry_ms)
{
    int rc = expiry_try(call, i, unit, positive, expiry_ms);

    if (rc == -ERR_FORMAT)
        call_not_integer(call);
    else if (rc != 0)
        call_errorf(call, "ERR invalid expire time in '%s' command", call->command->name);
    return rc == 0;
}
