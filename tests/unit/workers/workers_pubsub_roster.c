/* The brokers of two nodes with four workers each: which of them talk, and when they fall quiet. */
#include "base/err.h"
#include "ipc/msg_codec.h"
#include "workers/pubsub/pubsub.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#define WORKERS    4
#define BROKERS    (2 * WORKERS)
#define STEP_US    50000u
#define TIMEOUT_US 2000000u

struct client {
    struct pubsub_subscriber subscriber; /* first, for the casts */
    bool disconnected;
    unsigned messages;
};

static struct broker {
    struct pubsub *ps;
    struct buf to[BROKERS]; /* each message is its length and its encoding */
    unsigned sent[BROKERS];
    bool frozen, mute; /* mute: its messages are lost */
    bool hides_roster; /* it sends no roster */
} brokers[BROKERS];

static struct ring_view view;
static uint64_t now_us, starts;

static void deliver(struct pubsub_subscriber *s, const struct pubsub_message *m)
{
    (void)m;
    ((struct client *)s)->messages++;
}

static void disconnect(struct pubsub_subscriber *s)
{
    ((struct client *)s)->disconnected = true;
}

static void confirm(void *context, uint64_t token)
{
    (void)context;
    (void)token;
}

static int send_message(void *context, uint16_t member, uint16_t worker, const struct msg *m)
{
    struct broker *from = context;
    unsigned to = member * WORKERS + worker;
    struct buf encoded = {0};
    struct msg copy = *m;

    from->sent[to]++;
    if (from->mute)
        return 0;
    if (from->hides_roster)
        copy.u.PUBSUB.received = copy.u.PUBSUB.roster.len = 0;
    assert_int_equal(msg_codec_encode(&copy, &encoded), 0);
    size_t len = buf_len(&encoded);

    assert_int_equal(buf_append(&from->to[to], &len, sizeof len), 0);
    assert_int_equal(buf_append(&from->to[to], buf_head(&encoded), len), 0);
    buf_free(&encoded);
    return 0;
}

static size_t backlog(void *context, uint16_t member, uint16_t worker)
{
    (void)context;
    (void)member;
    (void)worker;
    return 0;
}

static void start(unsigned i)
{
    struct broker *b = &brokers[i];

    if (b->ps != NULL)
        pubsub_free(b->ps);
    b->ps = pubsub_new(&(struct pubsub_clients){b, deliver, disconnect, confirm, NULL}, ++starts);
    pubsub_attach(b->ps, &(struct pubsub_links){b, send_message, backlog}, i % WORKERS, WORKERS);
    view.self = (uint16_t)(i / WORKERS);
    pubsub_view(b->ps, &view);
}

static void carry(unsigned from, unsigned to)
{
    struct buf *queue = &brokers[from].to[to];
    struct msg m;

    for (size_t len; buf_len(queue) > 0; buf_consume(queue, sizeof len + len)) {
        memcpy(&len, buf_head(queue), sizeof len);
        assert_int_equal(msg_codec_decode(slice_of(buf_head(queue) + sizeof len, len), &m), 0);
        assert_int_equal(
            pubsub_receive(brokers[to].ps, (uint16_t)(from / WORKERS), from % WORKERS, &m.u.PUBSUB),
            0);
    }
}

static void step(void)
{
    for (unsigned from = 0; from < BROKERS; from++) {
        if (!brokers[from].frozen)
            pubsub_turn(brokers[from].ps, now_us, TIMEOUT_US);
        for (unsigned to = 0; to < BROKERS; to++)
            if (!brokers[to].frozen)
                carry(from, to);
    }
    now_us += STEP_US;
}

static void settle(void)
{
    for (unsigned i = 0; i < 2 * TIMEOUT_US / STEP_US; i++)
        step();
}

/* The messages since the last call between workers that have no permanent link. */
static unsigned unpaired_messages(bool with_local)
{
    unsigned count = 0;

    for (unsigned from = 0; from < BROKERS; from++) {
        for (unsigned to = 0; to < BROKERS; to++) {
            if (from % WORKERS != to % WORKERS && (with_local || from / WORKERS != to / WORKERS))
                count += brokers[from].sent[to];
            brokers[from].sent[to] = 0;
        }
    }
    return count;
}

static int setup(void **state)
{
    (void)state;
    memset(brokers, 0, sizeof brokers);
    now_us = 1000000;
    view.member_count = 2;
    for (uint8_t i = 0; i < 2; i++)
        view.members[i] = (struct member){.id.b = {(uint8_t)(i + 1)}, .workers = WORKERS};
    for (unsigned i = 0; i < BROKERS; i++)
        start(i);
    settle();
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    for (unsigned i = 0; i < BROKERS; i++) {
        pubsub_free(brokers[i].ps);
        for (unsigned to = 0; to < BROKERS; to++)
            buf_free(&brokers[i].to[to]);
    }
    return 0;
}

static void subscribe(unsigned i, struct client *client)
{
    assert_int_equal(
        pubsub_subscribe(brokers[i].ps, &client->subscriber, PUBSUB_CHANNEL, slice_str("news")), 0);
    pubsub_await(brokers[i].ps, 1);
    settle();
}

/* Waits while the broker is learning. */
static int64_t publish(unsigned i)
{
    int64_t count = -ERR_BUSY;
    size_t work = 0;

    for (unsigned tries = 0; tries < 1000 && count == -ERR_BUSY; tries++) {
        count = pubsub_publish(brokers[i].ps, PUBSUB_CHANNEL, slice_str("news"), slice_str("x"),
                               PUBSUB_ALL_WORKERS, &work);
        step();
    }
    return count;
}

static void without_subscribers_only_paired_workers_ever_talk(void **state)
{
    (void)state;
    start(1);
    assert_int_equal(publish(1), 0);
    settle();
    assert_int_equal(unpaired_messages(false), 0);
}

static void with_idle_subscribers_only_paired_workers_go_on_talking(void **state)
{
    struct client clients[BROKERS] = {0};

    (void)state;
    for (unsigned i = 0; i < BROKERS; i++)
        subscribe(i, &clients[i]);
    for (unsigned i = 0; i < BROKERS; i++)
        assert_int_equal(publish(i), BROKERS);
    settle();
    assert_true(unpaired_messages(true) > 0);
    settle();
    assert_int_equal(unpaired_messages(true), 0);
    for (unsigned i = 0; i < BROKERS; i++) {
        assert_true(clients[i].messages == BROKERS && !clients[i].disconnected);
        pubsub_leave(brokers[i].ps, &clients[i].subscriber);
    }
}

static void check_restarted_publisher(void)
{
    struct client client = {0};

    subscribe(6, &client);
    start(0);
    assert_int_equal(publish(0), 1);
    settle();
    assert_true(client.messages == 1 && !client.disconnected);
    pubsub_leave(brokers[6].ps, &client.subscriber);
}

static void a_restarted_worker_asks_the_workers_on_the_roster_and_no_others(void **state)
{
    (void)state;
    check_restarted_publisher();
    assert_int_equal(brokers[0].sent[5] + brokers[0].sent[7], 0);
}

static void a_restarted_worker_asks_all_workers_of_a_node_without_a_valid_roster(void **state)
{
    (void)state;
    for (unsigned i = WORKERS; i < BROKERS; i++)
        brokers[i].hides_roster = true;
    check_restarted_publisher();
}

static void a_restarted_worker_gets_the_roster_although_its_partner_hangs(void **state)
{
    (void)state;
    brokers[4].frozen = true;
    check_restarted_publisher();
}

static void the_subscriptions_of_a_restarted_worker_are_forgotten_everywhere(void **state)
{
    struct client client = {0};

    (void)state;
    subscribe(6, &client);
    pubsub_leave(brokers[6].ps, &client.subscriber); /* it crashes before it can tell */
    start(6);
    settle();
    for (unsigned i = 0; i < BROKERS; i++)
        assert_int_equal(pubsub_topics(brokers[i].ps, PUBSUB_ALL_WORKERS, PUBSUB_CHANNEL), 0);
}

static void the_loss_of_the_last_message_is_detected(void **state)
{
    struct client client = {0};

    (void)state;
    subscribe(6, &client);
    brokers[0].mute = true;
    assert_int_equal(publish(0), 1);
    settle();
    brokers[0].mute = false;
    settle();
    assert_true(client.disconnected);
    pubsub_leave(brokers[6].ps, &client.subscriber);
}

static void probes_of_a_silent_local_worker_back_off_but_never_end(void **state)
{
    (void)state;
    brokers[1].frozen = true;
    start(0);
    unpaired_messages(true);
    for (unsigned i = 0; i < 60000000 / STEP_US; i++)
        step();
    assert_in_range(brokers[0].sent[1], 8, 16);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(without_subscribers_only_paired_workers_ever_talk),
        TEST(with_idle_subscribers_only_paired_workers_go_on_talking),
        TEST(a_restarted_worker_asks_the_workers_on_the_roster_and_no_others),
        TEST(a_restarted_worker_asks_all_workers_of_a_node_without_a_valid_roster),
        TEST(a_restarted_worker_gets_the_roster_although_its_partner_hangs),
        TEST(the_subscriptions_of_a_restarted_worker_are_forgotten_everywhere),
        TEST(the_loss_of_the_last_message_is_detected),
        TEST(probes_of_a_silent_local_worker_back_off_but_never_end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
