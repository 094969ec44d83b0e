/* Pipelines on a node of two workers: batches of reads, replies that leave together, and who accepts. */
#include "tests/unit/kit/cmd_kit.h"
#include "workers/batch/read_batch.h"
#include "workers/batch/read_share.h"
#include "workers/connection/connection.h"

#include <sys/un.h>

#define NEVER_MS 3600000u

/* The client's worker owns b and c. The other owns a and d. */
#define GET(key)    "*2\r\n$3\r\nGET\r\n$1\r\n" key "\r\n"
#define VALUE(text) "$1\r\n" text "\r\n"
#define READS       GET("a") GET("b") GET("d") GET("c")
#define VALUES      VALUE("A") VALUE("B") VALUE("D") VALUE("C")

static struct ring_view view;
static struct ring_index ring_index;
static struct fake *other; /* it shares the map of `fake` */
static struct fake_entry *unused_entries;
static uint32_t messages;
static int send_status;

static int send_batch(void *arg, uint16_t worker, const struct msg *m)
{
    assert_int_equal(worker, arg == fake);
    if (send_status != 0)
        return send_status;
    messages++;
    if (m->kind == MSG_GET_BATCH)
        read_share_serve(other->clients, 0, &m->u.GET_BATCH);
    else
        read_batch_receive(fake->clients, &m->u.GET_BATCH_DONE);
    return 0;
}

static int setup_workers(void **state)
{
    setup(state);
    EXPECT("MSET a A b B c C d D", "+OK\r\n");
    other = fake_new(loop);
    unused_entries = other->entries;
    other->entries = fake->entries;
    other->engine.worker = 1;
    view.epoch = view.member_count = view.q_bits = 1;
    ring_index.walk[0] = ring_index.walk[1] = (struct ring_walk){.count = 1, .primaries = 1};
    fake->engine.view = &view;
    fake->engine.index = &ring_index;
    fake->engine.workers = view.members[0].workers = 2;
    fake->engine.send_batch = other->engine.send_batch = send_batch;
    fake->engine.conf.batch_timeout_ms = NEVER_MS;
    messages = send_status = 0;
    return 0;
}

static int teardown_workers(void **state)
{
    assert_int_equal(fake->clients->batched_reads, 0);
    other->entries = unused_entries;
    fake_free(other);
    return teardown(state);
}

static void deliver_backward(struct fake *f)
{
    while (f->queued > 0)
        fake_deliver(f, f->queued - 1);
}

static void begin_slow_batch(void)
{
    other->defer = true;
    put_text(fd, READS);
    assert_string_equal(got(fd), "");
    assert_int_equal(other->queued, 2);
}

static void run_elsewhere(const char *command)
{
    int second = client();

    put_text(second, command);
    assert_string_equal(got(second), "+OK\r\n");
    close(second);
}

static void a_run_crosses_in_one_message_each_way_and_is_counted_once(void **state)
{
    (void)state;
    put_text(fd, READS GET("e") "*2\r\n$6\r\nstrlen\r\n$1\r\na\r\n");
    assert_string_equal(got(fd), VALUES "$-1\r\n:1\r\n");
    assert_int_equal(messages, 2);
    assert_int_equal(fake->gets, 2);
    assert_int_equal(other->gets, 4);
    assert_int_equal(fake->clients->stats.commands, 1 + 6);
    assert_int_equal(fake->clients->stats.hits, 5);
    assert_int_equal(fake->clients->stats.misses, 1);
}

static void a_later_write_waits_and_answers_may_come_in_any_order(void **state)
{
    (void)state;
    begin_slow_batch();
    put_text(fd, "SET a x\r\nGET a\r\n");
    assert_string_equal(got(fd), "");
    assert_int_equal(fake->puts, 4);
    deliver_backward(other);
    assert_string_equal(got(fd), VALUES "+OK\r\n" VALUE("x"));
}

static void no_batch_passes_a_write_or_begins_in_a_transaction(void **state)
{
    (void)state;
    fake->defer = true;
    EXPECT("SET a A", "");
    put_text(fd, READS);
    turn();
    fake->defer = false;
    deliver_backward(fake);
    assert_string_equal(got(fd), "+OK\r\n" VALUES);
    EXPECT("MULTI", "+OK\r\n");
    put_text(fd, READS);
    turn();
    assert_int_equal(messages, 0);
}

static void after_a_failed_read_no_command_gets_an_older_object(void **state)
{
    (void)state;
    other->defer = true;
    put_text(fd, GET("b") GET("a") GET("a") GET("c"));
    run_elsewhere("SET a x\r\n");
    other->queue[0].reply.status = -ERR_NOQUORUM;
    deliver_backward(other);
    assert_string_equal(got(fd), VALUE("B") VALUE("x") VALUE("x") VALUE("C"));
}

static void a_share_that_is_late_does_not_answer_the_next_batch(void **state)
{
    (void)state;
    fake->engine.conf.batch_timeout_ms = 0;
    other->defer = true;
    put_text(fd, READS);
    assert_string_equal(got(fd), VALUES);
    put_text(fd, READS);
    assert_string_equal(got(fd), VALUES);
    assert_int_equal(messages, 1); /* it backs off */

    fake->engine.now_us += 2000000;
    fake->engine.conf.batch_timeout_ms = NEVER_MS;
    EXPECT("SET a x", "+OK\r\n");
    put_text(fd, READS);
    turn();
    fake_deliver(other, 0);
    fake_deliver(other, 0);
    assert_string_equal(got(fd), "");
    deliver_backward(other);
    assert_string_equal(got(fd), VALUE("x") VALUE("B") VALUE("D") VALUE("C"));
}

static void reads_go_on_if_the_owner_is_busy_or_down(void **state)
{
    (void)state;
    other->room = 1;
    put_text(fd, READS);
    assert_string_equal(got(fd), VALUES);
    fake->engine.now_us += 2000000;
    send_status = -ERR_UNAVAILABLE;
    put_text(fd, READS);
    assert_string_equal(got(fd), VALUES);
}

static void a_large_value_ends_its_share(void **state)
{
    static char set[3 * READ_SHARE_OBJECT_BYTES];

    (void)state;
    snprintf(set, sizeof set, "SET a %0*d\r\n", 2 * READ_SHARE_OBJECT_BYTES, 7);
    run_elsewhere(set);
    put_text(fd, READS);
    assert_non_null(strstr(got(fd), "07\r\n" VALUE("B") VALUE("D") VALUE("C")));
    assert_int_equal(other->gets, 1);
}

static void keys_that_move_to_another_node_are_batched_no_more(void **state)
{
    (void)state;
    begin_slow_batch();
    ring_index.walk[1].member[0] = 1;
    deliver_backward(other);
    assert_string_equal(got(fd), VALUES);
    put_text(fd, READS);
    assert_string_equal(got(fd), VALUES);
    assert_int_equal(messages, 2);
}

static void a_permission_that_is_revoked_meanwhile_holds(void **state)
{
    (void)state;
    begin_slow_batch();
    fake->engine.workers = 1; /* ACL SETUSER then waits for no other worker */
    run_elsewhere("ACL SETUSER default resetkeys ~[abc]\r\n");
    deliver_backward(other);
    assert_string_equal(
        got(fd), VALUE("A") VALUE("B") "-NOPERM No permissions to access a key\r\n" VALUE("C"));
}

static void a_client_may_leave_during_a_batch(void **state)
{
    (void)state;
    begin_slow_batch();
    close(fd);
    turn();
    fd = client();
    deliver_backward(other);
    EXPECT("PING", "+PONG\r\n");
}

static void a_worker_that_stops_answers_its_batches(void **state)
{
    (void)state;
    begin_slow_batch();
    clients_drain(fake->clients);
    assert_string_equal(got(fd), VALUES "closed");
}

static void the_keys_in_batches_are_bounded(void **state)
{
    enum { BATCHES = READ_BATCH_IN_FLIGHT / READ_BATCH_KEYS };
    int fds[BATCHES + 1];

    (void)state;
    other->defer = true;
    for (int i = 0; i <= BATCHES; i++) {
        fds[i] = client();
        for (int k = 0; k < READ_BATCH_KEYS / 16; k++)
            put_text(fds[i], READS READS READS READS);
        turn();
    }
    assert_int_equal(messages, BATCHES);
    deliver_backward(other);
    for (int i = 0; i <= BATCHES; i++) {
        assert_int_equal(strlen(got(fds[i])), READ_BATCH_KEYS * strlen(VALUE("A")));
        close(fds[i]);
    }
}

static void answer_half_a_pipeline(uint32_t coalesce_us)
{
    fake->engine.conf.coalesce_us = coalesce_us;
    fake->defer = true;
    EXPECT("GET a\r\nGET b", "");
    fake_deliver(fake, 0);
}

static void the_replies_of_a_pipeline_leave_together(void **state)
{
    (void)state;
    answer_half_a_pipeline(NEVER_MS * 1000);
    assert_string_equal(got(fd), "");
    fake_deliver(fake, 0);
    assert_string_equal(got(fd), VALUE("A") VALUE("B"));
}

static void a_reply_does_not_wait_long_for_a_slow_one(void **state)
{
    (void)state;
    answer_half_a_pipeline(1);
    turn();
    usleep(10);
    assert_string_equal(got(fd), VALUE("A"));
}

static void a_client_that_streams_gets_each_reply_at_once(void **state)
{
    (void)state;
    answer_half_a_pipeline(NEVER_MS * 1000);
    turn();
    EXPECT("GET c", VALUE("A"));
    fake_deliver(fake, 0);
    assert_string_equal(got(fd), VALUE("B"));
}

static uint32_t wake_ups;

static void wake_emptiest(void *arg)
{
    (void)arg;
    wake_ups++;
}

static uint16_t busy_leader;

static uint16_t find_busy_leader(void *arg)
{
    (void)arg;
    return busy_leader;
}

/* Returns a shared listener at which so many clients wait. */
static int crowd_listener(int *fds, int count)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    socklen_t len = sizeof address;
    int listener = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0);

    assert_int_equal(bind(listener, (struct sockaddr *)&address, sizeof address.sun_family), 0);
    assert_int_equal(getsockname(listener, (struct sockaddr *)&address, &len), 0);
    assert_int_equal(listen(listener, count), 0);
    assert_int_equal(clients_listen(fake->clients, listener, CLIENTS_FRONT), 0);
    fake->engine.wake_emptiest = wake_emptiest;
    fake->engine.find_busy_leader = find_busy_leader;
    wake_ups = 0;
    for (int i = 0; i < count; i++) {
        fds[i] = socket(AF_UNIX, SOCK_STREAM, 0);
        assert_int_equal(connect(fds[i], (struct sockaddr *)&address, len), 0);
    }
    return listener;
}

static bool others_have_room;

static bool room_elsewhere(void *arg)
{
    (void)arg;
    return others_have_room;
}

static void a_busy_leader_accepts_only_if_the_others_are_stuck_or_full(void **state)
{
    int fds[4], listener = crowd_listener(fds, 4);

    (void)state;
    busy_leader = 0;
    others_have_room = true;
    fake->engine.room_elsewhere = room_elsewhere;
    for (uint32_t accepted = 1; accepted <= 2; accepted++) {
        loop_turn(loop, 0);
        loop_turn(loop, 0);
        assert_int_equal(fake->clients->stats.connected, 1 + accepted);
        clients_set_capacity(fake->clients, 100);
    }
    others_have_room = false;
    loop_turn(loop, 0);
    loop_turn(loop, 0);
    assert_int_equal(fake->clients->stats.connected, 5);
    clients_drain(fake->clients);
    for (int i = 0; i < 4; i++)
        close(fds[i]);
    close(listener);
}

static void a_crowded_worker_stops_accepting_but_not_for_good(void **state)
{
    int fds[8], listener = crowd_listener(fds, 8);

    (void)state;
    busy_leader = CLIENTS_NO_WORKER;
    loop_turn(loop, 0);
    loop_turn(loop, 0);
    assert_int_equal(fake->clients->stats.connected, 3);
    assert_int_equal(wake_ups, 1);
    assert_true(fake->clients->listeners[0].watch.events == 0 ||
                fake->clients->no_balance_until_us != 0);
    for (int i = 0; i < 100 && fake->clients->stats.connected < 9; i++)
        loop_turn(loop, 10000);
    assert_int_equal(fake->clients->stats.connected, 9);
    clients_drain(fake->clients);
    for (int i = 0; i < 8; i++)
        close(fds[i]);
    close(listener);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup_workers, teardown_workers)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_run_crosses_in_one_message_each_way_and_is_counted_once),
        TEST(a_later_write_waits_and_answers_may_come_in_any_order),
        TEST(no_batch_passes_a_write_or_begins_in_a_transaction),
        TEST(after_a_failed_read_no_command_gets_an_older_object),
        TEST(a_share_that_is_late_does_not_answer_the_next_batch),
        TEST(reads_go_on_if_the_owner_is_busy_or_down),
        TEST(a_large_value_ends_its_share),
        TEST(keys_that_move_to_another_node_are_batched_no_more),
        TEST(a_permission_that_is_revoked_meanwhile_holds),
        TEST(a_client_may_leave_during_a_batch),
        TEST(a_worker_that_stops_answers_its_batches),
        TEST(the_keys_in_batches_are_bounded),
        TEST(the_replies_of_a_pipeline_leave_together),
        TEST(a_reply_does_not_wait_long_for_a_slow_one),
        TEST(a_client_that_streams_gets_each_reply_at_once),
        TEST(a_busy_leader_accepts_only_if_the_others_are_stuck_or_full),
        TEST(a_crowded_worker_stops_accepting_but_not_for_good),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
