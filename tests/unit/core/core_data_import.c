/* CW.IMPORT: the token, the position, refused writers, and hidden keys. */
#include "tests/unit/kit/data_test_kit.h"

static struct data_leader leader;
static struct buf changes;

static void start_import(void)
{
    leader = (struct data_leader){.clock = 1, .changes = &changes};
    db.leader.keyspace.leader = &leader;
    expect("CW.IMPORT ADVANCE 0 7 1000 here NEW", "+OK");
}

static const char *run_batch(const char *advance)
{
    begin();
    execute(advance);
    execute("INCR n");
    return finish();
}

static void a_batch_takes_effect_once_and_in_order(void **state)
{
    (void)state;
    start_import();
    assert_non_null(strstr(run_batch("CW.IMPORT ADVANCE 8 9 1000 early"), "stale"));
    assert_string_equal(run_batch("CW.IMPORT ADVANCE 7 8 1000 next"), "+OK\r\n:1\r\n");
    assert_non_null(strstr(run_batch("CW.IMPORT ADVANCE 7 8 1000 next"), "stale"));
    assert_non_null(strstr(run_batch("CW.IMPORT ADVANCE 8 8 1000 same"), "takes a token"));
    assert_non_null(strstr(run_batch("CW.IMPORT ADVANCE 8 9 3600001 long"), "takes a token"));
    expect("CW.IMPORT STATUS", "*3\r\n:8\r\n:1000\r\n$4\r\nnext");
    expect("GET n", "$1\r\n1");
    expect("DBSIZE", ":1");
}

static void expired_keys_are_hidden_and_stay_until_the_import_lapses(void **state)
{
    (void)state;
    start_import();
    begin();
    execute("CW.IMPORT ADVANCE 7 8 1000 next");
    execute("SET renewed v PX 10");
    execute("SET late v");
    execute("PEXPIREAT late 5");
    assert_string_equal(finish(), "+OK\r\n+OK\r\n+OK\r\n:1\r\n");
    db.leader.now_ms += 999;
    assert_int_equal(data_expire_step(database_begin(&db), 100), START_MS + 1000);
    assert_int_equal(database_end(&db), 0);
    expect("EXISTS late renewed", ":0");
    expect("KEYS *", "*0");
    expect("RANDOMKEY", "$-1");
    begin();
    execute("CW.IMPORT ADVANCE 8 7 1 next");
    execute("PTTL late");
    execute("PEXPIRE renewed 5000");
    assert_string_equal(finish(), "+OK\r\n:0\r\n:1\r\n");
    db.leader.now_ms++;
    expect("EXISTS late renewed", ":1");
    expect("CW.IMPORT STATUS", "*3\r\n:7\r\n:0\r\n$0\r\n");
    db.leader.now_ms -= 500;
    data_rewind_time(database_begin(&db));
    assert_int_equal(database_end(&db), 0);
    assert_non_null(strstr(run_batch("CW.IMPORT ADVANCE 7 8 1000 next"), "has ended"));
}

static void clients_write_only_after_the_import(void **state)
{
    (void)state;
    start_import();
    begin();
    execute("SET k v");
    assert_non_null(strstr(finish(), "-READONLY"));
    expect("CW.IMPORT ADVANCE 7 8 0 end", "+OK");
    expect("SET k v NX", "+OK");
}

static void only_a_flush_by_a_client_ends_the_import(void **state)
{
    (void)state;
    start_import();
    begin();
    execute("CW.IMPORT ADVANCE 7 8 1000 next");
    execute("FLUSHDB");
    finish();
    expect("CW.IMPORT ADVANCE 8 9 1000 next", "+OK");
    expect("FLUSHDB", "+OK");
    assert_non_null(strstr(run_batch("CW.IMPORT ADVANCE 9 10 1000 next"), "has ended"));
}

static void the_state_row_ends_in_the_token_and_the_deadline(void **state)
{
    struct data_state stored = {.coordinates = true, .counts = true, .config.import = {7, 300}};
    const uint8_t want[] = {0x83, [9 + 13 + 14] = 7, 0xac, 2};
    uint8_t bytes[DATA_STATE_MAX];

    (void)state;
    assert_int_equal(data_row_encode_state(&stored, bytes), sizeof want);
    assert_memory_equal(bytes, want, sizeof want);
    assert_int_equal(data_row_decode_state(slice_of(want, sizeof want - 1), &stored), -ERR_CORRUPT);
    assert_int_equal(data_row_decode_state(slice_of(want, sizeof want), &stored), 0);
    assert_true(stored.config.import.token == 7 && stored.config.import.until_ms == 300);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        DATA_TEST(a_batch_takes_effect_once_and_in_order),
        DATA_TEST(expired_keys_are_hidden_and_stay_until_the_import_lapses),
        DATA_TEST(clients_write_only_after_the_import),
        DATA_TEST(only_a_flush_by_a_client_ends_the_import),
        DATA_TEST(the_state_row_ends_in_the_token_and_the_deadline),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
