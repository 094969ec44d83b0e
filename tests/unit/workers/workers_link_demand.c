/* Links that open on demand: two nodes of four workers each, with real sockets on 127.0.0.1. */
#include "tests/unit/kit/link_kit.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <sys/socket.h>

#define WORKERS 4
#define HOUR_MS 3600000

static struct world world, *const w = &world;
static struct ring_view view;
static struct node *const a = &world.node[0], *const b = &world.node[WORKERS];
static uint64_t refused_writes, downs_of[WORKERS]; /* as worker 0 of the first node sees them */

static bool listen_on(struct node *n, uint16_t port)
{
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_port = htons(port)};
    socklen_t len = sizeof at;
    int one = 1;

    at.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    n->listen_fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    setsockopt(n->listen_fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
    if (bind(n->listen_fd, (struct sockaddr *)&at, len) != 0 || listen(n->listen_fd, 1024) != 0) {
        close(n->listen_fd);
        return false;
    }
    assert_int_equal(getsockname(n->listen_fd, (struct sockaddr *)&at, &len), 0);
    n->port = ntohs(at.sin_port);
    return true;
}

/* A node's workers need consecutive ports. */
static void listen_for_node(struct node *first)
{
    for (int bound = 0; bound < WORKERS;) {
        if (listen_on(&first[bound], bound == 0 ? 0 : (uint16_t)(first->port + bound)))
            bound++;
        else
            while (bound > 0)
                close(first[--bound].listen_fd);
    }
}

static void receive(void *arg, uint16_t member, uint16_t worker, const struct msg *m)
{
    if (m->kind == MSG_PUT_DONE && m->u.PUT_DONE.status == ERR_UNAVAILABLE)
        refused_writes++;
    else
        on_message(arg, member, worker, m);
}

static void note_down(void *arg, uint16_t member, uint16_t worker)
{
    (void)member;
    ((struct node *)arg)->downs++;
    downs_of[worker] += arg == a;
}

static void start(struct node *n)
{
    const struct link_set_events events = {.arg = n,
                                           .on_message = receive,
                                           .on_group = on_group,
                                           .on_down = note_down,
                                           .on_silent = note_down};

    n->loop = loop_new();
    n->conf.incarnation++;
    n->conf.listen_fd = n->listen_fd;
    assert_int_equal(link_set_open(&n->set, &n->conf, &events, n->loop), 0);
    view.self = n >= b;
    link_set_set_view(n->set, &view);
}

static struct link_set_stats stats_of(const struct node *n)
{
    struct link_set_stats s;

    link_set_stats(n->set, &s);
    return s;
}

static bool has_only_permanent_links(void)
{
    bool all = true;

    for (unsigned i = 0; i < w->count; i++)
        all &= stats_of(&w->node[i]).links_known == 1 && stats_of(&w->node[i]).links_ready == 1;
    return all;
}

static void begin(uint32_t timeout_ms, uint32_t idle_ms)
{
    world = (struct world){.count = 2 * WORKERS};
    refused_writes = 0;
    memset(downs_of, 0, sizeof downs_of);
    view.member_count = 2;
    for (uint8_t i = 0; i < 2; i++) {
        struct node *first = i == 0 ? a : b;

        listen_for_node(first);
        view.members[i] = (struct member){.id.b = {(uint8_t)(i + 1)},
                                          .address = "127.0.0.1",
                                          .peer_port = first->port,
                                          .workers = WORKERS};
    }
    for (unsigned i = 0; i < w->count; i++) {
        w->node[i].conf = (struct link_set_conf){.self = view.members[i / WORKERS].id,
                                                 .cluster = "test",
                                                 .secret = "secret",
                                                 .worker = (uint16_t)(i % WORKERS),
                                                 .workers = WORKERS,
                                                 .peer_timeout_ms = timeout_ms,
                                                 .idle_ms = idle_ms};
        start(&w->node[i]);
    }
    UNTIL(w, has_only_permanent_links());
}

static int end(void **state)
{
    (void)state;
    for (unsigned i = 0; i < w->count; i++) {
        stop(&w->node[i]);
        close(w->node[i].listen_fd);
    }
    return 0;
}

static int say(struct node *from, uint16_t worker, uint64_t number)
{
    return link_set_send(from->set, from < b, worker,
                         &(struct msg){.kind = MSG_MERGED, .u.MERGED.request = number});
}

static int give_write(uint16_t worker)
{
    return link_set_send(a->set, 1, worker, &(struct msg){.kind = MSG_PUT, .u.PUT.request = 1});
}

static unsigned reachable(void)
{
    unsigned bits = 0;

    for (uint16_t worker = 0; worker < WORKERS; worker++)
        bits |= (unsigned)link_set_reachable(a->set, 1, worker) << worker;
    return bits;
}

static void assert_no_failure(void)
{
    for (unsigned i = 0; i < w->count; i++) {
        assert_int_equal(w->node[i].downs + stats_of(&w->node[i]).downs, 0);
        assert_int_equal(stats_of(&w->node[i]).reconnects, 1);
    }
}

static void freeze(unsigned workers)
{
    for (unsigned worker = 0; worker < WORKERS; worker++)
        b[worker].frozen = workers >> worker & 1;
}

static void a_link_opens_for_a_message_and_closes_when_it_is_idle(void **state)
{
    (void)state;
    begin(HOUR_MS, 50);
    assert_int_equal(reachable(), 0xf);
    assert_true(link_set_answers(a->set, 1, 2) && !link_set_connected(a->set, 1, 2));
    assert_int_equal(say(a, 2, 0), 0);
    assert_int_equal(send_group(a, 1, 2, 5), 0);
    assert_true(link_set_connected(a->set, 1, 2));
    UNTIL(w, b[2].messages == 1 && b[2].group_messages == 1);
    UNTIL(w, has_only_permanent_links());
    assert_true(stats_of(a).closed_idle > 0 && stats_of(&b[2]).closed_idle > 0);
    assert_int_equal(reachable(), 0xf);
    assert_no_failure();
}

/* The pauses make messages meet a link in each of its states. The kit checks their order. */
static void closing_loses_and_reorders_nothing(void **state)
{
    uint64_t sent = 0;

    (void)state;
    begin(HOUR_MS, 1);
    for (unsigned round = 0; stats_of(a).closed_idle < 30; round++) {
        for (unsigned i = 0; i < 3; i++, sent++) {
            assert_int_equal(say(a, 2, sent), 0);
            assert_int_equal(say(&b[2], 0, sent), 0);
        }
        for (unsigned i = 0; i < round % 11; i++)
            turn(w);
    }
    UNTIL(w, b[2].messages == sent && a->messages == sent);
    assert_no_failure();
}

static void a_message_for_a_closing_link_takes_the_next_connection(void **state)
{
    (void)state;
    begin(HOUR_MS, 50);
    assert_int_equal(say(a, 2, 0), 0);
    UNTIL(w, b[2].messages == 1);
    freeze(1 << 2);
    run_for(w, 150000);
    assert_int_equal(say(a, 2, 1), 0);
    freeze(0);
    UNTIL(w, b[2].messages == 2 && has_only_permanent_links());
    assert_no_failure();
}

static void all_workers_of_a_killed_node_are_unreachable_until_it_returns(void **state)
{
    (void)state;
    begin(HOUR_MS, 50);
    for (unsigned i = 0; i < WORKERS; i++) {
        stop(&b[i]);
        assert_int_equal(shutdown(b[i].listen_fd, SHUT_RD), 0); /* it keeps the port */
    }
    assert_int_equal(give_write(3), 0);
    UNTIL(w, reachable() == 0 && link_set_ended(a->set, 1));
    assert_int_equal(refused_writes, 1);
    assert_true(downs_of[0] > 0 && downs_of[1] > 0 && downs_of[2] == 1 && downs_of[3] > 0);
    assert_int_equal(say(a, 2, 0), -ERR_UNAVAILABLE);
    UNTIL(w, stats_of(a).links_known == 2);
    for (unsigned i = 0; i < WORKERS; i++) {
        uint16_t port = b[i].port;

        close(b[i].listen_fd);
        assert_true(listen_on(&b[i], port));
        start(&b[i]);
    }
    UNTIL(w, reachable() == 0xf && has_only_permanent_links());
    assert_false(link_set_ended(a->set, 1));
    assert_true(stats_of(a).reconnects > 1);
}

static void all_workers_of_a_frozen_node_are_unreachable_without_a_request(void **state)
{
    (void)state;
    begin(200, 50);
    freeze(0xf);
    UNTIL(w, reachable() == 0);
    assert_false(link_set_ended(a->set, 1));
    /* A short stall loses no message of Raft or publish/subscribe. */
    assert_int_equal(send_group(a, 1, 3, 5), 0);
    assert_int_equal(send_group(a, 1, 3, 5), 0);
    assert_int_equal(downs_of[2] + downs_of[3] + reachable(), 0);
    freeze(0);
    UNTIL(w, b[3].group_messages == 2 && reachable() == 0xf && has_only_permanent_links());
}

static void a_crashed_partner_does_not_take_its_node_along(void **state)
{
    (void)state;
    begin(HOUR_MS, 50);
    stop(b);
    UNTIL(w, reachable() == 0xe && stats_of(a).links_up == 1);
    run_for(w, 150000);
    assert_int_equal(reachable(), 0xe);
    assert_int_equal(stats_of(a).links_up, 1); /* the scout watches the node */
    assert_int_equal(downs_of[1] + downs_of[2] + downs_of[3], 0);
    start(b);
    UNTIL(w, reachable() == 0xf && has_only_permanent_links());
}

static void the_other_workers_are_found_while_partner_and_scout_hang(void **state)
{
    (void)state;
    begin(200, 50);
    freeze(0x3);
    UNTIL(w, downs_of[3] > 0);
    UNTIL(w, (reachable() & 0xd) == 0xc);
}

static void a_write_that_waits_for_a_silent_worker_is_refused_and_the_rest_arrives(void **state)
{
    (void)state;
    begin(400, HOUR_MS);
    freeze(1 << 2);
    assert_int_equal(say(a, 2, 0), 0);
    assert_int_equal(give_write(2), 0);
    assert_int_equal(say(a, 2, 1), 0);
    UNTIL(w, !link_set_reachable(a->set, 1, 2));
    assert_int_equal(refused_writes, 1);
    freeze(0);
    UNTIL(w, b[2].next_token == 2 && link_set_reachable(a->set, 1, 2));
    assert_int_equal(b[2].messages, 2);
}

static void a_silent_worker_keeps_its_link_while_its_group_messages_arrive(void **state)
{
    (void)state;
    begin(200, HOUR_MS);
    freeze(1);
    for (unsigned silent_steps = 0; silent_steps<20; silent_steps += downs_of[0]> 0) {
        assert_int_equal(send_group(b, 0, 0, 1), 0);
        link_set_write_groups(b->set);
        run_for(w, 100000);
    }
    assert_int_equal(downs_of[0], 1);
    assert_false(link_set_reachable(a->set, 1, 0));
    UNTIL(w, downs_of[0] > 1);
}

static void a_leaving_node_gets_no_write_through_a_new_link(void **state)
{
    (void)state;
    begin(HOUR_MS, HOUR_MS);
    link_set_leave(b->set);
    UNTIL(w, link_set_left(b->set) && stats_of(a).links_up == 2);
    assert_false(link_set_ended(a->set, 1));
    for (unsigned i = 1; i < WORKERS; i++)
        link_set_leave(b[i].set);
    UNTIL(w, link_set_ended(a->set, 1));
    assert_int_equal(give_write(3), -ERR_UNAVAILABLE);
    assert_int_equal(say(a, 3, 0), 0);
    UNTIL(w, b[3].messages == 1 && link_set_left(b[3].set));
}

#define TEST(name) cmocka_unit_test_teardown(name, end)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_link_opens_for_a_message_and_closes_when_it_is_idle),
        TEST(closing_loses_and_reorders_nothing),
        TEST(a_message_for_a_closing_link_takes_the_next_connection),
        TEST(all_workers_of_a_killed_node_are_unreachable_until_it_returns),
        TEST(all_workers_of_a_frozen_node_are_unreachable_without_a_request),
        TEST(a_crashed_partner_does_not_take_its_node_along),
        TEST(the_other_workers_are_found_while_partner_and_scout_hang),
        TEST(a_write_that_waits_for_a_silent_worker_is_refused_and_the_rest_arrives),
        TEST(a_silent_worker_keeps_its_link_while_its_group_messages_arrive),
        TEST(a_leaving_node_gets_no_write_through_a_new_link),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
