/* Outgoing links: one connection to one worker of another node, its handshake, its output, and the
 * judgement whether that worker is there. Runs in a worker; blocks nowhere. */
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "base/rand.h"
#include "base/varint.h"
#include "core/ring/pairing.h"
#include "ipc/sockaddr.h"
#include "workers/link/link_impl.h"
#include "workers/link/link_versions.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

static void on_ready(void *arg, uint32_t events);
static void schedule(struct link *l);
static void measure(struct link *l, uint64_t sent_us);

struct link *link_out_new(struct link_member *m, uint16_t worker)
{
    struct link_set *s = m->set;
    struct link *l = malloc(sizeof *l);

    if (l == NULL)
        return NULL;
    *l = (struct link){
        .set = s,
        .member = m,
        .worker = worker,
        .protocol = m->protocol,
        .permanent = pairing_holds(s->conf.worker, s->conf.workers, worker, m->workers),
        .parked = true,
        .failed = m->lost,
        .silent = m->lost && !m->down,
        .retry_us = LINK_RETRY_MIN,
        .used_us = m->lost ? 0 : loop_now_us(s->loop),
    };
    wire_init(&l->wire, -1);
    buf_init(&l->hello, 4096);
    frame_reader_init(&l->in, 4096);
    s->stats.links_known++;
    schedule(l);
    return l;
}

static uint16_t port_of(const struct link *l)
{
    return (uint16_t)(l->member->port + l->worker);
}

static uint32_t ready_links(const struct link_member *m)
{
    return m->broken == 0 ? m->permanent_up : 0;
}

/* Change the member's numbers of links, and the total that follows from them. */
static void count_links(struct link_member *m, int permanent_up, int broken)
{
    struct link_set_stats *stats = &m->set->stats;
    uint32_t *total = m->site == 0 ? &stats->links_ready : &stats->remote_links_ready;

    *total -= ready_links(m);
    m->permanent_up = (uint16_t)(m->permanent_up + permanent_up);
    m->broken = (uint16_t)(m->broken + broken);
    *total += ready_links(m);
}

static void set_broken(struct link *l, bool broken)
{
    count_links(l->member, 0, broken - l->broken);
    l->broken = broken;
}

/* Is it being opened on demand? It then stands for a link that is up, and fails no sooner than one. */
static bool is_opening(const struct link *l)
{
    return l->state != LINK_UP && !l->permanent && !l->broken && !l->parked;
}

static bool may_write(const struct link *l)
{
    return l->state == LINK_UP && !l->closing;
}

static bool is_older(const struct link *l)
{
    return l->protocol < l->set->conf.protocol.newest;
}

void link_out_raise_protocol(struct link_set *s, uint8_t version)
{
    s->in_force = version;
    if (s->conf.protocol.newest < version)
        s->conf.protocol.newest = version;
    s->stats.links_older = 0;
    for (struct link_member *m = s->member; m < s->member + s->members; m++) {
        if (m->protocol != 0 && m->protocol < version)
            m->protocol = version;
        for (uint16_t i = 0; i < m->workers; i++) {
            struct link *l = m->links[i];

            if (l != NULL && l->protocol != 0 && l->protocol < version)
                l->protocol = version;
            s->stats.links_older += l != NULL && l->state == LINK_UP && is_older(l);
        }
    }
}

/* Close the socket; no callback. */
static void hang_up(struct link *l)
{
    if (l->wire.fd < 0)
        return;
    if (l->state == LINK_UP) {
        l->set->stats.links_up--;
        l->set->stats.links_older -= is_older(l);
        count_links(l->member, -l->permanent, 0);
    }
    loop_remove(l->set->loop, &l->watch);
    wire_close(&l->wire);
    l->state = LINK_WAITING;
    l->closing = false;
    l->taken = (struct link_segments){0};
    buf_clear(&l->hello);
    frame_reader_free(&l->in);
    frame_reader_init(&l->in, 4096);
}

/* And forget what was queued. */
static void disconnect(struct link *l)
{
    hang_up(l);
    l->waiting_us = l->doubted_us = 0;
    link_queue_clear(&l->out);
}

void link_out_free(struct link *l)
{
    struct link_set *s = l->set;
    struct link **at = &s->dirty;

    if (l->queued) {
        while (*at != l)
            at = &(*at)->next_dirty;
        *at = l->next_dirty;
    }
    disconnect(l);
    set_broken(l, false);
    loop_disarm(s->loop, &l->timer);
    buf_free(&l->hello);
    frame_reader_free(&l->in);
    l->member->links[l->worker] = NULL;
    s->stats.links_known--;
    free(l);
}

static void give_up(struct link *l)
{
    l->failed = true;
    l->set->stats.downs++;
    link_set_verdict(l->set, &l->member->id, l->worker, false);
}

/* Answer the queued PUTs with a refusal, so that they go to the next coordinator. None of them has been written.
 * Otherwise their outcome would be unknown, only because no link was open to show the failure earlier. */
static void refuse_unsent_writes(struct link *l)
{
    struct link_set *s = l->set;
    struct buf *lane = &l->out.lane[LINK_LANE_MAIN], frames = *lane;
    struct msg m;

    ASSERT(l->failed && l->out.run == 0);
    *lane = (struct buf){0};
    for (size_t len; buf_len(&frames) > 0; buf_consume(&frames, len)) {
        const uint8_t *frame = buf_head(&frames);

        len = FRAME_HEADER + load_le32(frame);
        int rc = msg_codec_decode(slice_of(frame + FRAME_HEADER, len - FRAME_HEADER), &m);

        if (rc == 0 && m.kind == MSG_PUT)
            s->events.on_message(s->events.arg, l->member->index, l->worker,
                                 &(struct msg){.kind = MSG_PUT_DONE,
                                               .u.PUT_DONE = {.request = m.u.PUT.request,
                                                              .status = ERR_UNAVAILABLE}});
        else if (l->silent) /* without memory its request times out */
            (void)buf_append(lane, frame, len);
    }
    buf_free(&frames);
}

/* Nobody is to wait for it any longer. The connection stays: it may only be slow, and closing it would take the
 * answers along that are on their way in both directions. */
static void fall_silent(struct link *l)
{
    give_up(l);
    l->silent = true;
    if (!may_write(l))
        refuse_unsent_writes(l);
    l->set->events.on_silent(l->set->events.arg, l->member->index, l->worker);
}

static void be_back(struct link *l)
{
    l->failed = l->silent = l->member->lost = false;
    link_set_verdict(l->set, &l->member->id, l->worker, true);
}

/* The other side turns us away while it has not heard of us yet, or has too many handshakes in progress. What is
 * queued waits for the next call. False if that has gone on for too long. */
static bool call_again(struct link *l)
{
    if (l->ever_up || clock_mono_us() - l->made_us >= LINK_GRACE)
        return false;
    hang_up(l);
    l->retry_at_us = clock_mono_us() + LINK_RETRY_MIN;
    schedule(l);
    return true;
}

void link_out_fail(struct link *l)
{
    struct link_set *s = l->set;

    if (l->state == LINK_GREETING && call_again(l))
        return;
    /* Its answers come by another connection, and some may have come before its end. */
    if (l->state == LINK_UP)
        link_in_last_words(s, &l->member->id, l->worker);
    bool tell = !l->failed || l->silent, unsent = !may_write(l);

    hang_up(l);
    set_broken(l, true);
    l->silent = false;
    if (!l->failed)
        give_up(l);
    if (unsent)
        refuse_unsent_writes(l);
    disconnect(l);
    l->retry_at_us = clock_mono_us() + l->retry_us;
    l->retry_us = l->retry_us * 2 < LINK_RETRY_MAX ? l->retry_us * 2 : LINK_RETRY_MAX;
    schedule(l);
    if (tell)
        s->events.on_down(s->events.arg, l->member->index, l->worker);
    link_member_failed(l->member, l);
}

/* ---- connecting ---- */

static int begin_connect(const struct link *l)
{
    int fd = sockaddr_connect(l->member->address, port_of(l));

    if (fd >= 0)
        link_set_tune(l->set, fd, l->member->site != 0);
    return fd;
}

void link_out_connect(struct link *l)
{
    ASSERT(l->state == LINK_WAITING && l->wire.fd < 0);
    l->begun_us = clock_mono_us();
    if (l->parked) {
        l->parked = l->ever_up = false;
        l->made_us = l->begun_us;
        l->waiting_us = is_opening(l) ? l->begun_us : 0;
    }
    wire_init(&l->wire, begin_connect(l));
    if (l->wire.fd < 0 ||
        loop_add(l->set->loop, &l->watch, l->wire.fd, EPOLLIN | EPOLLOUT, on_ready, l) != 0) {
        wire_close(&l->wire);
        link_out_fail(l);
        return;
    }
    l->state = LINK_CONNECTING;
    schedule(l);
}

void link_out_retry(struct link *l)
{
    l->retry_us = LINK_RETRY_MIN;
    l->retry_at_us = 0;
    schedule(l);
}

/* Answers to what it asks must not be refused because our own connection has not come back yet: they wait
 * for it, as they do when a ring is young. */
void link_out_expect(struct link *l)
{
    l->mute = false;
    l->awaits_fin = true;
    if (l->silent)
        l->waiting_us = loop_now_us(l->set->loop);
    if (l->failed)
        be_back(l);
    l->used_us = loop_now_us(l->set->loop);
    l->retry_us = LINK_RETRY_MIN;
    if (l->state == LINK_WAITING)
        link_out_connect(l);
}

static void log_refusal(struct link *l, const char *step, const char *why)
{
    log_limited(&l->set->refusal_log[0], LOG_WARN, "%s with the worker at %s:%u failed: %s", step,
                l->member->address, port_of(l), why);
}

/* A step of the handshake is done. Each takes a round trip, which does not count as silence. */
static void finish_step(struct link *l)
{
    uint64_t now_us = clock_mono_us();

    if (l->waiting_us != 0)
        l->waiting_us += now_us - (l->begun_us > l->waiting_us ? l->begun_us : l->waiting_us);
    if (l->doubted_us != 0)
        l->doubted_us += now_us - (l->begun_us > l->doubted_us ? l->begun_us : l->doubted_us);
    l->begun_us = now_us;
}

/* Is the connection there, and its TLS handshake done if there is one? */
static bool connected(struct link *l)
{
    struct tls_context *tls = l->set->tls;
    uint32_t wanted = EPOLLIN;
    char why[TLS_WHY];
    int error = 0, rc = 0;
    socklen_t len = sizeof error;

    if (l->wire.tls == NULL) {
        if (getsockopt(l->wire.fd, SOL_SOCKET, SO_ERROR, &error, &len) != 0 || error != 0)
            rc = -ERR_CLOSED;
        else if (tls != NULL)
            rc = wire_secure(&l->wire, tls, false);
        l->refused = error == ECONNREFUSED;
        if (rc == 0)
            finish_step(l);
    }
    if (rc == 0 && !wire_ready(&l->wire))
        rc = wire_handshake(&l->wire, &wanted, why);
    if (rc == -ERR_AGAIN) {
        loop_modify(l->set->loop, &l->watch, wanted);
        return false;
    }
    if (rc == -ERR_CLOSED && l->wire.tls != NULL && is_opening(l) && call_again(l))
        return false;
    if (rc == -ERR_DENIED)
        l->set->stats.dropped_handshake++;
    if (rc != 0 && l->wire.tls != NULL)
        log_refusal(l, "TLS handshake", why);
    if (rc != 0)
        link_out_fail(l);
    return rc == 0;
}

static void greet(struct link *l)
{
    static const uint8_t zeros[LINK_NONCE];

    rand_bytes(l->nonce, sizeof l->nonce);
    finish_step(l);
    l->state = LINK_GREETING;
    if (link_hello_append(l->set, &l->hello, LINK_CALLER, l->nonce, zeros, l->worker, false) != 0)
        link_out_fail(l);
    else
        link_out_flush(l);
}

/* The called worker has answered. */
static int finish_greeting(struct link *l, const struct msg *m)
{
    struct link_set *s = l->set;
    const struct msg_HELLO *h = &m->u.HELLO;
    const char *why = NULL;

    if (m->kind != MSG_HELLO)
        return -ERR_FORMAT;
    int rc = link_hello_check(s, h, &why);
    if (rc == 0 &&
        (memcmp(h->node.data, l->member->id.b, NODE_ID_BYTES) != 0 || h->worker != l->worker))
        rc = -ERR_DENIED; /* somebody else lives there now */
    if (rc == 0)
        rc = link_hello_verify(s, h, LINK_CALLED, l->nonce, h->nonce.data, &why);
    if (why != NULL)
        log_refusal(l, "authentication", why);
    if (rc == 0)
        rc = link_hello_append(s, &l->hello, LINK_CALLER, l->nonce, h->nonce.data, l->worker, true);
    if (rc != 0)
        return rc;
    bool returns = l->permanent || l->broken || l->failed;

    l->state = LINK_UP;
    l->ever_up = l->awaits_fin = true;
    l->leaving = l->member->lost = false; /* this is its successor */
    l->protocol = protocol_common(s->conf.protocol, protocol_unpack(h->protocol));
    if (l->protocol < s->in_force)
        l->protocol = s->in_force;
    l->member->protocol = l->protocol;
    count_links(l->member, l->permanent, 0);
    set_broken(l, false);
    s->stats.links_up++;
    s->stats.links_older += is_older(l);
    s->stats.connects++;
    s->stats.reconnects += returns && l->member->site == 0;
    l->retry_us = LINK_RETRY_MIN;
    l->heard_us = clock_mono_us();
    l->doubted_us = 0;
    l->waiting_us = buf_len(&l->out.lane[LINK_LANE_MAIN]) > 0 ? l->heard_us : 0;
    l->asked = false;
    if (l->failed)
        be_back(l);
    if (l->permanent)
        link_member_retry(l->member);
    measure(l, l->begun_us);
    schedule(l);
    link_out_flush(l);
    return 0;
}

/* ---- output ---- */

static void want_write(struct link *l, bool yes)
{
    loop_modify(l->set->loop, &l->watch, yes ? EPOLLIN | EPOLLOUT : EPOLLIN);
}

static int write_hello(struct link *l)
{
    if (buf_len(&l->hello) == 0)
        return 1;
    l->set->stats.writes++;
    return wire_flush(&l->wire, &l->hello, &l->set->stats.bytes_out);
}

/* Like wire_flush(), for the frames that may leave. */
static int write_lanes(struct link *l, bool may_leave)
{
    struct slice run;

    while ((run = link_queue_next(&l->out, may_leave)).len > 0) {
        ssize_t n = wire_send(&l->wire, run.data, run.len);

        if (n < 0 && errno == EINTR)
            continue;
        if (n <= 0)
            return n < 0 && errno == EAGAIN ? 0 : -1;
        link_queue_consume(&l->out, (size_t)n);
        l->written = true;
        l->set->stats.writes++;
        l->set->stats.bytes_out += (uint64_t)n;
        link_member_count_bytes(l->member, (uint64_t)n, 0);
    }
    return 1;
}

static int write_frames(struct link *l)
{
    bool may_leave = buf_len(&l->out.lane[LINK_LANE_MAIN]) == 0 || link_set_may_leave(l->set);

    if (!may_leave)
        link_out_queue(l);
    return write_lanes(l, may_leave);
}

/* The links stay queued, so the next flush meets any error again. */
void link_set_write_groups(struct link_set *s)
{
    for (struct link *l = s->dirty; l != NULL; l = l->next_dirty)
        if (may_write(l) && buf_len(&l->hello) == 0)
            (void)write_lanes(l, false);
}

void link_out_queue(struct link *l)
{
    if (l->queued)
        return;
    l->queued = true;
    l->next_dirty = l->set->dirty;
    l->set->dirty = l;
}

void link_out_flush(struct link *l)
{
    int rc = write_hello(l);

    if (rc == 1 && may_write(l))
        rc = write_frames(l);
    if (rc < 0) {
        link_out_fail(l);
        return;
    }
    link_queue_shrink(&l->out, LINK_READ_BYTES);
    want_write(l, rc == 0);
}

/* Does nobody else do if this one is not there? */
static bool is_answer(const struct msg *m)
{
    return m->kind == MSG_PUT_DONE || m->kind == MSG_GET_DONE || m->kind == MSG_MERGED ||
           m->kind == MSG_READ_DONE || m->kind == MSG_QUERY_DONE || m->kind == MSG_PAGES ||
           m->kind == MSG_PLACEMENT || m->kind == MSG_COMPARED;
}

static bool is_request(const struct msg *m)
{
    return !is_answer(m) && m->kind != MSG_SCANNED && m->kind != MSG_SHOWN &&
           m->kind != MSG_KILLED && m->kind != MSG_PAUSED && m->kind != MSG_CATALOG &&
           m->kind != MSG_CATALOG_VOTE && (m->kind != MSG_MERGE || m->u.MERGE.request != 0) &&
           (m->kind != MSG_FETCH_PAGES || m->u.FETCH_PAGES.request != 0);
}

static int append(struct link *l, enum link_lane lane, const struct msg *m)
{
    int rc = link_queue_append(&l->out, lane, m, frame_append_msg);

    l->set->stats.backed_up += rc == -ERR_BUSY;
    if (rc != 0)
        return rc;
    l->set->stats.sent++;
    if (m->kind != MSG_PING)
        l->used_us = loop_now_us(l->set->loop);
    link_out_queue(l);
    return 0;
}

static int send_in_own_lane(struct link *l, const struct msg *m)
{
    if (l->state != LINK_UP && l->failed && !l->silent)
        return -ERR_UNAVAILABLE;
    return append(l, link_queue_lane(m), m);
}

/* The interval at which a link that waits for an answer is checked. */
static uint64_t check_us(const struct link *l)
{
    return l->set->conf.peer_timeout_ms * 125ull;
}

static void start_waiting(struct link *l)
{
    l->waiting_us = loop_now_us(l->set->loop);
    if (l->timer.deadline_us > l->waiting_us + check_us(l) + LINK_TICK)
        schedule(l);
}

int link_out_send(struct link *l, const struct msg *m)
{
    struct link_set *s = l->set;

    if (m->kind == MSG_GROUP || m->kind == MSG_PUBSUB)
        return send_in_own_lane(l, m);
    if ((l->failed && !(l->silent && is_answer(m))) || l->protocol < known_since(m) ||
        (l->leaving && m->kind == MSG_PUT))
        return -ERR_UNAVAILABLE;
    /* A PING that the journal holds back would end the connection, which the groups need. */
    bool overtakes = s->held && m->kind == MSG_PING && m->u.PING.heard == 0;
    int rc = append(l, overtakes ? LINK_LANE_GROUP : LINK_LANE_MAIN, m);

    /* Answers get no answer, so silence after them counts only from the first request or PING. */
    if (rc == 0 && l->state == LINK_UP && (l->waiting_us == 0 || (!l->asked && is_request(m)))) {
        l->asked = is_request(m);
        start_waiting(l);
    }
    return rc;
}

/* ---- input: the answer to HELLO, then PONGs ---- */

/* The other worker has taken in everything, and expects the end of the connection. */
static void park(struct link *l)
{
    hang_up(l);
    l->parked = true;
    l->waiting_us = l->doubted_us = 0;
    l->set->stats.closed_idle++;
    if (l->failed)
        be_back(l);
    schedule(l);
    if (link_queue_bytes(&l->out) > 0 || link_member_needs(l->member, l))
        link_out_connect(l);
}

static int take(struct link *l, struct slice payload)
{
    struct msg m;
    int rc = msg_codec_decode(payload, &m);

    if (rc != 0)
        return rc;
    if (l->state == LINK_GREETING)
        return finish_greeting(l, &m);
    if (m.kind != MSG_PONG)
        return -ERR_FORMAT;
    if (m.u.PONG.closing != 0) {
        if (!l->closing)
            return -ERR_FORMAT;
        park(l);
        return 0;
    }
    link_out_heard(l);
    l->mute = m.u.PONG.mute != 0;
    if (m.u.PONG.token != 0)
        measure(l, m.u.PONG.token);
    else
        l->saturated_us = loop_now_us(l->set->loop);
    if (m.u.PONG.leaving != 0 && !l->leaving) {
        l->leaving = true;
        (void)link_out_send(l, &(struct msg){.kind = MSG_PING, .u.PING = {.heard = 1}});
        if (l->worker == l->member->partner)
            link_member_scout(l->member);
    }
    return 0;
}

static void on_input(struct link *l)
{
    for (;;) {
        struct slice payload;
        ssize_t n = frame_reader_recv(&l->in, &l->wire, NULL);
        int rc = 0;

        if (n == 0)
            return;
        if (n < 0) {
            l->awaits_fin &= n != -ERR_CLOSED;
            link_out_fail(l);
            return;
        }
        while (l->state >= LINK_GREETING && (rc = frame_reader_next(&l->in, &payload)) == 1)
            if ((rc = take(l, payload)) != 0)
                break;
        if (l->state < LINK_GREETING) /* that connection has ended */
            return;
        if (rc < 0) {
            if (rc == -ERR_FORMAT)
                l->set->stats.dropped_format++;
            else
                l->set->stats.dropped_handshake++;
            link_out_fail(l);
            return;
        }
    }
}

static void on_ready(void *arg, uint32_t events)
{
    struct link *l = arg;

    if (l->state == LINK_CONNECTING) {
        if (connected(l))
            greet(l);
        return;
    }
    if (events & (EPOLLIN | EPOLLHUP | EPOLLERR))
        on_input(l);
    if (l->state < LINK_GREETING || !(events & EPOLLOUT))
        return;
    uint64_t before = l->set->stats.bytes_out;
    link_out_flush(l);
    /* The socket was full and is not any more: somebody reads there, though it may take a while
     * until a PING behind a large message is read. */
    if (l->state == LINK_UP && l->waiting_us != 0 && l->set->stats.bytes_out > before)
        l->waiting_us = loop_now_us(l->set->loop);
}

/* ---- judgement ---- */

void link_out_heard(struct link *l)
{
    if (!may_write(l)) /* it waits for an answer on this very connection */
        return;
    l->heard_us = loop_now_us(l->set->loop);
    l->waiting_us = l->doubted_us = 0;
    l->member->lost = l->mute = false;
    if (l->silent)
        be_back(l);
}

static void ping(struct link *l, uint64_t now_us)
{
    struct msg m = {.kind = MSG_PING, .u.PING = {.token = now_us}};

    if (!may_write(l) || now_us < l->pinged_us + l->set->conf.peer_timeout_ms * 250ull)
        return; /* one every quarter of the timeout is enough */
    l->pinged_us = now_us;
    l->set->stats.pings += link_out_send(l, &m) == 0;
}

/* The answer to what was sent at sent_us has come. */
static void measure(struct link *l, uint64_t sent_us)
{
    uint64_t now_us = clock_mono_us();

    if (sent_us > now_us) /* not a token of ours */
        return;
    bool again = link_round_trip_add(&l->member->round_trip, now_us - sent_us, now_us);

    if (again && sent_us >= l->pinged_us) { /* no later PING is in flight */
        l->pinged_us = 0;
        ping(l, now_us);
    }
}

/* A link that hears answers sends no heartbeats. It still has to notice when a long round trip has become short. */
static bool is_due_for_measuring(const struct link *l, uint64_t now_us)
{
    const struct round_trip *t = &l->member->round_trip;
    const struct link_set_conf *conf = &l->set->conf;
    uint32_t timeout_ms = l->member->site != 0 ? conf->remote_timeout_ms : conf->peer_timeout_ms;

    return l->worker == l->member->partner && t->longest_us > ROUND_TRIP_NEAR_US &&
           l->pinged_us <= t->measured_us && now_us >= t->measured_us + timeout_ms * 500ull;
}

void link_out_probe(struct link *l)
{
    ping(l, loop_now_us(l->set->loop));
}

void link_out_doubt(struct link *l)
{
    uint64_t now_us = loop_now_us(l->set->loop);
    bool just_heard = l->waiting_us == 0 && now_us < l->heard_us + LINK_DOUBT;

    if ((l->state != LINK_UP && (l->failed || l->parked)) || just_heard || l->doubted_us != 0)
        return;
    l->doubted_us = now_us;
    l->pinged_us = 0; /* the answer to an earlier PING may have come already */
    ping(l, now_us);
}

/* ---- the timer ---- */

/* Rounded down, so that one wake-up pings all links. */
static uint64_t heartbeat_at(const struct link *l)
{
    uint64_t half_us = l->set->conf.peer_timeout_ms * 500ull;

    return (l->heard_us / half_us + 4) * half_us;
}

static uint64_t idle_at(const struct link *l)
{
    uint32_t idle_ms = l->set->conf.idle_ms;

    return idle_ms == 0 || link_member_needs(l->member, l) ? LOOP_NEVER
                                                           : l->used_us + idle_ms * 1000ull;
}

static uint64_t close_at(const struct link *l)
{
    return may_write(l) && !l->failed ? idle_at(l) : LOOP_NEVER;
}

static void begin_closing(struct link *l, uint64_t now_us)
{
    const struct msg last = {.kind = MSG_PING, .u.PING = {.closing = 1}};

    if (link_queue_bytes(&l->out) > 0 || frame_append_msg(&l->hello, &last) != 0) {
        l->used_us = now_us;
        return;
    }
    l->closing = true;
    if (l->waiting_us == 0)
        l->waiting_us = now_us;
    link_out_queue(l);
}

/* A leader that cannot pause answers no PING, but keeps sending. The end of the connection would depose it. */
static bool carries_groups(const struct link *l, uint64_t now_us)
{
    return l->state == LINK_UP && now_us < l->raft_us + LINK_SILENT_MAX;
}

/* A link that is up or opening has waited for an answer since l->waiting_us. */
static void check_silence(struct link *l, uint64_t now_us)
{
    uint64_t timeout_us = l->set->conf.peer_timeout_ms * 1000ull;
    uint64_t since_us = l->checked_us > l->waiting_us ? l->checked_us : l->waiting_us;
    uint64_t allowed_us = link_member_timeout_us(l->member);

    if (now_us > since_us + timeout_us / 2) { /* this worker has stalled: the silence was its own */
        l->waiting_us = now_us;
        l->doubted_us = 0;
    }
    if (l->worker == l->member->partner && l->pinged_us >= l->waiting_us &&
        now_us >= l->pinged_us + timeout_us / 8 + l->member->round_trip.longest_us)
        link_member_scout(l->member);
    if (l->failed && now_us > l->waiting_us + allowed_us + LINK_SILENT_MAX &&
        !carries_groups(l, now_us))
        link_out_fail(l);
    else if (!l->failed && now_us > l->waiting_us + allowed_us)
        fall_silent(l);
    else if (now_us > l->waiting_us + timeout_us / 2)
        ping(l, now_us);
    link_member_judge(l->member);
}

static void check_connection(struct link *l, uint64_t now_us)
{
    uint64_t timeout_us = link_member_timeout_us(l->member);

    switch (l->state) {
    case LINK_WAITING:
        if (now_us >= l->retry_at_us)
            link_out_connect(l);
        break;
    case LINK_CONNECTING:
    case LINK_GREETING:
        if (!is_opening(l) && now_us - l->begun_us > (l->failed ? LINK_HELLO_TIME : timeout_us))
            link_out_fail(l);
        break;
    case LINK_UP:
        if (now_us >= close_at(l))
            begin_closing(l, now_us);
        else if ((l->waiting_us == 0 && now_us >= heartbeat_at(l)) ||
                 is_due_for_measuring(l, now_us))
            ping(l, now_us);
        break;
    }
}

/* A broken link to a lost node says nothing that the member does not say. */
static bool is_unneeded(const struct link *l, uint64_t now_us)
{
    if (l->parked)
        return link_queue_bytes(&l->out) == 0;
    return l->state == LINK_WAITING && l->broken && l->failed && l->member->lost &&
           now_us >= idle_at(l);
}

static void on_timer(void *arg)
{
    struct link *l = arg;
    uint64_t now_us = clock_mono_us();

    if (is_unneeded(l, now_us)) {
        if (l->failed) /* gossipd would keep the failure report for ever */
            link_set_verdict(l->set, &l->member->id, l->worker, true);
        link_out_free(l);
        return;
    }
    if (l->waiting_us != 0)
        check_silence(l, now_us);
    check_connection(l, now_us);
    l->checked_us = now_us;
    schedule(l);
}

/* The timer may run early, so a message that only postpones a deadline need not move it. */
static void schedule(struct link *l)
{
    uint64_t now_us = loop_now_us(l->set->loop), due_us = now_us + check_us(l);

    if (l->waiting_us != 0 && l->waiting_us < now_us)
        due_us -= (now_us - l->waiting_us) % check_us(l);
    if (l->parked)
        due_us = now_us;
    else if (l->state == LINK_WAITING)
        due_us = l->waiting_us != 0 ? min_u64(due_us, l->retry_at_us) : l->retry_at_us;
    else if (l->state == LINK_UP)
        due_us = min_u64(l->waiting_us != 0 ? due_us : heartbeat_at(l), close_at(l));
    if (due_us <= now_us)
        due_us = now_us + 1;
    loop_arm(l->set->loop, &l->timer, (due_us + LINK_TICK - 1) / LINK_TICK * LINK_TICK, on_timer,
             l);
}
