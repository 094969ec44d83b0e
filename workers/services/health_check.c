/* Answers health checks: see health_check.h. Runs in workers. */
#include "workers/services/health_check.h"

#define RETRY_US 20000u

/* The role on a worker port must agree with the slot map. */
static enum engine_readiness readiness_of(const struct conn *conn)
{
    const struct engine *e = conn->clients->engine;

    return conn->port == CLIENTS_FRONT ? e->readiness(e->arg, conn->database) : ENGINE_READY;
}

bool health_check_fails(const struct conn *conn)
{
    return readiness_of(conn) != ENGINE_READY;
}

bool health_check_waits(struct conn *conn)
{
    struct clients *c = conn->clients;

    if (conn->transaction.state != TRANSACTION_NONE || conn->block.active ||
        readiness_of(conn) != ENGINE_STARTING)
        return false;
    loop_arm(c->loop, &conn->block.timer, c->engine->now_us + RETRY_US, conn_on_timer, conn);
    conn_stall(conn, CONN_TIMER);
    return true;
}
