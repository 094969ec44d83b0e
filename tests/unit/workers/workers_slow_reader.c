/* Clients that read slowly or not at all. */
#include "tests/unit/kit/cmd_kit.h"
#include "workers/connection/conn_turn.h"

static void unread_replies_may_be_as_many_bytes_as_the_limit_says(void **state)
{
    static char text[101];
    struct conn *conn = fake->clients->active.first;

    (void)state;
    memset(text, 'x', 100);
    fake->engine.conf.output_limit = 100;
    conn->blocked = true; /* the socket takes nothing */
    resp_raw(&conn->out, text, 99);
    assert_true(conn_flush(conn));
    resp_raw(&conn->out, text, 1);
    assert_true(conn_flush(conn));
    resp_raw(&conn->out, text, 1);
    assert_false(conn_flush(conn));
    assert_int_equal(fake->clients->stats.slow_readers, 1);
    assert_string_equal(got(fd), "closed");
}

static void one_value_comes_however_small_the_limit_and_slow_the_reader(void **state)
{
    char request[1100], value[1001];
    struct conn *conn = fake->clients->active.first;

    (void)state;
    memset(value, 'x', 1000);
    value[1000] = '\0';
    snprintf(request, sizeof request, "SET k %s\r\n", value);
    put_text(fd, request);
    assert_string_equal(got(fd), "+OK\r\n");
    fake->engine.conf.output_limit = 100;
    for (int round = 0; round < 2; round++) {
        ssize_t junk = 0, n;

        while ((n = write(conn->wire.fd, value, 1000)) > 0 ||
               (n = write(conn->wire.fd, value, 1)) > 0)
            junk += n; /* until the socket takes nothing more */
        put_text(fd, "GET k\r\n");
        turn();
        assert_int_equal(buf_len(&conn->out.buf), 7 + 1000 + 2);
        if (round == 1) { /* what comes on top of it counts */
            resp_raw(&conn->out, value, 101);
            assert_false(conn_flush(conn));
            return;
        }
        junk += 7 + 1000 + 2;
        for (int tries = 0; junk > 0 && tries < 100; tries++)
            junk -= (ssize_t)strlen(got(fd));
        assert_int_equal(junk, 0);
        assert_int_equal(fake->clients->stats.slow_readers, 0);
    }
}

static void all_unread_replies_together_may_be_as_many_bytes_as_the_limit_says(void **state)
{
    static char text[60000];
    int other = client();
    struct conn *conn = fake->clients->active.first, *larger = fake->clients->active.last;

    (void)state;
    memset(text, 'x', sizeof text);
    while (write(conn->wire.fd, text, sizeof text) > 0 || write(larger->wire.fd, text, 9999) > 0)
        ; /* until the sockets take nothing more */
    resp_raw(&conn->out, text, 10000);
    resp_raw(&larger->out, text, sizeof text);
    assert_true(conn_flush(conn) && conn_flush(larger));
    size_t sum = fake->clients->output_bytes;
    for (int less = -1; less <= 1; less++) {
        fake->engine.conf.output_total = sum - (uint64_t)(int64_t)less;
        clients_dirty(fake->clients, conn);
        turn();
        assert_int_equal(fake->clients->stats.connected, less == 1 ? 1 : 2);
    }
    assert_ptr_equal(fake->clients->active.first, conn);
    close(other);
}

static void a_client_that_does_not_read_is_stopped_and_then_dropped(void **state)
{
    static char value[100001];
    char request[64];

    (void)state;
    memset(value, 'x', 100000);
    sprintf(request, "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000\r\n");
    int other = client();
    put_text(other, request);
    for (size_t at = 0; at < 100000;) {
        ssize_t n = write(other, value + at, 100000 - at);
        at += n > 0 ? (size_t)n : 0;
        turn();
    }
    put_text(other, "\r\n");
    assert_string_equal(got(other), "+OK\r\n");
    fake->engine.conf.output_limit = 4u << 20;
    for (int i = 0; i < 200; i++)
        put_text(other, "GET k\r\n");
    turn();
    assert_int_equal(fake->clients->stats.paused, 1);
    assert_true(fake->gets < 50);
    assert_true(fake->clients->stats.buffer_bytes < 8u << 20);
    size_t received = 0;
    for (int i = 0; i < 100000 && fake->gets < 200; i++) {
        char sink[65536];
        ssize_t n = read(other, sink, sizeof sink);
        received += n > 0 ? (size_t)n : 0;
        loop_turn(loop, 0);
    }
    assert_int_equal(fake->gets, 200);
    fake->engine.conf.output_limit = 1000;
    put_text(other, "PING\r\n");
    turn();
    close(other);
    turn();
    assert_true(received > 0);
}

/* After many small replies a burst of large ones must not be more than the client may leave unread. */
static void a_client_that_reads_is_not_dropped_however_sizes_vary(void **state)
{
    enum { LARGE = 1 << 20, READS = 64 };
    struct conn *conn = fake->clients->active.first;
    char *request = malloc(LARGE + 100), *sink = malloc(LARGE);
    size_t received = 0, want = (size_t)READS * (LARGE + 12);
    int len = sprintf(request, "*3\r\n$3\r\nSET\r\n$5\r\nlarge\r\n$%d\r\n", LARGE);

    (void)state;
    memset(request + len, 'x', LARGE);
    memcpy(request + len + LARGE, "\r\n", 3);
    for (size_t at = 0, all = (size_t)len + LARGE + 2; at < all; turn()) {
        ssize_t n = write(fd, request + at, all - at);
        at += n > 0 ? (size_t)n : 0;
    }
    assert_string_equal(got(fd), "+OK\r\n");
    for (int i = 0; i < 100; i++)
        EXPECT("GET none", "$-1\r\n");

    fake->engine.conf.output_limit = 20u << 20;
    fake->defer = true;
    for (int way = 0; way < 2; way++) { /* by itself, and many by one command */
        for (int i = 0; i < (way == 0 ? READS : READS / 16); i++)
            put_text(fd, way == 0 ? "GET large\r\n"
                                  : "MGET large large large large large large large large large "
                                    "large large large large large large large\r\n");
        received = 0;
        want = (size_t)READS * (LARGE + 12) + (way == 0 ? 0 : READS / 16 * 5);
        for (int i = 0; i < 100000 && received < want; i++) {
            while (fake->queued > 0)
                fake_deliver(fake, 0);
            loop_turn(loop, 0);
            assert_int_equal(fake->clients->stats.slow_readers, 0);
            assert_true(resp_len(&conn->out) + conn->held <= (20u << 20) + LARGE + 12);
            ssize_t n = read(fd, sink, LARGE);
            received += n > 0 ? (size_t)n : 0;
        }
        assert_int_equal(received, want);
        assert_int_equal(conn->reads, 0);
    }
    free(request);
    free(sink);
}

static void reads_under_way_could_fill_the_limit_and_not_more(void **state)
{
    const uint64_t each = LIMIT_VALUE + 32; /* with what is around a value in a reply */

    (void)state;
    EXPECT("GET none", "$-1\r\n");
    fake->defer = true;
    for (int more = -1; more <= 1; more++) {
        fake->engine.conf.output_limit = 3 * each + (uint64_t)more;
        for (int i = 0; i < 10; i++)
            put_text(fd, "GET none\r\n");
        turn();
        /* One more than fits: the largest reply does not count. */
        assert_int_equal(fake->queued, more < 0 ? 3 : 4);
        while (fake->queued > 0) {
            fake_deliver(fake, 0);
            turn();
        }
        assert_int_equal(strlen(got(fd)), 10 * 5);
    }
    /* The share of the total counts for as much as a quarter less. */
    fake->engine.conf.output_total = 4 * each;
    for (int i = 0; i < 10; i++)
        put_text(fd, "SET a b GET\r\n");
    turn();
    assert_int_equal(fake->queued, 4);
    while (fake->queued > 0) {
        fake_deliver(fake, 0);
        turn();
    }
    got(fd);
}

static void set_large(size_t size)
{
    char *request = malloc(size + 100);
    int len = sprintf(request, "*3\r\n$3\r\nSET\r\n$5\r\nlarge\r\n$%zu\r\n", size);

    memset(request + len, 'x', size);
    memcpy(request + len + size, "\r\n", 3);
    for (size_t at = 0, all = (size_t)len + size + 2; at < all; turn()) {
        ssize_t n = write(fd, request + at, all - at);
        at += n > 0 ? (size_t)n : 0;
    }
    assert_string_equal(got(fd), "+OK\r\n");
    free(request);
}

/* Between two turns replies are sent, and those who do not read them are found: what all ask for at once must
 * not be there at once. */
static void one_turn_reads_so_many_bytes_for_all_clients_together_and_the_next_goes_on(void **state)
{
    enum { LARGE = 1 << 20, CLIENTS = 20, READS = 5 };
    static char sink[1 << 16];
    int others[CLIENTS];
    size_t received = 0, want = (size_t)CLIENTS * READS * (LARGE + 12);

    (void)state;
    set_large(LARGE);
    for (int i = 0; i < CLIENTS; i++) {
        others[i] = client();
        for (int k = 0; k < READS; k++)
            put_text(others[i], "GET large\r\n");
    }
    uint64_t before = fake->gets;
    loop_turn(loop, 0);
    /* As much again for those who have waited for long, if the turn took so long. */
    assert_in_range(fake->gets - before, 1, 2 * LIMIT_TURN_OUTPUT / LARGE);
    for (int round = 0; round < 1000000 && received < want; round++) {
        ssize_t n = read(others[round % CLIENTS], sink, sizeof sink);
        received += n > 0 ? (size_t)n : 0;
        loop_turn(loop, 0);
    }
    assert_int_equal(received, want);
    assert_int_equal(fake->clients->stats.slow_readers, 0);
    for (int i = 0; i < CLIENTS; i++)
        close(others[i]);
}

static void a_reply_that_is_too_large_is_given_up_before_it_is_whole(void **state)
{
    enum { LARGE = 1 << 20 };

    (void)state;
    set_large(LARGE);
    fake->engine.conf.output_limit = 4u << 20;
    uint64_t before = fake->gets;
    put_text(fd,
             "MGET large large large large large large large large large large large large\r\n");
    assert_non_null(strstr(got(fd), "(4194304 bytes, limits.client_output)"));
    assert_int_equal(fake->gets - before, 4);
    EXPECT("PING", "+PONG\r\n");
}

/* Read `want` bytes of replies. */
static void receive(char *to, size_t want)
{
    size_t received = 0;

    for (int i = 0; i < 1000000 && received < want; i++) {
        while (fake->queued > 0)
            fake_deliver(fake, fake->queued - 1); /* the last key is answered first */
        loop_turn(loop, 0);
        ssize_t n = read(fd, to + received, want - received);
        received += n > 0 ? (size_t)n : 0;
    }
    assert_int_equal(received, want);
}

static void put_mget(int keys, const char *key)
{
    struct buf text = {0};

    buf_printf(&text, "MGET");
    for (int i = 0; i < keys; i++)
        buf_printf(&text, " %s", key);
    buf_append(&text, "\r\n", 3);
    put_text(fd, (const char *)buf_head(&text));
    buf_free(&text);
}

static void a_large_mget_is_read_over_many_turns_and_never_copied_as_a_whole(void **state)
{
    enum { LARGE = 1 << 20, KEYS = 40 };
    struct conn *conn = fake->clients->active.first;

    (void)state;
    set_large(LARGE);
    put_mget(KEYS, "large");
    for (int i = 0; i < 1000 && fake->gets < KEYS; i++) {
        uint64_t before = fake->gets;

        loop_turn(loop, 10000);
        /* Clients that have waited get a time slice of their own in the same turn. */
        assert_in_range(fake->gets - before, 0, 2 * LIMIT_TURN_OUTPUT / LARGE);
    }
    assert_int_equal(fake->gets, KEYS);
    assert_true(resp_len(&conn->out) > (size_t)(KEYS - 4) * LARGE);
    assert_true(conn->out.buf.capacity < (size_t)2 * LARGE);
    for (const struct resp_chunk *c = conn->out.first; c != NULL; c = c->next)
        assert_true(c->buf.capacity < (size_t)2 * LARGE);
}

static void values_that_arrive_in_reverse_order_are_replied_in_the_order_of_the_keys(void **state)
{
    enum { LARGE = 300000 };
    struct resp_out want;
    char *value = malloc(LARGE);

    (void)state;
    memset(value, 'x', LARGE);
    set_large(LARGE);
    EXPECT("MSET a 1 b 22", "+OK\r\n");
    fake->defer = true;
    resp_init(&want);
    for (int round = 0; round < 3; round++) {
        put_text(fd, "MGET a large none b large large a\r\nPING\r\n");
        resp_array(&want, 7);
        for (const char *key = "aL-bLLa"; *key != 0; key++) {
            if (*key == '-')
                resp_null(&want);
            else
                resp_bulk(&want, *key == 'L' ? slice_of(value, LARGE)
                                             : slice_str(*key == 'a' ? "1" : "22"));
        }
        resp_simple(&want, "PONG");
    }
    char *replies = malloc(resp_len(&want));
    receive(replies, resp_len(&want));
    assert_memory_equal(replies, buf_head(&want.buf), resp_len(&want));
    assert_int_equal(fake->clients->active.first->held, 0);
    resp_free(&want);
    free(replies);
    free(value);
}

static void an_mget_of_large_values_keeps_few_reads_in_flight(void **state)
{
    enum { LARGE = 4 << 20 };

    (void)state;
    set_large(LARGE);
    fake->defer = true;
    put_mget(30, "large");
    turn();
    assert_int_equal(fake->queued, 16);
    while (fake->queued > 0)
        fake_deliver(fake, fake->queued - 1);
    turn();
    assert_in_range(fake->queued, 1, LIMIT_LINK_OUTPUT / 4 / LARGE);
    fake_deliver(fake,
                 fake->queued - 1); /* the client leaves while this value waits for its turn */
}

static void too_many_siblings_for_client_output_are_refused_by_that_name(void **state)
{
    enum { LARGE = 5 << 20 };
    char *request = malloc(LARGE + 100);
    int len = sprintf(request, "*3\r\n$6\r\nCW.PUT\r\n$1\r\nk\r\n$%d\r\n", LARGE);

    (void)state;
    memset(request + len, 'x', LARGE);
    memcpy(request + len + LARGE, "\r\n", 3);
    for (int sibling = 0; sibling < 2; sibling++) {
        for (size_t at = 0, all = (size_t)len + LARGE + 2; at < all; turn()) {
            ssize_t n = write(fd, request + at, all - at);
            at += n > 0 ? (size_t)n : 0;
        }
        assert_non_null(strstr(got(fd), "context"));
    }
    fake->engine.conf.output_limit = 1 << 20;
    put_text(fd, "PING\r\nCW.GET k\r\nPING\r\n");
    assert_string_equal(
        got(fd), "+PONG\r\n-ERR reply exceeds maximum allowed size (1048576 bytes, "
                 "limits.client_output): ask for less at a time, or raise the limit\r\n+PONG\r\n");
    free(request);
}

static void the_largest_value_passes_both_ways_with_the_shares_of_64_workers(void **state)
{
    char *reply = malloc(LIMIT_VALUE + 12);

    (void)state;
    fake->engine.conf.input_total = (256 << 20) / 64;
    fake->engine.conf.output_total = (512 << 20) / 64;
    set_large(LIMIT_VALUE);
    put_text(fd, "GET large\r\n");
    receive(reply, LIMIT_VALUE + 12);
    EXPECT("PING", "+PONG\r\n");
    free(reply);
}

static uint64_t used_by_others;

static uint64_t other_workers_output(void *arg)
{
    (void)arg;
    return used_by_others;
}

static void a_worker_borrows_the_output_budget_that_others_leave_unused(void **state)
{
    (void)state;
    set_large(1 << 20);
    fake->engine.workers = 8;
    fake->engine.conf.output_total = 2 << 20;
    fake->engine.other_workers_output = other_workers_output;
    used_by_others = 1 << 20;
    put_mget(12, "large");
    for (int i = 0; i < 1000 && fake->gets < 12; i++)
        loop_turn(loop, 10000);
    assert_int_equal(fake->clients->stats.connected, 1);
    used_by_others = 8 << 20;
    clients_finish_turn(fake->clients);
    turn();
    assert_int_equal(fake->clients->stats.connected, 0);
}

/* Sends a pipeline of 40 reads, and returns how many of them were in flight at first. */
static uint32_t depth_of_pipeline(void)
{
    fake->defer = true;
    for (int i = 0; i < 40; i++)
        put_text(fd, "GET none\r\n");
    turn();
    uint32_t depth = fake->queued;

    while (fake->queued > 0) {
        fake_deliver(fake, 0);
        turn();
    }
    assert_int_equal(strlen(got(fd)), 40 * 5);
    return depth;
}

static void more_workers_do_not_make_a_pipeline_of_small_reads_shallower(void **state)
{
    (void)state;
    EXPECT("GET none", "$-1\r\n");
    for (uint16_t workers = 2; workers <= 256; workers *= 2) {
        fake->engine.workers = workers;
        fake->engine.conf.output_total = (512 << 20) / workers;
        assert_int_equal(depth_of_pipeline(), 24);
    }
}

static void replies_of_unknown_or_large_size_stay_within_the_workers_share(void **state)
{
    static char reply[(4 << 20) + 12];

    (void)state;
    fake->engine.workers = 64;
    fake->engine.conf.output_total = (512 << 20) / 64;
    assert_int_equal(depth_of_pipeline(), 1);
    fake->defer = false;
    set_large(4 << 20);
    put_text(fd, "GET large\r\n");
    receive(reply, sizeof reply);
    assert_int_equal(depth_of_pipeline(), 2);
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        T(unread_replies_may_be_as_many_bytes_as_the_limit_says),
        T(one_value_comes_however_small_the_limit_and_slow_the_reader),
        T(all_unread_replies_together_may_be_as_many_bytes_as_the_limit_says),
        T(a_client_that_does_not_read_is_stopped_and_then_dropped),
        T(a_client_that_reads_is_not_dropped_however_sizes_vary),
        T(reads_under_way_could_fill_the_limit_and_not_more),
        T(more_workers_do_not_make_a_pipeline_of_small_reads_shallower),
        T(replies_of_unknown_or_large_size_stay_within_the_workers_share),
        T(one_turn_reads_so_many_bytes_for_all_clients_together_and_the_next_goes_on),
        T(a_reply_that_is_too_large_is_given_up_before_it_is_whole),
        T(a_large_mget_is_read_over_many_turns_and_never_copied_as_a_whole),
        T(values_that_arrive_in_reverse_order_are_replied_in_the_order_of_the_keys),
        T(an_mget_of_large_values_keeps_few_reads_in_flight),
        T(too_many_siblings_for_client_output_are_refused_by_that_name),
        T(the_largest_value_passes_both_ways_with_the_shares_of_64_workers),
        T(a_worker_borrows_the_output_budget_that_others_leave_unused),
    };

    return cmocka_run_group_tests_name("a client that reads slowly", tests, NULL, NULL);
}
