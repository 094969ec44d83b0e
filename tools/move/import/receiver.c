/* The thread that receives a primary's snapshot and stream.
 *
 *   CONNECTING ──FULLRESYNC──► SNAPSHOT ──► STREAMING       A broken connection leads back to CONNECTING.
 *        └────────────CONTINUE─────────────────▲            A refusal, or a full disk, leads to FAILED.
 *                                                         A snapshot that may be older than the spool leads to DIVERGED.
 *                                                         A promotion before the end of the spool leads to BRANCHED. */
#include "tools/move/import/receiver.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "tools/move/copy/copy.h"
#include "tools/move/format/psync.h"
#include "tools/move/format/rdb_file.h"

#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <sys/eventfd.h>
#include <unistd.h>

#define RECEIVE_BYTES     ((size_t)256 << 10)
#define POLL_MS           20
#define RECONNECT_US      200000
#define ACKNOWLEDGE_US    250000
#define WATCH_US          200000
#define SILENCE_US        60000000 /* Redis's repl-timeout; a primary pings every 10 s */
#define SNAPSHOT_ATTEMPTS 10       /* each costs the primary a fork */

/* Valkey sends hashes with field TTLs only to a replica that can read them. */
#define VALKEY_VERSION "9.0.0"

struct receiver {
    pthread_t thread;

    /* The lock protects these. Only the thread changes the status, so it reads that without the lock. */
    pthread_mutex_t lock;
    struct receiver_status status;
    struct layout_address address;
    uint64_t committed;
    bool stopping, redirected;

    /* The thread's own. */
    struct receiver_options options;
    struct receiver_status next;  /* to be published */
    struct psync_history history; /* of the server on this connection */
    struct psync_history sender;  /* of the server that the spool has come from */
    bool needs_snapshot;
    unsigned snapshot_attempts;
    struct pipeline pipe;
    struct buf in;
    uint64_t acknowledged, acknowledged_us;
    const struct resp_client_conf *conf; /* of this connection */
    struct pipeline watch;               /* for INFO, which a replica's connection cannot carry */
    uint64_t watched_us;
    bool shuts_down;
    uint64_t last_offset; /* of a server that shuts down */
};

static void publish(struct receiver *r, enum receiver_state state)
{
    pthread_mutex_lock(&r->lock);
    if (r->next.spool.generation != r->status.spool.generation) {
        if (r->status.spool.fd >= 0)
            close(r->status.spool.fd);
        r->committed = 0;
    }
    r->next.state = state;
    r->status = r->next;
    pthread_mutex_unlock(&r->lock);
    eventfd_write(r->options.wake_fd, 1);
}

/* Ends the connection. Returns false. */
static __attribute__((format(printf, 3, 4))) bool
give_up(struct receiver *r, enum receiver_state state, const char *format, ...)
{
    FORMAT_ARGUMENTS(r->next.why, sizeof r->next.why, format);
    publish(r, state);
    return false;
}

static bool violates_protocol(struct receiver *r)
{
    return give_up(r, RECEIVER_FAILED, "it does not speak the replication protocol of Redis");
}

static bool refused(struct receiver *r, struct slice error)
{
    static const char *const passing[] = {"LOADING", "NOMASTERLINK", "MASTERDOWN", "BUSY",
                                          "ERR max number of clients"};

    for (size_t i = 0; i < sizeof passing / sizeof *passing; i++) {
        if (slice_has_prefix(error, slice_str(passing[i])))
            return give_up(r, RECEIVER_CONNECTING, "%.*s", (int)error.len,
                           (const char *)error.data);
    }
    return give_up(r, RECEIVER_FAILED, "it refuses replication, which needs +psync +replconf: %.*s",
                   (int)error.len, (const char *)error.data);
}

/* The spool. */

static bool spool_failed(struct receiver *r)
{
    return give_up(r, RECEIVER_FAILED, "cannot write a spool file in %s: %s; see --spool",
                   r->options.directory, strerror(errno));
}

static bool create_spool(struct receiver *r, struct spool *spool)
{
    if ((spool->fd = rdb_open_spool(r->options.directory)) < 0)
        return spool_failed(r);
    spool->generation = r->next.spool.generation + 1;
    return true;
}

/* Moves `len` bytes of the input to the file, and adds them to *total. */
static bool write_spool(struct receiver *r, int fd, size_t len, uint64_t *total)
{
    while (len > 0) {
        ssize_t n = write(fd, buf_head(&r->in), len);

        if (n < 0)
            return spool_failed(r);
        buf_consume(&r->in, (size_t)n);
        *total += (size_t)n;
        len -= (size_t)n;
    }
    return true;
}

/* The connection. */

static bool is_shutting_down(struct slice info)
{
    return psync_info_field(info, "\nshutdown_in_milliseconds:").len > 0;
}

/* Never waits for a reply, so that the stream keeps flowing. */
static void watch_server(struct receiver *r)
{
    struct pipeline *p = &r->watch;
    const struct reply *reply;
    int64_t offset;

    if (p->error == 0 && p->pending > 0) {
        if (pipeline_try_read(p, &reply) != 0 ||
            !number_parse_int64(psync_info_field(reply->text, "\nmaster_repl_offset:"), &offset))
            return;
        r->shuts_down = is_shutting_down(reply->text);
        r->last_offset = (uint64_t)offset;
        /* FAILOVER chooses a replica whose offset equals the primary's, even if both are 0. The reply to WAIT does not matter: the
         * primary adds a request for acknowledgements to its stream, which moves its offset. */
        if (offset == 0 && !r->options.acknowledges)
            pipeline_command(p, WORDS("WAIT", slice_str("1000"), slice_str("1")));
    } else if (clock_mono_us() - r->watched_us >= WATCH_US) {
        if (p->error == 0 || pipeline_reopen(p, r->conf) == 0)
            pipeline_command(p, 1, (const struct slice[]){slice_str("INFO")});
        r->watched_us = clock_mono_us();
    }
    pipeline_push(p);
}

/* A server that shuts down waits until each replica has confirmed its offset, or has left. */
static bool delays_shutdown(const struct receiver *r)
{
    return r->shuts_down &&
           (r->next.state != RECEIVER_STREAMING || r->next.spool.end >= r->last_offset);
}

/* Returns whether the connection is still wanted. After a marked snapshot, the primary sends nothing until it gets an offset. */
static bool keep_alive(struct receiver *r)
{
    uint64_t now_us = clock_mono_us();

    pthread_mutex_lock(&r->lock);
    uint64_t committed = r->options.acknowledges ? r->committed : 0;
    bool wanted = !r->stopping && !r->redirected;
    pthread_mutex_unlock(&r->lock);

    if (r->next.state == RECEIVER_STREAMING && buf_len(&r->pipe.out) == 0 &&
        now_us - r->acknowledged_us >=
            (committed != r->acknowledged ? POLL_MS * 1000 : ACKNOWLEDGE_US)) {
        pipeline_command(&r->pipe,
                         WORDS("REPLCONF", slice_str("ACK"), NUMBER_WORD((int64_t)committed)));
        r->acknowledged = committed;
        r->acknowledged_us = now_us;
    }
    pipeline_push(&r->pipe);
    watch_server(r);
    if (delays_shutdown(r))
        return give_up(r, RECEIVER_CONNECTING, "it is shutting down");
    return wanted || give_up(r, RECEIVER_CONNECTING, "it is no longer the primary");
}

static bool receive(struct receiver *r)
{
    struct wire *wire = &r->pipe.client.wire;
    uint8_t *room = buf_reserve(&r->in, RECEIVE_BYTES);

    if (room == NULL)
        return give_up(r, RECEIVER_FAILED, "%s", err_text(-ERR_NOMEM));
    for (uint64_t since_us = clock_mono_us(); keep_alive(r);) {
        ssize_t n = wire_recv(wire, room, RECEIVE_BYTES);

        if (n > 0) {
            buf_filled(&r->in, (size_t)n);
            return true;
        }
        if (n == 0 || errno != EAGAIN)
            return give_up(r, RECEIVER_CONNECTING, "%s",
                           n == 0 ? "it closed the connection" : strerror(errno));
        if (clock_mono_us() - since_us > SILENCE_US)
            return give_up(r, RECEIVER_CONNECTING, "it was silent for %u s", SILENCE_US / 1000000);
        poll(&(struct pollfd){.fd = wire->fd, .events = POLLIN}, 1, POLL_MS);
    }
    return false;
}

/* The line's text is valid until more is received. */
static bool receive_line(struct receiver *r, struct psync_line *line)
{
    int rc;

    do {
        struct slice rest = buf_slice(&r->in);

        /* A primary sends newlines until it can fork, which may take minutes. */
        if (slice_has_prefix(rest, slice_str("\n"))) {
            r->next.snapshot_bytes = 0;
            publish(r, RECEIVER_SNAPSHOT);
        }
        rc = psync_take_line(&rest, line);
        buf_consume(&r->in, buf_len(&r->in) - rest.len);
    } while (rc == -ERR_AGAIN && receive(r));
    if (rc != 0)
        return rc != -ERR_AGAIN && violates_protocol(r);
    return line->kind != PSYNC_ERROR || refused(r, line->text);
}

static uint64_t received_offset(const struct receiver *r)
{
    return max_u64(r->next.spool.end, r->options.furthest_offset);
}

/* A server that lacks the end of our stream would fork for a snapshot, which may be needless. */
static bool may_request(struct receiver *r, struct slice info)
{
    const char *id = r->next.spool.id;
    int64_t offset;

    if (id[0] == 0 || r->needs_snapshot)
        return true;
    if (slice_is_word(psync_info_field(info, "\nmaster_link_status:"), "up") &&
        slice_equal(psync_info_field(info, "\nmaster_replid:"), slice_str(id)) &&
        number_parse_int64(psync_info_field(info, "\nmaster_repl_offset:"), &offset) &&
        (uint64_t)offset < received_offset(r))
        return give_up(r, RECEIVER_CONNECTING, "it is a replica that is behind the target");
    if (r->options.knows_branch || strcmp(r->history.previous_id, id) != 0 ||
        r->history.branch_offset <= 0 || (uint64_t)r->history.branch_offset > received_offset(r))
        return true;
    r->next.branch = (uint64_t)r->history.branch_offset - 1;
    publish(r, RECEIVER_BRANCHED);
    return false;
}

static bool request_stream(struct receiver *r, const struct resp_client_conf *conf)
{
    struct pipeline *p = &r->pipe;
    const struct reply *reply;
    int rc = pipeline_open(p, conf);

    if (rc == -ERR_DENIED)
        return refused(r, slice_str(p->client.why));
    if (rc != 0 || pipeline_call(p, &reply, "REPLCONF", "version", VALKEY_VERSION, NULL) != 0 ||
        pipeline_call(p, &reply, "REPLCONF", "capa", "eof", "capa", "psync2", NULL) != 0)
        return give_up(r, RECEIVER_CONNECTING, "%s", p->client.why);
    if (reply->type == REPLY_ERROR)
        return refused(r, reply->text);
    /* On another connection, INFO could describe another process than the one that answers PSYNC. */
    if (pipeline_call(p, &reply, "INFO", NULL) != 0)
        return give_up(r, RECEIVER_CONNECTING, "%s", p->client.why);
    if (reply_is_error(reply, "BUSY"))
        return refused(r, reply->text);
    if (slice_is_word(psync_info_field(reply->text, "\nloading:"), "1"))
        return give_up(r, RECEIVER_CONNECTING, "it is loading its data");
    if (is_shutting_down(reply->text))
        return give_up(r, RECEIVER_CONNECTING, "it is shutting down");
    r->history = psync_parse_history(reply->text);
    if (!may_request(r, reply->text))
        return false;
    pipeline_begin(p, 3);
    pipeline_text(p, "PSYNC");
    pipeline_text(p, r->needs_snapshot ? "?" : r->next.spool.id);
    pipeline_number(p, r->needs_snapshot ? -1 : (int64_t)r->next.spool.end + 1);
    return true;
}

static bool receive_sized(struct receiver *r, int fd, uint64_t size)
{
    uint64_t *done = &r->next.snapshot_bytes;

    while (write_spool(r, fd, min_u64(buf_len(&r->in), size - *done), done) && *done < size &&
           receive(r))
        publish(r, RECEIVER_SNAPSHOT);
    return *done == size;
}

static bool receive_marked(struct receiver *r, int fd, struct slice text)
{
    uint8_t mark[PSYNC_MARK_BYTES];

    memcpy(mark, text.data, sizeof mark);
    do {
        size_t len = buf_len(&r->in);

        if (len < sizeof mark)
            continue;
        if (!write_spool(r, fd, len - sizeof mark, &r->next.snapshot_bytes))
            return false;
        if (memcmp(buf_head(&r->in), mark, sizeof mark) == 0) {
            buf_clear(&r->in);
            return true;
        }
        publish(r, RECEIVER_SNAPSHOT);
    } while (receive(r));
    return false;
}

static bool may_lose_writes(const struct receiver *r, const struct psync_line *full)
{
    struct source_position received = {.offset = received_offset(r)};

    memcpy(received.id, r->next.spool.id, sizeof received.id);
    return received.id[0] != 0 && !psync_snapshot_covers(full, &r->history, &received, &r->sender);
}

/* The old spool stays until the new one has its whole snapshot. */
static bool receive_snapshot(struct receiver *r, struct psync_line line)
{
    struct spool spool = {.has_snapshot = true, .start = line.number, .end = line.number};

    if (!r->options.resyncs && may_lose_writes(r, &line)) {
        publish(r, RECEIVER_DIVERGED);
        return false;
    }
    memcpy(spool.id, line.text.data, line.text.len);
    r->snapshot_attempts++;
    r->next.snapshot_bytes = 0;
    publish(r, RECEIVER_SNAPSHOT);
    if (!create_spool(r, &spool))
        return false;
    if (!receive_line(r, &line) ||
        !(line.kind == PSYNC_SIZED    ? receive_sized(r, spool.fd, line.number)
          : line.kind == PSYNC_MARKED ? receive_marked(r, spool.fd, line.text)
                                      : violates_protocol(r))) {
        close(spool.fd);
        return false;
    }
    spool.snapshot_bytes = r->next.snapshot_bytes;
    r->next.spool = spool;
    r->needs_snapshot = false;
    r->snapshot_attempts = r->options.furthest_offset = 0;
    return true;
}

static bool continue_stream(struct receiver *r, struct slice id)
{
    struct spool *spool = &r->next.spool;

    if (id.len > 0 && !slice_equal(id, slice_str(spool->id)) &&
        spool->end < r->options.furthest_offset) {
        r->needs_snapshot = true;
        return give_up(r, RECEIVER_CONNECTING,
                       "it has been promoted, and may lack writes that the target has");
    }
    memcpy(spool->id, id.data, id.len);
    return spool->fd >= 0 || create_spool(r, spool);
}

static void run_connection(struct receiver *r, const struct resp_client_conf *conf)
{
    struct psync_line line;

    if (!request_stream(r, conf) || !receive_line(r, &line) ||
        !(line.kind == PSYNC_FULL                             ? receive_snapshot(r, line)
          : line.kind == PSYNC_CONTINUE && !r->needs_snapshot ? continue_stream(r, line.text)
                                                              : violates_protocol(r)))
        return;
    r->sender = r->history;
    r->options.knows_branch = false;
    r->acknowledged_us = 0;
    while (write_spool(r, r->next.spool.fd, buf_len(&r->in), &r->next.spool.end)) {
        publish(r, RECEIVER_STREAMING);
        if (!receive(r))
            return;
    }
}

/* Returns false if the thread must exit. */
static bool take_address(struct receiver *r, struct layout_address *address)
{
    pthread_mutex_lock(&r->lock);
    bool stopping = r->stopping;

    *address = r->address;
    r->redirected = false;
    pthread_mutex_unlock(&r->lock);
    return !stopping && r->next.state <= RECEIVER_STREAMING;
}

static void *run(void *receiver)
{
    struct receiver *r = receiver;
    struct resp_client_conf conf = r->options.conf;
    struct layout_address address;

    conf.host = address.host;
    conf.port = address.port;
    /* The first attempt after a long connection is immediate, because the primary's backlog is short. */
    for (uint64_t last_us = 0; take_address(r, &address);) {
        if (clock_mono_us() - last_us < RECONNECT_US) {
            poll(NULL, 0, POLL_MS);
            continue;
        }
        last_us = clock_mono_us();
        r->conf = &conf;
        r->shuts_down = false;
        pipeline_init(&r->watch, &conf);
        run_connection(r, &conf);
        pipeline_close(&r->pipe);
        pipeline_close(&r->watch);
        buf_free(&r->in);
        if (r->snapshot_attempts == SNAPSHOT_ATTEMPTS)
            give_up(r, RECEIVER_FAILED,
                    "%u snapshots in a row broke off; see its log, and its "
                    "client-output-buffer-limit for replicas",
                    SNAPSHOT_ATTEMPTS);
    }
    return NULL;
}

/* The caller's side. */

struct receiver *receiver_start(const struct receiver_options *options)
{
    struct receiver *r = malloc(sizeof *r);
    uint64_t offset = options->from.offset;
    sigset_t all, before;

    if (r == NULL)
        return NULL;
    *r = (struct receiver){.lock = PTHREAD_MUTEX_INITIALIZER,
                           .options = *options,
                           .next.spool = {.fd = -1, .start = offset, .end = offset},
                           .needs_snapshot = options->from.id[0] == 0};
    memcpy(r->next.spool.id, options->from.id, sizeof r->next.spool.id);
    r->status = r->next;
    r->address = layout_address_of(slice_str(options->conf.host), slice_str(options->conf.port));
    /* Signals belong to the main thread. */
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    int rc = pthread_create(&r->thread, NULL, run, r);

    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (rc == 0)
        return r;
    free(r);
    return NULL;
}

void receiver_stop(struct receiver *r)
{
    if (r == NULL)
        return;
    pthread_mutex_lock(&r->lock);
    r->stopping = true;
    pthread_mutex_unlock(&r->lock);
    pthread_join(r->thread, NULL);
    if (r->status.spool.fd >= 0)
        close(r->status.spool.fd);
    free(r);
}

void receiver_poll(struct receiver *r, struct receiver_status *status)
{
    int fd = status->spool.fd;

    pthread_mutex_lock(&r->lock);
    if (status->spool.generation != r->status.spool.generation) {
        if (fd >= 0)
            close(fd);
        fd = dup(r->status.spool.fd);
    }
    *status = r->status;
    pthread_mutex_unlock(&r->lock);
    status->spool.fd = fd;
}

void receiver_acknowledge(struct receiver *r, const struct spool *spool, uint64_t offset)
{
    pthread_mutex_lock(&r->lock);
    if (spool->generation == r->status.spool.generation)
        r->committed = offset;
    pthread_mutex_unlock(&r->lock);
}

void receiver_redirect(struct receiver *r, const struct layout_address *address)
{
    pthread_mutex_lock(&r->lock);
    r->address = *address;
    r->redirected = true;
    pthread_mutex_unlock(&r->lock);
}
