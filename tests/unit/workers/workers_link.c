/* Links between workers: real sockets on 127.0.0.1. */
#include "base/err.h"
#include "base/rand.h"
#include "ipc/frame.h"
#include "ipc/msg_codec.h"
#include "tests/unit/kit/link_kit.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>

static void listen_on(struct node *n, uint16_t port)
{
    struct sockaddr_in a = {.sin_family = AF_INET, .sin_port = htons(port)};
    socklen_t len = sizeof a;
    int one = 1;

    a.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    n->listen_fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    assert_true(n->listen_fd >= 0);
    setsockopt(n->listen_fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
    assert_int_equal(bind(n->listen_fd, (struct sockaddr *)&a, sizeof a), 0);
    assert_int_equal(listen(n->listen_fd, 64), 0);
    assert_int_equal(getsockname(n->listen_fd, (struct sockaddr *)&a, &len), 0);
    n->port = ntohs(a.sin_port);
}

static void start(struct world *w, unsigned i)
{
    struct node *n = &w->node[i];
    struct link_set_events events = {.arg = n,
                                     .on_message = on_message,
                                     .on_group = on_group,
                                     .on_down = on_down,
                                     .on_silent = on_down,
                                     .may_leave = may_leave};

    n->loop = loop_new();
    n->conf.self.b[0] = (uint8_t)(i + 1);
    n->conf.workers = 1;
    n->conf.incarnation++;
    n->conf.peer_timeout_ms = n->patient ? 3600000 : 200;
    n->conf.listen_fd = n->listen_fd;
    assert_int_equal(link_set_open(&n->set, &n->conf, &events, n->loop), 0);
    n->next_token = 0;
}

static void show_view(struct world *w)
{
    struct ring_view *v = w->view;

    v->epoch = 1;
    v->q_bits = 3;
    v->n = 1;
    v->member_count = (uint16_t)w->count;
    for (unsigned i = 0; i < w->count; i++) {
        struct member *m = &v->members[i];

        m->id.b[0] = (uint8_t)(i + 1);
        snprintf(m->name, sizeof m->name, "n%u", i);
        snprintf(m->address, sizeof m->address, "127.0.0.1");
        m->peer_port = w->node[i].port;
        m->workers = 1;
    }
    for (unsigned i = 0; i < w->count; i++)
        if (w->node[i].set != NULL) {
            v->self = (uint16_t)i;
            link_set_set_view(w->node[i].set, v);
        }
}

static struct world *make_world(unsigned count, const char *secret)
{
    struct world *w = calloc(1, sizeof *w);

    w->count = count;
    w->view = calloc(1, sizeof *w->view);
    for (unsigned i = 0; i < count; i++) {
        snprintf(w->node[i].conf.cluster, sizeof w->node[i].conf.cluster, "test");
        snprintf(w->node[i].conf.secret, sizeof w->node[i].conf.secret, "%s", secret);
        listen_on(&w->node[i], 0);
        start(w, i);
    }
    return w;
}

static void free_world(struct world *w)
{
    for (unsigned i = 0; i < w->count; i++) {
        stop(&w->node[i]);
        close(w->node[i].listen_fd);
        buf_free(&w->node[i].last_object);
    }
    free(w->view);
    free(w);
}

static struct link_set_stats stats_of(const struct node *n)
{
    struct link_set_stats s;

    link_set_stats(n->set, &s);
    return s;
}

static void connect_all(struct world *w)
{
    show_view(w);
    for (unsigned i = 0; i < w->count; i++)
        UNTIL(w, stats_of(&w->node[i]).links_up == w->count - 1 &&
                     stats_of(&w->node[i]).accepts >= w->count - 1);
}

static int say(struct node *n, uint16_t to, uint64_t number)
{
    struct msg m = {.kind = MSG_MERGED, .u.MERGED = {.request = number}};

    return link_set_send(n->set, to, 0, &m);
}

static void test_both_ways(void **state)
{
    struct world *w = make_world(2, "secret");
    struct node *a = &w->node[0], *b = &w->node[1];

    (void)state;
    connect_all(w);
    for (uint64_t i = 0; i < 20000; i++) {
        assert_int_equal(say(a, 1, i), 0);
        assert_int_equal(say(b, 0, i), 0);
        if (i % 1000 == 999)
            turn(w);
    }
    UNTIL(w, a->messages == 20000 && b->messages == 20000);
    assert_int_equal(a->last_member, 1);
    assert_int_equal(b->last_member, 0);
    assert_int_equal(a->downs + b->downs, 0);
    /* A turn's messages go in one write, as long as the socket takes it. */
    assert_true(stats_of(a).writes < 1000);
    free_world(w);
}

static int give_write(struct node *n, uint16_t to)
{
    struct msg m = {.kind = MSG_PUT, .u.PUT = {.request = 1}};

    return link_set_send(n->set, to, 0, &m);
}

static void test_leaving(void **state)
{
    struct world *w = make_world(2, "secret");
    struct node *a = &w->node[0], *b = &w->node[1];

    (void)state;
    connect_all(w);
    assert_int_equal(give_write(a, 1), 0);
    link_set_leave(b->set);
    assert_false(link_set_left(b->set));
    assert_false(link_set_ended(a->set, 1));
    UNTIL(w, link_set_left(b->set));
    assert_true(link_set_ended(a->set, 1)); /* for whoever looks for somebody to serve a client */
    uint64_t before = b->messages;          /* all that there will be of them */
    assert_int_equal(give_write(a, 1), -ERR_UNAVAILABLE);

    /* Answers and copies still go both ways, and what had been sent has come. */
    assert_true(before >= 1 && link_set_reachable(a->set, 1, 0));
    assert_int_equal(say(a, 1, 0), 0);
    assert_int_equal(say(b, 0, 0), 0);
    UNTIL(w, b->messages == before + 1 && a->messages == 1);
    assert_int_equal(give_write(b, 0), 0);
    UNTIL(w, a->messages == 2);
    /* Its successor takes writes again. */
    stop(b);
    UNTIL(w, a->downs > 0);
    assert_true(link_set_ended(a->set, 1));
    start(w, 1);
    show_view(w);
    UNTIL(w, stats_of(a).links_up == 1 && stats_of(b).links_up == 1);
    UNTIL(w, give_write(a, 1) == 0);
    assert_false(link_set_ended(a->set, 1));
    free_world(w);
}

/* One that connects while the other is about to end hears of it too. */
static void test_late_to_a_leave(void **state)
{
    struct world *w = make_world(2, "secret");
    struct node *a = &w->node[0], *b = &w->node[1];

    (void)state;
    stop(a);
    show_view(w);
    link_set_leave(b->set);
    assert_true(link_set_left(b->set));
    start(w, 0);
    show_view(w);
    UNTIL(w, stats_of(a).links_up == 1 && stats_of(b).accepts == 1);
    UNTIL(w, give_write(a, 1) == -ERR_UNAVAILABLE && link_set_left(b->set));
    free_world(w);
}

/* What was said before an end counts, whichever of the two connections tells of that end first. */
static void test_last_words(void **state)
{
    struct world *w = make_world(2, "secret");
    struct node *a = &w->node[0], *b = &w->node[1];

    (void)state;
    connect_all(w);
    for (int round = 0; round < 4; round++) {
        uint64_t before = a->messages;

        assert_int_equal(say(a, 1, b->next_token), 0);
        link_set_doubt(a->set, 1,
                       0); /* a PING: a's own connection has something to tell before b speaks */
        loop_turn(a->loop, 0);
        for (int i = 0; i < 5; i++)
            loop_turn(b->loop, 1000);
        a->next_token = 0;
        for (uint64_t i = 0; i < 100; i++)
            assert_int_equal(say(b, 0, i), 0);
        assert_false(link_set_flushed(b->set));
        loop_turn(b->loop, 0);
        assert_true(link_set_flushed(b->set));
        stop(b);
        a->downs = 0;
        if (round % 2 == 1) /* or a notices when it wants to say something */
            assert_int_equal(say(a, 1, 0), 0);
        UNTIL(w, a->downs > 0);
        assert_int_equal(a->heard, before + 100);
        start(w, 1);
        show_view(w);
        UNTIL(w, link_set_reachable(a->set, 1, 0) && stats_of(b).links_up == 1);
    }
    free_world(w);
}

static void test_held(void **state)
{
    struct world *w = make_world(2, "");
    struct node *a = &w->node[0], *b = &w->node[1];

    (void)state;
    for (unsigned i = 0; i < w->count; i++)
        w->node[i].held = i == 0; /* from before the handshake on */
    show_view(w);
    assert_int_equal(say(a, 1, 0), 0);
    UNTIL(w, stats_of(a).links_up == 1 && stats_of(b).links_up == 1);
    assert_int_equal(say(a, 1, 1), 0);
    show_view(w); /* a new view flushes what is queued: not this */
    run_for(w, 100000);
    assert_int_equal(b->messages, 0);
    a->held = false;
    UNTIL(w, b->messages == 2);
    assert_int_equal(a->downs, 0);
    free_world(w);
}

static void test_large(void **state)
{
    struct world *w = make_world(2, "");
    size_t len = 20u << 20;
    uint8_t *value = malloc(len);
    struct msg m = {.kind = MSG_READ_DONE};
    int err = 0;

    (void)state;
    memset(value, 'v', len);
    value[len - 1] = 'w';
    connect_all(w);
    m.u.READ_DONE.object = slice_of(value, len);
    /* Requests are refused first. Answers may use more, because a lost one costs a timeout. */
    const struct msg request = {.kind = MSG_MERGE, .u.MERGE.object = slice_of(value, len)};
    for (int i = 0; i < 10 && err == 0; i++)
        err = link_set_send(w->node[0].set, 1, 0, &request);
    assert_int_equal(err, -ERR_BUSY);
    assert_int_equal(link_set_send(w->node[0].set, 1, 0, &m), 0);
    assert_int_equal(link_set_send(w->node[0].set, 1, 0, &(struct msg){.kind = MSG_READ}),
                     -ERR_BUSY);
    UNTIL(w, w->node[1].messages == 4);
    assert_int_equal(buf_len(&w->node[1].last_object), len);
    assert_memory_equal(buf_head(&w->node[1].last_object), value, len);
    assert_int_equal(w->node[0].downs, 0);
    free(value);
    free_world(w);
}

static void test_strangers(void **state)
{
    (void)state;
    for (int what = 0; what < 2; what++) {
        struct world *w = make_world(2, "secret");
        struct node *a = &w->node[0], *b = &w->node[1];

        stop(b);
        if (what == 0)
            snprintf(b->conf.secret, sizeof b->conf.secret, "guess");
        else
            snprintf(b->conf.cluster, sizeof b->conf.cluster, "other");
        start(w, 1);
        show_view(w);
        assert_int_equal(say(b, 0, 0), 0);
        UNTIL(w, stats_of(a).dropped_handshake + stats_of(b).dropped_handshake > 0);
        run_for(w, 300000);
        assert_int_equal(stats_of(a).links_up, 0);
        assert_int_equal(stats_of(b).links_up, 0);
        assert_int_equal(a->messages, 0);
        free_world(w);
    }
}

static void test_death(void **state)
{
    struct world *w = make_world(2, "secret");
    struct node *a = &w->node[0], *b = &w->node[1];

    (void)state;
    connect_all(w);
    for (int round = 0; round < 3; round++) {
        uint64_t downs = a->downs;

        assert_int_equal(say(a, 1, 0), 0);
        stop(b);
        UNTIL(w, a->downs > downs && !link_set_reachable(a->set, 1, 0));
        assert_int_equal(say(a, 1, 0), -ERR_UNAVAILABLE);
        /* The port stays open, as the supervisor keeps it; somebody new answers there. */
        start(w, 1);
        show_view(w);
        UNTIL(w, link_set_reachable(a->set, 1, 0) && stats_of(b).links_up == 1);
        assert_int_equal(say(a, 1, 0), 0);
        UNTIL(w, b->next_token == 1);
    }
    free_world(w);
}

static void test_refused(void **state)
{
    struct world *w = make_world(2, "");
    struct node *a = &w->node[0], *b = &w->node[1];
    uint16_t port = b->port;

    (void)state;
    connect_all(w);
    stop(b);
    close(b->listen_fd);
    UNTIL(w, !link_set_reachable(a->set, 1, 0));
    run_for(w, 100000);
    listen_on(b, port);
    start(w, 1);
    show_view(w);
    UNTIL(w, link_set_reachable(a->set, 1, 0));
    free_world(w);
}

static void test_answered_at_once(void **state)
{
    struct world *w = make_world(2, "secret");
    struct node *a = &w->node[0], *b = &w->node[1];
    uint16_t port = b->port;

    (void)state;
    connect_all(w);
    for (int round = 0; round < 5; round++) {
        uint64_t heard;

        stop(b);
        close(b->listen_fd);
        UNTIL(w, !link_set_reachable(a->set, 1, 0));
        run_for(w, 200000); /* a's next tries are far apart by now */
        listen_on(b, port);
        start(w, 1);
        a->next_token = 0;
        heard = a->messages;
        show_view(w);
        assert_int_equal(say(b, 0, 0), 0);
        UNTIL(w, a->messages > heard);
        assert_int_equal(say(a, 1, 0), 0);
        UNTIL(w, b->next_token == 1);
    }
    free_world(w);
}

static void test_frozen(void **state)
{
    struct world *w = make_world(3, "secret");
    struct node *a = &w->node[0], *b = &w->node[1];

    (void)state;
    connect_all(w);
    for (int round = 0; round < 2; round++) {
        uint64_t next = b->next_token;

        b->frozen = true;
        assert_int_equal(say(a, 1, next), 0);
        UNTIL(w, !link_set_reachable(a->set, 1, 0));
        assert_true(link_set_reachable(a->set, 2, 0));
        /* It is asked nothing more, but what it has asked for is answered: it may only be slow. */
        assert_int_equal(link_set_send(a->set, 1, 0, &(struct msg){.kind = MSG_READ}),
                         -ERR_UNAVAILABLE);
        assert_int_equal(say(a, 1, next + 1), 0);
        b->frozen = false;
        UNTIL(w, link_set_reachable(a->set, 1, 0) && b->next_token == next + 2);
    }
    /* One that has nothing to answer is noticed as well. */
    b->frozen = true;
    UNTIL(w, !link_set_reachable(a->set, 1, 0));
    free_world(w);
}

static void test_doubted(void **state)
{
    struct world *w = make_world(3, "secret");
    struct node *a = &w->node[0], *b = &w->node[1], *c = &w->node[2];

    (void)state;
    c->patient = true;
    stop(c);
    start(w, 2);
    connect_all(w);
    /* Nothing is asked of it: nothing to doubt. One that runs says so in time. */
    run_for(w, 50000);
    link_set_doubt(a->set, 1, 0);
    assert_int_equal(say(a, 1, b->next_token), 0);
    link_set_doubt(a->set, 1, 0);
    run_for(w, 200000);
    UNTIL(w, link_set_reachable(a->set, 1, 0));
    b->frozen = true;
    assert_int_equal(say(a, 1, b->next_token), 0);
    link_set_doubt(a->set, 1, 0);
    UNTIL(w, !link_set_reachable(a->set, 1, 0));
    assert_true(link_set_reachable(a->set, 2, 0) && link_set_answers(a->set, 2, 0));
    /* Clients are not sent to it long before that. */
    assert_int_equal(give_write(c, 1), 0);
    link_set_doubt(c->set, 1, 0);
    UNTIL(w, !link_set_answers(c->set, 1, 0));
    assert_true(link_set_reachable(c->set, 1, 0));
    b->frozen = false;
    UNTIL(w, link_set_reachable(a->set, 1, 0) && link_set_answers(c->set, 1, 0));
    free_world(w);
}

/* A worker may have died; its node has ended when nobody listens for it any more. */
static void test_ended(void **state)
{
    struct world *w = make_world(2, "secret");
    struct node *a = &w->node[0], *b = &w->node[1];

    (void)state;
    connect_all(w);
    stop(b);
    UNTIL(w, a->downs > 0);
    run_for(w, 50000);
    assert_false(link_set_ended(a->set, 1));
    close(b->listen_fd);
    UNTIL(w, link_set_ended(a->set, 1));
    listen_on(b, b->port);
    start(w, 1);
    show_view(w);
    UNTIL(w, stats_of(a).links_up == 1);
    assert_false(link_set_ended(a->set, 1));
    free_world(w);
}

static void speak_anew(struct world *w, unsigned i, uint8_t oldest, uint8_t newest)
{
    stop(&w->node[i]);
    w->node[i].conf.protocol = (struct protocol_range){oldest, newest};
    start(w, i);
    show_view(w);
}

static void test_versions(void **state)
{
    struct world *w = make_world(2, "secret");
    struct node *a = &w->node[0], *b = &w->node[1];
    struct msg newest = {.kind = MSG_PLACEMENT};

    (void)state;
    connect_all(w);
    assert_int_equal(link_set_send(a->set, 1, 0, &newest), 0);
    speak_anew(w, 1, PROTOCOL_OLDEST, PROTOCOL_OLDEST);
    UNTIL(w, stats_of(a).links_up == 1 && stats_of(b).links_up == 1 && stats_of(a).connects == 2);
    assert_int_equal(stats_of(a).links_older, 1);
    assert_int_equal(stats_of(b).links_older, 0);
    assert_int_equal(link_set_send(a->set, 1, 0, &newest), -ERR_UNAVAILABLE);
    assert_int_equal(say(a, 1, 0), 0);
    UNTIL(w, b->next_token == 1);
    speak_anew(w, 1, PROTOCOL_NEWEST, PROTOCOL_NEWEST + 1); /* of the future */
    UNTIL(w, stats_of(a).connects == 3);
    assert_int_equal(stats_of(a).links_older, 0);
    assert_int_equal(link_set_send(a->set, 1, 0, &newest), 0);
    speak_anew(w, 1, PROTOCOL_NEWEST + 1, PROTOCOL_NEWEST + 1);
    UNTIL(w, stats_of(b).dropped_handshake > 0 && !link_set_reachable(a->set, 1, 0));
    assert_int_equal(stats_of(a).connects, 3);
    free_world(w);
}

static struct world *make_patient_pair(void)
{
    struct world *w = make_world(2, "");

    for (unsigned i = 0; i < w->count; i++) {
        stop(&w->node[i]);
        w->node[i].patient = true;
        start(w, i);
    }
    return w;
}

static void test_group_lane(void **state)
{
    struct world *w = make_patient_pair();

    (void)state;
    connect_all(w);
    check_group_lane(w, 1, 0);
    free_world(w);
}

static void test_group_garbage(void **state)
{
    struct world *w = make_patient_pair();
    struct node *a = &w->node[0], *b = &w->node[1];

    (void)state;
    show_view(w);
    assert_int_equal(send_group(a, 1, 0, 5), 0); /* it waits for the handshake */
    UNTIL(w, b->group_messages == 1);
    assert_int_equal(send_group(a, 1, 0, 0), 0);
    UNTIL(w, a->downs > 0 && b->downs > 0);
    assert_int_equal(stats_of(b).dropped_format, 1);
    free_world(w);
}

static void test_idle(void **state)
{
    struct world *w = make_world(2, "");

    (void)state;
    connect_all(w);
    run_for(w, 1500000);
    for (unsigned i = 0; i < 2; i++) {
        assert_int_equal(w->node[i].downs, 0);
        assert_int_equal(stats_of(&w->node[i]).links_up, 1);
        assert_int_equal(stats_of(&w->node[i]).connects, 1);
    }
    free_world(w);
}

static void test_view_changes(void **state)
{
    struct world *w = make_world(3, "");
    struct node *a = &w->node[0];

    (void)state;
    connect_all(w);
    assert_int_equal(say(a, 1, 0), 0);
    assert_int_equal(say(a, 2, 0), 0);
    /* Member 1 is replaced by one with another id, member 2 leaves. */
    w->view->members[1].id.b[0] = 77;
    w->view->members[2].state = MEMBER_LEFT;
    w->view->self = 0;
    link_set_set_view(a->set, w->view);
    assert_int_equal(a->downs, 2);
    assert_int_equal(say(a, 2, 0), -ERR_UNAVAILABLE);
    assert_int_equal(stats_of(a).links_known, 1);
    run_for(w, 100000);
    w->view->members[2].state = MEMBER_ALIVE;
    show_view(w);
    UNTIL(w, stats_of(a).links_up == 2);
    free_world(w);
}

/* ---- somebody who says what he likes ---- */

static int call(const struct node *n)
{
    struct sockaddr_in a = {.sin_family = AF_INET, .sin_port = htons(n->port)};
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    a.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    assert_int_equal(connect(fd, (struct sockaddr *)&a, sizeof a), 0);
    assert_int_equal(fcntl(fd, F_SETFL, O_NONBLOCK), 0);
    return fd;
}

/* Say the bytes and wait until the other side hangs up. */
static void say_until_closed(struct world *w, const struct node *to, const void *data, size_t len)
{
    int fd = call(to);
    uint8_t sink[4096];
    ssize_t n = -1;
    uint64_t end = clock_mono_us() + PATIENCE_US;

    send(fd, data, len, MSG_NOSIGNAL);
    shutdown(fd, SHUT_WR);
    while (n != 0 && clock_mono_us() < end) {
        turn(w);
        n = recv(fd, sink, sizeof sink, 0);
        if (n < 0 && errno == ECONNRESET)
            n = 0;
    }
    assert_int_equal(n, 0);
    close(fd);
}

static void append_hello(struct buf *out, uint8_t node, const uint8_t nonce[16])
{
    struct node_id id = {{node}};
    struct msg m = {.kind = MSG_HELLO,
                    .u.HELLO = {.protocol = PROTOCOL_OLDEST,
                                .cluster = slice_str("test"),
                                .node = slice_of(id.b, sizeof id.b),
                                .incarnation = 5,
                                .nonce = slice_of(nonce, 16)}};

    assert_int_equal(frame_append_msg(out, &m), 0);
}

static void test_garbage(void **state)
{
    struct world *w = make_world(2, "");
    struct node *a = &w->node[0];
    struct buf bytes = {0};
    static const uint8_t nonce[16] = {1};
    static uint8_t noise[5000];
    struct rand r;

    (void)state;
    connect_all(w);
    rand_seed(&r, 5);
    append_hello(&bytes, 2, nonce);
    size_t len = buf_len(&bytes);
    uint64_t accepts = stats_of(a).accepts;
    for (size_t bit = 0; bit < len * 8; bit += 3) { /* flipped */
        buf_head(&bytes)[bit / 8] ^= (uint8_t)(1u << bit % 8);
        say_until_closed(w, a, buf_head(&bytes), len);
        buf_head(&bytes)[bit / 8] ^= (uint8_t)(1u << bit % 8);
    }
    for (size_t cut = 0; cut < len; cut += 5) /* cut off */
        say_until_closed(w, a, buf_head(&bytes), cut);
    for (int i = 0; i < 20; i++) { /* anything */
        for (size_t k = 0; k < sizeof noise; k++)
            noise[k] = (uint8_t)rand_next(&r);
        say_until_closed(w, a, noise, sizeof noise);
    }
    say_until_closed(w, a, "\xff\xff\xff\xff\0\0\0\0", 8); /* 4 GiB */
    assert_true(stats_of(a).dropped_format > 20);
    assert_int_equal(stats_of(a).accepts, accepts);
    assert_int_equal(w->node[0].downs + w->node[1].downs, 0);
    assert_int_equal(say(&w->node[1], 0, 0), 0);
    UNTIL(w, a->next_token == 1);
    buf_free(&bytes);
    free_world(w);
}

/* A peer that is known, and then talks nonsense: its connection goes, nothing else does. */
static void test_known_and_broken(void **state)
{
    struct world *w = make_world(3, "");
    struct node *a = &w->node[0];
    static const uint8_t nonce[16] = {1};
    struct buf bytes = {0};

    (void)state;
    stop(&w->node[2]); /* its place is taken by this test */
    show_view(w);
    UNTIL(w, stats_of(a).links_up == 1 && stats_of(a).accepts == 1);
    int fd = call(a);
    append_hello(&bytes, 3, nonce);
    append_hello(&bytes, 3, nonce); /* the second is the proof, empty without a secret */
    struct msg m = {.kind = MSG_MERGED};
    assert_int_equal(frame_append_msg(&bytes, &m), 0);
    assert_int_equal(send(fd, buf_head(&bytes), buf_len(&bytes), 0), (ssize_t)buf_len(&bytes));
    UNTIL(w, a->messages == 1);
    assert_int_equal(a->last_member, 2);
    uint64_t downs = a->downs, dropped = stats_of(a).dropped_format;
    buf_clear(&bytes);
    assert_int_equal(frame_append_msg(&bytes, &m), 0);
    buf_head(&bytes)[buf_len(&bytes) - 1] ^= 1;
    assert_int_equal(send(fd, buf_head(&bytes), buf_len(&bytes), 0), (ssize_t)buf_len(&bytes));
    UNTIL(w, stats_of(a).dropped_format == dropped + 1);
    assert_true(a->downs > downs);
    assert_int_equal(a->messages, 1);
    assert_true(link_set_reachable(a->set, 1, 0));
    close(fd);
    buf_free(&bytes);
    free_world(w);
}

/* The view of node `self`. `order` has the nodes' numbers as digits, with a bar before each remote data centre. */
static void show_sites(struct world *w, unsigned self, const char *order)
{
    struct ring_view *v = w->view;
    uint16_t count = 0;

    v->member_count = (uint16_t)strcspn(order, "|");
    v->remote_datacenters = 0;
    for (; *order != 0; order++) {
        if (*order == '|') {
            v->datacenters[++v->remote_datacenters].id = (uint64_t)order[1];
            continue;
        }
        unsigned i = (unsigned)(*order - '0');

        if (i == self)
            v->self = count;
        v->members[count++] = (struct member){.id.b = {(uint8_t)(i + 1)},
                                              .address = "127.0.0.1",
                                              .peer_port = w->node[i].port,
                                              .workers = 1,
                                              .site = v->remote_datacenters};
    }
    v->remote_count = (uint16_t)(count - v->member_count);
    link_set_prepare_view(w->node[self].set, v);
    link_set_set_view(w->node[self].set, v);
}

static void test_remote_members(void **state)
{
    struct world *w = make_world(3, "secret");
    struct node *a = &w->node[0], *b = &w->node[1], *far = &w->node[2];

    (void)state;
    stop(a);
    a->conf.remote_timeout_ms = 3600000;
    start(w, 0);
    show_sites(w, 0, "01|2");
    show_sites(w, 1, "01|2");
    show_sites(w, 2, "2|01");
    UNTIL(w, stats_of(a).links_ready == 1 && stats_of(a).remote_links_ready == 1);
    assert_int_equal(stats_of(far).links_ready + stats_of(far).reconnects, 0);
    assert_int_equal(send_group(a, 2, 0, 100000), 0);
    UNTIL(w, far->group_messages == 1);
    assert_int_equal(far->last_member, 1);
    assert_in_range(link_set_site_stats(a->set, 1).bytes_out, 100000, 110000);
    assert_in_range(link_set_site_stats(far->set, 1).bytes_in, 100000, 110000);
    assert_int_equal(link_set_site_stats(a->set, 1).bytes_out, stats_of(a).remote_bytes_out);
    assert_true(link_set_site_stats(a->set, 1).round_trip_us > 0);

    /* Each has its own timeout. */
    b->frozen = far->frozen = true;
    assert_int_equal(give_write(a, 2), 0);
    UNTIL(w, stats_of(a).links_ready == 0);
    assert_true(link_set_reachable(a->set, 2, 0));
    b->frozen = false;
    link_set_leave(a->set);
    UNTIL(w, stats_of(b).links_ready == 1 && link_set_left(a->set));
    free_world(w);
}

static void test_remote_indices_shift(void **state)
{
    struct world *w = make_world(4, "secret");
    struct node *a = &w->node[0], *b = &w->node[1], *c = &w->node[2], *d = &w->node[3];

    (void)state;
    show_sites(w, 0, "0|2|3");
    show_sites(w, 1, "01");
    show_sites(w, 2, "2|0");
    show_sites(w, 3, "3|0");
    UNTIL(w, stats_of(a).remote_links_ready == 2);
    assert_int_equal(send_group(a, 2, 0, 50000), 0);
    UNTIL(w, d->group_messages == 1);

    uint64_t downs = a->downs;

    show_sites(w, 0, "01|2|3");
    assert_int_equal(a->downs, downs + 2);
    for (uint16_t i = 1; i < 4; i++)
        assert_int_equal(send_group(a, i, 0, i), 0);
    UNTIL(w, b->group_bytes == 1 && c->group_bytes == 2 && d->group_bytes == 50003);
    UNTIL(w, send_group(d, 1, 0, 1) == 0 && a->group_messages > 0);
    assert_int_equal(a->last_member, 3);

    /* A data centre that vanishes is refused, and the other keeps its byte count. */
    uint64_t refused = stats_of(a).dropped_handshake;

    show_sites(w, 0, "01|3");
    assert_true(link_set_site_stats(a->set, 1).bytes_out > 50000);
    assert_int_equal(send_group(a, 3, 0, 1), -ERR_UNAVAILABLE);
    UNTIL(w, stats_of(a).dropped_handshake > refused && stats_of(a).remote_links_ready == 1);
    free_world(w);
}

#define TEST(text, function)                                                                       \
    {                                                                                              \
        text, function, NULL, NULL, NULL                                                           \
    }

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST("messages arrive both ways, each once, in order, in few writes", test_both_ways),
        TEST("who is about to end is given no more writes, and everything else goes on",
             test_leaving),
        TEST("who connects late to one that is about to end hears of it too", test_late_to_a_leave),
        TEST("what was said before an end is heard before the end", test_last_words),
        TEST("nothing leaves before what it tells of may be known", test_held),
        TEST("large messages pass, and output is bounded", test_large),
        TEST("another secret or another cluster is not let in", test_strangers),
        TEST("a dead worker is told of, skipped, and found again", test_death),
        TEST("a worker that calls is answered, though it was given up", test_answered_at_once),
        TEST("a refused connection is tried again", test_refused),
        TEST("a frozen worker is skipped and comes back", test_frozen),
        TEST("a doubted worker that is silent is left out until it is heard", test_doubted),
        TEST("a node has ended when nobody listens for it", test_ended),
        TEST("workers of mixed versions speak the lowest common one", test_versions),
        TEST("group messages have a lane of their own", test_group_lane),
        TEST("a malformed group message drops the connection", test_group_garbage),
        TEST("idle links stay", test_idle),
        TEST("links follow the view", test_view_changes),
        TEST("remote members have their own timeout and counts, and no part in readiness",
             test_remote_members),
        TEST("messages reach the right remote member after its index has changed",
             test_remote_indices_shift),
        TEST("garbage from strangers is dropped and counted, nothing else is harmed", test_garbage),
        TEST("garbage from a known peer costs its connection only", test_known_and_broken),
    };

    return cmocka_run_group_tests_name("links between workers", tests, NULL, NULL);
}
