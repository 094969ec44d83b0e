/* Commands about the connection itself: PING, HELLO, AUTH and the like. Runs in workers. */
#include "workers/client/catalog_wait.h"
#include "workers/commands/cmd.h"
#include "workers/services/health_check.h"
#include "workers/services/monitor.h"
#include "workers/services/rescue.h"
#include "workers/services/tracking.h"

#include <stdio.h>

enum call_result cmd_script_debug(struct call *call)
{
    return call_is(call, 2, "no")
               ? cmd_ok(call)
               : call_error(call, "ERR SCRIPT DEBUG is not supported: there is no debugger");
}

enum call_result cmd_ping(struct call *call)
{
    if (call->argc > 2)
        return call_error(call, "ERR wrong number of arguments for 'ping' command");
    /* In cluster mode, and with a message, PING tests the connection and not the node. */
    if (call->argc == 1 && conn_announces_standalone(call->conn) &&
        call->conn->subscriber.total == 0 && call->conn->transaction.state == TRANSACTION_NONE) {
        if (health_check_waits(call->conn))
            return CALL_AGAIN;
        if (health_check_fails(call->conn))
            return call_error(
                call,
                "MASTERDOWN this node is not ready: use another node, and run clockwise health");
    }
    struct resp_out *out = call_out(call);

    if (conn_is_subscribed_mode(call->conn)) {
        resp_array(out, 2);
        resp_text(out, "pong");
        resp_bulk(out, call->argc == 2 ? call->argv[1] : slice_str(""));
    } else if (call->argc == 2) {
        resp_bulk(out, call->argv[1]);
    } else {
        resp_raw(out, "+PONG\r\n", 7);
    }
    return CALL_DONE;
}

enum call_result cmd_echo(struct call *call)
{
    resp_bulk(call_out(call), call->argv[1]);
    return CALL_DONE;
}

enum call_result cmd_quit(struct call *call)
{
    resp_ok(call_out(call));
    conn_finish(call->conn);
    return CALL_DONE;
}

/* Commands in different databases take effect in order because the change waits for the earlier ones. */
static bool change_database(struct conn *conn, uint8_t database)
{
    if (database != conn->database && conn->in_flight > 0) {
        conn_stall(conn, CONN_ORDER);
        return false;
    }
    conn->database = database;
    return true;
}

enum call_result cmd_select(struct call *call)
{
    int64_t n;

    if (!call_int64(call, 1, &n))
        return call_not_integer(call);
    if (n < INT32_MIN || n > INT32_MAX)
        return call_errorf(call, "ERR value is out of range, value must between %d and %d",
                           INT32_MIN, INT32_MAX);
    if (n < 0 || n >= engine_groups(call->engine).databases)
        return call_error(call, "ERR DB index is out of range");
    if (!change_database(call->conn, (uint8_t)n))
        return CALL_AGAIN;
    return cmd_ok(call);
}

/* Check a user name and password; replies the error and returns false if they are wrong. */
static bool authenticate(struct call *call, struct slice user, struct slice password)
{
    struct acl_user *found = acl_login(conn_users(call->conn, user), user, password);

    if (found != NULL) {
        conn_login(call->conn, found);
        return true;
    }
    call->clients->stats.auth_failures++;
    call_note_refusal(call, ACL_REFUSED_AUTH, call->argv[0], user);
    call_error(call, "WRONGPASS invalid username-password pair or user is disabled.");
    return false;
}

enum call_result cmd_auth(struct call *call)
{
    if (call->argc > 3)
        return call_syntax_error(call);
    struct slice user = call->argc == 3 ? call->argv[1] : slice_str("default");
    if (rescue_login(call->conn, user, call->argv[call->argc - 1]))
        return cmd_ok(call);
    if (catalog_wait_first_sync(call) == CALL_AGAIN)
        return CALL_AGAIN;
    if (call->argc == 2 && conn_users(call->conn, user)->standard->nopass)
        return call_error(call,
                          "ERR AUTH <password> called without any password configured for the "
                          "default user. Are you sure your configuration is correct?");
    if (authenticate(call, user, call->argv[call->argc - 1]))
        resp_ok(call_out(call));
    return CALL_DONE;
}

bool cmd_name_ok(struct slice name)
{
    for (size_t i = 0; i < name.len; i++)
        if (name.data[i] < '!' || name.data[i] > '~')
            return false;
    return true;
}

bool cmd_set_name(struct call *call, struct slice name)
{
    struct conn *conn = call->conn;

    if (!cmd_name_ok(name)) {
        call_error(call, "ERR Client names cannot contain spaces, newlines or special characters.");
        return false;
    }
    if (name.len >= sizeof conn->name) {
        call_errorf(call, "ERR Client names cannot be longer than %zu bytes",
                    sizeof conn->name - 1);
        return false;
    }
    snprintf(conn->name, sizeof conn->name, "%.*s", (int)name.len, name.data);
    return true;
}

static void introduce(struct call *call)
{
    bool sentinel = call->conn->port == CLIENTS_SENTINEL;
    struct resp_out *out = call_out(call);

    resp_map(out, sentinel ? 6 : 7);
    resp_text(out, "server");
    resp_text(out, "redis");
    resp_text(out, "version");
    resp_text(out, CMD_REDIS_VERSION);
    resp_text(out, "proto");
    resp_integer(out, out->protocol);
    resp_text(out, "id");
    resp_integer(out, (int64_t)call->conn->id);
    resp_text(out, "mode");
    if (sentinel) {
        resp_text(out, "sentinel");
    } else {
        resp_text(out, conn_announces_standalone(call->conn) ? "standalone" : "cluster");
        resp_text(out, "role");
        resp_text(out,
                  call->conn->as_replica || health_check_fails(call->conn) ? "replica" : "master");
    }
    resp_text(out, "modules");
    resp_array(out, 0);
}

enum call_result cmd_hello(struct call *call)
{
    struct slice user = {NULL, 0}, password = {NULL, 0}, name = {NULL, 0};
    int64_t version = 0;

    if (health_check_waits(call->conn))
        return CALL_AGAIN;
    if (call->argc > 1 && !call_int64(call, 1, &version))
        return call_error(call, "ERR Protocol version is not an integer or out of range");
    if (call->argc > 1 && version != 2 && version != 3)
        return call_error(call, "NOPROTO unsupported protocol version");
    for (uint32_t i = 2; i < call->argc; i++) {
        if (call_is(call, i, "auth") && i + 2 < call->argc) {
            user = call->argv[++i];
            password = call->argv[++i];
        } else if (call_is(call, i, "setname") && i + 1 < call->argc) {
            name = call->argv[++i];
            if (!cmd_name_ok(name))
                return call_error(call, "ERR Client names cannot contain spaces, newlines or "
                                        "special characters.");
        } else {
            return call_errorf(call, "ERR Syntax error in HELLO option '%.*s'",
                               call_shown(call->argv[i]), call->argv[i].data);
        }
    }
    if (user.data != NULL && rescue_login(call->conn, user, password))
        user.data = NULL;
    if (user.data != NULL && catalog_wait_first_sync(call) == CALL_AGAIN)
        return CALL_AGAIN;
    if (user.data != NULL && !authenticate(call, user, password))
        return CALL_DONE;
    if (conn_is_stranger(call->conn))
        return call_error(call,
                          "NOAUTH HELLO must be called with the client already authenticated, "
                          "otherwise the HELLO <proto> AUTH <user> <pass> option can be used to "
                          "authenticate the client and select the RESP protocol version at the "
                          "same time");
    if (name.data != NULL && !cmd_set_name(call, name))
        return CALL_DONE;
    if (version != 0)
        call->conn->out.protocol = (uint8_t)version;
    introduce(call);
    return CALL_DONE;
}

enum call_result cmd_reset(struct call *call)
{
    struct conn *conn = call->conn;

    if (!change_database(conn, 0))
        return CALL_AGAIN;
    transaction_discard(&conn->transaction);
    conn->reply_off = conn->skip_next = conn->silent = false;
    conn->out.protocol = 2;
    conn->name[0] = '\0';
    conn->no_evict = conn->no_touch = conn->knows_nodes = false;
    monitor_leave(call->clients, conn);
    tracking_stop(conn);
    conn->session.readonly = false;
    pubsub_leave(conn_broker(conn), &conn->subscriber);
    conn_logout(conn);
    resp_simple(call_out(call), "RESET");
    return CALL_DONE;
}
