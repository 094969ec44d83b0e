/* The data commands where a comparison with redis-server cannot reach: exact times, revisions, WATCH,
 * scans under change, and the bounds on work. */
#include "tests/unit/kit/data_test_kit.h"

static size_t effect_count(void)
{
    struct slice rest = database_effects(&db);
    struct data_effect effect;
    size_t count = 0;

    while (data_effects_next(&rest, &effect) == 0)
        count++;
    return count;
}

static void fill(unsigned count, const char *options)
{
    for (unsigned i = 0; i < count; i++)
        assert_string_equal(run("SET k%u v%s", i, options), "+OK\r\n");
}

static const char *name_of(const char *first, const char *second)
{
    const struct slice argv[] = {slice_str(first), slice_str(second)};
    const struct data_command *command = data_command_lookup(2, argv);

    return command != NULL ? command->name : "none";
}

static void every_command_is_found_by_its_name(void **state)
{
    (void)state;
    assert_string_equal(name_of("BitField_RO", "k"), "bitfield_ro");
    assert_string_equal(name_of("XGROUP", "Create"), "xgroup|create");
    assert_string_equal(name_of("xgroup", "help"), "none");
    assert_string_equal(name_of("xgroup", "a-word-that-is-longer-than-any-name"), "none");
    assert_string_equal(name_of("ping", "k"), "none");
    assert_string_equal(name_of("ge", "k"), "none");
    assert_null(data_command_lookup(1, (struct slice[]){slice_of("get", 4)}));
    assert_null(data_command_lookup(1, (struct slice[]){slice_of(NULL, 0)}));
}

static void relative_times_count_from_the_transaction(void **state)
{
    (void)state;
    expect("SET k v EX 10", "+OK");
    expect("PEXPIRETIME k", ":1010000");
    db.leader.now_ms += 500;
    expect("TTL k", ":10");
    db.leader.now_ms += 1;
    expect("TTL k", ":9");
    expect("PTTL k", ":9499");
    expect("GETEX k PX 7", "$1\r\nv");
    expect("PEXPIRETIME k", ":1000508");
    expect("PEXPIRE k 0", ":1");
    expect("DBSIZE", ":0");
    assert_int_equal(rows_in(DATA_TABLE_EXPIRY), 0);
}

static void a_read_that_finds_an_expired_key_logs_its_deletion(void **state)
{
    (void)state;
    expect("SET k v PX 10", "+OK");
    db.leader.now_ms += 10;
    expect("GET k", "$1\r\nv");
    assert_int_equal(effect_count(), 0);
    db.leader.now_ms++;
    expect("GET k", "$-1");
    assert_int_equal(effect_count(), 4); /* head, deletion slot, expiry, state */
    db.leader.now_ms = START_MS;
    expect("GET k", "$-1");
    expect("DBSIZE", ":0");
}

static void keys_that_a_scan_hid_stay_expired_under_a_slower_clock(void **state)
{
    (void)state;
    fill(3 * LIMIT_DATA_STEP, " PX 10");
    db.leader.now_ms += 11;
    expect("KEYS *", "*0");
    assert_int_equal(db.txn.state.keys, 2 * LIMIT_DATA_STEP);
    db.leader.now_ms = START_MS;
    expect("RANDOMKEY", "$-1");
    for (unsigned i = 0; i < 3 * LIMIT_DATA_STEP; i++)
        assert_string_equal(run("EXISTS k%u", i), ":0\r\n");
}

static void the_expiry_step_is_bounded_and_names_the_next_time(void **state)
{
    (void)state;
    assert_int_equal(expire_step(10), 0);
    fill(LIMIT_DATA_STEP + 15, " PX 10");
    expect("SET late v PX 50", "+OK");
    expect("PERSIST k0", ":1");
    assert_int_equal(expire_step(10), START_MS + 11);
    assert_int_equal(effect_count(), 0);
    db.leader.now_ms += 11;
    assert_int_equal(expire_step(10), START_MS + 11);
    assert_int_equal(db.txn.state.keys, LIMIT_DATA_STEP + 6);
    assert_int_equal(expire_step(UINT32_MAX), START_MS + 11);
    assert_int_equal(db.txn.state.keys, 6);
    assert_int_equal(expire_step(10), START_MS + 51);
    db.leader.now_ms += 40;
    assert_int_equal(expire_step(10), 0);
    expect("KEYS *", "*1\r\n$2\r\nk0");
}

static void flushdb_writes_one_row_and_the_reclaim_step_frees_the_rest(void **state)
{
    static const uint8_t host_key[] = {DATA_ROW_HOST};
    struct slice host_value = slice_str("the host's");

    (void)state;
    set_row(slice_of(host_key, 1), &host_value);
    fill(300, " EX 10");
    expect("SETRANGE long 9000 x", ":9001");
    expect("FLUSHDB", "+OK");
    assert_int_equal(effect_count(), 1);
    expect("MGET k1 long", "*2\r\n$-1\r\n$-1");
    expect("SET k1 new", "+OK");
    expect("DBSIZE", ":1");
    assert_int_equal(expire_step(10), 0);

    size_t before = db.leader.count;
    uint64_t revision = db.txn.state.revision;
    assert_true(reclaim_step(10));
    assert_int_equal(db.leader.count, before - 10);
    assert_true(reclaim_step(UINT32_MAX));
    assert_int_equal(db.leader.count, before - 10 - LIMIT_DATA_STEP);
    while (reclaim_step(100))
        continue;
    assert_int_equal(db.leader.count, 3); /* state, k1, and the host's row */
    assert_int_equal(db.txn.state.revision, revision);
    expect("GET k1", "$3\r\nnew");
}

static void a_long_string_is_changed_moved_and_deleted_in_a_few_rows(void **state)
{
    (void)state;
    expect("SETRANGE a 999999 x", ":1000000");
    assert_true(buf_len(&db.effects) < 12000);
    size_t chunks = rows_in(DATA_TABLE_ELEMENT);
    expect("SETBIT a 4000000 1", ":0");
    assert_int_equal(effect_count(), 3);
    expect("APPEND a yz", ":1000002");
    assert_int_equal(effect_count(), 3);
    expect("RENAME a b", "+OK");
    assert_int_equal(effect_count(), 4);
    expect("COPY b c", ":1");
    expect("DEL b", ":1");
    assert_int_equal(effect_count(), 4);
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), 2 * chunks);
    while (reclaim_step(100))
        continue;
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), chunks);
    assert_int_equal(rows_in(DATA_TABLE_GARBAGE), 0);
    expect("GETRANGE c -3 -1", "$3\r\nxyz");
}

static void keys_up_to_the_limit_are_distinct(void **state)
{
    static char name[LIMIT_KEY + 1];
    struct slice set[] = {slice_str("SETNX"), slice_of(name, LIMIT_KEY),
                          slice_of(name, sizeof name)};

    (void)state;
    assert_string_equal(run_argv(3, set), ":1\r\n");
    name[LIMIT_KEY - 1] = 'x';
    assert_string_equal(run_argv(3, set), ":1\r\n");
    assert_string_equal(run_argv(3, set), ":0\r\n");
    set[1].len++;
    assert_string_equal(run_argv(3, set),
                        "-ERR key exceeds maximum allowed size (65536 bytes)\r\n");
    expect("DBSIZE", ":2");
}

static void string_commands_refuse_other_types(void **state)
{
    static const char *const refused[] = {
        "GET h",          "GETDEL h",       "GETEX h",
        "GETSET h v",     "SET h v GET",    "APPEND h v",
        "STRLEN h",       "INCR h",         "INCRBYFLOAT h 1",
        "GETRANGE h 0 1", "SETRANGE h 0 v", "SETBIT h 0 1",
        "GETBIT h 0",     "BITCOUNT h",     "BITPOS h 1",
        "BITOP OR d h",   "BITFIELD h",     "BITFIELD_RO h GET u1 0"};
    struct data_head head = {.type = DATA_HASH, .revision = 1, .size = 1};
    uint8_t bytes[DATA_HEAD_MAX + 1];
    struct data_row_key key;

    (void)state;
    expect("SET h v", "+OK");
    size_t len = data_row_encode_head(&head, 1, bytes);
    bytes[len] = 'h';
    set_row(data_row_head(&key, 0, id_of("h")), &(struct slice){bytes, len + 1});
    for (size_t i = 0; i < sizeof refused / sizeof *refused; i++) {
        expect(refused[i], "-WRONGTYPE Operation against a key holding the wrong kind of value");
        assert_int_equal(effect_count(), 0);
    }
    expect("MGET h", "*1\r\n$-1");
    expect("SETNX h v", ":0");
    expect("RENAME h g", "+OK");
    expect("TYPE g", "+hash");
    expect("SCAN 0 TYPE hash", "*2\r\n$1\r\n0\r\n*1\r\n$1\r\ng");
    expect("SET g v", "+OK");
    expect("TYPE g", "+string");
}

static void copy_stays_within_its_database(void **state)
{
    (void)state;
    db.leader.keyspace.database = 3;
    db.leader.keyspace.databases = 16;
    expect("SET a v", "+OK");
    expect("COPY a b DB 3", ":1");
    expect("COPY a c DB 4", "-ERR COPY to another database is not supported");
    expect("COPY a c DB 16", "-ERR DB index is out of range");
}

static void a_saturating_set_far_below_the_minimum_stores_the_minimum(void **state)
{
    (void)state;
    expect("BITFIELD k OVERFLOW SAT SET i8 0 -9223372036854775808 GET i8 0", "*2\r\n:0\r\n:-128");
    expect("BITFIELD k SET u8 4294967295 1", "-ERR bit offset is not an integer or out of range");
}

static void each_changing_command_takes_one_revision(void **state)
{
    (void)state;
    begin();
    execute("MSET a 1 b 2");
    execute("SETNX a 3");
    execute("INCR b");
    execute("INCRBY b x");
    assert_string_equal(finish(),
                        "+OK\r\n:0\r\n:3\r\n-ERR value is not an integer or out of range\r\n");
    assert_int_equal(db.txn.state.revision, 2);

    data_start_era(database_begin(&db), DATA_ERAS - 1);
    assert_int_equal(database_end(&db), 0);
    expect("DEL a", ":1");
    assert_int_equal(db.txn.state.revision, ((uint64_t)(DATA_ERAS - 1) << DATA_COUNTER_BITS) + 1);
    assert_true(db.txn.state.revision < (uint64_t)1 << 53);
    for (uint32_t era = DATA_ERAS - 1; era <= DATA_ERAS; era++) {
        data_start_era(database_begin(&db), era);
        assert_int_equal(database_end(&db), -ERR_INVAL);
    }
}

static struct data_watch watch(const char *name)
{
    struct data_watch result = data_watch_start(database_begin(&db), slice_str(name));

    assert_int_equal(database_end(&db), 0);
    return result;
}

static bool holds(const char *name, struct data_watch started)
{
    bool result = data_watch_holds(database_begin(&db), slice_str(name), started);

    assert_int_equal(database_end(&db), 0);
    return result;
}

static void a_watch_sees_a_key_that_came_and_went(void **state)
{
    static const char *const removals[] = {"DEL k", "RENAME k other", "FLUSHDB", "GET k", "DBSIZE"};

    (void)state;
    for (size_t i = 0; i < sizeof removals / sizeof *removals; i++) {
        struct data_watch started = watch("k");

        expect("SET unrelated v", "+OK");
        assert_true(holds("k", started));
        expect("SET k v PX 10", "+OK");
        db.leader.now_ms += i >= 3 ? 11 : 0;
        run("%s", removals[i]);
        assert_false(holds("k", started));
    }
}

static void a_watch_breaks_on_expiry_flush_and_a_new_era(void **state)
{
    (void)state;
    expect("SET early v PX 1", "+OK");
    expect("SET late v PX 10", "+OK");
    expect("SET kept v", "+OK");
    db.leader.now_ms += 5;
    struct data_watch early = watch("early"), late = watch("late");
    assert_true(holds("early", early) && holds("late", late));
    db.leader.now_ms += 6;
    assert_false(holds("late", late));

    struct data_watch kept = watch("kept"), absent = watch("absent");
    expect("FLUSHDB", "+OK");
    expect("FLUSHDB", "+OK");
    assert_false(holds("kept", kept));
    assert_true(holds("absent", absent));
    data_start_era(database_begin(&db), 1);
    assert_int_equal(database_end(&db), 0);
    assert_false(holds("absent", absent));
}

/* Count the keys "kN" in a reply. */
static void count_names(const char *text, unsigned *seen)
{
    for (const char *at = text; (at = strstr(at, "\nk")) != NULL; at++)
        seen[atoi(at + 2)]++;
}

static uint64_t cursor_of(const char *text)
{
    return strtoull(strchr(text + 4, '\n') + 1, NULL, 10);
}

static void a_scan_returns_each_lasting_key_once_while_others_change(void **state)
{
    unsigned seen[500] = {0}, pages = 0;
    uint64_t cursor = 0;

    (void)state;
    fill(500, "");
    do {
        const char *text = run("SCAN %llu COUNT 7", (unsigned long long)cursor);

        cursor = cursor_of(text);
        assert_true(cursor < (uint64_t)1 << 53);
        count_names(text, seen);
        run("MSET a%u v b%u v k%u new", pages, pages, pages);
        run("SET c%u v PX 1", pages);
        run("DEL a%u", pages / 2);
        db.leader.now_ms += 2;
        pages++;
    } while (cursor != 0);
    assert_in_range(pages, 500 / 7, 200);
    for (size_t i = 0; i < 500; i++)
        assert_int_equal(seen[i], 1);
    expect("SCAN -1", "*2\r\n$1\r\n0\r\n*0");
}

static void a_scan_honours_a_large_count_whatever_the_values(void **state)
{
    (void)state;
    fill(12001, "");
    uint64_t cursor = cursor_of(run("SCAN 0 COUNT 12000 MATCH x"));
    assert_int_not_equal(cursor, 0);
    assert_non_null(strstr(run("SCAN %llu", (unsigned long long)cursor), "$1\r\n0\r\n*1\r\n"));
    expect("FLUSHDB", "+OK");
    for (unsigned i = 0; i < LIMIT_DATA_SCAN_BYTES / 4000 + 1; i++)
        run("SETRANGE k%u 4000 x", i);
    assert_int_equal(cursor_of(run("SCAN 0 COUNT 999999 MATCH x")), 0);
}

static void randomkey_returns_every_live_key_and_no_other(void **state)
{
    unsigned seen[40] = {0};

    (void)state;
    expect("RANDOMKEY", "$-1");
    fill(40, " PX 10");
    fill(3, "");
    db.leader.now_ms += 11;
    for (unsigned i = 0; i < 600; i++)
        count_names(run("RANDOMKEY"), seen);
    assert_int_equal(seen[0] + seen[1] + seen[2], 600);
    for (size_t i = 0; i < 3; i++)
        assert_in_range(seen[i], 150, 250);
}

static uint8_t large[LIMIT_VALUE + 1];

static void a_transaction_beyond_request_memory_is_refused_whole(void **state)
{
    static const struct data_settings settings = {.request_memory = 5 * LIMIT_VALUE};
    unsigned done = 0;

    (void)state;
    db.leader.keyspace.settings = &settings;
    assert_string_equal(run_argv(3, (struct slice[]){slice_str("SET"), slice_str("large"),
                                                     slice_of(large, sizeof large)}),
                        "+OK\r\n");
    begin();
    execute("SET first v");
    while (execute("COPY large copy REPLACE") == 0)
        done++;
    assert_int_equal(done, 2);
    assert_non_null(strstr(finish(), "limits.request_memory"));
    assert_int_equal(db.txn.error, -ERR_LIMIT);
    expect("EXISTS first copy", ":0");
}

static void reading_takes_no_memory(void **state)
{
    static const struct data_settings settings = {.request_memory = 1u << 20};

    (void)state;
    db.leader.keyspace.settings = &settings;
    expect("SETBIT sparse 8000000 1", ":0");
    begin();
    for (unsigned i = 0; i < 100; i++)
        assert_int_equal(execute("BITPOS sparse 1"), 0);
    finish();
    assert_int_equal(db.txn.error, 0);
}

static void a_slow_pattern_is_refused_and_not_taken_as_a_mismatch(void **state)
{
    static char name[LIMIT_KEY], pattern[1000];
    struct slice set[] = {slice_str("SET"), slice_of(name, sizeof name), slice_str("v")};
    struct slice keys[] = {slice_str("KEYS"), slice_of(pattern, sizeof pattern)};

    (void)state;
    memset(name, 'a', sizeof name);
    memset(pattern, 'a', sizeof pattern);
    pattern[0] = '*';
    pattern[sizeof pattern - 1] = name[sizeof name - 1] = 'b';
    run_argv(3, set);
    run_argv(2, keys);
    assert_int_equal(db.txn.error, -ERR_LIMIT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        DATA_TEST(every_command_is_found_by_its_name),
        DATA_TEST(relative_times_count_from_the_transaction),
        DATA_TEST(a_read_that_finds_an_expired_key_logs_its_deletion),
        DATA_TEST(keys_that_a_scan_hid_stay_expired_under_a_slower_clock),
        DATA_TEST(the_expiry_step_is_bounded_and_names_the_next_time),
        DATA_TEST(flushdb_writes_one_row_and_the_reclaim_step_frees_the_rest),
        DATA_TEST(a_long_string_is_changed_moved_and_deleted_in_a_few_rows),
        DATA_TEST(keys_up_to_the_limit_are_distinct),
        DATA_TEST(string_commands_refuse_other_types),
        DATA_TEST(copy_stays_within_its_database),
        DATA_TEST(a_saturating_set_far_below_the_minimum_stores_the_minimum),
        DATA_TEST(each_changing_command_takes_one_revision),
        DATA_TEST(a_watch_sees_a_key_that_came_and_went),
        DATA_TEST(a_watch_breaks_on_expiry_flush_and_a_new_era),
        DATA_TEST(a_scan_returns_each_lasting_key_once_while_others_change),
        DATA_TEST(a_scan_honours_a_large_count_whatever_the_values),
        DATA_TEST(randomkey_returns_every_live_key_and_no_other),
        DATA_TEST(a_transaction_beyond_request_memory_is_refused_whole),
        DATA_TEST(reading_takes_no_memory),
        DATA_TEST(a_slow_pattern_is_refused_and_not_taken_as_a_mismatch),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
