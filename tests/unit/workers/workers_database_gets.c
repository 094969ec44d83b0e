/* Batches of GETs in a linearizable database. */
#include "tests/unit/kit/database_kit.h"

#include "core/linearizable/data/data_call.h"
#include "workers/linearizable/database/database.h"

/* Of two shards, the first has b and c. */
#define GET(key)    "*2\r\n$3\r\nGET\r\n$1\r\n" key "\r\n"
#define VALUE(text) "$1\r\n" text "\r\n"
#define READS       GET("a") GET("b") GET("d") GET("c")
#define VALUES      VALUE("A") VALUE("B") VALUE("D") VALUE("C")

static int setup_batches(void **state)
{
    setup_database_1(state);
    ASK("MSET a A b B c C d D", "+OK\r\n");
    fake->engine.conf.batch_timeout_ms = 3600000;
    return 0;
}

static const char *read_with(uint32_t requests, const char *reads)
{
    groups.requests = 0;
    put_text(fd, reads);
    const char *replies = got(fd);

    assert_int_equal(groups.requests, requests);
    return replies;
}

static void each_shard_gets_one_request_and_each_get_is_counted(void **state)
{
    (void)state;
    assert_string_equal(read_with(1, READS), VALUES);
    view.shards[1].bits = 1;
    assert_string_equal(read_with(2, READS GET("e")), VALUES "$-1\r\n");
    assert_int_equal(counts_of("get")->calls, 9);
    assert_int_equal(counts_of("mget")->calls, 0);
    assert_int_equal(fake->clients->stats.hits, 8);
    assert_int_equal(fake->clients->stats.misses, 1);
}

static void errors_and_nulls_are_those_of_get(void **state)
{
    (void)state;
    ask(fd, "HELLO 3\r\nLPUSH l x");
    assert_string_equal(read_with(1, GET("l") GET("e") READS),
                        "-" DATA_WRONG_TYPE "\r\n_\r\n" VALUES);
    assert_int_equal(counts_of("get")->failed, 1);
}

static void from_a_large_value_on_the_gets_go_alone(void **state)
{
    (void)state;
    ASK("SETBIT d 80000 1", ":0\r\n");
    assert_string_equal(read_with(1 + 2, READS), VALUE("A") VALUE("B") "$10001\r\nD");
}

static void after_a_failure_each_get_has_its_own_outcome(void **state)
{
    (void)state;
    groups.hold = true;
    groups.status[1] = -ERR_NOMEM;
    assert_string_equal(read_with(1, READS), "");
    groups.status[1] = 0;
    release_replies();
    assert_string_equal(got(fd), VALUES);
}

static void a_batch_that_is_late_is_ignored(void **state)
{
    (void)state;
    groups.hold = true;
    fake->engine.conf.batch_timeout_ms = 0;
    assert_string_equal(read_with(1 + 4, READS), "");
    release_replies();
    assert_string_equal(got(fd), VALUES);
}

static void a_full_group_makes_the_gets_wait(void **state)
{
    int second = client();

    (void)state;
    groups.hold = true;
    ask(second, "SELECT 1\r\nGET a");
    groups.refusal = -ERR_BUSY;
    assert_string_equal(read_with(0, READS), "");
    groups.refusal = 0;
    release_replies();
    assert_string_equal(got(fd), VALUES);
    assert_int_equal(fake->clients->stats.paused, 0);
    close(second);
}

static void ordered_shards_and_tracking_get_no_batch(void **state)
{
    (void)state;
    view.shards[1] = (struct ring_shards){.bits = 1, .ordered = 1};
    assert_string_equal(read_with(4, READS), VALUES);
    view.shards[1] = (struct ring_shards){0};
    assert_has(ask(fd, "HELLO 3\r\nCLIENT TRACKING ON"), "+OK\r\n");
    assert_string_equal(read_with(4, READS), VALUES);
    assert_int_equal(groups.last_flags, GROUP_TRACKED);
}

static void a_forbidden_key_is_not_fetched(void **state)
{
    (void)state;
    ASK("ACL SETUSER default resetkeys ~[a-d]", "+OK\r\n");
    assert_string_equal(read_with(1, READS), VALUES);
    assert_has(read_with(0, GET("e") GET("e") GET("e") GET("e")), "-NOPERM");
}

static void the_request_keeps_its_bytes(void **state)
{
    static const char request[] = "\x01\x42\x03\x04mget\x01x\x01y";
    struct buf effects = {0};
    struct resp_out reply;

    (void)state;
    ask(fd, "SET x 1\r\nSETBIT y 80000 1");
    resp_init(&reply);
    assert_int_equal(data_request_execute(&groups.keyspace[1].keyspace, &effects,
                                          slice_str(request), false, &reply),
                     0);
    assert_true(slice_equal(resp_head(&reply), slice_str("*2\r\n$1\r\n1\r\n:0\r\n")));
    resp_free(&reply);
    buf_free(&effects);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup_batches, teardown_databases)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(each_shard_gets_one_request_and_each_get_is_counted),
        TEST(errors_and_nulls_are_those_of_get),
        TEST(from_a_large_value_on_the_gets_go_alone),
        TEST(after_a_failure_each_get_has_its_own_outcome),
        TEST(a_batch_that_is_late_is_ignored),
        TEST(a_full_group_makes_the_gets_wait),
        TEST(ordered_shards_and_tracking_get_no_batch),
        TEST(a_forbidden_key_is_not_fetched),
        TEST(the_request_keeps_its_bytes),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
