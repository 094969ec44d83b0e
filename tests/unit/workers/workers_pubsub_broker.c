/* The publish/subscribe brokers of three workers, over links that the test delays, cuts and heals. */
#include "base/err.h"
#include "core/linearizable/data/data_event.h"
#include "core/protocol.h"
#include "ipc/msg_codec.h"
#include "workers/pubsub/pubsub.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#define NODES      3
#define STEP_US    50000u
#define TIMEOUT_US 2000000u

struct client {
    struct pubsub_subscriber subscriber; /* first, for the casts */
    bool disconnected;
    unsigned messages;
    char channel[64], body[64]; /* of the last message */
};

struct link {
    struct buf queue; /* each message is its length and its encoding */
    bool cut;         /* it loses messages without an error */
    int error;
    size_t backlog;
    unsigned sent;
};

static struct node {
    struct pubsub *broker;
    struct link to[NODES];
    uint64_t confirmed; /* the last token */
} nodes[NODES];

static struct ring_view view;
static uint64_t now_us, starts;

static void deliver(struct pubsub_subscriber *s, const struct pubsub_message *m)
{
    struct client *client = (struct client *)s;

    client->messages += !client->disconnected;
    snprintf(client->channel, sizeof client->channel, "%.*s", (int)m->channel.len, m->channel.data);
    snprintf(client->body, sizeof client->body, "%.*s", (int)m->body.len, m->body.data);
}

static void disconnect(struct pubsub_subscriber *s)
{
    ((struct client *)s)->disconnected = true;
}

static void confirm(void *context, uint64_t token)
{
    ((struct node *)context)->confirmed = token;
}

static int send_message(void *context, uint16_t member, uint16_t worker, const struct msg *m)
{
    struct link *link = &((struct node *)context)->to[member];
    struct buf encoded = {0};

    assert_int_equal(worker, 0);
    link->sent++;
    if (link->error != 0 || link->cut)
        return link->error;
    assert_int_equal(msg_codec_encode(m, &encoded), 0);
    size_t len = buf_len(&encoded);
    assert_int_equal(buf_append(&link->queue, &len, sizeof len), 0);
    assert_int_equal(buf_append(&link->queue, buf_head(&encoded), len), 0);
    buf_free(&encoded);
    return 0;
}

static size_t backlog(void *context, uint16_t member, uint16_t worker)
{
    (void)worker;
    return ((struct node *)context)->to[member].backlog;
}

static void start(uint16_t i)
{
    struct node *node = &nodes[i];

    node->broker =
        pubsub_new(&(struct pubsub_clients){node, deliver, disconnect, confirm, NULL}, ++starts);
    pubsub_attach(node->broker, &(struct pubsub_links){node, send_message, backlog}, 0, 1);
    view.self = i;
    pubsub_view(node->broker, &view);
}

static void restart(uint16_t i)
{
    pubsub_free(nodes[i].broker);
    start(i);
}

static void carry(uint16_t from, uint16_t to)
{
    struct buf *queue = &nodes[from].to[to].queue;
    struct msg m;

    for (size_t len; buf_len(queue) > 0; buf_consume(queue, sizeof len + len)) {
        memcpy(&len, buf_head(queue), sizeof len);
        assert_int_equal(msg_codec_decode(slice_of(buf_head(queue) + sizeof len, len), &m), 0);
        assert_int_equal(pubsub_receive(nodes[to].broker, from, 0, &m.u.PUBSUB), 0);
    }
}

static void run(uint64_t us)
{
    for (uint64_t end_us = now_us + us; now_us < end_us; now_us += STEP_US) {
        for (uint16_t from = 0; from < NODES; from++) {
            pubsub_turn(nodes[from].broker, now_us, TIMEOUT_US);
            for (uint16_t to = 0; to < NODES; to++)
                carry(from, to);
        }
    }
}

static void settle(void)
{
    run(2 * (uint64_t)TIMEOUT_US);
}

static void isolate(int i, bool cut)
{
    for (int other = 0; other < NODES; other++)
        nodes[i].to[other].cut = nodes[other].to[i].cut = cut;
}

static int setup(void **state)
{
    (void)state;
    memset(nodes, 0, sizeof nodes);
    now_us = 1000000;
    view.member_count = NODES;
    view.remote_count = 0;
    for (uint16_t i = 0; i < NODES; i++)
        view.members[i] = (struct member){.id.b = {(uint8_t)(i + 1)}, .workers = 1};
    for (uint16_t i = 0; i < NODES; i++)
        start(i);
    settle();
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    for (int i = 0; i < NODES; i++) {
        pubsub_free(nodes[i].broker);
        for (int to = 0; to < NODES; to++)
            buf_free(&nodes[i].to[to].queue);
    }
    return 0;
}

static void subscribe(int i, struct client *client, enum pubsub_kind kind, const char *name)
{
    assert_int_equal(pubsub_subscribe(nodes[i].broker, &client->subscriber, kind, slice_str(name)),
                     0);
    nodes[i].confirmed = 0;
    pubsub_await(nodes[i].broker, 1);
}

static void leave(int i, struct client *client)
{
    pubsub_leave(nodes[i].broker, &client->subscriber);
}

static int64_t publish(int i, const char *channel)
{
    size_t work = 0;

    return pubsub_publish(nodes[i].broker, PUBSUB_CHANNEL, slice_str(channel), slice_str("x"),
                          PUBSUB_ALL_WORKERS, &work);
}

static void a_message_goes_once_to_each_worker_with_a_subscriber_and_to_no_other(void **state)
{
    (void)state;
    struct client a = {0}, b = {0};

    subscribe(1, &a, PUBSUB_CHANNEL, "news");
    subscribe(1, &b, PUBSUB_PATTERN, "n*");
    subscribe(1, &b, PUBSUB_SHARD, "news");
    assert_false(nodes[1].confirmed);
    run(3 * (uint64_t)STEP_US);
    assert_true(nodes[1].confirmed);
    nodes[0].to[1].sent = nodes[0].to[2].sent = 0;
    assert_int_equal(publish(0, "news"), 2);
    assert_int_equal(publish(0, "other"), 0);
    assert_int_equal(nodes[0].to[1].sent, 1);
    assert_int_equal(nodes[0].to[2].sent, 0);
    settle();
    assert_true(a.messages == 1 && b.messages == 1);
    leave(1, &a);
    leave(1, &b);
    settle();
    assert_int_equal(pubsub_topics(nodes[0].broker, PUBSUB_ALL_WORKERS, PUBSUB_CHANNEL), 0);
}

static void nothing_is_sent_while_no_client_subscribes(void **state)
{
    (void)state;
    nodes[0].to[1].sent = 0;
    assert_int_equal(publish(0, "news"), 0);
    settle();
    assert_int_equal(nodes[0].to[1].sent, 0);
}

static void a_partition_disconnects_subscribers_only_if_a_message_was_lost(void **state)
{
    (void)state;
    struct client a = {0};

    subscribe(1, &a, PUBSUB_CHANNEL, "news");
    for (int lose = 0; lose <= 1; lose++) {
        settle();
        isolate(0, true);
        settle();
        assert_int_equal(publish(0, lose ? "news" : "other"), 0);
        assert_int_equal(publish(2, "news"), 1);
        settle();
        assert_int_equal(a.messages, 1 + lose);
        isolate(0, false);
        settle();
        assert_int_equal(a.disconnected, lose);
    }
    leave(1, &a);
}

static void a_subscription_that_a_publisher_did_not_know_is_disconnected(void **state)
{
    (void)state;
    struct client early = {0}, late = {0};

    subscribe(1, &early, PUBSUB_CHANNEL, "old");
    settle();
    isolate(0, true);
    subscribe(1, &late, PUBSUB_CHANNEL, "news");
    run(TIMEOUT_US / 2);
    assert_false(nodes[1].confirmed);
    settle();
    assert_true(nodes[1].confirmed);
    assert_int_equal(publish(0, "news"), 0);
    isolate(0, false);
    settle();
    assert_true(late.disconnected && !early.disconnected);
    leave(1, &early);
    leave(1, &late);
}

static void a_reported_loss_disconnects_the_subscribers_of_all_workers(void **)
{
    struct client clients[NODES] = {};

    for (int i = 0; i < NODES; i++)
        subscribe(i, &clients[i], PUBSUB_CHANNEL, "news");
    settle();
    isolate(2, true);
    pubsub_report_loss(nodes[0].broker);
    run(STEP_US);
    assert_true(clients[0].disconnected && clients[1].disconnected && !clients[2].disconnected);
    isolate(2, false);
    settle();
    assert_true(clients[2].disconnected);
    for (int i = 0; i < NODES; i++)
        leave(i, &clients[i]);
}

static void a_worker_can_report_a_loss_before_it_knows_the_subscribers(void **)
{
    struct client a = {};

    subscribe(1, &a, PUBSUB_CHANNEL, "news");
    settle();
    restart(0);
    pubsub_report_loss(nodes[0].broker);
    settle();
    assert_true(a.disconnected);
    leave(1, &a);
}

static void only_the_crash_of_a_worker_that_is_publishing_disconnects_subscribers(void **)
{
    enum { IDLE, STOPS, RESTARTS, STAYS_DOWN, ENDINGS };

    for (uint16_t i = 0; i < NODES; i++)
        view.members[i].protocol = PROTOCOL_NEWEST;
    restart(1);
    for (int ending = IDLE; ending < ENDINGS; ending++) {
        struct client a = {};

        subscribe(1, &a, PUBSUB_CHANNEL, "news");
        settle();
        assert_int_equal(publish(0, "news"), 1);
        if (ending == STOPS) {
            pubsub_stop(nodes[0].broker);
            run(STEP_US);
        } else if (ending == IDLE) {
            settle();
        }
        carry(0, 1);
        if (ending != RESTARTS) {
            pubsub_link_down(nodes[1].broker, 0, 0);
            assert_int_equal(a.disconnected, ending == STAYS_DOWN);
        }
        restart(0);
        settle();
        assert_int_equal(a.disconnected, ending >= RESTARTS);
        leave(1, &a);
    }
}

static void a_worker_whose_link_refuses_delays_no_subscriber(void **state)
{
    (void)state;
    struct client a = {0};

    nodes[1].to[0].error = -ERR_UNAVAILABLE;
    subscribe(1, &a, PUBSUB_CHANNEL, "news");
    run(3 * (uint64_t)STEP_US);
    assert_true(nodes[1].confirmed);
    leave(1, &a);
}

static void a_restarted_worker_learns_the_subscriptions_before_it_publishes(void **state)
{
    (void)state;
    struct client a = {0}, gone = {0};

    subscribe(1, &a, PUBSUB_CHANNEL, "news");
    subscribe(0, &gone, PUBSUB_CHANNEL, "news");
    settle();
    assert_int_equal(publish(0, "news"), 2);
    settle();
    leave(0, &gone);
    restart(0);
    assert_int_equal(publish(0, "news"), -ERR_BUSY);
    settle();
    assert_int_equal(publish(0, "news"), 1);
    assert_int_equal(publish(2, "news"), 1);
    settle();
    assert_true(a.messages == 3 && !a.disconnected);
    leave(1, &a);
}

static void a_backed_up_link_makes_its_publishers_wait(void **state)
{
    (void)state;
    struct client a = {0};

    subscribe(1, &a, PUBSUB_CHANNEL, "news");
    settle();
    nodes[0].to[1].backlog = LIMIT_PUBSUB_BACKLOG + 1;
    assert_int_equal(publish(0, "news"), -ERR_BUSY);
    assert_int_equal(publish(0, "other"), 0);
    settle();
    assert_true(a.messages == 0 && !a.disconnected);
    leave(1, &a);
}

static void a_pathological_pattern_costs_only_its_own_subscriber(void **state)
{
    (void)state;
    struct client slow = {0}, plain = {0};
    static char pattern[1000], channel[60000];
    size_t work = 0;

    memset(pattern, 'a', sizeof pattern - 1);
    memset(channel, 'a', sizeof channel - 1);
    pattern[0] = '*';
    pattern[sizeof pattern - 2] = 'b';
    subscribe(1, &slow, PUBSUB_PATTERN, pattern);
    subscribe(1, &plain, PUBSUB_PATTERN, "*a");
    settle();
    assert_int_equal(pubsub_publish(nodes[0].broker, PUBSUB_CHANNEL, slice_str(channel),
                                    slice_str("x"), PUBSUB_ALL_WORKERS, &work),
                     1);
    assert_in_range(work, 1, LIMIT_PUBSUB_STEPS);
    settle();
    assert_true(slow.disconnected && !plain.disconnected && plain.messages == 1);
    leave(1, &slow);
    leave(1, &plain);
}

static void the_setting_of_any_worker_enables_keyspace_events(void **state)
{
    (void)state;
    struct client a = {0};
    uint32_t events;

    subscribe(1, &a, PUBSUB_PATTERN, "__key*");
    assert_false(pubsub_wants(nodes[0].broker, 'x'));
    assert_true(data_event_parse("Ex", &events));
    pubsub_set_events(nodes[2].broker, events);
    settle();
    assert_true(pubsub_wants(nodes[0].broker, 'x') && !pubsub_wants(nodes[0].broker, 'g'));
    pubsub_emit(nodes[0].broker, 3, 'x', 0, slice_str("expired"), slice_str("key"));
    settle();
    assert_int_equal(a.messages, 1);
    assert_string_equal(a.channel, "__keyevent@3__:expired");
    assert_string_equal(a.body, "key");
    leave(1, &a);
}

/* Once the links have healed, a subscriber has every message since its confirmation, or is disconnected. */
static void random_faults_never_hide_a_loss(void **state)
{
    (void)state;
    unsigned survivors = 0;

    for (uint64_t seed = 1; seed <= 500; seed++) {
        uint64_t dice = seed;
        struct client a = {0};
        unsigned due = 0, early = 0;

        for (int step = 0; step < 40; step++) {
            dice = dice * 6364136223846793005u + 1442695040888963407u;
            unsigned roll = (unsigned)(dice >> 33), from = roll / 16 % NODES,
                     to = roll / 64 % NODES;

            if (step == 10)
                subscribe(1, &a, PUBSUB_CHANNEL, "news");
            if (roll % 16 < 4)
                nodes[from].to[to].cut = roll % 16 < 2;
            else if (roll % 16 < 6 && publish((int)from, "news") >= 0)
                *(step >= 10 && nodes[1].confirmed ? &due : &early) += 1;
            else
                run(roll % 16 == 15 ? TIMEOUT_US : STEP_US);
        }
        for (int i = 0; i < NODES; i++)
            isolate(i, false);
        settle();
        assert_true(a.disconnected || (a.messages >= due && a.messages <= due + early));
        assert_int_equal(pubsub_count(nodes[0].broker, PUBSUB_CHANNEL, slice_str("news")), 1);
        survivors += !a.disconnected;
        leave(1, &a);
        settle();
    }
    assert_in_range(survivors, 100, 490);
}

/* Node 0 takes the others for another data centre. */
static void move_others_away(void)
{
    view.member_count = 1;
    view.remote_count = NODES - 1;
    restart(0);
}

static void another_data_centre_delays_subscribers_and_new_publishers_only_briefly(void **state)
{
    (void)state;
    struct client a = {0}, b = {0};

    move_others_away();
    settle();
    subscribe(0, &a, PUBSUB_CHANNEL, "news");
    run(STEP_US);
    assert_false(nodes[0].confirmed);
    run(STEP_US);
    assert_true(nodes[0].confirmed);
    assert_int_equal(publish(1, "news"), 1);

    isolate(0, true);
    subscribe(0, &b, PUBSUB_CHANNEL, "other");
    run(TIMEOUT_US / 2 + STEP_US);
    assert_true(nodes[0].confirmed);
    assert_int_equal(publish(1, "other"), 0);
    isolate(0, false);
    settle();
    assert_true(b.disconnected && !a.disconnected);
    leave(0, &a);
    leave(0, &b);

    isolate(0, true);
    restart(0);
    assert_int_equal(publish(0, "news"), -ERR_BUSY);
    run(TIMEOUT_US / 2 + STEP_US);
    assert_int_equal(publish(0, "news"), 0);
}

static void a_slow_link_to_another_data_centre_drops_messages(void **state)
{
    (void)state;
    struct client near = {0}, far = {0};

    move_others_away();
    subscribe(0, &near, PUBSUB_CHANNEL, "news");
    subscribe(1, &far, PUBSUB_CHANNEL, "news");
    settle();
    nodes[0].to[1].backlog = LIMIT_PUBSUB_BACKLOG + 1;
    assert_int_equal(publish(0, "news"), 2);
    nodes[0].to[1].backlog = LIMIT_LINK_OUTPUT / 2;
    assert_int_equal(publish(0, "news"), 1);
    settle();
    assert_true(near.messages == 2 && !near.disconnected);
    assert_true(far.messages == 1 && far.disconnected);
    leave(0, &near);
    leave(1, &far);
}

static void subscriptions_follow_a_remote_member_to_its_new_index(void **state)
{
    (void)state;
    struct client far = {0};

    move_others_away();
    subscribe(2, &far, PUBSUB_CHANNEL, "news");
    settle();
    view.members[1] = view.members[2];
    view.remote_count = 1;
    pubsub_view(nodes[0].broker, &view);
    nodes[0].to[1].sent = nodes[0].to[2].sent = 0;
    assert_int_equal(publish(0, "news"), 1);
    assert_true(nodes[0].to[1].sent == 1 && nodes[0].to[2].sent == 0);
    view.remote_count = 0;
    pubsub_view(nodes[0].broker, &view);
    assert_int_equal(pubsub_topics(nodes[0].broker, PUBSUB_ALL_WORKERS, PUBSUB_CHANNEL), 0);
    leave(2, &far);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_message_goes_once_to_each_worker_with_a_subscriber_and_to_no_other),
        TEST(nothing_is_sent_while_no_client_subscribes),
        TEST(a_partition_disconnects_subscribers_only_if_a_message_was_lost),
        TEST(a_subscription_that_a_publisher_did_not_know_is_disconnected),
        TEST(a_reported_loss_disconnects_the_subscribers_of_all_workers),
        TEST(a_worker_can_report_a_loss_before_it_knows_the_subscribers),
        TEST(only_the_crash_of_a_worker_that_is_publishing_disconnects_subscribers),
        TEST(a_worker_whose_link_refuses_delays_no_subscriber),
        TEST(a_restarted_worker_learns_the_subscriptions_before_it_publishes),
        TEST(a_backed_up_link_makes_its_publishers_wait),
        TEST(a_pathological_pattern_costs_only_its_own_subscriber),
        TEST(the_setting_of_any_worker_enables_keyspace_events),
        TEST(random_faults_never_hide_a_loss),
        TEST(another_data_centre_delays_subscribers_and_new_publishers_only_briefly),
        TEST(a_slow_link_to_another_data_centre_drops_messages),
        TEST(subscriptions_follow_a_remote_member_to_its_new_index),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
