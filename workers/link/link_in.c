/* Accepted links: what workers of other nodes say to this one. Runs in a worker; blocks nowhere. */
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/rand.h"
#include "ipc/accept.h"
#include "ipc/sockaddr.h"
#include "workers/link/link_impl.h"

#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#define ACCEPTS_PER_TURN 32
#define READS_PER_TURN   8
#define BYTES_PER_TURN   (512u << 10) /* no further read starts after this many */
#define LAST_READS       64
#define STRANGER_FRAME   4096 /* largest frame of somebody who has not proved anything */

static void drop(struct inlink *i)
{
    struct link_set *s = i->set;

    loop_remove(s->loop, &i->watch);
    loop_disarm(s->loop, &i->timer);
    wire_close(&i->wire);
    frame_reader_free(&i->in);
    buf_free(&i->out);
    if (!i->known)
        s->strangers--;
    LIST_REMOVE(i, in_set);
    free(i);
}

/* The other worker's voice broke off: answers that were on their way are lost. */
static void lose(struct inlink *i)
{
    struct link_set *s = i->set;
    bool known = i->known && !i->closing;
    uint16_t member = link_set_member(s, &i->node), worker = i->worker;

    drop(i);
    if (known && member != RING_NO_OWNER)
        s->events.on_down(s->events.arg, member, worker);
}

/* A worker has one voice: an older connection of it is a leftover. */
static void drop_older(struct inlink *newest)
{
    struct inlink *next;

    for (struct inlink *i = LIST_FIRST(&newest->set->inlinks); i != NULL; i = next) {
        next = LIST_NEXT(i, in_set);
        if (i != newest && i->known && i->worker == newest->worker &&
            node_id_equal(&i->node, &newest->node))
            lose(i);
    }
}

static bool flush(struct inlink *i)
{
    int rc = wire_flush(&i->wire, &i->out, NULL);

    if (rc < 0)
        return false;
    loop_modify(i->set->loop, &i->watch, rc == 1 ? EPOLLIN : EPOLLIN | EPOLLOUT);
    return true;
}

static void log_refusal(struct inlink *i, const char *step, const char *why)
{
    log_limited(&i->set->refusal_log[1], LOG_WARN,
                "%s of a connection from %s to the peer port failed: %s", step, i->address, why);
}

static int greet(struct inlink *i, const struct msg_HELLO *h, const char **why)
{
    struct link_set *s = i->set;
    int rc = link_hello_check(s, h, why);

    if (rc != 0)
        return rc;
    if (h->to_worker != s->conf.worker)
        return -ERR_DENIED;
    memcpy(i->node.b, h->node.data, NODE_ID_BYTES);
    if (link_set_member(s, &i->node) == RING_NO_OWNER)
        return -ERR_DENIED; /* not in the ring as we know it (yet): it will call again */
    i->worker = (uint16_t)h->worker;
    i->incarnation = h->incarnation;
    memcpy(i->their_nonce, h->nonce.data, LINK_NONCE);
    rand_bytes(i->nonce, sizeof i->nonce);
    i->greeted = true;
    return link_hello_append(s, &i->out, LINK_CALLED, i->their_nonce, i->nonce, i->worker, true);
}

static int tell_leaving(struct inlink *i)
{
    const struct msg m = {.kind = MSG_PONG, .u.PONG = {.leaving = 1}};

    return frame_append_msg(&i->out, &m);
}

/* The caller is there, and its answers need a link. Without memory they are refused. */
static void open_way_back(struct link_member *m, uint16_t worker)
{
    if (worker >= m->workers)
        return;
    m->lost = false;
    struct link *l = link_member_link(m, worker);

    if (l != NULL)
        link_out_expect(l);
}

/* NULL if the caller's node is not in the view. */
static struct link_member *member_of(struct inlink *i)
{
    struct link_set *s = i->set;

    if (i->member >= s->members || !node_id_equal(&s->member[i->member].id, &i->node))
        i->member = link_set_member(s, &i->node);
    return i->member != RING_NO_OWNER ? &s->member[i->member] : NULL;
}

static int admit(struct inlink *i, const struct msg_HELLO *h, const char **why)
{
    struct link_set *s = i->set;
    int rc = link_hello_check(s, h, why);

    if (rc != 0)
        return rc;
    if (memcmp(h->node.data, i->node.b, NODE_ID_BYTES) != 0 || h->worker != i->worker ||
        h->incarnation != i->incarnation || h->to_worker != s->conf.worker ||
        memcmp(h->nonce.data, i->their_nonce, LINK_NONCE) != 0)
        return -ERR_DENIED;
    rc = link_hello_verify(s, h, LINK_CALLER, i->their_nonce, i->nonce, why);
    if (rc != 0)
        return rc;
    i->known = true;
    s->strangers--;
    s->stats.accepts++;
    i->in.max = LIMIT_FRAME;
    loop_disarm(s->loop, &i->timer);
    drop_older(i);
    struct link_member *from = member_of(i);

    if (from != NULL && from->site != 0)
        link_set_tune(s, i->wire.fd, true);
    if (from != NULL)
        open_way_back(from, i->worker);
    return s->leaving ? tell_leaving(i) : 0;
}

/* `back` is the link to the caller, or NULL. */
static bool is_mute(const struct link *back)
{
    return back != NULL && back->failed && !back->silent;
}

static int take(struct inlink *i, const struct msg *m)
{
    struct link_set *s = i->set;

    if (!i->known) {
        const char *why = NULL; /* stays so for refusals that a ring change makes normal */

        if (m->kind != MSG_HELLO)
            return -ERR_FORMAT;
        int rc = i->greeted ? admit(i, &m->u.HELLO, &why) : greet(i, &m->u.HELLO, &why);
        if (why != NULL)
            log_refusal(i, "authentication", why);
        return rc;
    }
    struct link_member *from = member_of(i);

    if (from == NULL)
        return -ERR_DENIED;
    if (i->closing)
        return -ERR_FORMAT;
    uint16_t member = from->index;
    struct link *l = link_set_find(s, member, i->worker);

    if (l != NULL && link_queue_lane(m) == LINK_LANE_MAIN)
        link_out_heard(l);
    if (l != NULL && m->kind == MSG_GROUP)
        l->raft_us = loop_now_us(s->loop);
    if (l != NULL && m->kind != MSG_PING)
        l->used_us = loop_now_us(s->loop);
    else if (m->kind != MSG_PING)
        open_way_back(from, i->worker);
    s->stats.received++;
    if (m->kind == MSG_PING) {
        struct msg pong = {.kind = MSG_PONG,
                           .u.PONG = {.token = m->u.PING.token, .closing = m->u.PING.closing}};

        pong.u.PONG.mute = is_mute(l);
        i->heard |= m->u.PING.heard != 0;
        i->closing = m->u.PING.closing != 0;
        return frame_append_msg(&i->out, &pong);
    }
    if (m->kind == MSG_HELLO || m->kind == MSG_PONG)
        return -ERR_FORMAT;
    return link_set_deliver(s, member, i->worker, m);
}

/* All whole frames that have arrived. 0, or why the link is to end. */
static int take_frames(struct inlink *i)
{
    struct link_batch batch;
    int rc;

    do {
        /* Nothing is done ahead for a stranger, and its HELLO changes how long a frame may be. */
        rc = link_batch_read(&batch, &i->in, i->known ? LIMIT_PREFETCH : 1);
        if (i->known)
            link_batch_prefetch(&batch, i->set);
        for (uint32_t k = 0; k < batch.count; k++) {
            int err = take(i, &batch.messages[k]);

            if (err != 0)
                return err;
        }
    } while (rc == 1);
    return rc;
}

static void count_drop(struct link_set *s, int rc)
{
    if (rc == -ERR_FORMAT)
        s->stats.dropped_format++;
    else
        s->stats.dropped_handshake++;
}

/* Returns true when the TLS handshake is done. It may end the link. */
static bool shake(struct inlink *i)
{
    uint32_t wanted = EPOLLIN;
    char why[TLS_WHY];
    int rc = wire_handshake(&i->wire, &wanted, why);

    if (rc == 0 || rc == -ERR_AGAIN) {
        loop_modify(i->set->loop, &i->watch, rc == 0 ? (uint32_t)EPOLLIN : wanted);
        return rc == 0;
    }
    if (rc == -ERR_DENIED)
        log_refusal(i, "TLS handshake", why);
    i->set->stats.dropped_handshake++;
    drop(i);
    return false;
}

static void note_fin(struct inlink *i)
{
    struct link *l =
        i->known && member_of(i) != NULL ? link_set_find(i->set, i->member, i->worker) : NULL;

    if (l != NULL)
        l->awaits_fin = false;
}

/* Take in what has come; `all` of it if nothing will follow. Returns false if that has ended the link. */
static bool hear(struct inlink *i, bool all)
{
    size_t taken = 0;

    for (int reads = 0; reads < (all ? LAST_READS : READS_PER_TURN); reads++) {
        bool more;
        ssize_t n = frame_reader_recv(&i->in, &i->wire, &more);
        int rc;

        if (n == 0)
            break;
        if (n < 0) {
            /* The caller checks our proof first, and hangs up if it is wrong. */
            if (i->greeted && !i->known && i->set->conf.secret[0] != 0)
                log_refusal(i, "authentication", WIRE_WHY_HUNG_UP);
            if (n == -ERR_CLOSED)
                note_fin(i);
            lose(i);
            return false;
        }
        i->set->stats.bytes_in += (uint64_t)n;
        if (i->known && member_of(i) != NULL)
            link_member_count_bytes(&i->set->member[i->member], 0, (uint64_t)n);
        rc = take_frames(i);
        if (rc < 0) {
            count_drop(i->set, rc);
            lose(i);
            return false;
        }
        taken += (size_t)n;
        if ((!more || taken >= BYTES_PER_TURN) && !all)
            break;
    }
    return true;
}

/* The connection may be so new that its proof is still unread. */
void link_in_last_words(struct link_set *s, const struct node_id *node, uint16_t worker)
{
    struct inlink *i = LIST_FIRST(&s->inlinks);

    while (i != NULL && !(i->greeted && i->worker == worker && node_id_equal(&i->node, node)))
        i = LIST_NEXT(i, in_set);
    if (i != NULL && hear(i, true) && buf_len(&i->out) > 0)
        loop_modify(s->loop, &i->watch, EPOLLIN | EPOLLOUT);
}

/* Strangers have to prove themselves in time. */
static void on_late(void *arg)
{
    struct inlink *i = arg;

    i->set->stats.dropped_handshake++;
    drop(i);
}

/* Reads that keep ending within a frame show a saturated link. The caller's PINGs wait behind those frames, so it gets
 * PONGs without asking. */
static void report_progress(struct inlink *i)
{
    uint64_t now_us = loop_now_us(i->set->loop);

    if (now_us < i->report_us || !i->known || member_of(i) == NULL)
        return;
    if (i->report_us != 0) {
        struct link *back = link_set_find(i->set, i->member, i->worker);
        const struct msg pong = {.kind = MSG_PONG, .u.PONG.mute = is_mute(back)};

        if (back != NULL)
            back->saturated_us = now_us;
        (void)frame_append_msg(&i->out, &pong); /* another one follows */
    }
    i->report_us = now_us + i->set->conf.peer_timeout_ms * 250ull;
}

static void on_ready(void *arg, uint32_t events)
{
    struct inlink *i = arg;

    if (!wire_ready(&i->wire) && !shake(i))
        return;
    if ((events & EPOLLOUT) && !flush(i)) {
        lose(i);
        return;
    }
    if ((events & (EPOLLIN | EPOLLHUP | EPOLLERR)) && !hear(i, false))
        return;
    if (buf_len(&i->in.in) > 0)
        report_progress(i);
    else
        i->report_us = 0;
    frame_reader_shrink(&i->in, FRAME_KEEP);
    if (buf_len(&i->out) > 0 && !flush(i))
        lose(i);
}

static void on_accept(void *arg, uint32_t events)
{
    struct link_set *s = arg;

    (void)events;
    for (int k = 0; k < ACCEPTS_PER_TURN; k++) {
        struct sockaddr_storage from;
        uint16_t port;
        int fd = accept_next(s->loop, &s->listener, &from);
        struct inlink *i = fd < 0 || s->strangers >= LINK_STRANGERS ? NULL : calloc(1, sizeof *i);

        if (fd < 0)
            return;
        if (i == NULL) {
            close(fd);
            continue;
        }
        i->set = s;
        wire_init(&i->wire, fd);
        sockaddr_read(&from, i->address, &port);
        link_set_tune(s, fd, false);
        frame_reader_init(&i->in, STRANGER_FRAME);
        buf_init(&i->out, 1u << 20);
        if ((s->tls != NULL && wire_secure(&i->wire, s->tls, true) != 0) ||
            loop_add(s->loop, &i->watch, fd, EPOLLIN, on_ready, i) != 0) {
            wire_close(&i->wire);
            free(i);
            continue;
        }
        LIST_INSERT_HEAD(&s->inlinks, i, in_set);
        s->strangers++;
        loop_arm(s->loop, &i->timer, clock_mono_us() + LINK_HELLO_TIME, on_late, i);
    }
}

int link_in_listen(struct link_set *s)
{
    if (s->conf.listen_fd < 0)
        return 0;
    return loop_add(s->loop, &s->listener, s->conf.listen_fd, EPOLLIN, on_accept, s);
}

void link_set_leave(struct link_set *s)
{
    struct inlink *next;

    s->leaving = true;
    for (struct inlink *i = LIST_FIRST(&s->inlinks); i != NULL; i = next) {
        next = LIST_NEXT(i, in_set);
        if (i->known && (tell_leaving(i) != 0 || !flush(i)))
            lose(i);
    }
}

static bool is_remote(const struct inlink *i)
{
    uint16_t member = link_set_member(i->set, &i->node);

    return member != RING_NO_OWNER && i->set->member[member].site != 0;
}

bool link_set_left(const struct link_set *s)
{
    bool all = true;

    /* A caller that has been greeted sends its queued writes right behind its proof. */
    for (const struct inlink *i = LIST_FIRST(&s->inlinks); i != NULL; i = LIST_NEXT(i, in_set))
        all &= !i->greeted || i->heard || is_remote(i);
    return all;
}

void link_in_close_all(struct link_set *s)
{
    loop_remove(s->loop, &s->listener);
    while (LIST_FIRST(&s->inlinks) != NULL)
        drop(LIST_FIRST(&s->inlinks));
}
