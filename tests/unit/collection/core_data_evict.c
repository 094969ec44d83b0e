/* maxmemory and the policies of eviction, as pure commands. The simulator covers failovers. */
#include "core/linearizable/data/data_config.h"
#include "core/linearizable/data/data_evict.h"
#include "core/linearizable/data/data_recency.h"
#include "tests/unit/kit/data_test_kit.h"

/* Each key of fill() has 100 bytes. */
#define KEY "%c%04u"
#define SET "SET " KEY " %095d"

static struct data_leader leader;
static struct data_settings settings;

static int set_up_leader(void **state)
{
    set_up(state);
    settings = DATA_SETTINGS_DEFAULT;
    settings.change_retention = 0;
    leader = (struct data_leader){.clock = 1};
    db.leader.keyspace.leader = &leader;
    db.leader.keyspace.settings = &settings;
    return 0;
}

static int tear_down_leader(void **state)
{
    data_evict_close(&leader);
    return tear_down(state);
}

#define LEADER_TEST(name) cmocka_unit_test_setup_teardown(name, set_up_leader, tear_down_leader)

static void configure(uint64_t maxmemory, const char *policy)
{
    assert_string_equal(run("CW.DATABASE SET maxmemory %llu maxmemory-policy %s",
                            (unsigned long long)maxmemory, policy),
                        "+OK\r\n");
}

static void fill(char set, unsigned count, const char *options)
{
    for (unsigned i = 0; i < count; i++)
        assert_string_equal(run(SET " %s", set, i, 0, options), "+OK\r\n");
}

static unsigned count_keys(const char *command, char set, unsigned count)
{
    unsigned found = 0;

    for (unsigned i = 0; i < count; i++)
        found += run("%s " KEY, command, set, i)[1] == '1';
    return found;
}

static bool evict_step(void)
{
    bool more = data_evict_step(database_begin(&db), LIMIT_DATA_STEP);

    assert_int_equal(database_end(&db), 0);
    return more;
}

static void every_policy_keeps_the_bound_and_the_volatile_ones_keep_keys_without_a_ttl(void **state)
{
    char text[DATA_CONFIG_TEXT];

    (void)state;
    for (uint64_t policy = DATA_ALLKEYS_LRU; policy < DATA_POLICY_COUNT; policy++) {
        /* With 180 such keys, a volatile policy samples the expiry table. */
        for (unsigned lasting = 20; lasting < 200; lasting += 160) {
            uint64_t evicted = db.txn.state.evicted;

            run("FLUSHDB");
            configure(20000, data_config_format(&(struct data_config){.policy = policy},
                                                DATA_CONFIG_POLICY, text));
            fill('p', lasting, "");
            fill('v', 500, "EX 100");
            assert_int_equal(db.txn.state.bytes, 20000);
            assert_int_equal(db.txn.state.evicted - evicted, 300 + lasting);
            assert_int_equal(count_keys("EXISTS", 'p', lasting) == lasting,
                             policy >= DATA_VOLATILE_LRU);
            expect("EXISTS v0499", ":1");
        }
    }
}

static void lru_keeps_the_keys_that_are_read_and_a_read_writes_nothing(void **state)
{
    (void)state;
    configure(300000, "allkeys-lru");
    fill('h', 1000, "");
    fill('c', 2000, "");
    assert_int_equal(count_keys("TOUCH", 'h', 1000), 1000);
    assert_int_equal(buf_len(&db.effects), 0);
    assert_int_equal(count_keys("EXISTS", 'c', 2000), 2000);
    fill('n', 1000, "");
    assert_in_range(count_keys("EXISTS", 'h', 1000), 990, 1000);
    assert_in_range(count_keys("EXISTS", 'n', 1000), 990, 1000);
    leader.now_ms += 5500;
    expect("OBJECT IDLETIME n0999", ":5");
}

static void a_new_leader_evicts_the_keys_that_were_written_first(void **state)
{
    (void)state;
    configure(100000, "allkeys-lru");
    fill('a', 500, "");
    fill('b', 500, "");
    data_evict_close(&leader);
    fill('c', 200, "");
    assert_in_range(count_keys("EXISTS", 'b', 500), 495, 500);
}

static void lfu_keeps_the_keys_that_were_read_often_through_a_scan(void **state)
{
    (void)state;
    configure(50000, "allkeys-lfu");
    fill('h', 100, "");
    expect("OBJECT FREQ h0000", ":5");
    for (unsigned round = 0; round < 5; round++)
        count_keys("TOUCH", 'h', 100);
    fill('c', 2000, "");
    assert_in_range(count_keys("EXISTS", 'h', 100), 98, 100);
    leader.now_ms += 3600000;
    fill('d', 2000, "");
    assert_in_range(count_keys("EXISTS", 'h', 100), 0, 2);
}

static void volatile_ttl_evicts_the_keys_that_expire_first(void **state)
{
    (void)state;
    configure(10000, "volatile-ttl");
    fill('a', 50, "EX 300");
    fill('b', 60, "EX 200");
    fill('c', 10, "EX 100");
    assert_int_equal(count_keys("EXISTS", 'a', 50), 50);
    assert_int_equal(count_keys("EXISTS", 'b', 60), 49);
    assert_int_equal(count_keys("EXISTS", 'c', 10), 1);
}

static void a_full_database_refuses_what_may_grow_it(void **state)
{
    static const char *const policies[] = {"noeviction", "volatile-lru", "volatile-ttl"};

    (void)state;
    for (size_t i = 0; i < sizeof policies / sizeof *policies; i++) {
        run("FLUSHDB");
        configure(1, policies[i]);
        expect("SET more 1", "-" DATA_OOM);
        configure(950, policies[i]);
        assert_memory_equal(run("SETRANGE large 950 x"), "-OOM ", 5);
        fill('k', 10, "");
        expect("SET more 1", "-" DATA_OOM);
        expect("STRLEN k0000", ":95");
        assert_int_equal(run("CW.LEASE GRANT 1000")[0], ':');
        assert_false(evict_step());
        expect("DEL k0000", ":1");
        expect("SET more 1", "+OK");
    }
}

static void leased_keys_stay_even_if_they_fill_the_database(void **state)
{
    (void)state;
    for (unsigned by_ttl = 0; by_ttl < 2; by_ttl++) {
        char options[64];

        run("FLUSHDB");
        configure(29950, by_ttl ? "volatile-ttl" : "allkeys-lru");
        snprintf(options, sizeof options, "EX 50 LEASE %ld",
                 strtol(run("CW.LEASE GRANT 100000") + 1, NULL, 10));
        fill('k', 20, "EX 100");
        fill('l', 300, options);
        while (evict_step())
            continue;
        assert_int_equal(count_keys("EXISTS", 'l', 300), 300);
        assert_int_equal(db.txn.state.keys, 300);
        expect("SET more 1", "-" DATA_OOM);
        expect("DEL l0000", ":1");
        fill('k', 20, "EX 100");
    }
}

static void a_value_that_cannot_fit_is_refused_and_evicts_nothing(void **state)
{
    (void)state;
    configure(10000, "allkeys-lru");
    fill('k', 100, "");
    assert_memory_equal(run("SETRANGE k0000 10000 x"), "-OOM ", 5);
    assert_int_equal(db.txn.error, -ERR_DENIED);
    expect("DBSIZE", ":100");
    expect("SETRANGE large 8994 x", ":8995");
    expect("DBSIZE", ":11");
}

static void a_lower_bound_is_reached_in_steps_and_breaks_a_watch(void **state)
{
    unsigned steps = 0;

    (void)state;
    fill('k', 2000, "");
    struct data_watch watch = data_watch_start(database_begin(&db), slice_str("k0000"));

    assert_int_equal(database_end(&db), 0);
    configure(1000, "allkeys-lru");
    assert_int_equal(db.txn.state.keys, 2000 - LIMIT_DATA_STEP);
    fill('n', 1, "");
    assert_int_equal(db.txn.state.keys, 2000 - LIMIT_DATA_STEP);
    while (evict_step())
        steps++;
    assert_int_equal(steps, 6);
    assert_int_equal(db.txn.state.bytes, 1000);
    assert_false(data_watch_holds(database_begin(&db), slice_str("k0000"), watch));
    assert_int_equal(database_end(&db), 0);
}

static void a_watch_notices_a_key_that_was_created_and_evicted_much_later(void **state)
{
    (void)state;
    struct data_watch before = data_watch_start(database_begin(&db), slice_str("k0000"));

    assert_int_equal(database_end(&db), 0);
    configure(150, "allkeys-lru");
    fill('k', 1, "");
    for (unsigned i = 0; i < DATA_SLOTS; i++)
        run("SET busy 1");
    struct data_watch other = data_watch_start(database_begin(&db), slice_str("absent"));

    assert_int_equal(database_end(&db), 0);
    fill('n', 1, "");
    expect("EXISTS k0000", ":0");
    assert_false(data_watch_holds(database_begin(&db), slice_str("k0000"), before));
    assert_true(data_watch_holds(&db.txn, slice_str("absent"), other));
    assert_int_equal(database_end(&db), 0);
}

static void settings_change_all_or_none_and_survive_a_flush(void **state)
{
    static const char *const bad[] = {"maxmemory -1",
                                      "maxmemory 1.5mb",
                                      "maxmemory mb",
                                      "maxmemory 99999999999gb",
                                      "maxmemory 18446744073709551616",
                                      "maxmemory-policy lru",
                                      "notify-keyspace-events Q",
                                      "colour red",
                                      "maxmemory"};

    (void)state;
    expect("CW.DATABASE SET maxmemory 0", "+OK");
    assert_int_equal(db.leader.count, 0);
    expect("FLUSHDB " DATA_FLUSH_IF_CACHE, "-" DATA_FLUSH_DISABLED);
    expect("CW.DATABASE SET MAXMEMORY 2k maxmemory-policy Allkeys-LFU", "+OK");
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++)
        assert_memory_equal(run("CW.DATABASE SET maxmemory-policy noeviction %s", bad[i]), "-ERR ",
                            5);
    fill('k', 1, "");
    expect("FLUSHDB async " DATA_FLUSH_IF_CACHE, "+OK");
    expect("DBSIZE", ":0");
    assert_int_equal(db.txn.state.config.maxmemory, 2000);
    assert_int_equal(db.txn.state.config.policy, DATA_ALLKEYS_LFU);
}

static void durability_waits_for_the_upgrade_and_is_part_of_a_backup(void **state)
{
    uint8_t bytes[DATA_CONFIG_BYTES];
    struct data_config restored;

    (void)state;
    assert_non_null(strstr(run("CW.DATABASE SET durability everysec"), "is not finished"));
    expect("CW.DATABASE SET durability always", "+OK");
    assert_int_equal(db.leader.count, 0);
    db.leader.keyspace.allows_everysec = true;
    assert_non_null(strstr(run("CW.DATABASE SET durability never"), "always or everysec"));
    expect("CW.DATABASE SET durability EverySec", "+OK");
    expect("FLUSHDB", "+OK");
    assert_non_null(strstr(run("CW.DATABASE INFO"), "everysec"));
    assert_true(data_config_decode(data_config_encode(&db.txn.state.config, bytes), &restored));
    assert_memory_equal(&restored, &(struct data_config){.everysec = 1}, sizeof restored);
    expect("CW.DATABASE SET durability always", "+OK");
    assert_non_null(strstr(run("CW.DATABASE INFO"), "always"));
}

static void the_table_of_recency_is_bounded_and_keeps_its_entries_when_it_grows(void **state)
{
    struct data_recency r = {0};
    struct hash128 id = id_of("key");
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    data_recency_touch(&r, id, true, 1, 1000, &rand);
    data_recency_touch(&r, id_of("other"), true, 1000000000, 2000, &rand);
    assert_int_equal(r.current.sets * 64, 32u << 20);
    assert_int_equal(data_recency_get(&r, id, 3000).idle_ms, 2000);
    assert_in_range(data_recency_get(&r, id, 3000).rank, 1,
                    data_recency_get(&r, id_of("other"), 3000).rank - 1);
    data_recency_forget(&r, id);
    assert_int_equal(data_recency_get(&r, id, 3000).rank, 0);
    data_recency_free(&r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        LEADER_TEST(every_policy_keeps_the_bound_and_the_volatile_ones_keep_keys_without_a_ttl),
        LEADER_TEST(lru_keeps_the_keys_that_are_read_and_a_read_writes_nothing),
        LEADER_TEST(a_new_leader_evicts_the_keys_that_were_written_first),
        LEADER_TEST(lfu_keeps_the_keys_that_were_read_often_through_a_scan),
        LEADER_TEST(volatile_ttl_evicts_the_keys_that_expire_first),
        LEADER_TEST(a_full_database_refuses_what_may_grow_it),
        LEADER_TEST(leased_keys_stay_even_if_they_fill_the_database),
        LEADER_TEST(a_value_that_cannot_fit_is_refused_and_evicts_nothing),
        LEADER_TEST(a_lower_bound_is_reached_in_steps_and_breaks_a_watch),
        LEADER_TEST(a_watch_notices_a_key_that_was_created_and_evicted_much_later),
        LEADER_TEST(settings_change_all_or_none_and_survive_a_flush),
        LEADER_TEST(durability_waits_for_the_upgrade_and_is_part_of_a_backup),
        LEADER_TEST(the_table_of_recency_is_bounded_and_keeps_its_entries_when_it_grows),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
