/* Revisions, leases, locks and the change stream as pure commands, and the index of patterns. The simulator
 * covers waiting and failover, and differential_changes.py the changes of every type. */
#include "base/glob.h"
#include "core/command/command_keys.h"
#include "core/linearizable/data/data_change.h"
#include "core/linearizable/lock/data_cmd_lease.h"
#include "core/linearizable/waiters/group_patterns.h"
#include "tests/unit/kit/data_test_kit.h"

#include <inttypes.h>

static struct buf changes;
static struct data_leader leader;
static struct data_settings settings;

static int set_up_leader(void **state)
{
    set_up(state);
    settings = DATA_SETTINGS_DEFAULT;
    leader =
        (struct data_leader){.clock = 1, .since_ms = 5000, .now_ms = 5000, .changes = &changes};
    db.leader.keyspace.leader = &leader;
    db.leader.keyspace.settings = &settings;
    return 0;
}

static int tear_down_leader(void **state)
{
    buf_free(&changes);
    return tear_down(state);
}

#define LEADER_TEST(name) cmocka_unit_test_setup_teardown(name, set_up_leader, tear_down_leader)

#define expect_error(line, start) assert_memory_equal(run("%s", line), "-" start, sizeof(start))

/* As a host does at the end of a batch. */
static void store_changes(void)
{
    struct slice segment = slice_of(buf_head(&changes), buf_len(&changes));

    assert_int_equal(data_change_store(&db.leader.keyspace, segment, &(size_t){0}, SIZE_MAX), 0);
    memory_settle(&db.leader, true);
    assert_int_equal(data_change_store(&db.follower.keyspace, segment, &(size_t){0}, SIZE_MAX), 0);
    buf_clear(&changes);
}

static uint64_t lease_step(uint64_t now_ms)
{
    leader.now_ms = now_ms;
    uint64_t delay_ms = data_lease_step(database_begin(&db), LIMIT_DATA_STEP, now_ms);

    assert_int_equal(database_end(&db), 0);
    return delay_ms;
}

static size_t rows_in_space(enum data_space space)
{
    size_t count = 0;

    for (size_t i = 0; i < db.leader.count; i++)
        count += db.leader.rows[i].key.data[0] == space;
    return count;
}

static void ifrev_writes_only_over_that_revision(void **state)
{
    (void)state;
    expect("set k a ifrev 0", "+OK");
    expect("set k b ifrev 0", "$-1");
    expect("set other x", "+OK");
    expect("cw.revision k", ":1");
    expect("cw.revision", ":2");
    expect("set k b ifrev 2 get", "$1\r\na");
    expect("set k b ifrev 1", "+OK");
    expect("set k c ifrev 1", "$-1");
    expect_error("set k c ifrev 4", "ERR revision 4 is in the future");
    expect_error("set k c ifrev -1", "ERR a revision must be");
    expect("del k", ":1");
    expect("cw.revision k", ":0");
    expect("set k c ifrev 3", "$-1");
}

static void a_lease_takes_its_keys_and_locks_with_it(void **state)
{
    (void)state;
    expect("cw.lease grant 100", ":1");
    expect("set a 1 lease 1", "+OK");
    expect("set kept 1 lease 1", "+OK");
    expect("set kept 2", "+OK");
    expect("set a 2 keepttl", "+OK");
    expect("incr a", ":3");
    expect("sadd s m", ":1");
    expect("cw.lease attach 1 s", ":1");
    expect("cw.lease attach 1 absent", ":0");
    expect("rename s t", "+OK");
    expect("cw.lock a 1", ":10");
    assert_int_equal(lease_step(5060), 41);
    expect("cw.lease ttl 1", ":40");
    expect("cw.lease renew 1", ":100");
    assert_int_equal(lease_step(5160), 1);
    expect("dbsize", ":3");
    assert_int_equal(lease_step(5161), UINT64_MAX);
    expect("keys *", "*1\r\n$4\r\nkept");
    expect("cw.revision", ":11");
    expect("cw.holder a", "*-1");
    expect_error("cw.lease renew 1", "NOLEASE");
    expect_error("set a 1 lease 1", "NOLEASE");
    assert_int_equal(rows_in_space(DATA_SPACE_LEASES) + rows_in(DATA_TABLE_ATTACHED), 0);
}

static const char *run_as(uint64_t confined_user, const char *line)
{
    begin();
    db.txn.user = (struct data_user){.id = confined_user, .is_confined = true};
    execute(line);
    return finish();
}

static void a_lease_keeps_its_owner_and_an_old_one_has_none(void **)
{
    expect("cw.lease grant 100", ":1");
    assert_string_equal(run_as(UINT64_MAX, "cw.lease grant 100"), ":2\r\n");
    assert_string_equal(run_as(UINT64_MAX, "set a 1 lease 2"), "+OK\r\n");
    expect("flushdb", "+OK");
    leader.clock++;
    lease_step(5050);
    assert_string_equal(run_as(7, "cw.lease renew 1"), ":100\r\n");
    assert_string_equal(run_as(7, "cw.lease renew 2"),
                        "-NOPERM lease 2 belongs to another user\r\n");
    assert_string_equal(run_as(8, "cw.lease ttl 1"), ":100\r\n");
    assert_string_equal(run_as(UINT64_MAX, "cw.lease ttl 2"), ":50\r\n");
}

static void a_new_leader_gives_every_lease_its_full_time(void **state)
{
    (void)state;
    for (unsigned i = 1; i <= 300; i++)
        run("cw.lease grant %u", 1000 + i);
    leader =
        (struct data_leader){.clock = 2, .since_ms = 90000, .now_ms = 90000, .changes = &changes};
    expect("cw.lease ttl 300", ":1300");
    assert_int_equal(lease_step(90000), 0);
    assert_int_equal(lease_step(90500), 502);
    assert_int_equal(lease_step(91300), 0);
    assert_int_equal(lease_step(91300), 1);
    expect("cw.lease ttl 300", ":0");
    expect_error("cw.lease ttl 299", "NOLEASE");
}

static void a_lock_has_one_holder_and_rising_tokens(void **state)
{
    (void)state;
    expect("cw.lease grant 100", ":1");
    expect("cw.lease grant 100", ":2");
    expect("cw.lock n 1 value first", ":3");
    expect("cw.lock n 1", ":3");
    expect("cw.lock n 2 wait 10", "$-1");
    expect("set n 1 lease 1", "+OK");
    expect("flushdb", "+OK");
    expect("cw.holder n", "*2\r\n$5\r\nfirst\r\n:3");
    expect_error("cw.unlock n 2", "STALETOKEN");
    expect("cw.unlock n 3", "+OK");
    expect_error("cw.unlock n 3", "STALETOKEN");
    expect("cw.lock n 2", ":6");
    expect("set n 1", "+OK");
    expect("cw.lease revoke 1", "+OK");
    expect("get n", "$1\r\n1");
    data_start_era(database_begin(&db), 1);
    assert_int_equal(database_end(&db), 0);
    expect_error("cw.lease renew 2", "NOLEASE");
    expect("cw.holder n", "*2\r\n$0\r\n\r\n:6");
    expect_error("cw.changes \1* 7", "COMPACTED");
}

static void steps_end_leases_and_raise_revisions_for_many_times_the_number_of_eras(void **)
{
    constexpr uint32_t first_era = 47;
    constexpr uint64_t steps = 2000;

    data_start_era(database_begin(&db), first_era);
    assert_int_equal(database_end(&db), 0);
    for (uint64_t step = 1; step <= steps; step++) {
        assert_int_equal(run("cw.lease grant 1000")[0], ':');
        const uint64_t lease = db.txn.state.revision;

        assert_int_not_equal(run("cw.lease renew %" PRIu64, lease)[0], '-');
        store_changes();
        data_step_era(database_begin(&db), step);
        assert_int_equal(database_end(&db), 0);
        assert_memory_equal(run("cw.lease renew %" PRIu64, lease), "-NOLEASE", 8);
        const struct data_state *state = &db.txn.state;
        const uint64_t era = state->revision >> DATA_COUNTER_BITS;

        assert_int_equal(state->step, step);
        assert_true(state->revision > lease + (UINT64_C(1) << DATA_STEP_BITS));
        assert_int_equal(state->changes_floor, state->revision);
        assert_int_equal(era, first_era + state->restore_eras);
        assert_int_equal(era, first_era + step / 256);
    }
}

static void bounds_give_errors(void **state)
{
    (void)state;
    expect_error("cw.lease grant 0", "ERR the time of a lease");
    expect_error("cw.lease grant 2592000001", "ERR the time of a lease");
    expect("cw.lease grant 100", ":1");
    expect_error("cw.lock n 1 wait -1", "ERR timeout is negative");
    expect_error("cw.lock n 1 wait", "ERR syntax");
    for (unsigned i = 0; i < LIMIT_LEASE_KEYS; i++) {
        assert_string_equal(run("set %u v lease 1", i), "+OK\r\n");
        assert_int_equal(*run("cw.lock %u 1", i), ':');
        buf_clear(&changes);
    }
    expect_error("set more v lease 1", "ERR too many keys for one lease");
    expect("rename 1 x", "+OK");
    expect_error("cw.lock more 1", "ERR too many locks for one lease");
    expect("cw.lease revoke 1", "+OK");
    expect("dbsize", ":0");
    database_begin(&db)->state.leases = LIMIT_LEASES;
    data_txn_revision(&db.txn);
    assert_int_equal(database_end(&db), 0);
    expect_error("cw.lease grant 1", "ERR too many leases");
}

static void the_change_stream_begins_when_a_leader_converts_an_old_state(void **state)
{
    (void)state;
    db.leader.keyspace.leader = NULL; /* writes the old formats */
    expect("set k 1", "+OK");
    expect_error("cw.lease grant 100", "ERR this command needs a linearizable database");
    assert_int_equal(db.leader.rows[0].value.data[0], 1);
    assert_int_equal(buf_len(&changes), 0);
    db.leader.keyspace.leader = &leader;
    expect("set k 2", "+OK");
    expect("del k", ":1");
    expect_error("cw.changes \1* 0", "COMPACTED");
    expect("cw.changes \1* 1", "*2\r\n:3\r\n*2\r\n*4\r\n:2\r\n$1\r\nk\r\n$3\r\nset\r\n$1\r\n2\r\n*"
                               "3\r\n:3\r\n$1\r\nk\r\n$3\r\ndel");
}

#define DEL(revision, key) "\r\n*3\r\n:" #revision "\r\n$1\r\n" key "\r\n$3\r\ndel"

static void a_page_keeps_a_transaction_together(void **state)
{
    (void)state;
    expect("mset a 1 b 1 c 1", "+OK");
    begin();
    execute("del a");
    execute("del b");
    finish();
    store_changes();
    expect("del c", ":1");
    expect("cw.changes \1* 1 count 1", "*2\r\n:3\r\n*2" DEL(2, "a") DEL(3, "b"));
    expect("cw.changes \1* 2", "*2\r\n:4\r\n*2" DEL(3, "b") DEL(4, "c"));
    expect("cw.changes \1a\1c 1 match [bc]", "*2\r\n:4\r\n*1" DEL(4, "c"));
    expect("cw.changes \1* 4", "*2\r\n:4\r\n*0");
    expect_error("cw.changes \1* 5", "ERR revision 5 is in the future");
}

static void the_option_shard_must_name_this_shard_and_is_no_key(void **state)
{
    const struct slice words[] = {slice_str("cw.revision"), slice_str("SHARD"), slice_str("0")};
    int line = command_keys_line(1, words);

    (void)state;
    expect("set SHARD 1", "+OK");
    expect("set other 1", "+OK");
    store_changes();
    expect("cw.revision SHARD", ":1");
    expect("cw.revision SHARD 0", ":2");
    expect("cw.changes \1* 2 shard 0", "*2\r\n:2\r\n*0");
    expect_error("cw.revision SHARD 1", "ERR the database has no shard");
    expect_error("cw.changes \1* 2 shard -1", "ERR the database has no shard");
    expect_error("cw.revision other 0", "ERR wrong number of arguments");
    assert_int_equal(command_keys_next(line, 2, words, 0), 1);
    assert_int_equal(command_keys_next(line, 3, words, 0), 0);
    assert_int_equal(command_keys_shard_at(line, 3, words), 2);
}

static void a_large_change_does_not_shorten_the_pages_before_it(void **state)
{
    static uint8_t large[LIMIT_DATA_SCAN_BYTES + 1];
    const struct slice set[] = {slice_str("set"), slice_str("large"),
                                slice_of(large, sizeof large)};

    (void)state;
    expect("mset a 1 b 1", "+OK");
    expect("del a", ":1");
    expect("del b", ":1");
    assert_string_equal(run_argv(3, set), "+OK\r\n");
    store_changes();
    expect("cw.changes \1* 1 match ?", "*2\r\n:4\r\n*2" DEL(2, "a") DEL(3, "b"));
}

/* Their bytes are within LIMIT_DATA_CHANGES, but 9 times as many would not fit into a reply. */
static void too_many_short_arguments_give_reload(void **state)
{
    enum { ARGC = 1 + LIMIT_ARGS / 16 };
    static struct slice xadd[ARGC];
    char line[32];

    (void)state;
    for (size_t i = 0; i < ARGC; i++)
        xadd[i] = slice_str(i == 0 ? "xadd" : "1");
    assert_int_equal(*run_argv(ARGC, xadd), '$');
    begin();
    for (unsigned i = 1; i <= 17; i++) {
        snprintf(line, sizeof line, "copy 1 c%u", i);
        execute(line);
    }
    finish();
    assert_non_null(strstr(run("cw.changes \1* 1 match c15"), "xadd"));
    assert_non_null(strstr(run("cw.changes \1* 1 match c17"), "reload"));
}

static void the_stream_keeps_its_retention_and_no_more(void **state)
{
    (void)state;
    settings.change_retention = 10000;
    for (unsigned i = 0; i < 20; i++) {
        run("setrange k%u 3000 x", i);
        run("setrange l%u 3000 x", i);
        store_changes();
    }
    assert_false(data_change_trim(database_begin(&db), LIMIT_DATA_STEP));
    assert_int_equal(database_end(&db), 0);
    assert_int_equal(rows_in_space(DATA_SPACE_CHANGES), 4);
    expect_error("cw.changes \1* 35", "COMPACTED");
    assert_memory_equal(run("cw.changes \1* 36"), "*2\r\n:40\r\n*4\r\n", 13);
    settings.change_retention = 0;
    expect("del k0", ":1");
    expect_error("cw.changes \1* 41", "ERR the change stream is off");
    assert_false(data_change_trim(database_begin(&db), LIMIT_DATA_STEP));
    assert_int_equal(database_end(&db), 0);
    assert_int_equal(rows_in_space(DATA_SPACE_CHANGES), 0);
    settings.change_retention = 10000;
    expect_error("cw.changes \1* 40", "COMPACTED");
    expect("cw.changes \1* 41", "*2\r\n:41\r\n*0");
}

static void trimming_finds_the_length_of_a_large_segment_without_reading_it(void **state)
{
    (void)state;
    for (size_t parts = 15; parts < 600; parts += parts < 20 ? 1 : 97) {
        size_t len = parts * DATA_CHUNK;
        uint8_t *value = calloc(len, 1);

        run_argv(3, (struct slice[]){slice_str("set"), slice_str("k"), slice_of(value, len)});
        free(value);
        store_changes();
        settings.change_retention = len;
        db.leader.calls = 0;
        data_change_trim(database_begin(&db), LIMIT_DATA_STEP);
        assert_in_range(db.leader.calls, 1, 50);
        assert_int_equal(database_end(&db), 0);
        settings.change_retention = 0;
        data_change_trim(database_begin(&db), LIMIT_DATA_STEP);
        assert_int_equal(database_end(&db), 0);
        assert_int_equal(db.txn.state.changes_bytes, 0);
        assert_int_equal(rows_in_space(DATA_SPACE_CHANGES), 0);
        settings.change_retention = len;
    }
}

static void mark_found(void *context, void *found)
{
    (void)context;
    *(bool *)found = true;
}

static struct slice random_text(struct rand *rand, const char *letters, uint8_t text[8])
{
    size_t len = rand_below(rand, 9);

    for (size_t i = 0; i < len; i++)
        text[i] = (uint8_t)letters[rand_below(rand, strlen(letters))];
    return slice_of(text, len);
}

static void the_index_finds_exactly_the_matching_patterns(void **state)
{
    enum { COUNT = 2000 };
    static struct {
        uint8_t bytes[8];
        struct slice text;
        struct group_pattern *pattern;
        bool found;
    } patterns[COUNT];
    struct group_patterns all = {0};
    struct rand rand;
    uint8_t bytes[8];

    (void)state;
    rand_seed(&rand, 1);
    for (size_t i = 0; i < COUNT; i++) {
        patterns[i].text = random_text(&rand, "aaabb***?[]^-\\", patterns[i].bytes);
        patterns[i].pattern = group_patterns_add(&all, patterns[i].text, &patterns[i].found);
    }
    for (size_t removed = 0; removed < COUNT; removed++) {
        struct slice key = random_text(&rand, "aaabbb]-\\*", bytes);

        assert_true(group_patterns_match(&all, key, &(size_t){SIZE_MAX}, mark_found, NULL));
        for (size_t i = removed; i < COUNT; i++) {
            assert_int_equal(patterns[i].found, glob_match(patterns[i].text, key, false));
            patterns[i].found = false;
        }
        group_patterns_remove(&all, patterns[removed].pattern);
    }
    assert_null(all.buckets);
}

static void patterns_that_do_not_match_cost_a_key_almost_nothing(void **state)
{
    static const char *const forms[] = {"user:%u:*", "user:*:field%u", "*:%u:*", "user:%u"};
    static struct group_pattern *patterns[4000];
    struct group_patterns all = {0};
    bool found = false;
    char text[32];

    (void)state;
    for (unsigned i = 0; i < 4000; i++)
        patterns[i] = group_patterns_add(
            &all, slice_of(text, (size_t)snprintf(text, sizeof text, forms[i % 4], i)), &found);
    assert_true(group_patterns_match(&all, slice_str("user:98765:name"), &(size_t){1000},
                                     mark_found, NULL));
    assert_false(found);
    assert_false(
        group_patterns_match(&all, slice_str("user:98765:name"), &(size_t){10}, mark_found, NULL));
    for (unsigned i = 0; i < 4000; i++)
        group_patterns_remove(&all, patterns[i]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        LEADER_TEST(ifrev_writes_only_over_that_revision),
        LEADER_TEST(a_lease_takes_its_keys_and_locks_with_it),
        LEADER_TEST(a_lease_keeps_its_owner_and_an_old_one_has_none),
        LEADER_TEST(a_new_leader_gives_every_lease_its_full_time),
        LEADER_TEST(a_lock_has_one_holder_and_rising_tokens),
        LEADER_TEST(steps_end_leases_and_raise_revisions_for_many_times_the_number_of_eras),
        LEADER_TEST(bounds_give_errors),
        LEADER_TEST(the_option_shard_must_name_this_shard_and_is_no_key),
        LEADER_TEST(the_change_stream_begins_when_a_leader_converts_an_old_state),
        LEADER_TEST(a_page_keeps_a_transaction_together),
        LEADER_TEST(a_large_change_does_not_shorten_the_pages_before_it),
        LEADER_TEST(too_many_short_arguments_give_reload),
        LEADER_TEST(the_stream_keeps_its_retention_and_no_more),
        LEADER_TEST(trimming_finds_the_length_of_a_large_segment_without_reading_it),
        cmocka_unit_test(the_index_finds_exactly_the_matching_patterns),
        cmocka_unit_test(patterns_that_do_not_match_cost_a_key_almost_nothing),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
