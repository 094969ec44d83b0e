/* Keeps clients out of the databases that a tool is filling (docs/internals/import.md#gates). Runs in workers; nothing blocks. */
#include "core/linearizable/data/data_call.h"
#include "workers/client/call.h"
#include "workers/client/conn.h"

bool clients_has_gate(const struct clients *c, uint64_t token)
{
    for (const struct ring_gate *g = c->gates; g < c->gates + RING_GATES; g++)
        if (token != 0 && g->token == token)
            return true;
    return false;
}

static bool writes_keys(const struct command *command)
{
    return command_uses_keys(command) && command_may_write(command) &&
           !(command->flags & CMD_ALL_DATABASES) && !data_call_runs_in_import(command->flags);
}

const char *clients_gate_refusal(const struct call *call)
{
    const struct clients *c = call->clients;
    const struct conn *conn = call->conn;
    const struct command *command = call->command;
    uint32_t databases = command->flags & CMD_ALL_DATABASES ? UINT32_MAX : 1u << conn->database;
    bool commits =
        command->flags & CMD_ENDS_MULTI && conn->transaction.state == TRANSACTION_QUEUEING;

    if (c->restored & databases && (commits || command_uses_keys(command)))
        return DATA_LOADING;
    if (c->gated & databases && conn->gate == 0 &&
        (commits ? conn->transaction.writes : writes_keys(command)))
        return DATA_IMPORTING;
    return NULL;
}

static void follow_gates(struct clients *c, struct conn *conn)
{
    /* Clients may write now, so no more commands of this tool may run. */
    if (conn->gate != 0 && !clients_has_gate(c, conn->gate))
        conn_doom(conn);
    else if (c->gated >> conn->database & 1 && conn->block.active &&
             writes_keys(command_at(conn->block.pending->command)))
        conn_cancel_wait(conn, BLOCKING_GATED);
    else if (conn->stall == CONN_PAUSED)
        clients_dirty(c, conn);
}

void clients_set_gates(struct clients *c, const struct ring_gate gates[RING_GATES])
{
    struct conn_list *lists[] = {&c->idle, &c->active};

    if (!c->awaits_gates && memcmp(c->gates, gates, sizeof c->gates) == 0)
        return;
    memcpy(c->gates, gates, sizeof c->gates);
    c->gated = c->restored = 0;
    c->awaits_gates = false;
    for (const struct ring_gate *g = gates; g < gates + RING_GATES; g++) {
        c->gated |= g->databases;
        c->restored |= g->restores ? g->databases : 0;
    }
    for (int l = 0; l < 2; l++) {
        for (struct conn *conn = lists[l]->first, *next; conn != NULL; conn = next) {
            next = conn->next;
            follow_gates(c, conn);
        }
    }
}

bool clients_await_gates(struct clients *c, struct conn *conn)
{
    if (!c->engine->has_newer_view(c->engine->arg))
        return false;
    c->awaits_gates = conn->postponed = true;
    conn_stall(conn, CONN_PAUSED);
    return true;
}
