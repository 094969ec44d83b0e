/* Stops a connection's commands while something is full, and limits the work of one turn. See conn.h. */
#include "workers/client/conn_impl.h"

#include "base/clock.h"

/* A client that must read before it is served on, and reads nothing for so long, is disconnected. */
#define STUCK_US 30000000u

/* After so long a stalled connection reads ahead. Shorter stalls are the ordinary flow control of a pipeline. */
#define LONG_STALL_US 100000u

/* A turn ends after so long, which is looked at after so many commands. */
#define TURN_US     50000u
#define CLOCK_EVERY 16

static void stuck_due(void *arg)
{
    struct conn *conn = arg;
    struct clients *c = conn->clients;

    if (conn->stall == CONN_OUTPUT && c->engine->now_us < conn->sent_us + STUCK_US) {
        loop_arm(c->loop, &conn->stuck, loop_now_us(c->loop) + STUCK_US, stuck_due, conn);
        return;
    }
    c->stats.slow_readers++;
    conn_doom(conn);
}

static void long_stall_due(void *arg)
{
    struct conn *conn = arg;

    conn->long_stall = true;
    conn_watch_input(conn, false);
}

/* Can the stall last for seconds, with a blocking command behind it, and without a reply that would show that the
 * client has gone? */
static bool may_hide_close(const struct conn *conn, enum conn_stall why)
{
    return why == CONN_PAUSED || why == CONN_ORDER || why == CONN_GROUP ||
           (why == CONN_PIPELINE && database_is_linearizable(conn));
}

void conn_stall(struct conn *conn, enum conn_stall why)
{
    struct loop *loop = conn->clients->loop;

    if (conn->stall == CONN_RUNS && why != CONN_RUNS)
        conn->clients->stats.paused++, conn->clients->stats.pauses += why != CONN_BATCH;
    conn->clients->stats.blocked += (why == CONN_PAUSED) - (uint64_t)(conn->stall == CONN_PAUSED);
    conn->stall = why;
    conn->long_stall = false;
    if (why == CONN_BUSY || why == CONN_MEMORY)
        clients_stall(conn->clients, conn, &conn->clients->stalled);
    if (why == CONN_OUTPUT || why == CONN_MEMORY)
        loop_arm(loop, &conn->stuck, loop_now_us(loop) + STUCK_US, stuck_due, conn);
    else if (why == CONN_COPY)
        loop_arm(loop, &conn->stuck, conn->throttle.due_us, conn_on_timer, conn);
    else if (may_hide_close(conn, why))
        loop_arm(loop, &conn->stuck, loop_now_us(loop) + LONG_STALL_US, long_stall_due, conn);
}

bool conn_reads_ahead(const struct conn *conn)
{
    const struct clients *c = conn->clients;
    uint64_t most = c->engine->conf.input_total;

    if (conn->stall == CONN_RUNS || conn->closing || conn->doomed || conn->ended)
        return false;
    /* A client that is not blocked can be slowed down instead, so it only uses spare memory. */
    return conn->block.waiting || ((conn->long_stall || conn->stall == CONN_TIMER) &&
                                   (most == 0 || c->input_bytes < most / 2));
}

/* One turn of the loop does so much, and commands wait for the next: in between replies are sent, whoever
 * does not read them is found, and the supervisor sees that the worker lives. */
void conn_note_work(struct clients *c, size_t written)
{
    c->turn_output += written;
    if (c->turn_output >= LIMIT_TURN_OUTPUT ||
        (++c->turn_commands % CLOCK_EVERY == 0 && clock_mono_us() > loop_now_us(c->loop) + TURN_US))
        c->turn_over = true;
}

void conn_command_ran(struct conn *conn, size_t before)
{
    struct clients *c = conn->clients;

    if (conn->tail != NULL && conn->tail->ready)
        conn_hold(conn, conn->tail);
    size_t now = conn->silent ? before + resp_len(&c->discard) : conn_unsent(conn);
    size_t written = now > before ? now - before : 0;
    if (written > CONN_BUFFER_KEEP / 2)
        conn_note_reply(conn, written);
    conn_note_work(c, written);
}

bool conn_may_continue(struct conn *conn)
{
    struct clients *c = conn->clients;

    if (c->turn_over || !pending_room(&c->pending))
        conn_stall(conn, CONN_BUSY);
    else if (conn->gather == NULL && conn->owed >= conn_queue_limit(conn))
        conn_stall(conn, CONN_PIPELINE);
    else if (conn->gather == NULL && conn_output_high(conn))
        conn_stall(conn, CONN_OUTPUT);
    return conn->stall == CONN_RUNS;
}

void conn_on_timer(void *arg)
{
    struct conn *conn = arg;

    clients_dirty(conn->clients, conn);
}
