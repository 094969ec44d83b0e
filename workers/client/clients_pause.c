/* CLIENT PAUSE: the commands of clients wait for a while. Runs in workers; nothing blocks. */
#include "workers/client/conn.h"

#include "workers/client/call.h"

#include <stdckdint.h>

/* Rare: so a walk over all is no matter. They go on in the next turn of the loop's tasks. */
static void apply(struct clients *c)
{
    struct conn_list *lists[] = {&c->idle, &c->active};

    c->pausing = c->holds_writes || c->pause_timer.armed || c->engine->opening;
    c->engine->conf.data.paused = c->holds_writes || c->pause_of_cluster;
    for (int l = 0; l < 2 && !c->pausing; l++)
        for (struct conn *conn = lists[l]->first; conn != NULL; conn = conn->next)
            if (conn->stall == CONN_PAUSED)
                clients_dirty(c, conn);
}

static void end_pause(void *arg)
{
    struct clients *c = arg;

    loop_disarm(c->loop, &c->pause_timer);
    c->pause_all = c->pause_of_cluster = false;
    c->pause_until_us = 0;
    apply(c);
}

void clients_pause(struct clients *c, uint64_t ms, bool writes_only)
{
    uint64_t until_us;

    /* As in Redis, a pause is never made shorter or weaker by another one. */
    if (ckd_mul(&until_us, ms, 1000) || ckd_add(&until_us, until_us, c->engine->now_us))
        until_us = UINT64_MAX;
    c->pause_all |= !writes_only;
    if (until_us > c->pause_until_us)
        c->pause_until_us = until_us;
    loop_arm(c->loop, &c->pause_timer, c->pause_until_us, end_pause, c);
    apply(c);
}

void clients_pause_with_cluster(struct clients *c, uint64_t ms, bool writes_only)
{
    c->pause_of_cluster = true;
    clients_pause(c, ms, writes_only);
}

void clients_unpause(struct clients *c)
{
    atomic_store(c->engine->cluster_pause, 0);
    end_pause(c);
}

void clients_hold_writes(struct clients *c, bool holds)
{
    if (c->holds_writes == holds)
        return;
    c->holds_writes = holds;
    apply(c);
}

void clients_hold_for_start(struct clients *c, bool holds)
{
    c->engine->opening = holds;
    apply(c);
}

/* A command of several requests may be between two of them. A transaction cannot wait for a pause that it contains. */
static bool is_amid_write(const struct conn *conn)
{
    const struct command *command = conn->last_command;

    return conn->redo && !conn->awaits_pause && command != NULL && !command_has_not_begun(conn) &&
           (command_may_write(command) ||
            (command->flags & CMD_ENDS_MULTI && conn->transaction.writes));
}

static bool is_write_in_flight(const struct pending *p)
{
    return p->write && !(p->blocks && p->conn != NULL && p->conn->block.waiting);
}

bool clients_are_writing(const struct clients *c)
{
    const struct conn_list *lists[] = {&c->idle, &c->active};

    /* The table also has the requests of clients that are gone. */
    for (uint32_t i = 0; i < c->pending.used_requests; i++)
        if (c->pending.requests[i].pending != NULL &&
            is_write_in_flight(c->pending.requests[i].pending))
            return true;
    for (int l = 0; l < 2; l++)
        for (const struct conn *conn = lists[l]->first; conn != NULL; conn = conn->next)
            if (is_amid_write(conn))
                return true;
    return false;
}

bool clients_paused(const struct clients *c, const struct call *call)
{
    const struct command *command = call->command;

    if (!c->pausing || call->conn->port == CLIENTS_SENTINEL)
        return false;
    if (c->engine->opening && (command->flags & COMMAND_USES_DATA ||
                               (command->flags & CMD_SCRIPT_PING && call->argc == 1)))
        return true;
    if (!c->pause_all)
        return command_may_write(command) || command->flags & CMD_PUBLISHES ||
               (command->flags & CMD_ENDS_MULTI && call->conn->transaction.writes);
    /* CLIENT goes on, so that a pause can be ended; but the next pause comes after it, as in Redis, or it
     * would be made one of all commands by the end of this one. */
    return !(command->flags & CMD_UNPAUSED);
}
