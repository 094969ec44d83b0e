/* What a connection is told: replies in the order of the commands, sent once a turn, and held back from
 * whoever does not read them. */
#include "workers/client/conn_impl.h"

#include "base/buf_pool.h"
#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"

#include <errno.h>
#include <stdio.h>

/* Requests in flight of a connection whose replies have no known size yet. */
#define CONN_FIRST_REQUESTS 16

/* Bytes around a value in a reply, at most. */
#define RESP_AROUND 32

/* A command of many keys starts with FIRST_READS reads in flight, and each answer allows
 * READS_PER_ANSWER more, as long as answers of the largest size seen add up to at most WINDOW_BYTES. */
#define FIRST_READS      16
#define READS_PER_ANSWER 8
#define WINDOW_BYTES     (LIMIT_LINK_OUTPUT / 4)

/* What still arrives from a throttled leader, in values: its window, and the reply that exceeds it. */
#define THROTTLED_READS 2

/* So many bytes of replies are worth a system call of their own. */
#define COALESCE_BYTES ((size_t)16 << 10)

/* A reply waits at most so many times coalesce_us for the rest of its pipeline. */
#define COALESCE_STRETCH 10

uint64_t conn_output_limit(const struct conn *conn)
{
    if (conn_is_stranger(conn))
        return LIMIT_STRANGER_OUTPUT;
    uint64_t limit = conn->clients->engine->conf.output_limit;

    return limit != 0 ? limit : LIMIT_CLIENT_OUTPUT;
}

/* What a client that reads is kept below: its own limit, or three quarters of what all connections of
 * the worker may hold, since buffers take up to a quarter more than is in them. */
static uint64_t output_bound(const struct conn *conn, uint64_t limit)
{
    uint64_t total = conn->clients->engine->conf.output_total;

    return total == 0 || limit < total / 4 * 3 ? limit : total / 4 * 3;
}

size_t conn_unsent(const struct conn *conn)
{
    return resp_len(&conn->out) + conn->held;
}

/* Who leaves more unread is disconnected at the end of the turn. */
static uint64_t most_kept(const struct conn *conn)
{
    return conn_output_limit(conn) + (conn_is_stranger(conn) ? 0 : conn->largest);
}

/* Reserving a whole value for each read would let only a few cross to another data centre in a round trip. There the
 * leader's window bounds the replies instead. It does not bound those of followers. */
static uint32_t reserved_reads(const struct conn *conn)
{
    const struct ring_view *view = conn->clients->engine->view;
    bool distant = conn->reads > THROTTLED_READS && view != NULL &&
                   group_is_distant(view, conn->database) &&
                   group_exists(&view->groups, conn->database) && conn->path != CONN_PATH_REPLICA;

    return distant ? THROTTLED_READS : conn->reads;
}

bool conn_output_needs_throttle(const struct conn *conn)
{
    return conn->blocked && reserved_reads(conn) < conn->reads &&
           conn_unsent(conn) > output_bound(conn, conn_output_limit(conn)) / 2;
}

/* Could the answers in flight be more than the connection may hold? Among 64 workers, a worker's share of total_output
 * has room for one value of the largest size, and a pipeline would read one key at a time. So only answers of the expected
 * size must fit the share. For the worst case, the worker counts on borrowing up to half of the node's budget. */
static bool answers_may_overflow(const struct conn *conn, uint64_t limit)
{
    const struct engine *e = conn->clients->engine;
    uint64_t reads = reserved_reads(conn), bound = output_bound(conn, limit);
    uint64_t worst = conn_unsent(conn) + reads * (LIMIT_VALUE + RESP_AROUND);

    if (worst <= bound)
        return false;
    return conn->expected == 0 || conn_unsent(conn) + reads * conn->expected > bound ||
           worst > limit || worst > bound * e->workers / 2;
}

bool conn_output_high(const struct conn *conn)
{
    /* Strangers are not worth waiting for: what they do not read soon passes their limit. */
    if (conn_is_stranger(conn))
        return false;

    uint64_t limit = conn_output_limit(conn), most = limit / 4;
    uint64_t expected = conn->expected != 0 ? conn->expected : most / CONN_FIRST_REQUESTS;

    return conn_unsent(conn) + conn->in_flight * expected > most ||
           answers_may_overflow(conn, limit);
}

/* The sizes of values are unknown until they arrive, and a link drops answers when its queue is full. */
static bool window_full(const struct conn *conn, const struct pending *p)
{
    uint64_t answered = p->issued + 1 - p->waiting;

    return conn->reads >= FIRST_READS + answered * READS_PER_ANSWER ||
           conn->reads * (uint64_t)p->largest_answer >= WINDOW_BYTES;
}

bool conn_output_full(const struct conn *conn, const struct pending *p)
{
    bool next = p == conn->head && resp_len(&conn->out) == 0;

    if (p == conn->gather && window_full(conn, p))
        return true;
    return conn->held > most_kept(conn) ||
           (!next && answers_may_overflow(conn, conn_output_limit(conn)));
}

void conn_ask(struct conn *conn, const struct pending *p)
{
    conn->in_flight++;
    conn->reads += p->read;
}

void conn_answered(struct conn *conn, const struct pending *p)
{
    ASSERT(conn->reads >= p->read);
    conn->in_flight--;
    conn->reads -= p->read;
}

void conn_note_reply(struct conn *conn, size_t len)
{
    if (len > conn->largest && conn->largest < LIMIT_VALUE)
        conn->largest = len < LIMIT_VALUE ? len : LIMIT_VALUE;
}

void conn_learn_size(struct conn *conn, size_t len)
{
    conn->expected = len > conn->expected ? len : (conn->expected + len + 1) / 2;
    conn_note_reply(conn, len);
}

bool conn_holds_one_value(const struct conn *conn)
{
    return conn->held == 0 && conn->largest > 0 &&
           resp_len(&conn->out) <= conn->largest + RESP_AROUND;
}

static void refuse_reply(struct conn *conn, const char *beginning, struct resp_out *out)
{
    char text[200];

    snprintf(text, sizeof text,
             "%s reply exceeds maximum allowed size (%llu bytes, limits.client_output): ask for "
             "less at a time, or raise the limit",
             beginning, (unsigned long long)conn_output_limit(conn));
    clients_count_error(conn->clients, text);
    resp_error(out, text);
}

void conn_refuse_reply(struct conn *conn, struct resp_out *out)
{
    refuse_reply(conn, "ERR", out);
}

void conn_check_parts(struct pending *p)
{
    if (resp_len(&p->parts) + p->early_bytes > conn_output_limit(p->conn))
        p->failed = p->too_large = true;
}

void conn_took_part(struct conn *conn, struct pending *p, const struct coord_reply *answer)
{
    if (answer->object.len > p->largest_answer)
        p->largest_answer = answer->object.len;
    /* An answer that came at once was read by the running command, on this turn's time. */
    if (conn->unread.len > 0)
        conn_note_work(conn->clients, answer->object.len);
    conn_hold(conn, p);
    conn_note_reply(conn, p->held);
}

size_t conn_check_reply(struct conn *conn, bool write, struct resp_out *out, size_t before)
{
    if (resp_len(out) - before > conn_output_limit(conn) + LIMIT_VALUE) {
        ASSERT(before >= out->sealed);
        out->buf.end = out->buf.start + (before - out->sealed);
        refuse_reply(conn, write ? "UNKNOWN the writes may have taken effect, but the" : "ERR",
                     out);
        resp_seal(out); /* gives the memory back */
    }
    return resp_len(out) - before;
}

static void append_owed(struct conn *conn, struct pending *p)
{
    p->conn = conn;
    p->next = NULL;
    if (conn->tail != NULL)
        conn->tail->next = p;
    else
        conn->head = p;
    conn->tail = p;
    conn->owed += p->commands;
}

struct resp_out *conn_out(struct conn *conn)
{
    struct clients *c = conn->clients;
    struct pending *p = conn->tail;

    if (conn->silent) {
        resp_clear(&c->discard);
        c->discard.protocol = conn->out.protocol;
        return &c->discard;
    }
    clients_dirty(c, conn);
    if (p == NULL) {
        resp_seal_if_large(&conn->out);
        return &conn->out;
    }
    if (p->ready) {
        resp_seal_if_large(&p->out);
        p->commands++;
        conn->owed++;
        p->out.protocol = conn->out.protocol;
        return &p->out;
    }
    p = pending_take(&c->pending);
    p->ready = true;
    p->out.protocol = conn->out.protocol;
    append_owed(conn, p);
    return &p->out;
}

/* Like conn_out(), but a push is no command and is never silent. NULL if there is no room. */
static struct resp_out *push_out(struct conn *conn)
{
    struct pending_table *table = &conn->clients->pending;
    struct pending *p = conn->tail;

    clients_dirty(conn->clients, conn);
    /* A push does not wait for a blocking command, which may never end. */
    if (p == NULL || (p == conn->head && p->blocks))
        return &conn->out;
    if (!p->ready) {
        if (table->taken_slots == table->max_slots)
            return NULL;
        p = pending_take(table);
        p->ready = true;
        p->commands = 0;
        append_owed(conn, p);
    }
    return &p->out;
}

/* One message can be copied for thousands of subscribers, so the total is checked here as well as at the end
 * of the turn. */
static bool has_room_for_push(const struct conn *conn, size_t len)
{
    const struct clients *c = conn->clients;
    uint64_t total = c->engine->conf.output_total * (c->engine->workers + 1u);
    size_t unsent = conn_unsent(conn) + resp_len(&conn->pushes);

    return unsent <= LIMIT_PUBSUB_OUTPUT + conn->largest && unsent <= most_kept(conn) &&
           (total == 0 || c->output_bytes <= total || unsent + len <= CONN_BUFFER_KEEP);
}

struct resp_out *conn_begin_push(struct conn *conn, size_t len)
{
    struct resp_out *out = NULL;

    if (conn->closing || conn->doomed)
        return NULL;
    if (has_room_for_push(conn, len))
        out = conn_is_inside_exec(conn) ? &conn->pushes : push_out(conn);
    if (out == NULL) {
        conn->clients->stats.slow_readers++;
        log_limited(&conn->clients->subscriber_log, LOG_WARN,
                    "disconnecting subscriber %llu (%s): too many messages are unread",
                    (unsigned long long)conn->id, conn->peer);
        conn_doom(conn);
        return NULL;
    }
    conn->largest = max_u64(conn->largest, len);
    resp_seal_if_large(out);
    out->protocol = conn->out.protocol;
    return out;
}

void conn_end_push(struct conn *conn)
{
    if (conn->pushes.failed)
        conn_doom(conn);
    if (conn->tail != NULL && conn->tail->ready)
        conn_hold(conn, conn->tail);
    conn_account(conn);
}

void conn_release_pushes(struct conn *conn)
{
    if (conn_is_inside_exec(conn))
        return;
    struct resp_out *out = push_out(conn);

    if (out != NULL)
        resp_move(out, &conn->pushes);
    else
        conn_doom(conn);
    resp_free(&conn->pushes);
}

void conn_owe(struct conn *conn, struct pending *p)
{
    p->silent = conn->silent;
    p->out.protocol = conn->out.protocol;
    append_owed(conn, p);
}

void conn_disown(struct conn *conn, struct pending *p)
{
    struct pending *before = conn->head;

    ASSERT(p == conn->tail && p->waiting == 0);
    if (before == p) {
        conn->head = conn->tail = NULL;
    } else {
        while (before->next != p)
            before = before->next;
        before->next = NULL;
        conn->tail = before;
    }
    conn->owed -= p->commands;
    pending_release(&conn->clients->pending, p);
}

struct resp_out *conn_answer_out(struct conn *conn, struct pending *p)
{
    /* RESET or HELLO may have come since, and hold for what is behind them alone. */
    bool direct = p == conn->head && p->out.protocol == conn->out.protocol;
    struct resp_out *out = direct ? &conn->out : &p->out;

    if (p->silent) {
        out = &conn->clients->discard;
        resp_clear(out);
    }
    resp_seal_if_large(out);
    return out;
}

void conn_hold(struct conn *conn, struct pending *p)
{
    size_t len = resp_len(&p->out) + resp_len(&p->parts) + p->early_bytes;

    conn->held += len - p->held;
    p->held = len;
    if (conn->held > conn_output_limit(conn))
        clients_dirty(conn->clients, conn);
}

static void send_ready(struct conn *conn)
{
    struct pending *p;

    while ((p = conn->head) != NULL && p->ready) {
        conn->head = p->next;
        if (conn->head == NULL)
            conn->tail = NULL;
        conn->owed -= p->commands;
        conn->replied += p->commands;
        conn->held -= p->held;
        if (resp_len(&p->out) > 0 || p->out.failed)
            resp_move(&conn->out, &p->out);
        pending_release(&conn->clients->pending, p);
    }
}

void conn_ready(struct conn *conn, struct pending *p)
{
    ASSERT(p->conn == conn && p->waiting == 0 && !p->ready);
    p->ready = true;
    if (resp_has_memory(&p->parts))
        resp_free(&p->parts);
    if (p == conn->head) {
        /* Its bytes, if any, are in conn->out already, unless it became the head only after they
         * were written. */
        send_ready(conn);
    } else {
        conn_hold(conn, p);
    }
    clients_dirty(conn->clients, conn);
}

void conn_abandon_steps(struct conn *conn)
{
    conn->tail = NULL;
    for (struct pending **link = &conn->head, *p; (p = *link) != NULL;) {
        if (!p->step || p->ready) {
            conn->tail = p;
            link = &p->next;
            continue;
        }
        ASSERT(p->waiting == 1 && !p->write && p->held == 0);
        *link = p->next;
        conn->owed -= p->commands;
        conn->replied += p->commands;
        conn_answered(conn, p);
        p->conn = NULL;
    }
    ASSERT(conn->in_flight == 0);
    conn->order = (struct group_pipeline){0};
    send_ready(conn);
    clients_dirty(conn->clients, conn);
}

bool conn_reads_too_slowly(struct conn *conn)
{
    if (conn_unsent(conn) == 0)
        conn->largest = 0;
    return conn_unsent(conn) > most_kept(conn);
}

/* Will more replies follow soon, for which the client probably waits too? A client that streams its commands always has
 * some in flight, and gets each reply at once unless this worker is behind. */
static bool expects_more(const struct conn *conn)
{
    if (conn->gather != NULL || conn->waits.first != NULL) /* see conn_output_full() */
        return false;
    if (conn->stall == CONN_OUTPUT)
        return conn->in_flight > 0 || !conn_output_high(conn);
    return (conn->steps.running || (conn->stall == CONN_RUNS && conn->in_flight > 0)) &&
           !conn->streams;
}

static void coalesce_due(void *arg)
{
    struct conn *conn = arg;

    conn->overdue = true;
    clients_dirty(conn->clients, conn);
}

/* On a loaded node, the answers lie as far apart as the first one has taken. More sends would add to the load. */
static uint64_t coalesce_wait_us(const struct conn *conn, uint64_t least_us)
{
    uint64_t taken_us = conn->clients->engine->now_us - conn->active_us;

    return min_u64(max_u64(least_us, taken_us), COALESCE_STRETCH * least_us);
}

/* The answers to a pipeline come from several workers, in several iterations of the loop. A send for each would cost this
 * worker and the client more than the commands do. Pushes never wait. */
static bool coalesces(struct conn *conn)
{
    struct clients *c = conn->clients;
    uint32_t wait_us = c->engine->conf.coalesce_us;
    size_t len = resp_len(&conn->out);

    if (len == 0 || !expects_more(conn) || len >= COALESCE_BYTES || wait_us == 0 || conn->overdue ||
        conn->watch.events & EPOLLOUT || conn->block.active || conn_tracks(conn) ||
        conn->subscriber.total > 0) {
        conn->overdue = false;
        loop_disarm(c->loop, &conn->coalesce);
        return false;
    }
    if (!conn->coalesce.armed)
        loop_arm(c->loop, &conn->coalesce, loop_now_us(c->loop) + coalesce_wait_us(conn, wait_us),
                 coalesce_due, conn);
    return true;
}

bool conn_send(struct conn *conn)
{
    struct clients *c = conn->clients;
    struct resp_out *out = &conn->out;
    size_t sent = 0;

    if (!wire_ready(&conn->wire))
        return true; /* nothing can have been said yet */
    if (coalesces(conn))
        return true;
    /* A client that reads as fast as the worker writes gets the rest in the next turns. */
    while (resp_len(out) > 0 && !conn->blocked && sent < LIMIT_TURN_OUTPUT) {
        struct slice next = resp_head(out);
        ssize_t n = wire_send(&conn->wire, next.data, next.len);

        c->stats.writes++;
        if (n < 0 && errno != EAGAIN && errno != EINTR)
            return false;
        if (n > 0) {
            resp_consume(out, (size_t)n);
            sent += (size_t)n;
            c->stats.output_bytes += (uint64_t)n;
            conn->sent_us = c->engine->now_us;
        }
        conn->blocked = n != (ssize_t)next.len;
    }
    conn->blocked = resp_len(out) > 0;
    conn_watch_output(conn, conn->blocked);
    buf_pool_shrink(&out->buf, CONN_BUFFER_KEEP);
    return true;
}
