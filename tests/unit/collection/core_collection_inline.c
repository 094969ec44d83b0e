/* How collections move between their head row and element rows, and how old rows convert. The differential tests compare the replies. */
#include "core/linearizable/collection/collection.h"
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/value/data_restore.h"
#include "core/linearizable/value/data_value.h"
#include "tests/unit/kit/data_test_kit.h"

static struct data_leader leader;
static struct data_settings settings;
static struct buf changes;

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

#define LEADER_TEST(name) cmocka_unit_test_setup_teardown(name, set_up_leader, tear_down)

static void fill(unsigned from, unsigned to)
{
    for (unsigned i = from; i < to; i++) {
        run("RPUSH l m%u", i);
        run("SADD s m%u", i);
        run("ZADD z %u m%u", i, i);
        run("HSET h m%u v", i);
    }
}

static void shrink(unsigned from, unsigned to)
{
    while (from-- > to) {
        run("RPOP l");
        run("SREM s m%u", from);
        run("ZPOPMAX z");
        run("HDEL h m%u", from);
    }
}

/* Also checks the count of bytes. */
static size_t element_rows(void)
{
    while (reclaim_step(100))
        continue;
    if (data_count_is_exact(&db.txn.state))
        assert_int_equal(db.txn.state.bytes, memory_key_bytes(&db.leader, 0));
    return rows_in(DATA_TABLE_ELEMENT);
}

static void every_type_moves_out_at_the_bound_and_back_at_three_quarters(void **state)
{
    (void)state;
    fill(0, 256);
    run("PEXPIRE h 500");
    assert_int_equal(element_rows(), 0);
    fill(256, 257);
    assert_in_range(element_rows(), 7 * 257, 8 * 257);
    shrink(257, 193);
    assert_in_range(element_rows(), 7 * 193, 8 * 193);
    shrink(193, 192);
    assert_int_equal(element_rows(), 0);
    expect("PTTL h", ":500");
    expect("LINDEX l -1", "$4\r\nm191");
    expect("ZRANK z m100", ":100");
}

static void a_row_with_the_most_bytes_fits_a_page(void **state)
{
    static uint8_t name[150], value[COLLECTION_INLINE_BYTES];
    struct slice argv[] = {slice_str("HSET"), slice_of(name, sizeof name), slice_str("f"),
                           slice_of(value, sizeof value - 4)};

    (void)state;
    run_argv(4, argv);
    assert_int_equal(element_rows(), 0);
    assert_in_range(db.leader.rows[db.leader.count - 1].value.len, sizeof value, DATA_CHUNK);
    argv[3].len++;
    run_argv(4, argv);
    assert_int_equal(element_rows(), 3);
    argv[3].len = 1;
    run_argv(4, argv);
    assert_int_equal(element_rows(), 0);
}

static void rows_of_the_last_release_move_once_they_are_counted_and_written(void **state)
{
    (void)state;
    db.leader.keyspace.leader = NULL; /* writes the old formats */
    fill(0, 100);
    size_t rows = element_rows();

    assert_in_range(rows, 700, 800);
    db.leader.keyspace.leader = &leader;
    run("HSET h m0 w");
    for (bool more = true; more; assert_int_equal(database_end(&db), 0))
        more = data_count_step(database_begin(&db), 10);
    expect("HGET h m0", "$1\r\nw");
    expect("SADD s m0", ":0");
    assert_int_equal(element_rows(), rows);
    fill(100, 101);
    assert_int_equal(element_rows(), 0);
    expect("HGET h m0", "$1\r\nw");
}

static void nodes_of_the_last_release_gain_scores_as_they_are_written(void **state)
{
    enum { SIZE = 600 };
    unsigned scores[SIZE];
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    db.leader.keyspace.leader = NULL; /* writes the old formats */
    for (unsigned m = 0; m < SIZE; m++)
        run("ZADD z %u m%u", scores[m] = m, m);
    db.leader.keyspace.leader = &leader;
    for (unsigned round = 0; round < 5 * SIZE; round++) {
        unsigned m = (unsigned)rand_below(&rand, SIZE), below = 0;

        scores[m] = round % 2 ? scores[m] + 1 : (unsigned)rand_below(&rand, SIZE);
        assert_string_equal(run("ZADD z %u m%u", scores[m], m), ":0\r\n");
        for (unsigned i = 0; i < SIZE; i++)
            below += scores[i] < round % SIZE;
        db.leader.calls = 0;
        assert_int_equal(strtoul(run("ZCOUNT z -inf (%u", round % SIZE) + 1, NULL, 10), below);
    }
    /* The state, the head, and two paths of three nodes. */
    assert_in_range(db.leader.calls, 1, 8);
}

/* Returns the rows that SISMEMBER has read. */
static uint64_t rows_for_member(const char *member)
{
    db.leader.calls = 0;
    assert_string_equal(run("SISMEMBER s %s", member), ":1\r\n");
    return db.leader.calls;
}

static void the_index_of_a_set_has_short_members_but_a_backup_has_not(void **state)
{
    char longest[DATA_INDEXED_MEMBER + 1] = {0}, longer[DATA_INDEXED_MEMBER + 2] = {0};
    size_t converted = 0;

    (void)state;
    db.leader.keyspace.leader = NULL; /* writes the old formats */
    for (unsigned m = 0; m < 300; m++)
        run("SADD s m%u", m);
    db.leader.keyspace.leader = &leader;
    memset(longest, 'x', sizeof longest - 1);
    memset(longer, 'x', sizeof longer - 1);
    assert_string_equal(run("SADD s m1 new %s %s", longest, longer), ":3\r\n");
    uint64_t rows = rows_for_member("m1");

    assert_int_equal(rows_for_member("new"), rows - 1);
    assert_int_equal(rows_for_member(longest), rows - 1);
    assert_int_equal(rows_for_member(longer), rows);
    for (size_t i = 0; i < db.leader.count; i++) {
        struct data_row row = db.leader.rows[i];
        struct slice parts[2] = {row.value};

        if (row.key.len > DATA_TABLE_PREFIX &&
            row.key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_ELEMENT &&
            data_restore_convert_element(row.key, parts, &(uint8_t){0}) == 1 &&
            parts[0].len != row.value.len) {
            assert_int_equal(parts[0].len, varint_size(301));
            converted++;
        }
    }
    assert_int_equal(converted, 2);
    assert_string_equal(run("SREM s m1 new %s %s", longest, longer), ":4\r\n");
    assert_string_equal(run("SISMEMBER s new"), ":0\r\n");
}

static void a_scan_returns_each_member_once_while_the_collection_moves(void **state)
{
    static const char *const scans[] = {"SSCAN s", "ZSCAN z", "HSCAN h"};
    static const unsigned sizes[] = {300, 150, 300, 20, 200};

    (void)state;
    /* Redis would return short members in one page. */
    run("SADD s %070u", 0);
    run("ZADD z -1 %070u", 0);
    run("HSET h %070u v", 0);
    for (unsigned round = 0, size = 0; round < 15; round++) {
        unsigned seen[300] = {0}, page = round;
        unsigned long long cursor = 0;

        do {
            unsigned next = sizes[page++ % 5], count = 0;

            fill(size, next);
            shrink(size, next);
            size = next;
            const char *text = run("%s %llu COUNT 40", scans[round / 5], cursor);

            cursor = strtoull(strchr(text + 4, '\n') + 1, NULL, 10);
            for (; (text = strstr(text, "\nm")) != NULL; text++, count++)
                seen[strtoul(text + 2, NULL, 10)]++;
            assert_in_range(count, 0, 40);
        } while (cursor != 0);
        for (unsigned m = 0; m < 300; m++)
            assert_in_range(seen[m], m < 20, 1);
    }
}

static void the_change_stream_has_only_the_changed_item(void **state)
{
    (void)state;
    settings = DATA_SETTINGS_DEFAULT;
    leader.changes = &changes;
    for (unsigned i = 0; i < 600; i++) {
        buf_clear(&changes);
        run(i < 300 ? "HSET h m%u v" : "HDEL h m%u", i % 300);
        assert_in_range(buf_len(&changes), 1, 40);
    }
    buf_free(&changes);
}

static void a_row_with_a_changed_byte_never_crashes_a_command(void **state)
{
    static const char *const lines[] = {"LRANGE l 0 -1", "LPUSH l a b", "LTRIM l 3 9",
                                        "SPOP s 25",     "SSCAN s 1",   "ZADD z 50 m1 7 new",
                                        "ZRANK z m40",   "HDEL h m1",   "ZREMRANGEBYSCORE z 2 30",
                                        "HSET h m3 xy",  "DUMP h",      "SREM s m0"};
    unsigned failures = 0;
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    fill(0, 256);
    for (unsigned round = 0; round < 2000; round++) {
        /* One more removal moves these into their heads. */
        if (round == 500) {
            fill(256, 257);
            shrink(257, 193);
        }
        struct data_row row = db.leader.rows[1 + round % 4];

        /* Then come the nodes with scores. */
        while (round >= 1000 && (row.key.len != DATA_TABLE_PREFIX + 10 || row.value.data[0] < 0x80))
            row = db.leader.rows[5 + rand_below(&rand, db.leader.count - 5)];
        uint8_t *byte =
            (uint8_t *)row.value.data + rand_below(&rand, round % 3 ? row.value.len : 8);
        uint8_t bit = (uint8_t)(1 << rand_below(&rand, 8));
        struct data_row saved = memory_copy(row.key, row.value);

        *byte ^= bit;
        for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
            begin();
            execute(lines[i]);
            failures += data_end(&db.txn) == -ERR_CORRUPT;
            memory_settle(&db.leader, false);
        }
        memory_set(&db.leader, saved.key, &saved.value);
        free((void *)saved.key.data);
    }
    assert_in_range(failures, 500, UINT32_MAX);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        LEADER_TEST(every_type_moves_out_at_the_bound_and_back_at_three_quarters),
        LEADER_TEST(a_row_with_the_most_bytes_fits_a_page),
        LEADER_TEST(rows_of_the_last_release_move_once_they_are_counted_and_written),
        LEADER_TEST(nodes_of_the_last_release_gain_scores_as_they_are_written),
        LEADER_TEST(the_index_of_a_set_has_short_members_but_a_backup_has_not),
        LEADER_TEST(a_scan_returns_each_member_once_while_the_collection_moves),
        LEADER_TEST(the_change_stream_has_only_the_changed_item),
        LEADER_TEST(a_row_with_a_changed_byte_never_crashes_a_command),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
