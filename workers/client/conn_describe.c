/* Describes a connection, for CLIENT LIST and the ACL log. See conn.h. */
#include "workers/client/conn.h"

#include "workers/table/command.h"

#define FLAGS_SIZE 12

/* In Redis's order. */
static const char *flags_of(const struct conn *conn, char text[FLAGS_SIZE])
{
    const struct {
        char letter;
        bool set;
    } flags[FLAGS_SIZE - 1] = {{'O', conn->monitors},
                               {'P', conn->subscriber.total > 0},
                               {'x', conn->transaction.state != TRANSACTION_NONE},
                               {'b', conn->block.waiting || conn->stall == CONN_PAUSED},
                               {'t', conn_tracks(conn)},
                               {'R', conn_tracks(conn) && conn->tracking.broken},
                               {'B', conn->tracking.mode == TRACKING_BCAST},
                               {'c', conn->closing},
                               {'U', conn->unix_socket},
                               {'e', conn->no_evict},
                               {'T', conn->no_touch}};
    size_t len = 0;

    for (size_t i = 0; i < FLAGS_SIZE - 1; i++)
        if (flags[i].set)
            text[len++] = flags[i].letter;
    text[len] = '\0';
    return len > 0 ? text : "N";
}

int64_t cmd_tracking_redirect(const struct conn *conn)
{
    return conn->tracking.mode != TRACKING_OFF ? (int64_t)conn->tracking.target : -1;
}

void cmd_client_describe(const struct conn *conn, struct resp_out *to)
{
    const struct transaction *t = &conn->transaction;
    char local[CONN_ADDRESS], flags[FLAGS_SIZE];
    uint64_t now = conn->clients->engine->now_us;

    conn_local_address(conn, local);
    resp_printf(to,
                "id=%llu addr=%s laddr=%s fd=%d name=%s age=%llu idle=%llu flags=%s db=%u sub=%u "
                "psub=%u ssub=%u multi=%lld watch=%u qbuf=%zu qbuf-free=%zu argv-mem=%zu "
                "multi-mem=%zu rbs=%zu "
                "rbp=%zu obl=%zu oll=%u omem=%zu tot-mem=%zu events=%s%s cmd=%s user=%s "
                "redir=%lld resp=%u lib-name=%s lib-ver=%s\n",
                (unsigned long long)conn->id, conn->peer, local, conn->wire.fd, conn->name,
                (unsigned long long)((now - conn->created_us) / 1000000u),
                (unsigned long long)((now - conn->active_us) / 1000000u), flags_of(conn, flags),
                conn->database, conn->subscriber.count[PUBSUB_CHANNEL],
                conn->subscriber.count[PUBSUB_PATTERN], conn->subscriber.count[PUBSUB_SHARD],
                t->state != TRANSACTION_NONE ? (long long)t->count : -1, t->watch_count,
                conn->unread.len > 0 ? conn->unread.len : buf_len(&conn->in),
                conn->in.capacity - buf_len(&conn->in), resp_parse_memory(&conn->parser),
                transaction_memory(t), conn->out.buf.capacity, conn->out.buf.capacity,
                resp_len(&conn->out),
                conn->owed - (conn->gather != NULL), /* this command itself does not wait */
                conn->held, sizeof *conn + conn->counted_in + conn->counted_out,
                conn->stall == CONN_RUNS ? "r" : "", conn->blocked ? "w" : "",
                conn->last_command != NULL ? conn->last_command->name : "NULL", conn->user->name,
                (long long)cmd_tracking_redirect(conn), conn->out.protocol, conn->lib_name,
                conn->lib_version);
}
