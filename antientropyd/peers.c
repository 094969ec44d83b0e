/* Connections to other antientropyds. See peers.h. The handshake is that of workers' links: the caller
 * says HELLO with a nonce, the called answers with HELLO, a nonce of its own and a proof, the caller
 * says HELLO again with its proof. A proof is an HMAC under the cluster secret over the role, both
 * nonces and what the HELLO claims. Without a secret (loopback only) proofs are empty. */
#include "antientropyd/peers.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/copy_throttle.h"
#include "base/err.h"
#include "base/log.h"
#include "base/mac.h"
#include "base/rand.h"
#include "base/token_bucket.h"
#include "base/varint.h"
#include "core/available/antientropy/exchange.h"
#include "core/ring/datacenter.h"
#include "ipc/accept.h"
#include "ipc/frame.h"
#include "ipc/msg_codec.h"
#include "ipc/sockaddr.h"
#include "ipc/wire.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    NONCE = 16,
    STRANGERS = 32,        /* connections that have not proved anything */
    STRANGER_FRAME = 4096, /* and their largest message */
    OUT_MAX = 80 << 20,    /* bytes that wait to be sent to one peer */
    BURST_MS = 20,         /* of the budget that may be spent at once */
    HELLO_US = 5000000,    /* time to prove oneself */
    STALLED_MS = 10000,    /* until a connection that delivers nothing is closed */
    NEAR_US = 5000,        /* the longest round trip to a peer that is not far */
    READS = 4,             /* per connection and turn */
    PACE_US = 5000         /* between looks at an overdrawn budget */
};

enum peer_state { PEER_CONNECTING, PEER_GREETING, PEER_UP, PEER_DEAD };

struct peer {
    struct peers *set;
    struct peer *next;
    struct wire wire;
    char address[LIMIT_ADDR]; /* for the log */
    struct loop_watch watch;
    struct frame_reader in;
    struct buf hello, out; /* what is not sent: of the handshake, and after it */
    struct node_id id;     /* of whom we call, or who says that it calls */
    uint64_t datacenter;   /* its ID; 0: the local one */
    enum peer_state state;
    bool ours, greeted, known; /* we called; they said HELLO; they proved it */
    uint64_t begun_us, bytes;
    bool near;
    uint32_t timed_exchange; /* of the last request; 0: the HELLO */
    uint64_t timed_us;       /* when that was queued */
    uint64_t message_bytes;  /* of the last message, either way */
    uint64_t incarnation;    /* that they claim */
    uint8_t protocol;        /* that both speak; 0: not known yet */
    uint8_t nonce[NONCE], their_nonce[NONCE];
};

struct budget {
    uint64_t rate; /* bytes a second */
    struct token_bucket bucket;
};

static void spend(struct budget *b, uint64_t bytes)
{
    token_bucket_take(&b->bucket, bytes, b->rate, BURST_MS * UINT64_C(1000), clock_mono_us());
}

struct datacenter_bytes {
    uint64_t datacenter, out, in;
};

struct peers {
    struct peers_conf conf;
    struct peers_events events;
    struct loop *loop;
    struct loop_watch listener;
    struct loop_task reap_task;
    struct loop_timer pace;
    const struct ring_view *view;
    struct peer *first;
    uint32_t strangers;
    struct peers_stats stats;
    struct log_limit refusal_log, format_log;
    struct budget local, remote;
    struct copy_throttle throttle; /* what is received holds back the next requests too */
    struct datacenter_bytes traffic[LIMIT_DATACENTERS]; /* by site */
};

static void on_peer(void *arg, uint32_t events);

/* ---- data centres ---- */

static uint64_t datacenter_of(const struct ring_view *v, const struct member *m)
{
    return m->site == 0 ? 0 : v->datacenters[m->site].id;
}

static struct datacenter_bytes traffic_of(const struct peers *s, uint64_t datacenter)
{
    for (int site = 1; site < LIMIT_DATACENTERS; site++)
        if (s->traffic[site].datacenter == datacenter)
            return s->traffic[site];
    return (struct datacenter_bytes){.datacenter = datacenter};
}

static void count_bytes(struct peer *p, uint64_t out, uint64_t in)
{
    struct peers *s = p->set;

    p->bytes += out + in;
    s->stats.bytes_out += out;
    s->stats.bytes_in += in;
    copy_throttle_charge(&s->throttle, out + in, clock_mono_us());
    for (int site = 1; p->datacenter != 0 && site < LIMIT_DATACENTERS; site++)
        if (s->traffic[site].datacenter == p->datacenter) {
            s->traffic[site].out += out;
            s->traffic[site].in += in;
        }
}

void peers_datacenter_bytes(const struct peers *s, uint64_t datacenter, uint64_t *out, uint64_t *in)
{
    struct datacenter_bytes bytes = traffic_of(s, datacenter);

    *out = bytes.out;
    *in = bytes.in;
}

/* ---- the end of a connection ---- */

static void reap(void *arg)
{
    struct peers *s = arg;
    struct peer **at = &s->first;

    while (*at != NULL) {
        struct peer *p = *at;

        if (p->state != PEER_DEAD) {
            at = &p->next;
            continue;
        }
        *at = p->next;
        if (p->known || p->ours)
            s->events.on_lost(s->events.arg, p);
        free(p);
        at = &s->first; /* whoever was told may have changed the list */
    }
}

void peer_drop(struct peer *p)
{
    struct peers *s = p->set;

    if (p->state == PEER_DEAD)
        return;
    p->state = PEER_DEAD;
    loop_remove(s->loop, &p->watch);
    wire_close(&p->wire);
    frame_reader_free(&p->in);
    buf_free(&p->hello);
    buf_free(&p->out);
    if (!p->ours && !p->known)
        s->strangers--;
    s->stats.older -= p->known && p->protocol < s->conf.protocol.newest;
    loop_defer(s->loop, &s->reap_task, reap, s);
}

/* ---- distance ---- */

static void start_timing(struct peer *p, const struct repair *request)
{
    p->timed_exchange = exchange_of(request);
    p->timed_us = clock_mono_us();
}

/* Load delays many answers, but only distance delays all. A CLOSE may cross the request. */
static void stop_timing(struct peer *p, const struct repair *answer)
{
    if (!p->near && answer->kind != REPAIR_CLOSE && exchange_of(answer) == p->timed_exchange)
        p->near = clock_mono_us() - p->timed_us <= NEAR_US;
}

bool peer_is_far(const struct peer *p)
{
    return peer_is_remote(p) || !p->near;
}

/* ---- the handshake ---- */

static void log_refusal(const struct peer *p, const char *step, const char *why)
{
    log_limited(&p->set->refusal_log, LOG_WARN, "%s of a repair connection %s %s failed: %s", step,
                p->ours ? "to" : "from", p->address, why);
}

static int refuse(const struct peer *p, int rc, const char *why)
{
    log_refusal(p, "authentication", why);
    return rc;
}

static void make_proof(const char *secret, const struct repair_HELLO *h, char role,
                       const uint8_t *caller, const uint8_t *called, uint8_t out[MAC_BYTES])
{
    uint8_t text[1 + 2 * NONCE + NODE_ID_BYTES + 4 + 8 + LIMIT_NAME], *p = text;

    *p++ = (uint8_t)role;
    memcpy(p, caller, NONCE);
    memcpy(p + NONCE, called, NONCE);
    p += 2 * NONCE;
    memcpy(p, h->node.data, NODE_ID_BYTES);
    p = store_le32(p + NODE_ID_BYTES, h->protocol);
    p = store_le64(p, h->incarnation);
    memcpy(p, h->cluster.data, h->cluster.len); /* shorter than LIMIT_NAME: checked */
    p += h->cluster.len;
    mac_compute(slice_str(secret), slice_of(text, (size_t)(p - text)), out);
}

static int say_hello(struct peer *p, bool with_proof)
{
    const struct peers *s = p->set;
    uint8_t proof[MAC_BYTES];
    struct repair m = {.kind = REPAIR_HELLO,
                       .u.HELLO = {.protocol = protocol_pack(s->conf.protocol),
                                   .cluster = slice_str(s->conf.cluster),
                                   .node = slice_of(s->conf.self.b, NODE_ID_BYTES),
                                   .incarnation = s->conf.incarnation,
                                   .nonce = slice_of(p->nonce, NONCE)}};

    if (with_proof && s->conf.secret[0] != 0) {
        make_proof(s->conf.secret, &m.u.HELLO, p->ours ? 'c' : 'd',
                   p->ours ? p->nonce : p->their_nonce, p->ours ? p->their_nonce : p->nonce, proof);
        m.u.HELLO.proof = slice_of(proof, sizeof proof);
    }
    if (!p->known)
        start_timing(p, &m);
    return frame_append_repair(&p->hello, &m);
}

static int check_hello(const struct peer *p, const struct repair_HELLO *h)
{
    const struct peers *s = p->set;

    if (h->node.len != NODE_ID_BYTES || h->nonce.len != NONCE || h->cluster.len >= LIMIT_NAME)
        return refuse(p, -ERR_FORMAT, WIRE_WHY_MALFORMED);
    if (protocol_common(s->conf.protocol, protocol_unpack(h->protocol)) == 0)
        return refuse(p, -ERR_VERSION, WIRE_WHY_VERSION);
    return slice_equal(h->cluster, slice_str(s->conf.cluster))
               ? 0
               : refuse(p, -ERR_DENIED, WIRE_WHY_CLUSTER);
}

static bool proves(const struct peer *p, const struct repair_HELLO *h, const char *secret)
{
    uint8_t proof[MAC_BYTES];

    if (secret == NULL || secret[0] == 0 || h->proof.len != MAC_BYTES)
        return false;
    make_proof(secret, h, p->ours ? 'd' : 'c', p->ours ? p->nonce : p->their_nonce,
               p->ours ? p->their_nonce : p->nonce, proof);
    return mac_equal(proof, h->proof.data, MAC_BYTES);
}

static int verify(const struct peer *p, const struct repair_HELLO *h)
{
    const struct peers *s = p->set;

    if (s->conf.secret[0] == 0)
        return 0;
    if (!proves(p, h, s->conf.secret) && !proves(p, h, s->conf.alternate))
        return refuse(p, -ERR_DENIED, WIRE_WHY_SECRET);
    return 0;
}

/* One that has left its ring still has things to give. The view lacks the nodes of a data centre that was removed: they
 * may hold values whose tombstones are purged. */
static bool is_member(const struct peers *s, const struct node_id *id)
{
    uint16_t i = s->view == NULL ? RING_NO_OWNER : ring_find_anywhere(s->view, id);

    return i != RING_NO_OWNER && i != s->view->self;
}

/* The called hears the caller's first HELLO. */
static int greet(struct peer *p, const struct repair_HELLO *h)
{
    memcpy(p->id.b, h->node.data, NODE_ID_BYTES);
    if (!is_member(p->set, &p->id))
        return -ERR_DENIED;
    const struct ring_view *v = p->set->view;

    p->datacenter = datacenter_of(v, &v->members[ring_find_anywhere(v, &p->id)]);
    p->incarnation = h->incarnation;
    memcpy(p->their_nonce, h->nonce.data, NONCE);
    p->greeted = true;
    return say_hello(p, true);
}

static void be_known(struct peer *p, const struct repair_HELLO *h)
{
    p->known = true;
    p->protocol = protocol_common(p->set->conf.protocol, protocol_unpack(h->protocol));
    p->set->stats.older += p->protocol < p->set->conf.protocol.newest;
    p->state = PEER_UP;
    p->in.max = LIMIT_FRAME;
}

/* And the second one. */
static int admit(struct peer *p, const struct repair_HELLO *h)
{
    int rc = verify(p, h);

    if (memcmp(h->node.data, p->id.b, NODE_ID_BYTES) != 0 || h->incarnation != p->incarnation ||
        memcmp(h->nonce.data, p->their_nonce, NONCE) != 0)
        rc = -ERR_DENIED;
    if (rc != 0)
        return rc;
    p->set->strangers--;
    be_known(p, h);
    return 0;
}

/* The caller hears the called's HELLO. */
static int hear(struct peer *p, const struct repair_HELLO *h)
{
    int rc;

    if (memcmp(h->node.data, p->id.b, NODE_ID_BYTES) != 0)
        return -ERR_DENIED;
    memcpy(p->their_nonce, h->nonce.data, NONCE);
    rc = verify(p, h);
    if (rc != 0)
        return rc;
    be_known(p, h);
    return say_hello(p, true);
}

/* ---- messages ---- */

static int take(struct peer *p, struct slice payload)
{
    struct peers *s = p->set;
    struct repair m;
    int rc = msg_codec_decode_repair(payload, &m);

    if (rc != 0)
        return rc;
    stop_timing(p, &m);
    if (p->known) {
        if (m.kind >= REPAIR_LOOK || m.kind == REPAIR_HELLO)
            return -ERR_FORMAT;
        if (!peer_is_remote(p))
            spend(&s->local, payload.len);
        p->message_bytes = payload.len;
        return s->events.on_message(s->events.arg, p, &m);
    }
    if (m.kind != REPAIR_HELLO)
        return -ERR_FORMAT;
    rc = check_hello(p, &m.u.HELLO);
    if (rc != 0)
        return rc;
    return p->ours ? hear(p, &m.u.HELLO) : p->greeted ? admit(p, &m.u.HELLO) : greet(p, &m.u.HELLO);
}

/* ---- the budget ---- */

static void on_pace(void *arg);

static struct budget *budget_of(const struct peer *p)
{
    return peer_is_remote(p) ? &p->set->remote : &p->set->local;
}

static bool may_send(struct peers *s, struct budget *b)
{
    if (max_u64(token_bucket_due_us(&b->bucket), s->throttle.due_us) <= clock_mono_us())
        return true;
    if (!s->pace.armed)
        loop_arm(s->loop, &s->pace, loop_now_us(s->loop) + PACE_US, on_pace, s);
    return false;
}

void peers_budget(struct peers *s, uint64_t bytes)
{
    token_bucket_change_rate(&s->local.bucket, s->local.rate, bytes, clock_mono_us());
    s->local.rate = bytes;
}

void peers_remote_budget(struct peers *s, uint64_t bytes)
{
    token_bucket_change_rate(&s->remote.bucket, s->remote.rate, bytes, clock_mono_us());
    s->remote.rate = bytes;
}

/* ---- sending ---- */

static bool send_all(struct peer *p, struct buf *b)
{
    uint64_t sent = 0;
    bool whole = wire_flush(&p->wire, b, &sent) >= 0;

    count_bytes(p, sent, 0);
    spend(budget_of(p), sent);
    return whole;
}

/* Send what may be sent; all, if the budget has `granted` it. false: the connection is gone. */
static bool flush(struct peer *p, bool granted)
{
    bool blocked, waits = false;

    if (!send_all(p, &p->hello))
        return false;
    blocked = buf_len(&p->hello) > 0;
    if (!blocked && p->state == PEER_UP && buf_len(&p->out) > 0) {
        waits = !granted && !may_send(p->set, budget_of(p));
        if (!waits && !send_all(p, &p->out))
            return false;
        blocked = !waits && buf_len(&p->out) > 0;
    }
    buf_shrink(&p->out, 1u << 20);
    loop_modify(p->set->loop, &p->watch, (uint32_t)EPOLLIN | (blocked ? (uint32_t)EPOLLOUT : 0));
    return true;
}

static void on_pace(void *arg)
{
    struct peers *s = arg;
    /* Remote peers send together. Under a low limit the first would leave the others nothing until they time out. */
    bool granted = may_send(s, &s->remote);

    for (struct peer *p = s->first; p != NULL; p = p->next)
        if (p->state == PEER_UP && buf_len(&p->out) > 0 && !flush(p, granted && peer_is_remote(p)))
            peer_drop(p);
}

int peer_send(struct peer *p, const struct repair *m)
{
    int rc;

    if (p->state == PEER_DEAD)
        return -ERR_CLOSED;
    size_t before = buf_len(&p->out);

    if (p->known && m->kind != REPAIR_CLOSE)
        start_timing(p, m);
    rc = frame_append_repair(&p->out, m);
    p->message_bytes = buf_len(&p->out) - before;
    if (rc == 0 && p->state == PEER_UP)
        loop_modify(p->set->loop, &p->watch, EPOLLIN | EPOLLOUT);
    return rc;
}

/* ---- receiving ---- */

/* The connection stands, and its TLS handshake is done. false: not yet, or it is gone. */
static bool connected(struct peer *p)
{
    struct peers *s = p->set;
    uint32_t wanted = EPOLLIN;
    char why[TLS_WHY] = "";
    int error = 0, rc = 0;
    socklen_t len = sizeof error;

    if (p->state == PEER_CONNECTING) {
        if (getsockopt(p->wire.fd, SOL_SOCKET, SO_ERROR, &error, &len) != 0 || error != 0)
            rc = -ERR_CLOSED;
        else if (s->conf.tls != NULL)
            rc = wire_secure(&p->wire, s->conf.tls, false);
        if (rc == 0) {
            p->state = PEER_GREETING;
            rand_bytes(p->nonce, sizeof p->nonce);
            rc = say_hello(p, false);
        }
    }
    if (rc == 0 && !wire_ready(&p->wire))
        rc = wire_handshake(&p->wire, &wanted, why);
    if (rc == -ERR_AGAIN) {
        loop_modify(s->loop, &p->watch, wanted);
        return false;
    }
    if (rc != 0) {
        if (rc == -ERR_DENIED)
            log_refusal(p, "TLS handshake", why);
        s->stats.denied += rc == -ERR_DENIED;
        peer_drop(p);
    }
    return rc == 0;
}

static int receive(struct peer *p)
{
    struct slice payload;
    bool more;
    int rc = 0;

    for (int i = 0; i < READS; i++) {
        ssize_t n = frame_reader_recv(&p->in, &p->wire, &more);

        if (n <= 0)
            return n == 0 ? 0 : -ERR_CLOSED;
        count_bytes(p, 0, (uint64_t)n);
        while (p->state != PEER_DEAD && (rc = frame_reader_next(&p->in, &payload)) == 1)
            if ((rc = take(p, payload)) != 0)
                return rc;
        if (p->state == PEER_DEAD || rc < 0)
            return rc;
        if (!more)
            return 0;
    }
    return 0;
}

static void on_peer(void *arg, uint32_t events)
{
    struct peer *p = arg;
    int rc = 0;

    if ((p->state == PEER_CONNECTING || !wire_ready(&p->wire)) && !connected(p))
        return;
    if (events & (EPOLLIN | EPOLLHUP | EPOLLERR))
        rc = receive(p);
    /* Whoever broke a rule of an exchange has been dropped already, and counts all the same. */
    if (rc == -ERR_FORMAT || rc == -ERR_VERSION)
        p->set->stats.dropped++;
    if (rc == -ERR_DENIED)
        p->set->stats.denied++;
    if (p->state == PEER_DEAD)
        return;
    if (rc == -ERR_FORMAT)
        log_limited(&p->set->format_log, LOG_WARN,
                    "closing the repair connection with %s: it sent an invalid message",
                    p->address);
    if (rc != 0 || !flush(p, false)) {
        peer_drop(p);
        return;
    }
    frame_reader_shrink(&p->in, EXCHANGE_KEEP);
}

static struct peer *make_peer(struct peers *s, int fd, bool ours)
{
    struct peer *p = calloc(1, sizeof *p);

    if (p == NULL) {
        close(fd);
        return NULL;
    }
    p->set = s;
    p->ours = ours;
    p->begun_us = clock_mono_us();
    p->state = ours ? PEER_CONNECTING : PEER_GREETING;
    wire_init(&p->wire, fd);
    sockaddr_tune_peer(fd, STALLED_MS);
    frame_reader_init(&p->in, STRANGER_FRAME);
    buf_init(&p->out, OUT_MAX);
    if ((!ours && s->conf.tls != NULL && wire_secure(&p->wire, s->conf.tls, true) != 0) ||
        loop_add(s->loop, &p->watch, fd, ours ? EPOLLIN | EPOLLOUT : EPOLLIN, on_peer, p) != 0) {
        wire_close(&p->wire);
        free(p);
        return NULL;
    }
    p->next = s->first;
    s->first = p;
    return p;
}

static void on_accept(void *arg, uint32_t events)
{
    struct peers *s = arg;
    struct sockaddr_storage from;
    uint16_t port;
    int fd = accept_next(s->loop, &s->listener, &from);

    (void)events;
    if (fd < 0)
        return;
    if (s->strangers >= STRANGERS) {
        close(fd);
        return;
    }
    struct peer *p = make_peer(s, fd, false);

    if (p == NULL)
        return;
    sockaddr_read(&from, p->address, &port);
    rand_bytes(p->nonce, sizeof p->nonce);
    s->strangers++;
}

/* ---- the set ---- */

struct peers *peers_new(const struct peers_conf *conf, const struct peers_events *events,
                        struct loop *loop)
{
    struct peers *s = calloc(1, sizeof *s);

    if (s == NULL)
        return NULL;
    s->conf = *conf;
    s->events = *events;
    s->loop = loop;
    s->local = s->remote = (struct budget){.rate = 1 << 20};
    if (conf->listen_fd >= 0 &&
        loop_add(loop, &s->listener, conf->listen_fd, EPOLLIN, on_accept, s) != 0) {
        free(s);
        return NULL;
    }
    return s;
}

/* An upgrade can end without a restart. All peers then speak its version, whatever their handshakes said. */
static void raise_protocol(struct peers *s, uint8_t in_force)
{
    if (s->conf.protocol.newest < in_force)
        s->conf.protocol.newest = in_force;
    s->stats.older = 0;
    for (struct peer *p = s->first; p != NULL; p = p->next) {
        if (p->known && p->protocol < in_force)
            p->protocol = in_force;
        s->stats.older +=
            p->known && p->state != PEER_DEAD && p->protocol < s->conf.protocol.newest;
    }
}

void peers_set_view(struct peers *s, const struct ring_view *view)
{
    struct datacenter_bytes traffic[LIMIT_DATACENTERS] = {{0}};

    for (uint8_t site = 1; site < datacenter_count(view); site++)
        traffic[site] = traffic_of(s, view->datacenters[site].id);
    memcpy(s->traffic, traffic, sizeof traffic);
    s->view = view;
    raise_protocol(s, ring_protocol(view));
}

void peers_set_tls(struct peers *s, struct tls_context *tls)
{
    s->conf.tls = tls;
}

struct peer *peers_call(struct peers *s, const struct member *m)
{
    for (struct peer *p = s->first; p != NULL; p = p->next)
        if (p->ours && p->state != PEER_DEAD && node_id_equal(&p->id, &m->id))
            return p;
    int fd = sockaddr_connect(m->address, m->repair_port);

    if (fd < 0)
        return NULL;
    struct peer *p = make_peer(s, fd, true);

    if (p != NULL) {
        p->id = m->id;
        p->datacenter = datacenter_of(s->view, m);
        snprintf(p->address, sizeof p->address, "%s", m->address);
    }
    return p;
}

const struct node_id *peer_id(const struct peer *p)
{
    return &p->id;
}

bool peer_is_ours(const struct peer *p)
{
    return p->ours;
}

bool peer_is_remote(const struct peer *p)
{
    return p->datacenter != 0;
}

uint64_t peer_bytes(const struct peer *p)
{
    return p->bytes;
}

uint64_t peer_message_bytes(const struct peer *p)
{
    return p->message_bytes;
}

void peers_stats(const struct peers *s, struct peers_stats *out)
{
    *out = s->stats;
}

void peers_tick(struct peers *s)
{
    uint64_t now = clock_mono_us();

    for (struct peer *p = s->first; p != NULL; p = p->next) {
        if (p->state != PEER_DEAD && p->state != PEER_UP && now - p->begun_us > HELLO_US) {
            s->stats.denied += !p->ours;
            peer_drop(p);
        } else if (p->state == PEER_UP && !is_member(s, &p->id)) {
            peer_drop(p);
        }
    }
}
