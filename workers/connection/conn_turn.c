/* Opens a connection, handles the events of its socket, and closes it. See conn_turn.h. */
#include "workers/connection/conn_turn.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "workers/available/order/key_order.h"
#include "workers/batch/read_batch.h"
#include "workers/linearizable/database/database.h"
#include "workers/services/tracking.h"

#include <stdlib.h>
#include <unistd.h>

#define CONN_MAGIC 0xc0221ec7u

/* Failed handshakes are named in the log at most so often. */
#define TLS_LOG_US 1000000u

/* --- the handshake, under TLS --- */

static void shake_due(void *arg)
{
    struct conn *conn = arg;

    conn->clients->stats.tls_failures++;
    conn_doom(conn);
}

/* Returns true when it is done. */
static bool conn_shake(struct conn *conn)
{
    struct clients *c = conn->clients;
    char why[TLS_WHY] = "";
    uint32_t wanted = EPOLLIN;
    int rc = wire_handshake(&conn->wire, &wanted, why);

    if (rc == -ERR_AGAIN) {
        loop_modify(c->loop, &conn->watch, wanted);
        return false;
    }
    loop_disarm(c->loop, &conn->stuck);
    if (rc == 0) {
        c->stats.tls_handshakes += conn->wire.tls != NULL;
        conn_watch_output(conn, false);
        conn_watch_input(conn, !conn->closing);
        return true;
    }
    c->stats.tls_failures++;
    /* Whoever only looks whether somebody listens is not worth a line. */
    if (rc != -ERR_CLOSED && c->engine->now_us >= c->tls_logged_us + TLS_LOG_US) {
        c->tls_logged_us = c->engine->now_us;
        log_info("TLS handshake with %s failed: %s", conn->peer, why);
    }
    conn_doom(conn);
    return false;
}

/* --- a turn --- */

static void conn_event(void *arg, uint32_t events)
{
    struct conn *conn = arg;

    CHECK_MAGIC(conn, CONN_MAGIC);
    if (!wire_ready(&conn->wire) && !conn_shake(conn))
        return;
    if (events & EPOLLOUT) {
        conn->blocked = false;
        clients_dirty(conn->clients, conn);
    }
    if (events & EPOLLIN && !conn->closing && conn->stall == CONN_RUNS)
        conn_read(conn);
    else if (events & EPOLLIN && conn_reads_ahead(conn))
        conn_read_ahead(conn);
    else if (events & EPOLLIN)
        conn_watch_input(conn, false);
    if (events & (EPOLLERR | EPOLLHUP) &&
        (conn->stall != CONN_RUNS || conn->closing || conn->ended))
        conn_doom(conn);
}

bool conn_flush(struct conn *conn)
{
    CHECK_MAGIC(conn, CONN_MAGIC);
    if (!conn->doomed)
        conn_go_on(conn);
    if (conn_tracks(conn))
        tracking_flush(conn, false);
    size_t unsent = conn_unsent(conn);
    bool alive = !conn->doomed && !conn->out.failed && conn_send(conn);

    /* What waits until the client has read may be asked for. */
    if (alive && conn->waits.first != NULL && conn_unsent(conn) < unsent)
        clients_dirty(conn->clients, conn);
    if (alive && conn_stall_is_over(conn)) {
        conn_resume(conn);
        alive = !conn->doomed && !conn->out.failed && conn_send(conn);
    }
    if (alive && conn_tracks(conn))
        tracking_flush(conn, true);
    if (alive && conn_reads_too_slowly(conn)) {
        conn->clients->stats.slow_readers++;
        log_info("disconnecting client %llu (%s): its unread replies exceed limits.client_output",
                 (unsigned long long)conn->id, conn->peer);
        alive = false;
    }
    if (alive && conn->closing && conn->head == NULL && resp_len(&conn->out) == 0)
        alive = false;
    if (!alive) {
        conn_close(conn);
        return false;
    }
    conn_account(conn);
    return true;
}

/* --- beginning and end --- */

struct conn *conn_open(struct clients *c, int fd, enum clients_port port, uint64_t id)
{
    struct conn *conn = calloc(1, sizeof *conn);

    if (conn == NULL) {
        close(fd);
        return NULL;
    }
    conn->magic = CONN_MAGIC;
    wire_init(&conn->wire, fd);
    conn_name_peer(conn);
    conn->clients = c;
    conn->as_replica = port == CLIENTS_REPLICA;
    conn->port = conn->as_replica ? CLIENTS_FRONT : port;
    conn->id = id;
    resp_parse_init(&conn->parser);
    resp_init(&conn->out);
    conn_logout(conn);
    conn->told.losses = c->engine->losses;
    conn->created_us = conn->active_us = conn->sent_us = c->engine->now_us;
    const struct engine_conf *conf = &c->engine->conf;
    if ((conf->tls != NULL && !conn->unix_socket &&
         wire_secure(&conn->wire, conf->tls, true) != 0) ||
        loop_add(c->loop, &conn->watch, fd, EPOLLIN, conn_event, conn) != 0) {
        wire_close(&conn->wire);
        acl_user_unref(conn->user);
        free(conn);
        return NULL;
    }
    if (!wire_ready(&conn->wire)) {
        uint32_t most_ms = conf->handshake_ms != 0 ? conf->handshake_ms : CLIENTS_HANDSHAKE_MS;
        loop_arm(c->loop, &conn->stuck, loop_now_us(c->loop) + most_ms * 1000ull, shake_due, conn);
    }
    return conn;
}

void conn_close(struct conn *conn)
{
    struct clients *c = conn->clients;

    CHECK_MAGIC(conn, CONN_MAGIC);
    ASSERT(c->arrivals.count == 0);
    loop_remove(c->loop, &conn->watch);
    loop_disarm(c->loop, &conn->stuck);
    loop_disarm(c->loop, &conn->coalesce);
    if (conn->batch != NULL)
        read_batch_end(conn);
    conn_cancel_wait(conn, BLOCKING_CLOSE);
    database_end_wait(conn);
    database_end_session(conn);
    wire_close(&conn->wire);
    if (conn->stall != CONN_RUNS)
        c->stats.paused--;
    c->stats.blocked -= conn->stall == CONN_PAUSED;
    if (conn->gather != NULL)
        conn->gather->waiting--;
    for (struct pending *p = conn->head, *next; p != NULL; p = next) {
        next = p->next;
        p->conn = NULL;
        if (p->waiting == 0)
            pending_release(&c->pending, p);
    }
    key_order_leave(conn);
    clients_forget(c, conn);
    acl_user_unref(conn->user);
    transaction_discard(&conn->transaction);
    buf_free(&conn->in);
    buf_free(&conn->scripts.request);
    resp_free(&conn->out);
    resp_free(&conn->pushes);
    resp_parse_free(&conn->parser);
    conn->held = 0;
    conn_account(conn);
    conn->magic = 0;
    free(conn);
}
