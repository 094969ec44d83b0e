/* Commands with which tools look for functions, modules and snapshots. They answer as on a Redis that has none.
 * Runs in workers. */
#include "base/varint.h"
#include "core/linearizable/data/rdb_string.h"
#include "workers/client/cmd.h"

enum call_result cmd_empty_list(struct call *call)
{
    resp_array(call_out(call), 0);
    return CALL_DONE;
}

enum call_result cmd_function_list(struct call *call)
{
    bool with_code = false, named = false;

    for (uint32_t i = 2; i < call->argc; i++) {
        if (!with_code && call_is(call, i, "withcode"))
            with_code = true;
        else if (named || !call_is(call, i, "libraryname"))
            return call_errorf(call, "ERR Unknown argument %.*s", call_shown(call->argv[i]),
                               call->argv[i].data);
        else if (++i == call->argc)
            return call_error(call, "ERR library name argument was not given");
        else
            named = true;
    }
    return cmd_empty_list(call);
}

enum call_result cmd_function_stats(struct call *call)
{
    struct resp_out *out = call_out(call);

    resp_map(out, 2);
    resp_text(out, "running_script");
    resp_null(out);
    resp_text(out, "engines");
    resp_map(out, 1);
    resp_text(out, "LUA");
    resp_map(out, 2);
    resp_text(out, "libraries_count");
    resp_integer(out, 0);
    resp_text(out, "functions_count");
    resp_integer(out, 0);
    return CALL_DONE;
}

/* A payload without a library is only its version and checksum. */
enum call_result cmd_function_dump(struct call *call)
{
    uint8_t payload[10] = {RDB_VERSION, 0};

    store_le64(payload + 2, rdb_crc64(slice_of(payload, 2)));
    resp_bulk(call_out(call), slice_of(payload, sizeof payload));
    return CALL_DONE;
}

enum call_result cmd_function_delete(struct call *call)
{
    return call_error(call, "ERR Library not found");
}

enum call_result cmd_function_refused(struct call *call)
{
    return call_refuse(call, "ERR FUNCTION is not supported: use EVAL or SCRIPT LOAD instead");
}

enum call_result cmd_module_refused(struct call *call)
{
    return call_refuse(call, "ERR MODULE is not supported: there are no modules");
}

/* Like a Redis that has not saved yet, it gives the time of its start. */
enum call_result cmd_lastsave(struct call *call)
{
    resp_integer(call_out(call), (int64_t)call->clients->started_s);
    return CALL_DONE;
}
