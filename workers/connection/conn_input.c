/* What a connection is asked: bytes become commands, which are run in order, or wait. */
#include "workers/connection/conn_turn.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/log.h"
#include "workers/available/order/key_order.h"
#include "workers/batch/read_batch.h"
#include "workers/connection/connection.h"
#include "workers/dispatch/dispatch.h"
#include "workers/linearizable/database/database.h"
#include "workers/services/tracking.h"

#include <errno.h>
#include <stdio.h>

/* Bytes of one read into a buffer that already holds part of a command: at least READ_MIN; as much
 * as the argument lacks, but no more than has arrived (or READ_STEP), so that memory follows bytes. */
#define READ_MIN  ((size_t)16 << 10)
#define READ_STEP ((size_t)64 << 10)

/* Reads of one connection in one turn, while it reads ahead. Under TLS each returns one record. */
#define READ_AHEAD_READS 16

/* A connection that alone may grow beyond the limit of all loses this right when silent for so long. */
#define FAVOUR_US 1000000u

/* May this connection, in the middle of a command, not take more memory now? Beyond the limit one at
 * a time may, until its command is complete or it falls silent: otherwise all could wait for ever. */
static bool memory_is_full(struct conn *conn)
{
    struct clients *c = conn->clients;
    uint64_t most = c->engine->conf.input_total;

    if (most == 0 || c->input_bytes <= most || c->favoured == conn)
        return false;
    if (c->favoured != NULL && c->engine->now_us < c->favoured->active_us + FAVOUR_US)
        return true;
    c->favoured = conn;
    return false;
}

static void refuse(struct conn *conn, enum resp_status status)
{
    struct clients *c = conn->clients;
    char text[256];

    switch (status) {
    case RESP_TOO_BIG:
        if (conn->parser.too_long)
            snprintf(text, sizeof text,
                     "ERR command exceeds maximum allowed size (%u bytes, limits.client_input): "
                     "send its keys in several commands",
                     c->limits.max_command);
        else
            snprintf(text, sizeof text, "ERR string exceeds maximum allowed size (%u bytes)",
                     c->limits.max_bulk);
        break;
    case RESP_INVALID:
        c->stats.protocol_errors++;
        conn->silent = false;
        snprintf(text, sizeof text, "ERR Protocol error: %s", conn->parser.error);
        break;
    default:
        log_warn("disconnecting a client: out of memory for the arguments of its command");
        conn_doom(conn);
        return;
    }
    transaction_abort(&conn->transaction);
    clients_count_error(c, text);
    resp_error(conn_out(conn), text);
    if (status == RESP_INVALID)
        conn_finish(conn);
}

/* Run the parser's command. */
static void run_one(struct conn *conn, struct slice unread)
{
    struct resp_parser *parser = &conn->parser;
    size_t before = conn_unsent(conn);

    if (parser->consumed > LIMIT_GROUP_REQUEST)
        group_set_expect_pause(conn->clients->engine->group_set);
    conn->unread = unread;
    conn->redo = command_run(conn, parser->argc, parser->argv) == CALL_AGAIN;
    conn->scripts.command_synced &= conn->redo;
    conn->unread = slice_of(NULL, 0);
    if (conn->batch != NULL)
        read_batch_advance(conn);
    if (conn_tracks(conn) && !conn->redo)
        tracking_end_command(conn);
    if (resp_has_memory(&conn->pushes))
        conn_release_pushes(conn);
    conn_command_ran(conn, before);
}

/* With more workers, nearly all keys of the front port belong to others, which prefetch them on arrival. */
#define LOOKAHEAD_WORKERS 4

/* Strangers get nothing read from the disk. Only the available database 0 is prefetched. */
static size_t foresee(const struct conn *conn, struct lookahead *l, const uint8_t *data, size_t len)
{
    bool forwards =
        conn->port == CLIENTS_FRONT && conn->clients->engine->workers > LOOKAHEAD_WORKERS;

    return forwards || conn_is_stranger(conn) || database_is_linearizable(conn)
               ? len
               : lookahead_add(l, slice_of(data, len));
}

/* Prefetch for the first commands in data. Returns their bytes. */
static size_t look_ahead(const struct conn *conn, const uint8_t *data, size_t len)
{
    struct lookahead l = {0};
    size_t foreseen = foresee(conn, &l, data, len);

    lookahead_prefetch(&l, conn->clients->engine);
    return foreseen;
}

/* Have the keys of the commands from `at` on fetched. Returns false if the connection waits for them. */
static bool prepare_commands(struct conn *conn, struct slice input, size_t at, size_t *foreseen)
{
    slice_skip(&input, at);
    conn->batches = read_batch_begin(conn, input);
    if (conn->batches) {
        *foreseen = at;
        return false;
    }
    if (at >= *foreseen)
        *foreseen = at + look_ahead(conn, input.data, input.len);
    return true;
}

/* Run the commands in data as far as they are complete and may run; those in its first `foreseen` bytes have been
 * prefetched for. Returns the bytes done with. */
static size_t run_commands(struct conn *conn, uint8_t *data, size_t len, size_t foreseen)
{
    struct clients *c = conn->clients;
    struct resp_parser *parser = &conn->parser;
    size_t at = 0;

    while (conn->stall == CONN_RUNS && !conn->closing && !conn->doomed) {
        if (!conn->redo && at == len)
            break;
        /* The commands of a batch have little left to do. */
        if ((c->turn_over && conn->batch == NULL) || !pending_room(&c->pending)) {
            conn_stall(conn, CONN_BUSY);
            break;
        }
        if (!conn->redo) {
            if (conn->throttle.due_us > c->engine->now_us && conn->batch == NULL) {
                conn_stall(conn, CONN_COPY);
                break;
            }
            if ((at == 0 || at >= foreseen) && conn->batch == NULL &&
                !prepare_commands(conn, slice_of(data, len), at, &foreseen))
                break;
            bool linearizable = database_is_linearizable(conn);

            c->limits.max_args = linearizable ? LIMIT_ARGS_LARGE : LIMIT_ARGS;
            c->limits.max_bulk = linearizable ? LIMIT_STRING : LIMIT_VALUE;
            c->limits.unauthenticated =
                conn_is_stranger(conn) || (conn->port == CLIENTS_SENTINEL && conn->user->nopass);
            enum resp_status status = resp_parse(parser, data + at, len - at, &c->limits);
            if (status == RESP_MORE) {
                at += parser->consumed;
                break;
            }
            if (status != RESP_COMMAND) {
                refuse(conn, status);
                at += parser->consumed;
                continue;
            }
        }
        if (parser->argc > 0) {
            run_one(conn, slice_of(data + at, len - at));
            if (conn->redo) {
                ASSERT(conn->stall != CONN_RUNS);
                break;
            }
        }
        at += parser->consumed;
        if (conn->owed >= conn_queue_limit(conn))
            conn_stall(conn, CONN_PIPELINE);
        else if (conn_output_high(conn))
            conn_stall(conn, CONN_OUTPUT);
    }
    conn_charge_copy(conn, at);
    /* A slow reader must not keep a batch's memory. */
    if (conn->batch != NULL && conn->stall != CONN_BATCH)
        read_batch_end(conn);
    if (conn->backlog.list != NULL && (at > 0 || conn->stall == CONN_RUNS))
        backlog_remove(conn);
    if (conn->stall != CONN_RUNS)
        backlog_add(conn);
    if (at == len) {
        route_pipeline_ends(&conn->told);
        conn->timed_out = 0;
    }
    conn->foreseen = foreseen > at ? (uint32_t)(foreseen - at) : 0;
    return at;
}

/* The command that must run again began at the address `from`, and now begins `in`. */
static void move_arguments(struct conn *conn, uintptr_t from)
{
    const uint8_t *to = buf_head(&conn->in);

    for (uint32_t i = 0; conn->redo && from != (uintptr_t)to && i < conn->parser.argc; i++)
        conn->parser.argv[i].data = to + ((uintptr_t)conn->parser.argv[i].data - from);
}

/* Keep what is left of bytes that lie outside `in`. */
static void keep_rest(struct conn *conn, const uint8_t *rest, size_t len)
{
    if (conn->closing || conn->doomed || len == 0)
        return;
    if (buf_append(&conn->in, rest, len) != 0) {
        conn_doom(conn);
        return;
    }
    move_arguments(conn, (uintptr_t)rest);
}

/* The start of one more command must not keep the whole buffer alive. */
static void end_read_ahead(struct conn *conn)
{
    struct buf large = conn->in;

    buf_init(&conn->in, 0);
    keep_rest(conn, buf_head(&large), buf_len(&large));
    buf_free(&large);
    conn->holds_read_ahead = false;
}

static void run_input(struct conn *conn)
{
    size_t done = run_commands(conn, buf_head(&conn->in), buf_len(&conn->in), conn->foreseen);

    if (conn->closing || conn->doomed)
        buf_clear(&conn->in);
    else
        buf_consume(&conn->in, done);
    buf_shrink(&conn->in, CONN_BUFFER_KEEP);
    if (conn->holds_read_ahead && conn->stall == CONN_RUNS)
        end_read_ahead(conn);
}

static ssize_t receive(struct conn *conn, void *to, size_t room)
{
    struct clients *c = conn->clients;
    ssize_t n = wire_recv(&conn->wire, to, room);

    c->stats.reads++;
    if (n > 0) {
        c->stats.input_bytes += (uint64_t)n;
        conn->scripts.input_synced = false;
        conn->streams = conn->owed > 0;
        if (conn->coalesce.armed)
            clients_dirty(c, conn);
        conn->active_us = c->engine->now_us;
        clients_touch(c, conn);
        return n;
    }
    if (n < 0 && (errno == EAGAIN || errno == EINTR))
        return 0;
    if (n < 0) {
        conn_doom(conn);
        return 0;
    }
    /* The client has closed its side; it may still want its replies. A blocked one counts as gone, as in Redis.
     * So does one in a pause of the cluster. */
    conn->ended = true;
    conn_watch_input(conn, false);
    if (conn->stall == CONN_RUNS || conn->block.active ||
        (conn->stall == CONN_PAUSED && c->pause_of_cluster && !conn->awaits_pause))
        conn_finish(conn);
    return 0;
}

void conn_run_arrivals(struct clients *c)
{
    struct arrivals *all = &c->arrivals;
    uint8_t *data = all->bytes;

    lookahead_prefetch(&all->lookahead, c->engine);
    for (const struct arrival *a = all->each; a < all->each + all->count; a++) {
        size_t done = run_commands(a->conn, data, a->len, a->foreseen);

        keep_rest(a->conn, data + done, a->len - done);
        conn_account(a->conn);
        data += a->len;
    }
    all->len = all->count = 0;
}

/* Of a connection that has kept nothing: it needs no memory of its own. */
static void read_arrival(struct conn *conn)
{
    struct clients *c = conn->clients;
    struct arrivals *all = &c->arrivals;
    uint8_t *to = all->bytes + all->len;
    size_t len = (size_t)receive(conn, to, CLIENTS_SCRATCH);

    if (len == 0)
        return;
    all->each[all->count++] =
        (struct arrival){conn, len, conn->batches ? 0 : foresee(conn, &all->lookahead, to, len)};
    all->len += len;
    if (all->count == LIMIT_PREFETCH || all->len > CLIENTS_ARRIVED ||
        lookahead_is_full(&all->lookahead))
        conn_run_arrivals(c);
    else
        clients_finish_turn(c);
}

/* Of a connection that is in the middle of a command. */
static void read_on(struct conn *conn)
{
    /* A byte more than it lacks shows whether a pipeline goes on. */
    size_t arrived = buf_len(&conn->in), room = conn->parser.want + 1;

    if (memory_is_full(conn)) {
        conn_stall(conn, CONN_MEMORY);
        conn_watch_input(conn, false);
        return;
    }
    if (room > arrived && room > READ_STEP)
        room = arrived > READ_STEP ? arrived : READ_STEP;
    if (room < READ_MIN)
        room = READ_MIN;
    uint8_t *to = buf_reserve(&conn->in, room);
    if (to == NULL) {
        conn_doom(conn);
        return;
    }
    ssize_t n = receive(conn, to, room);
    if (n > 0) {
        buf_filled(&conn->in, (size_t)n);
        run_input(conn);
    }
    conn_account(conn);
}

void conn_read(struct conn *conn)
{
    if (buf_len(&conn->in) == 0) {
        read_arrival(conn);
        return;
    }
    conn_run_arrivals(conn->clients); /* they were first */
    read_on(conn);
}

void conn_read_ahead(struct conn *conn)
{
    struct clients *c = conn->clients;

    for (int i = 0; i < READ_AHEAD_READS && conn_reads_ahead(conn); i++) {
        size_t capacity = conn->in.capacity;
        uintptr_t from = (uintptr_t)buf_head(&conn->in);
        uint8_t bytes[READ_STEP];
        size_t len = (size_t)receive(conn, bytes, sizeof bytes);

        if (len == 0)
            return;
        if (buf_append(&conn->in, bytes, len) != 0) {
            conn_doom(conn);
            return;
        }
        move_arguments(conn, from);
        if (conn->in.capacity == capacity)
            continue;
        conn->holds_read_ahead |= conn->in.capacity > CONN_BUFFER_KEEP;
        conn_account(conn);
        clients_limit_read_ahead(c);
    }
}

void conn_drop_read_ahead(struct conn *conn)
{
    /* A blocked client still gets an element that the leader has popped for it. */
    if (conn->block.active)
        conn_finish(conn);
    else
        conn_doom(conn);
    buf_free(&conn->in);
    conn->holds_read_ahead = false;
    conn_account(conn);
}

bool conn_stall_is_over(const struct conn *conn)
{
    /* A command of many keys that is being issued is owed itself: it would wait for its own end. */
    if (conn->stall == CONN_PIPELINE)
        return conn->owed - (conn->gather != NULL) <= conn_queue_limit(conn) / 2 &&
               conn->in_flight <= conn_queue_limit(conn) / 2;
    if (conn->stall == CONN_ORDER)
        return conn->in_flight == 0;
    if (conn->stall == CONN_BATCH)
        return read_batch_is_ready(conn);
    if (conn->stall == CONN_TIMER)
        return !conn->block.timer.armed;
    if (conn->stall == CONN_COPY)
        return !conn->stuck.armed;
    if (conn->stall == CONN_PAUSED)
        return !conn->clients->pausing;
    return conn->stall == CONN_OUTPUT &&
           (!conn_output_high(conn) ||
            (conn->gather != NULL && !conn_output_full(conn, conn->gather)));
}

bool conn_resume(struct conn *conn)
{
    if (conn->stall == CONN_MEMORY && memory_is_full(conn)) {
        clients_stall(conn->clients, conn, &conn->clients->stalled);
        return false;
    }
    /* One command fewer waits for its reply, but the replies wait to be read. */
    if (conn->stall == CONN_PIPELINE && !conn->redo && conn_output_high(conn)) {
        conn_stall(conn, CONN_OUTPUT);
        return true;
    }
    conn->clients->stats.paused--;
    conn->clients->stats.blocked -= conn->stall == CONN_PAUSED;
    conn->stall = CONN_RUNS;
    loop_disarm(conn->clients->loop, &conn->stuck);
    run_input(conn);
    if (conn->stall == CONN_RUNS) {
        if (conn->ended)
            conn_finish(conn);
        else if (!conn->closing)
            conn_watch_input(conn, true);
    }
    conn_account(conn);
    return conn->stall != CONN_BUSY;
}

bool conn_go_on(struct conn *conn)
{
    struct clients *c = conn->clients;
    bool taken = conn->waits.first == NULL || key_order_go_on(conn);

    if (!taken)
        clients_stall(c, conn, c->pressure ? &c->throttled : &c->stalled);
    return taken;
}

bool conn_try_again(struct conn *conn)
{
    if (!conn_go_on(conn))
        return false;
    return (conn->stall != CONN_BUSY && conn->stall != CONN_MEMORY) || conn_resume(conn);
}
