/* Commands about the node: ROLE, TIME, LOLWUT, SHUTDOWN. Runs in workers. */
#include "base/clock.h"
#include "base/log.h"
#include "workers/client/conn_impl.h"
#include "workers/commands/cmd.h"
#include "workers/services/health_check.h"

#include <stdio.h>

typedef unsigned long long ull;

enum call_result cmd_time(struct call *call)
{
    struct resp_out *out = call_out(call);
    uint64_t now_us = clock_wall_us();
    char text[24];

    resp_array(out, 2);
    snprintf(text, sizeof text, "%llu", (ull)(now_us / 1000000));
    resp_text(out, text);
    snprintf(text, sizeof text, "%llu", (ull)(now_us % 1000000));
    resp_text(out, text);
    return CALL_DONE;
}

enum call_result cmd_lolwut(struct call *call)
{
    struct resp_out text;
    int64_t version = 0, size;

    if (call->argc >= 3 && call_is(call, 1, "version") && !call_int64(call, 2, &version))
        return call_not_integer(call);
    /* The pictures of Redis 5 and 6 have sizes: three numbers and two. */
    uint32_t end = version == 5 ? 6 : version == 6 ? 5 : 0;
    for (uint32_t i = 3; i < end && i < call->argc; i++)
        if (!call_int64(call, i, &size))
            return call_not_integer(call);
    resp_init(&text);
    resp_printf(&text,
                "     12\n  o  o  o\n o       o\n9o   ~>  o3\n o       o\n  o  o  o\n     6\n\n"
                "Clockwise ver. %s\n",
                CLOCKWISE_VERSION);
    resp_take_text(call_out(call), &text);
    return CALL_DONE;
}

enum call_result cmd_role(struct call *call)
{
    if (call->conn->port == CLIENTS_SENTINEL)
        return cmd_sentinel_role(call);
    if (health_check_waits(call->conn))
        return CALL_AGAIN;
    if (call->conn->as_replica || health_check_fails(call->conn))
        return cmd_sentinel_replica_role(call);
    struct resp_out *out = call_out(call);

    resp_array(out, 3);
    resp_text(out, "master");
    resp_integer(out, 0);
    resp_array(out, 0);
    return CALL_DONE;
}

static bool is_single_node(const struct engine *e)
{
    for (uint16_t i = 0; engine_has_ring(e) && i < ring_node_count(e->view); i++)
        if (i != e->view->self && e->view->members[i].state != MEMBER_LEFT)
            return false;
    return engine_has_ring(e);
}

/* As in Redis, the client gets no reply: its connection ends with the server. */
enum call_result cmd_shutdown(struct call *call)
{
    enum { NOSAVE = 1, SAVE = 2, ABORT = 4 };
    static const char *const options[] = {"nosave", "save", "abort", "now", "force", NULL};
    const struct engine *e = call->engine;
    unsigned given = 0;

    for (uint32_t i = 1, k = 0; i < call->argc; i++, k = 0) {
        while (options[k] != NULL && !call_is(call, i, options[k]))
            k++;
        if (options[k] == NULL)
            return call_syntax_error(call);
        given |= 1u << k;
    }
    if ((given & ABORT && given != ABORT) || (given & NOSAVE && given & SAVE))
        return call_syntax_error(call);
    if (given == ABORT)
        return call_error(call, e->leaving ? "ERR the shutdown cannot be aborted"
                                           : "ERR No shutdown in progress.");
    if (e->opening && !engine_has_ring(e)) {
        conn_stall(call->conn, CONN_BUSY);
        return CALL_AGAIN;
    }
    if (!is_single_node(e))
        return call_error(call, "ERR SHUTDOWN is not supported in a cluster: stop a node with "
                                "systemctl, or send SIGTERM to its supervisor");
    if (call->conn->in_flight > 0) {
        conn_stall(call->conn, CONN_ORDER);
        return CALL_AGAIN;
    }
    if (e->shut_down == NULL || e->shut_down(e->arg, call->conn->wire.fd) != 0)
        return call_error(call, "ERR Errors trying to SHUTDOWN: the supervisor does not respond");
    log_notice("client %s has sent SHUTDOWN", call->conn->peer);
    conn_finish(call->conn);
    return CALL_DONE;
}

void cmd_get_info(struct call *call, struct worker_info *info)
{
    memset(info, 0, sizeof *info);
    call->engine->info(call->engine->arg, info);
}
