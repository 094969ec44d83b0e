/* Finds a command, checks it, and runs or queues it. See dispatch.h. */
#include "workers/dispatch/dispatch.h"

#include "base/log.h"
#include "workers/batch/read_batch.h"
#include "workers/client/command_clock.h"
#include "workers/client/route.h"
#include "workers/linearizable/database/database.h"
#include "workers/services/monitor.h"
#include "workers/services/tracking.h"
#include "workers/table/command_refused.h"

#include <stdio.h>

#define NOT_LOGGED_IN "NOAUTH Authentication required."

static enum call_result unknown_command(struct call *call)
{
    char args[192] = "";
    size_t len = 0;

    const char *why = command_refused_why(call->argv[0]);
    if (why != NULL && conn_is_stranger(call->conn))
        return call_error(call, NOT_LOGGED_IN);
    if (why != NULL) {
        char text[CALL_ERROR_SIZE];

        snprintf(text, sizeof text, "ERR %.*s is not supported: %s",
                 call_printable(call->argv[0], 32), call->argv[0].data, why);
        call_note_unsupported(call->conn, ACTIVITY_COMMANDS + command_refused_index(call->argv[0]),
                              text);
        return call_error(call, text);
    }
    /* Browsers that are tricked into sending requests here must not get far. */
    if (call_is(call, 0, "post") || call_is(call, 0, "host:")) {
        log_warn("disconnecting a client that sent an HTTP request");
        conn_doom(call->conn);
        return CALL_DONE;
    }
    for (uint32_t i = 1; i < call->argc && len < 128; i++)
        len += (size_t)snprintf(args + len, sizeof args - len, "'%.*s' ",
                                call_printable(call->argv[i], 128 - len), call->argv[i].data);
    return call_errorf(call, "ERR unknown command '%.*s', with args beginning with: %s",
                       call_printable(call->argv[0], 128), call->argv[0].data, args);
}

/* By the first word of a command line: "CONFIG", and no "CONFIG|GET". */
static const struct command *find_first(struct slice word)
{
    const struct command *c = command_find(word);

    return c != NULL && command_is_sub(c) ? NULL : c;
}

static void note_rejection(const struct call *call)
{
    traffic_count(&call->engine->traffic[call->conn->database], true);
}

/* The command has got an error instead of being run or queued. */
static enum call_result rejected(struct call *call)
{
    call->clients->activity.commands[command_line(call->command)].rejected++;
    note_rejection(call);
    transaction_abort(&call->conn->transaction);
    return CALL_DONE;
}

/* As in Redis, a rejected EXEC ends the transaction. */
static enum call_result reject(struct call *call, const char *error)
{
    if (call->command->flags & CMD_ENDS_MULTI) {
        transaction_discard(&call->conn->transaction);
        call_errorf(call, "EXECABORT Transaction discarded because of: %s",
                    strncmp(error, "ERR ", 4) == 0 ? error + 4 : error);
    } else {
        call_error(call, error);
    }
    return rejected(call);
}

static enum call_result reject_arity(struct call *call)
{
    char text[CALL_ERROR_SIZE];

    snprintf(text, sizeof text, "ERR wrong number of arguments for '%s' command",
             call->command->name);
    return reject(call, text);
}

static enum call_result reject_denied(struct call *call, enum acl_verdict verdict)
{
    char text[CALL_ERROR_SIZE];

    return reject(call, command_denial(call->conn->user, call->command, verdict, text));
}

static enum call_result reject_while_subscribed(struct call *call)
{
    char text[CALL_ERROR_SIZE];

    snprintf(text, sizeof text,
             "ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET "
             "are allowed in this context",
             call->command->name);
    return reject(call, text);
}

/* A batch may have fetched the reply to a GET already. */
static enum call_result run_linearizable(struct call *call)
{
    if (call->conn->batch != NULL && call->argc == 2 &&
        call_get_batched(call, &(struct msg_GET){.key = call->argv[1]}, database_answer_command, 0,
                         0))
        return CALL_DONE;
    return database_run(call);
}

/* A command that has replied at once has ended. */
enum call_result command_execute(struct call *call)
{
    struct clients *c = call->clients;
    uint64_t errors = c->stats.command_errors;

    call->begun = call->conn->gather != NULL;
    enum call_result result =
        database_is_linearizable(call->conn) ? run_linearizable(call) : call->command->run(call);
    if (result == CALL_DONE && conn_tracks(call->conn))
        tracking_note_command(call);
    if (result == CALL_DONE && monitor_wanted(c->monitor, c->engine->now_us))
        monitor_note(call);
    if (result == CALL_DONE && !call->begun)
        command_ended_at_once(call, c->stats.command_errors != errors);
    return result;
}

static enum call_result execute_or_queue(struct call *call)
{
    if (call->conn->transaction.state == TRANSACTION_NONE || call->command->flags & CMD_AT_ONCE)
        return command_clock_is_due(call) ? command_clock_run(call, command_execute)
                                          : command_execute(call);
    if (transaction_prepare(call) == CALL_AGAIN)
        return CALL_AGAIN;
    return transaction_queue(call) ? CALL_DONE : rejected(call);
}

/* A redirection would reorder the commands of a linearizable database, or split a transaction. */
static bool may_redirect(const struct call *call)
{
    return call->command->first > 0 && call->conn->transaction.state == TRANSACTION_NONE &&
           !(call->command->flags & CMD_NOT_MOVED) && !database_is_linearizable(call->conn);
}

static bool is_offered(const struct conn *conn, const struct command *c)
{
    return c != NULL && (conn->port != CLIENTS_SENTINEL || c->flags & CMD_SENTINEL);
}

static enum call_result postpone(struct conn *conn)
{
    conn->postponed = true;
    conn_stall(conn, CONN_PAUSED);
    return CALL_AGAIN;
}

/* A tool may just have opened the gate. */
static enum call_result reject_at_gate(struct call *call)
{
    if (clients_await_gates(call->clients, call->conn))
        return CALL_AGAIN;
    call->conn->postponed = false;
    call->conn->scripts.check = SCRIPT_UNCHECKED;
    return reject(call, clients_gate_refusal(call));
}

static bool is_gated(const struct call *call)
{
    return call->clients->gated != 0 && clients_gate_refusal(call) != NULL;
}

/* Full write buffers stop only the commands that would fill them further. */
static bool needs_write_buffers(const struct call *call)
{
    return !database_is_linearizable(call->conn) &&
           (command_may_write(call->command) ||
            (call->command->flags & CMD_ENDS_MULTI && call->conn->transaction.writes));
}

static enum call_result throttle(struct conn *conn)
{
    conn->postponed |= !conn->redo;
    clients_stall(conn->clients, conn, &conn->clients->throttled);
    conn_stall(conn, CONN_BUSY);
    return CALL_AGAIN;
}

/* A command that could not be taken before has passed the checks, but perhaps under other rules, or before a pause. */
static enum call_result run_again(struct call *call)
{
    struct conn *conn = call->conn;
    enum acl_verdict verdict = ACL_ALLOWED;

    call->command = conn->last_command;
    if (conn->rules_changed)
        transaction_check_again(&conn->transaction);
    if (conn->rules_changed && command_has_not_begun(conn)) {
        verdict = command_check_acl(call);
        conn->rules_changed = false;
    }
    if (verdict == ACL_ALLOWED && is_gated(call) && command_has_not_begun(conn))
        return reject_at_gate(call);
    if (verdict == ACL_ALLOWED && clients_paused(call->clients, call) &&
        command_has_not_begun(conn))
        return postpone(conn);
    if (verdict == ACL_ALLOWED && call->clients->pressure && needs_write_buffers(call))
        return throttle(conn);
    conn->postponed = false;
    if (verdict == ACL_ALLOWED)
        return execute_or_queue(call);
    conn->scripts.check = SCRIPT_UNCHECKED;
    return reject_denied(call, verdict);
}

enum call_result command_run(struct conn *conn, uint32_t argc, const struct slice *argv)
{
    struct clients *c = conn->clients;
    struct call call = {
        .conn = conn, .clients = c, .engine = c->engine, .argc = argc, .argv = argv};

    if (conn->redo)
        return run_again(&call);
    conn->rules_changed = false;
    conn->silent = conn->reply_off || conn->skip_next;
    conn->skip_next = false;
    c->stats.commands++;
    call.command = find_first(argv[0]);
    if (!is_offered(conn, call.command)) {
        transaction_abort(&conn->transaction);
        note_rejection(&call);
        return unknown_command(&call);
    }
    conn->last_command = call.command;
    if (!command_arity_ok(call.command, argc))
        return reject_arity(&call);
    if (!(call.command->flags & CMD_NO_AUTH) && conn_is_stranger(conn))
        return reject(&call, NOT_LOGGED_IN);
    if (command_is_container(call.command) && argc > 1) {
        const struct command *sub = command_lookup(argc, argv);

        if (!is_offered(conn, sub)) {
            transaction_abort(&conn->transaction);
            note_rejection(&call);
            return command_container(&call);
        }
        conn->last_command = call.command = sub;
        if (!command_arity_ok(sub, argc))
            return reject_arity(&call);
        if (conn_announces_standalone(conn) && strncmp(sub->name, "cluster|", 8) == 0)
            return reject(&call, "ERR This instance has cluster support disabled");
    }
    conn->is_application |= (call.command->flags & (COMMAND_USES_DATA | CMD_PUBLISHES)) != 0;
    enum acl_verdict verdict = command_check_acl(&call);
    if (verdict != ACL_ALLOWED)
        return reject_denied(&call, verdict);
    if (conn_is_subscribed_mode(conn) && !(call.command->flags & CMD_SUBSCRIBED))
        return reject_while_subscribed(&call);
    if (conn->port == CLIENTS_WORKER && may_redirect(&call) && route_moved(&call))
        return rejected(&call);
    if (is_gated(&call))
        return reject_at_gate(&call);
    if (clients_paused(c, &call))
        return postpone(conn);
    if (c->pressure && needs_write_buffers(&call))
        return throttle(conn);
    return execute_or_queue(&call);
}
