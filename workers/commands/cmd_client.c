/* CLIENT, as far as it is about the own connection. Runs in workers. */
#include "workers/commands/cmd.h"

#include <stdio.h>

enum call_result cmd_client_id(struct call *call)
{
    resp_integer(call_out(call), (int64_t)call->conn->id);
    return CALL_DONE;
}

enum call_result cmd_client_getname(struct call *call)
{
    if (call->conn->name[0] == '\0')
        resp_null(call_out(call));
    else
        resp_text(call_out(call), call->conn->name);
    return CALL_DONE;
}

enum call_result cmd_client_setname(struct call *call)
{
    if (cmd_set_name(call, call->argv[2]))
        resp_ok(call_out(call));
    return CALL_DONE;
}

enum call_result cmd_client_setinfo(struct call *call)
{
    struct conn *conn = call->conn;
    struct slice value = call->argv[3];
    bool name = call_is(call, 2, "lib-name");

    if (!name && !call_is(call, 2, "lib-ver"))
        return call_errorf(call, "ERR Unrecognized option '%.*s'", call_shown(call->argv[2]),
                           call->argv[2].data);
    if (!cmd_name_ok(value))
        return call_errorf(call, "ERR %.*s cannot contain spaces, newlines or special characters.",
                           (int)call->argv[2].len, call->argv[2].data);
    if (value.len >= CONN_NAME)
        return call_errorf(call, "ERR %.*s cannot be longer than %d bytes", (int)call->argv[2].len,
                           call->argv[2].data, CONN_NAME - 1);
    snprintf(name ? conn->lib_name : conn->lib_version, CONN_NAME, "%.*s", (int)value.len,
             value.data);
    conn->copies |= strcmp(conn->lib_name, COPY_THROTTLE_LIBRARY) == 0;
    return cmd_ok(call);
}

enum call_result cmd_client_reply(struct call *call)
{
    struct conn *conn = call->conn;

    if (call_is(call, 2, "on")) {
        conn->reply_off = conn->silent = false;
        return cmd_ok(call);
    }
    if (call_is(call, 2, "off"))
        conn->reply_off = true;
    else if (call_is(call, 2, "skip"))
        conn->skip_next = !conn->reply_off;
    else
        return call_syntax_error(call);
    return CALL_DONE;
}

static enum call_result on_or_off(struct call *call, bool *flag)
{
    if (!call_is(call, 2, "on") && !call_is(call, 2, "off"))
        return call_syntax_error(call);
    *flag = call_is(call, 2, "on");
    return cmd_ok(call);
}

enum call_result cmd_client_no_evict(struct call *call)
{
    return on_or_off(call, &call->conn->no_evict);
}

enum call_result cmd_client_no_touch(struct call *call)
{
    return on_or_off(call, &call->conn->no_touch);
}

/* --- lists --- */

enum call_result cmd_client_info(struct call *call)
{
    struct resp_out text;

    resp_init(&text);
    cmd_client_describe(call->conn, &text);
    resp_take_text(call_out(call), &text);
    return CALL_DONE;
}
