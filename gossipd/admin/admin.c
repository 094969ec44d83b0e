/* The socket for administrators' commands. Runs in gossipd. */
#include "gossipd/admin/admin.h"

#include "base/err.h"
#include "base/log.h"
#include "gossipd/admin/admin_publish.h"
#include "gossipd/node/superseded.h"
#include "ipc/accept.h"
#include "ipc/frame.h"

#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#define CALLS    16
#define CALL_US  5000000u
#define POLL_US  2000u    /* between checks whether the members have reported */
#define AGAIN_US 50000u   /* between two polls for one request */
#define TELL_US  20000u   /* between looks whether others have been told, */
#define TOLD_US  1000000u /* which is waited for no longer than this, once it is saved */

struct admin_call {
    struct gossipd *g;
    bool used;
    int fd;
    struct loop_watch watch;
    struct loop_timer timer, told, poll_timer;
    uint64_t told_us;             /* when it is answered at the latest */
    struct admin_request request; /* its words point into `in` */
    struct frame_reader in;
    struct buf out;
};

struct admin_set {
    struct loop_watch listener;
    struct admin_call call[CALLS];
};

static void end(struct admin_call *c)
{
    loop_remove(c->g->loop, &c->watch);
    loop_disarm(c->g->loop, &c->timer);
    loop_disarm(c->g->loop, &c->told);
    loop_disarm(c->g->loop, &c->poll_timer);
    close(c->fd);
    frame_reader_free(&c->in);
    buf_free(&c->out);
    free(c->request.orders.list);
    c->used = false;
}

static void flush(struct admin_call *c)
{
    if (wire_flush(&(struct wire){.fd = c->fd}, &c->out, NULL) == 0)
        loop_modify(c->g->loop, &c->watch, EPOLLOUT);
    else
        end(c);
}

/* An answer that waits for the disk must not say that all is well. */
static void on_timeout(void *arg)
{
    static const char late[] = "-timed out while saving the change to this node's disk: check "
                               "clockwise cluster status to see whether it took effect";
    struct admin_call *c = arg;

    if (buf_len(&c->out) == 0 || !gossipd_is_unsaved(c->g)) {
        end(c);
        return;
    }
    buf_clear(&c->out);
    loop_disarm(c->g->loop, &c->told);
    if (frame_append(&c->out, slice_of(late, sizeof late - 1)) == 0)
        flush(c);
    else
        end(c);
}

static void on_told(void *arg)
{
    struct admin_call *c = arg;
    uint64_t now = loop_now_us(c->g->loop);

    if (gossipd_is_unsaved(c->g) || (stream_exchanges(c->g->streams) && now < c->told_us))
        loop_arm(c->g->loop, &c->told, now + TELL_US, on_told, c);
    else
        flush(c);
}

/* Who has changed something may go on at another node: it is answered when it has been saved and others have been
 * told. */
static void answer_when_told(struct admin_call *c)
{
    uint64_t now = loop_now_us(c->g->loop);

    c->told_us = now + TOLD_US;
    loop_modify(c->g->loop, &c->watch, EPOLLRDHUP);
    loop_arm(c->g->loop, &c->told, now + TELL_US, on_told, c);
}

/* Split a request into words; each must end with a 0. */
static int read_words(struct slice request, struct admin_words *w)
{
    const char *at = (const char *)request.data, *limit = at + request.len;

    memset(w, 0, sizeof *w);
    if (request.len == 0 || limit[-1] != 0)
        return -ERR_FORMAT;
    for (; at < limit; at += strlen(at) + 1) {
        if (w->count == ADMIN_WORDS)
            return -ERR_FORMAT;
        w->at[w->count++] = at;
    }
    if (w->count > 1 && strcasecmp(w->at[w->count - 1], "json") == 0) {
        w->json = true;
        w->count--;
    }
    return 0;
}

/* The answer to a request: '+' or '-', and text. Owned by the caller; NULL without memory. */
static char *answer(struct admin_call *c, size_t *len)
{
    char *text = NULL;
    FILE *out = open_memstream(&text, len);

    if (out == NULL)
        return NULL;
    fputc('+', out);
    bool good = false;
    if (c->request.words.count == 0)
        fputs("wrong number of arguments", out);
    else
        good = admin_run(c->g, &c->request, out);
    if (fclose(out) != 0) {
        free(text);
        return NULL;
    }
    text[0] = good ? '+' : '-';
    return text;
}

static void start_poll(void *arg);

static void respond(struct admin_call *c)
{
    uint64_t staged = c->g->change->staged.version, epoch = c->g->members.ring.epoch;
    uint64_t list = c->g->members.datacenters.list_digest;
    size_t len;
    char *text = answer(c, &len);

    if (c->request.again)
        loop_arm(c->g->loop, &c->poll_timer, loop_now_us(c->g->loop) + AGAIN_US, start_poll, c);
    else if (text == NULL || len > ADMIN_ANSWER || frame_append(&c->out, slice_of(text, len)) != 0)
        end(c);
    else if (staged != c->g->change->staged.version || epoch != c->g->members.ring.epoch ||
             list != c->g->members.datacenters.list_digest)
        answer_when_told(c);
    else
        flush(c);
    free(text);
}

static void on_poll(void *arg)
{
    struct admin_call *c = arg;

    if (admin_report_continue(c->g, &c->request.poll))
        loop_arm(c->g->loop, &c->poll_timer, loop_now_us(c->g->loop) + POLL_US, on_poll, c);
    else
        respond(c);
}

static void start_poll(void *arg)
{
    struct admin_call *c = arg;

    c->request.again = false;
    if (c->request.words.count == 0 || !admin_needs_reports(&c->request.words)) {
        respond(c);
        return;
    }
    c->request.poll.names_keys = true;
    admin_report_begin(c->g, &c->request.poll);
    on_poll(c);
}

static void on_ready(void *arg, uint32_t events)
{
    struct admin_call *c = arg;
    struct slice request;

    if (events & EPOLLOUT) {
        flush(c);
        return;
    }
    if (c->poll_timer.armed) { /* the worker has hung up */
        end(c);
        return;
    }
    ssize_t n = frame_reader_recv(&c->in, &(struct wire){.fd = c->fd}, NULL);
    int rc = n > 0 ? frame_reader_next(&c->in, &request) : (int)n;
    if (rc == 0)
        return;
    if (rc != 1) {
        end(c);
        return;
    }
    if (read_words(request, &c->request.words) != 0)
        c->request.words.count = 0;
    loop_modify(c->g->loop, &c->watch, EPOLLRDHUP);
    c->request.arrived_us = loop_now_us(c->g->loop);
    start_poll(c);
}

static void on_accept(void *arg, uint32_t events)
{
    struct gossipd *g = arg;
    int fd = accept_next(g->loop, &g->admin->listener, NULL);

    (void)events;
    if (fd < 0)
        return;
    for (unsigned i = 0; i < CALLS; i++) {
        struct admin_call *c = &g->admin->call[i];

        if (c->used)
            continue;
        memset(c, 0, sizeof *c);
        c->g = g;
        c->fd = fd;
        if (loop_add(g->loop, &c->watch, fd, EPOLLIN, on_ready, c) != 0)
            break;
        c->used = true;
        frame_reader_init(&c->in, ADMIN_REQUEST);
        loop_arm(g->loop, &c->timer, loop_now_us(g->loop) + CALL_US, on_timeout, c);
        return;
    }
    close(fd); /* too many at once: the worker says so */
}

int admin_open(struct gossipd *g, int listen_fd)
{
    g->admin = calloc(1, sizeof *g->admin);
    if (g->admin == NULL)
        return -ERR_NOMEM;
    admin_utilization_start(g);
    admin_publish_start(g);
    return listen_fd < 0 ? 0
                         : loop_add(g->loop, &g->admin->listener, listen_fd, EPOLLIN, on_accept, g);
}

void admin_close(struct gossipd *g)
{
    for (unsigned i = 0; i < CALLS; i++)
        if (g->admin->call[i].used)
            end(&g->admin->call[i]);
    admin_publish_stop();
    admin_utilization_stop(g);
    superseded_close();
    loop_remove(g->loop, &g->admin->listener);
    free(g->admin);
    g->admin = NULL;
}
