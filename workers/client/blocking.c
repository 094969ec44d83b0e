/* Clients that wait in a blocking command. Runs in workers. */
#include "workers/client/blocking.h"

#include "base/check.h"
#include "base/varint.h"
#include "workers/client/call.h"
#include "workers/client/conn_impl.h"

/* A longer timeout counts as none. */
#define TIMEOUT_MAX_MS ((uint64_t)1 << 42)

/* A stream, group or consumer that is named BLOCK only makes a read take the slower path. */
bool blocking_applies(const struct call *call)
{
    if (!(call->command->acl & ACL_BLOCKING))
        return false;
    if (call->command->acl & (ACL_LIST | ACL_SORTEDSET))
        return true;
    for (uint32_t i = 1; i < call->argc; i++)
        if (call_is(call, i, "block"))
            return true;
    return false;
}

static void timeout_due(void *conn)
{
    blocking_cancel(conn, BLOCKING_TIMEOUT);
}

static void set_waiting(struct conn *conn, bool waiting)
{
    conn->clients->stats.blocked += (uint64_t)waiting - conn->block.waiting;
    conn->block.waiting = waiting;
}

void blocking_waits(struct conn *conn, const struct pending *p, struct slice timeout)
{
    ASSERT(conn->block.active && timeout.len == 8);
    uint64_t timeout_ms = load_le64(timeout.data);

    set_waiting(conn, true);
    if (timeout_ms > 0 && timeout_ms <= TIMEOUT_MAX_MS)
        loop_arm(conn->clients->loop, &conn->block.timer, p->started_us + timeout_ms * 1000,
                 timeout_due, conn);
    /* A stalled connection is not read, so the loop must watch for its end instead. */
    if (conn->stall != CONN_RUNS)
        conn_watch_input(conn, false);
    clients_finish_turn(conn->clients);
}

void blocking_ended(struct conn *conn)
{
    loop_disarm(conn->clients->loop, &conn->block.timer);
    set_waiting(conn, false);
    conn->block.active = false;
}

bool blocking_cancel(struct conn *conn, enum blocking_end end)
{
    const struct engine *e = conn->clients->engine;

    if (!conn->block.active || conn->block.end != BLOCKING_NOT_CANCELLED)
        return false;
    conn->block.end = end;
    e->cancel(e->arg, conn->database, conn->order.waiter);
    return true;
}

void blocking_reply(struct pending *p, struct resp_out *out)
{
    if (p->conn->block.end == BLOCKING_TIMEOUT)
        resp_null_array(out);
    else if (p->conn->block.end == BLOCKING_ERROR)
        call_fail(p, out, "UNBLOCKED client unblocked via CLIENT UNBLOCK");
}
