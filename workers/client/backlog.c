/* Reports the age of the oldest waiting command of each database. Runs in workers. */
#include "workers/client/backlog.h"

#include "core/linearizable/data/data.h"
#include "workers/client/call.h"

/* A shorter stall is the ordinary flow control of a pipeline, and is not reported. */
#define TICK_US (GROUP_BACKLOG_MS * UINT64_C(1000) / 2)

/* A node that is paused, or whose own disk hangs, keeps the leases of the whole cluster alive for only so long. */
#define LOCAL_STALL_US 30000000u

void backlog_open(struct clients_backlog *b)
{
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        TAILQ_INIT(&b->lists[database]);
}

void backlog_remove(struct conn *conn)
{
    if (conn->backlog.list != NULL)
        TAILQ_REMOVE(conn->backlog.list, conn, backlog.link);
    conn->backlog.list = NULL;
}

/* In a sharded database only a plain command can renew a lease. Others may wait for shards that have no leases. */
static bool may_renew(const struct conn *conn)
{
    if (engine_shards(conn->clients->engine, conn->database) == 1)
        return true;
    if (!conn->redo)
        return conn->stall == CONN_BUSY;
    const struct data_command *c = data_command_lookup(conn->parser.argc, conn->parser.argv);

    return c != NULL && c->flags & CMD_COORDINATION;
}

/* A client must not keep leases alive by blocking, or by not reading its replies. */
static bool waits_for_server(const struct conn *conn)
{
    switch (conn->stall) {
    case CONN_GROUP:
    case CONN_BATCH:
        return true;
    case CONN_ORDER:
    case CONN_PIPELINE:
    case CONN_OUTPUT:
        return !conn->blocked && !conn->block.active && !conn->steps.running &&
               conn->path != CONN_PATH_ALONE;
    case CONN_BUSY:
    case CONN_PAUSED:
        return conn->clients->engine->now_us < conn->backlog.since_us + LOCAL_STALL_US;
    default:
        return false;
    }
}

static void report(void *clients)
{
    struct clients *c = clients;
    const struct engine *e = c->engine;
    struct clients_backlog *b = &c->backlog;

    for (uint32_t database = 0; database < LIMIT_DATABASES; database++) {
        struct conn *oldest;

        while ((oldest = TAILQ_FIRST(&b->lists[database])) != NULL &&
               (oldest->closing || !waits_for_server(oldest) || !may_renew(oldest)))
            backlog_remove(oldest);
        bool reports = oldest != NULL && e->now_us >= oldest->backlog.since_us + TICK_US;

        if (reports || b->reported[database])
            group_set_backlog(e->group_set, database,
                              reports ? oldest->backlog.since_us / 1000 : 0);
        b->reported[database] = reports;
        if (oldest != NULL && !b->timer.armed)
            loop_arm(c->loop, &b->timer, loop_now_us(c->loop) + TICK_US, report, c);
    }
}

void backlog_add(struct conn *conn)
{
    struct clients *c = conn->clients;

    if (conn->backlog.list != NULL || !database_is_linearizable(conn))
        return;
    conn->backlog.list = &c->backlog.lists[conn->database];
    conn->backlog.since_us = c->engine->now_us;
    TAILQ_INSERT_TAIL(conn->backlog.list, conn, backlog.link);
    if (!c->backlog.timer.armed)
        loop_arm(c->loop, &c->backlog.timer, loop_now_us(c->loop) + TICK_US, report, c);
}
