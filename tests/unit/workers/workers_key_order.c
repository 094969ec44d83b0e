/* Pipelines in which commands of one key meet: each waits for those that it depends on, nothing else does. */
#include "tests/unit/kit/cmd_kit.h"
#include "workers/client/call.h"

static void deliver_all(void)
{
    while (fake->queued > 0) {
        fake_deliver(fake, 0);
        turn();
    }
}

static void a_read_behind_a_write_of_its_key_keeps_nothing_else_waiting(void **state)
{
    (void)state;
    EXPECT("SET first 1", "+OK\r\n");
    fake->defer = true;
    put_text(fd,
             "SET a 1\r\nGET a\r\nSET b 2\r\nGET b\r\nGET none\r\nSET c 3\r\nPING\r\nGET c\r\n");
    assert_string_equal(got(fd), "");
    assert_int_equal(fake->queued, 4); /* three writes, and the read that has none before it */
    fake_deliver(fake, 1);
    turn();
    assert_int_equal(fake->queued, 4); /* GET b has taken the place of SET b */
    fake_deliver(fake, 0);
    assert_string_equal(got(fd), "+OK\r\n");
    deliver_all();
    assert_string_equal(got(fd), "$1\r\n1\r\n+OK\r\n$1\r\n2\r\n$-1\r\n+OK\r\n+PONG\r\n$1\r\n3\r\n");
}

static void nothing_overtakes_what_waits_for_the_same_key(void **state)
{
    (void)state;
    EXPECT("SET a 0", "+OK\r\n");
    fake->defer = true;
    put_text(fd, "GET a\r\nSET a 1\r\nGET a\r\nGET a\r\nSET a 2\r\nSET a 3\r\nGET a\r\n");
    assert_string_equal(got(fd), "");
    const uint32_t groups[] = {1, 1, 2, 2, 1};
    for (size_t i = 0; i < sizeof groups / sizeof *groups; i++) {
        assert_int_equal(fake->queued, groups[i]);
        while (fake->queued > 0)
            fake_deliver(fake, fake->queued - 1);
        turn();
    }
    assert_string_equal(got(fd),
                        "$1\r\n0\r\n+OK\r\n$1\r\n1\r\n$1\r\n1\r\n+OK\r\n+OK\r\n$1\r\n3\r\n");
}

static uint32_t coordinator;

static uint32_t last_coordinator(void *arg)
{
    (void)arg;
    return coordinator;
}

static uint32_t next_coordinator(void *arg, const struct msg_PUT *put)
{
    (void)put;
    return last_coordinator(arg);
}

static void a_write_waits_for_those_of_its_key_that_another_coordinator_has(void **state)
{
    (void)state;
    fake->calls.next_coordinator = next_coordinator;
    fake->calls.last_coordinator = last_coordinator;
    fake->defer = true;
    coordinator = 7;
    put_text(fd, "SET a 1\r\nSET a 2\r\n");
    turn();
    assert_int_equal(fake->queued, 2);
    coordinator = 8;
    put_text(fd, "SET a 3\r\nSET b 1\r\nSET a 4\r\n");
    turn();
    assert_int_equal(fake->queued, 3); /* b is the third */
    fake_deliver(fake, 0);
    turn();
    assert_int_equal(fake->queued, 2);
    fake_deliver(fake, 0);
    turn();
    assert_int_equal(fake->queued, 3); /* those that have waited go together */
    deliver_all();
    assert_string_equal(got(fd), "+OK\r\n+OK\r\n+OK\r\n+OK\r\n+OK\r\n");
}

static void each_key_of_many_waits_for_itself(void **state)
{
    (void)state;
    EXPECT("SET first 1", "+OK\r\n");
    fake->defer = true;
    put_text(fd, "SET a 1\r\nMGET a b\r\nMSET a 2 b 2 c 2\r\nDEL b none\r\nEXISTS a b c\r\n");
    assert_string_equal(got(fd), "");
    assert_int_equal(fake->queued, 4); /* SET a, GET b, SET c, DEL none */
    deliver_all();
    assert_string_equal(got(fd), "+OK\r\n*2\r\n$1\r\n1\r\n$-1\r\n+OK\r\n:1\r\n:2\r\n");
}

static void subcommands_with_a_key_wait_too(void **state)
{
    (void)state;
    fake->defer = true;
    put_text(fd, "SET a 1\r\nOBJECT ENCODING a\r\nSET a text\r\n");
    turn();
    assert_int_equal(fake->queued, 1);
    deliver_all();
    assert_string_equal(got(fd), "+OK\r\n$3\r\nint\r\n+OK\r\n");
}

static void connections_do_not_wait_for_each_other(void **state)
{
    (void)state;
    int other = client();

    fake->defer = true;
    put_text(fd, "SET a 1\r\n");
    turn();
    put_text(other, "GET a\r\n");
    turn();
    assert_int_equal(fake->queued, 2);
    deliver_all();
    close(other);
}

static void errors_end_the_wait_as_answers_do(void **state)
{
    (void)state;
    fake->defer = true;
    fake->status = -ERR_UNKNOWN;
    put_text(fd, "SET a 1\r\nGET a\r\nSET a 2\r\n");
    turn();
    fake_deliver(fake, 0);
    fake->status = 0;
    turn();
    deliver_all();
    assert_string_equal(
        got(fd), "-UNKNOWN outcome unknown: the write may have taken effect\r\n$-1\r\n+OK\r\n");
}

static void when_the_engine_is_busy_the_turn_is_kept(void **state)
{
    (void)state;
    fake->defer = true;
    put_text(fd, "GET a\r\nSET a 1\r\nSET a 2\r\n");
    turn();
    fake->room = 0;
    fake_deliver(fake, 0);
    assert_string_equal(got(fd), "$-1\r\n");
    put_text(fd,
             "SET a 3\r\nSET b 1\r\n"); /* both find a busy engine, and one finds others waiting */
    turn();
    assert_int_equal(fake->queued, 0);
    fake->room = UINT32_MAX;
    usleep(3000);
    turn();
    assert_int_equal(fake->queued, 4);
    deliver_all();
    assert_string_equal(got(fd), "+OK\r\n+OK\r\n+OK\r\n+OK\r\n");
    EXPECT("GET a", "");
    deliver_all();
    assert_string_equal(got(fd), "$1\r\n3\r\n");
}

static void what_waits_takes_bounded_memory(void **state)
{
    enum { SIZE = 1 << 20, WRITES = 40 };
    static char value[SIZE + 3];
    const size_t slack = 3u << 20; /* the command that is being read */
    const struct conn *conn = fake->clients->active.first;
    int full = 0;

    (void)state;
    EXPECT("SET first 1", "+OK\r\n");
    memset(value, 'x', SIZE);
    memcpy(value + SIZE, "\r\n", 3);
    fake->defer = true;
    put_text(fd, "GET a\r\n");
    size_t replies = 0;
    for (int i = 0; i < WRITES; i++) {
        put_text(fd, "*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1048576\r\n");
        for (size_t at = 0; at < SIZE + 2;) {
            ssize_t n = write(fd, value + at, SIZE + 2 - at);
            at += n > 0 ? (size_t)n : 0;
            loop_turn(loop, 0);
            assert_true(fake->clients->order->bytes <= LIMIT_CLIENT_WAITING);
            assert_true(fake->clients->stats.buffer_bytes < LIMIT_CLIENT_WAITING + slack);
            if (conn->stall == CONN_ORDER) { /* there is no room for one more */
                full++;
                assert_true(fake->clients->order->bytes > LIMIT_CLIENT_WAITING - 2 * SIZE);
                deliver_all();
                replies += strlen(got(fd)) / 5;
            }
        }
    }
    deliver_all();
    replies += strlen(got(fd)) / 5;
    assert_true(full > 0);
    assert_int_equal(replies, 1 + WRITES);
    assert_int_equal(fake->puts, 1 + WRITES);
    assert_int_equal(fake->clients->order->bytes, 0);
}

static void reads_whose_turn_has_come_respect_what_the_client_may_leave_unread(void **state)
{
    (void)state;
    EXPECT("GET none", "$-1\r\n");
    fake->engine.conf.output_limit = 3 * (LIMIT_VALUE + 32);
    fake->defer = true;
    for (int i = 0; i < 10; i++)
        put_text(fd, "SET a 1\r\n");
    for (int i = 0; i < 10; i++)
        put_text(fd, "GET a\r\n");
    turn();
    assert_int_equal(fake->queued, 10);
    while (fake->queued > 0)
        fake_deliver(fake, 0);
    turn();
    assert_int_equal(fake->queued, 4); /* as many as would be asked for if they had not waited */
    deliver_all();
    assert_int_equal(fake->gets, 11);
    assert_int_equal(strlen(got(fd)), 10 * 5 + 10 * 7);
    assert_int_equal(fake->clients->active.first->reads, 0);
}

static void writes_that_wait_are_carried_out_after_the_client_has_gone(void **state)
{
    (void)state;
    int other = client();

    EXPECT("SET first 1", "+OK\r\n");
    fake->defer = true;
    put_text(other, "SET a 1\r\nGET a\r\nSET a 2\r\nMGET a b\r\nSET b 3\r\nMSET a 4 c 4\r\n");
    turn();
    assert_int_equal(fake->queued, 3); /* SET a, GET b, SET c */
    close(other);
    turn();
    put_text(fd, "PING\r\n");
    got(fd);
    while (fake->queued > 0) {
        fake_deliver(fake, fake->queued - 1);
        turn();
    }
    assert_int_equal(fake->gets, 1);
    assert_int_equal(fake->clients->stats.connected, 1);
    assert_int_equal(fake->clients->pending.taken_requests, 0);
    assert_int_equal(fake->clients->pending.taken_slots, 0);
    assert_int_equal(fake->clients->order->bytes, 0);
    fake->defer = false;
    EXPECT("MGET a b c", "*3\r\n$1\r\n4\r\n$1\r\n3\r\n$1\r\n4\r\n");
}

/* As the core answers: a DEL waits for a read, a SET does not. */
static uint32_t next_unless_it_reads(void *arg, const struct msg_PUT *put)
{
    (void)arg;
    return put->op == PUT_SET ? 1 : COORD_UNORDERED;
}

static uint32_t last_unless_it_reads(void *arg)
{
    return next_unless_it_reads(arg, &fake->last_put);
}

static void a_write_that_reads_first_runs_alone_even_after_its_client_has_gone(void **state)
{
    (void)state;
    fake->calls.next_coordinator = next_unless_it_reads;
    fake->calls.last_coordinator = last_unless_it_reads;
    for (int leaves = 0; leaves < 2; leaves++) {
        int other = client();

        fake->defer = true;
        put_text(other, "SET a 1\r\nDEL a\r\nDEL a\r\nSET a 2\r\n");
        turn();
        if (leaves)
            close(other);
        for (int i = 0; i < 4; i++) {
            turn();
            assert_int_equal(fake->queued, 1);
            assert_int_equal(fake->last_put.op, i == 1 || i == 2 ? PUT_DELETE : PUT_SET);
            fake_deliver(fake, 0);
        }
        turn();
        fake->defer = false;
        EXPECT("GET a", "$1\r\n2\r\n");
        assert_int_equal(fake->clients->pending.taken_requests, 0);
        assert_int_equal(fake->clients->order->bytes, 0);
    }
}

static void a_write_that_was_not_read_for_says_that_nothing_was_written(void **state)
{
    (void)state;
    struct pending p = {.write = true};
    struct coord_reply answer = {
        .status = -ERR_NOQUORUM, .need = 2, .got = 1, .flags = PUT_UNHEARD};

    EXPECT("PING", "+PONG\r\n");
    p.conn = fake->clients->active.first;
    resp_init(&p.out);
    call_status(&p, &answer, &p.out);
    assert_int_equal(buf_append(&p.out.buf, "", 1), 0);
    assert_string_equal(
        (char *)buf_head(&p.out.buf),
        "-NOQUORUM need R=2 got 1: the key could not be read first, and nothing was written\r\n");
    resp_free(&p.out);
}

static void a_worker_that_ends_forgets_what_waits(void **state)
{
    (void)state;
    fake->defer = true;
    put_text(fd, "SET a 1\r\nGET a\r\nSET a 2\r\n");
    turn();
    assert_int_equal(fake->queued,
                     1); /* the rest is for the sanitizer: teardown() ends the worker */
}

/* --- any commands --- */

/* What is under way at the engine: no key may be read and written there at once. */
static struct {
    uint64_t token, hash;
    bool write;
} under_way[LIMIT_CLIENT_REQUESTS];
static uint32_t under_way_count;

static void note(uint64_t token, struct slice key, bool write)
{
    uint64_t hash = hash64(key.data, key.len);

    for (uint32_t i = 0; i < under_way_count; i++)
        assert_true(under_way[i].hash != hash || under_way[i].write == write);
    assert_true(under_way_count < LIMIT_CLIENT_REQUESTS);
    under_way[under_way_count].token = token;
    under_way[under_way_count].hash = hash;
    under_way[under_way_count++].write = write;
}

static int watched_put(void *arg, uint64_t token, const struct msg_PUT *put)
{
    int rc = fake_put(arg, token, put);

    if (rc == 0)
        note(token, put->key, true);
    return rc;
}

static int watched_get(void *arg, uint64_t token, const struct msg_GET *get)
{
    int rc = fake_get(arg, token, get);

    if (rc == 0)
        note(token, get->key, false);
    return rc;
}

static void deliver_watched(uint32_t i)
{
    uint32_t at = 0;

    while (under_way[at].token != fake->queue[i].token)
        at++;
    under_way[at] = under_way[--under_way_count];
    fake_deliver(fake, i);
}

static uint64_t dice;

static uint32_t roll(uint32_t sides)
{
    dice = dice * 6364136223846793005u + 1442695040888963407u;
    return (uint32_t)(dice >> 33) % sides;
}

static int random_command(char *to, int i)
{
    static const char *const forms[] = {
        "GET %c\r\n",       "SET %c %d\r\n",       "SET %c %d GET\r\n", "GETDEL %c\r\n",
        "STRLEN %c\r\n",    "EXPIRE %c %d\r\n",    "TTL %c\r\n",        "PERSIST %c\r\n",
        "GETSET %c %d\r\n", "ECHO %c\r\n",         "CW.GET %c\r\n",     "OBJECT ENCODING %c\r\n",
        "CW.PUT %c %d\r\n", "SETEX %c 100 %d\r\n", "foo %c\r\n",        "GETEX %c PERSIST\r\n",
        "SET %c %d NX\r\n", "GET %c\r\n",          "SET %c %d\r\n",     "TYPE %c\r\n",
    };
    static const char *const pairs[] = {"MGET %c %c %c\r\n", "DEL %c %c\r\n", "EXISTS %c %c %c\r\n",
                                        "MSET %c %c %c %c\r\n"};
    char a = (char)('a' + roll(5)), b = (char)('a' + roll(5)), c = (char)('a' + roll(5));

    return roll(4) == 0 ? sprintf(to, pairs[roll(4)], a, b, c, b)
                        : sprintf(to, forms[roll(sizeof forms / sizeof *forms)], a, i + 1);
}

static void random_pipelines_are_answered_as_if_each_command_came_alone(void **state)
{
    enum { COMMANDS = 300 };
    static char text[COMMANDS * 64], want[1 << 20], have[1 << 20];

    for (uint64_t seed = 1; seed <= 60; seed++) {
        size_t len = 0, wanted = 0, got_len = 0;

        dice = seed;
        fake->defer = true;
        for (int i = 0; i < COMMANDS; i++) {
            char *one = text + len;
            len += (size_t)random_command(one, i);
            put_text(fd, one);
            turn();
            deliver_all();
            wanted += (size_t)sprintf(want + wanted, "%s", got(fd));
        }
        teardown(state);
        setup(state);
        fake->calls.put = watched_put;
        fake->calls.get = watched_get;
        fake->calls.next_coordinator = seed % 2 == 0 ? next_unless_it_reads : NULL;
        fake->calls.last_coordinator = seed % 2 == 0 ? last_unless_it_reads : NULL;
        fake->defer = true;
        under_way_count = 0;
        for (size_t sent = 0; sent < len || fake->queued > 0 || got_len < wanted;) {
            size_t step = sent < len ? 1 + roll((uint32_t)(len - sent)) : 0;

            if (step > 0 && roll(8) == 0)
                sent += (size_t)write(fd, text + sent, step);
            loop_turn(loop, 0);
            if (fake->queued > 0 && roll(2) == 0)
                deliver_watched(roll(fake->queued));
            if (roll(50) == 0)
                fake->room = roll(4);
            if (fake->room != UINT32_MAX && roll(10) == 0) {
                fake->room = UINT32_MAX;
                usleep(2100);
            }
            if (roll(20) == 0)
                got_len += (size_t)sprintf(have + got_len, "%s", got(fd));
        }
        assert_string_equal(have, want);
        assert_int_equal(fake->clients->pending.taken_requests, 0);
        assert_int_equal(fake->clients->order->bytes, 0);
        teardown(state);
        setup(state);
    }
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        T(a_read_behind_a_write_of_its_key_keeps_nothing_else_waiting),
        T(nothing_overtakes_what_waits_for_the_same_key),
        T(a_write_waits_for_those_of_its_key_that_another_coordinator_has),
        T(each_key_of_many_waits_for_itself),
        T(subcommands_with_a_key_wait_too),
        T(connections_do_not_wait_for_each_other),
        T(errors_end_the_wait_as_answers_do),
        T(when_the_engine_is_busy_the_turn_is_kept),
        T(what_waits_takes_bounded_memory),
        T(reads_whose_turn_has_come_respect_what_the_client_may_leave_unread),
        T(writes_that_wait_are_carried_out_after_the_client_has_gone),
        T(a_write_that_reads_first_runs_alone_even_after_its_client_has_gone),
        T(a_write_that_was_not_read_for_says_that_nothing_was_written),
        T(a_worker_that_ends_forgets_what_waits),
        T(random_pipelines_are_answered_as_if_each_command_came_alone),
    };

    return cmocka_run_group_tests_name("commands of one key in one pipeline", tests, NULL, NULL);
}
