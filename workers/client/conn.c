/* Client connections: their life and their turns. Runs in workers; never blocks and never runs a command
 * out of order. */
#include "workers/client/conn_impl.h"

#include "core/linearizable/dispatch/group_dispatch.h"
#include "ipc/sockaddr.h"

#include <stdio.h>
#include <sys/socket.h>
#include <sys/un.h>

uint32_t conn_queue_limit(const struct conn *conn)
{
    uint32_t limit = conn->clients->engine->conf.queue_limit;

    return limit != 0 ? limit : LIMIT_PIPELINE;
}

const struct acl *conn_users(const struct conn *conn, struct slice name)
{
    const struct acl *own = &conn->clients->sentinel_acl;

    return conn->port == CLIENTS_SENTINEL && acl_find(own, name) != NULL ? own
                                                                         : &conn->clients->acl;
}

bool conn_is_stranger(const struct conn *conn)
{
    return !conn->authenticated && acl_closed(conn_users(conn, slice_str("default")));
}

void conn_login(struct conn *conn, struct acl_user *user)
{
    struct acl_user *before = conn->user;

    conn->user = acl_user_ref(user);
    conn->authenticated = true;
    acl_user_unref(before);
}

void conn_logout(struct conn *conn)
{
    const struct acl *a = conn_users(conn, slice_str("default"));

    conn_login(conn, a->standard);
    conn->authenticated = !acl_closed(a);
}

void conn_account(struct conn *conn)
{
    struct clients *c = conn->clients;
    size_t in = conn->in.capacity + resp_parse_memory(&conn->parser) + conn->waits.bytes +
                transaction_memory(&conn->transaction);
    size_t out = conn->out.buf.capacity + conn->out.sealed + conn->held +
                 conn->transaction.replies.capacity + resp_len(&conn->pushes);

    if (conn_tracks(conn))
        out += conn->tracking.queue.capacity + conn->tracking.blocked.capacity +
               conn->tracking.outgoing.capacity;
    c->input_bytes += in - conn->counted_in;
    c->output_bytes += out - conn->counted_out;
    c->stats.buffer_bytes = c->input_bytes + c->output_bytes;
    conn->counted_in = in;
    conn->counted_out = out;
    if (c->favoured == conn && buf_len(&conn->in) == 0 && buf_len(&conn->transaction.queue) == 0)
        c->favoured = NULL;
}

static void watch(struct conn *conn, uint32_t event, bool on)
{
    uint32_t events = conn->watch.events & (EPOLLIN | EPOLLOUT) & ~event;

    if (on)
        events |= event;
    /* Of a socket that is neither read nor written, an error is reported once. */
    loop_modify(conn->clients->loop, &conn->watch, events != 0 ? events : (uint32_t)EPOLLET);
}

void conn_watch_input(struct conn *conn, bool on)
{
    watch(conn, EPOLLIN, (on || conn_reads_ahead(conn)) && !conn->ended);
}

void conn_watch_output(struct conn *conn, bool on)
{
    watch(conn, EPOLLOUT, on);
}

/* --- addresses --- */

/* The path that the listener of a Unix socket is bound to. False for any other socket. */
static bool unix_address(int fd, char out[CONN_ADDRESS])
{
    struct sockaddr_un address = {0};
    socklen_t len = sizeof address;

    if (getsockname(fd, (struct sockaddr *)&address, &len) != 0 || address.sun_family != AF_UNIX ||
        address.sun_path[0] == 0)
        return false;
    snprintf(out, CONN_ADDRESS, "%.*s:0", (int)sizeof address.sun_path, address.sun_path);
    return true;
}

bool conn_is_unix_socket(int fd)
{
    char address[CONN_ADDRESS];

    return unix_address(fd, address);
}

typedef int name_fn(int fd, struct sockaddr *address, socklen_t *len);

static void address_of(int fd, name_fn *name, char out[CONN_ADDRESS])
{
    struct sockaddr_storage address;
    socklen_t len = sizeof address;
    char text[LIMIT_ADDR];
    uint16_t port;

    if (name(fd, (struct sockaddr *)&address, &len) != 0)
        address.ss_family = AF_UNSPEC;
    sockaddr_read(&address, text, &port);
    bool v6 = address.ss_family == AF_INET6;
    snprintf(out, CONN_ADDRESS, v6 ? "[%s]:%u" : "%s:%u", text[0] != 0 ? text : "?", port);
}

void conn_name_peer(struct conn *conn)
{
    conn->unix_socket = unix_address(conn->wire.fd, conn->peer);
    if (!conn->unix_socket)
        address_of(conn->wire.fd, getpeername, conn->peer);
}

void conn_local_address(const struct conn *conn, char out[CONN_ADDRESS])
{
    if (!conn->unix_socket || !unix_address(conn->wire.fd, out))
        address_of(conn->wire.fd, getsockname, out);
}

/* --- beginning and end --- */

void conn_finish(struct conn *conn)
{
    conn->closing = true;
    conn_cancel_wait(conn, BLOCKING_CLOSE);
    conn_watch_input(conn, false);
    clients_dirty(conn->clients, conn);
}

void conn_doom(struct conn *conn)
{
    conn->doomed = true;
    clients_dirty(conn->clients, conn);
}

void conn_trim(struct conn *conn)
{
    buf_shrink(&conn->in, 0);
    buf_shrink(&conn->out.buf, 0);
    conn_account(conn);
}

bool conn_cancel_wait(struct conn *conn, enum blocking_end end)
{
    const struct engine *e = conn->clients->engine;

    if (!conn->block.active || conn->block.end != BLOCKING_NOT_CANCELLED)
        return false;
    conn->block.end = end;
    group_dispatch_cancel(e->group_set, conn->order.group, conn->order.waiter);
    return true;
}
