/* The count of a database's bytes. The differential tests check it for random commands of every type. */
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/value/data_value.h"
#include "tests/unit/kit/data_test_kit.h"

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

#define LEADER_TEST(name) cmocka_unit_test_setup_teardown(name, set_up_leader, tear_down)

static bool count_step(uint32_t most)
{
    bool more = data_count_step(database_begin(&db), most);

    assert_int_equal(database_end(&db), 0);
    return more;
}

static void assert_exact(void)
{
    assert_true(data_count_is_exact(&db.txn.state));
    assert_int_equal(db.txn.state.bytes, memory_key_bytes(&db.leader, db.txn.state.epoch));
}

static void a_key_counts_with_its_name_and_its_value(void **state)
{
    static const struct {
        const char *command;
        uint64_t bytes;
    } steps[] = {{"SET key value", 8},       {"SETRANGE key 9999 x", 10003},
                 {"RENAME key k", 10001},    {"COPY k copy", 20005},
                 {"SET copy 1 PX 5", 10006}, {"DEL k", 5},
                 {"HSET h f v", 10},         {"ZADD z 1 m", 21},
                 {"XADD s 1-1 f v", 29},     {"FLUSHDB", 0}};

    (void)state;
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        run("%s", steps[i].command);
        assert_int_equal(db.txn.state.bytes, steps[i].bytes);
    }
}

static void change_something(struct rand *rand)
{
    unsigned a = (unsigned)rand_below(rand, 3), b = (unsigned)rand_below(rand, 3);
    unsigned n = (unsigned)rand_below(rand, 300);
    int width = (int)rand_below(rand, 60);
    char type = "hlzsx"[rand_below(rand, 5)];

    switch (rand_below(rand, 14)) {
    case 0:
        run("HSET h%u %u %0*u", a, n, width, n);
        break;
    case 1:
        run("HDEL h%u %u", a, n);
        break;
    case 2:
        run("LPUSH l%u %0*u", a, width, n);
        break;
    case 3:
        run("LSET l%u %u %0*u", a, n, width, n);
        break;
    case 4:
        run("LTRIM l%u 1 -2", a);
        break;
    case 5:
        run("ZADD z%u %d member:%u", a, width, n);
        break;
    case 6:
        run("ZPOPMIN z%u", a);
        break;
    case 7:
        run("SMOVE s%u s%u member:%u", a, b, n);
        break;
    case 8:
        run("XADD x%u MAXLEN %u * f %0*u", a, 100 + n, width, n);
        break;
    case 9:
        run("XDEL x%u %u-1", a, n);
        break;
    case 10:
        run("RENAME %c%u %c%u", type, a, type, b);
        break;
    case 11:
        run("COPY %c%u %c%u", type, a, type, b);
        break;
    case 12:
        run("SET k%u %0*u PX %u", n, width, n, n + 1);
        break;
    default:
        run("DEL k%u", n);
    }
}

static void old_rows_are_counted_while_commands_change_them(void **state)
{
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    db.leader.keyspace.leader = NULL; /* writes the old formats */
    for (unsigned i = 0; i < 3 * 150; i++) {
        run("HSET h%u %u value", i % 3, i / 3);
        run("RPUSH l%u element:%u", i % 3, i);
        run("ZADD z%u %u member:%u", i % 3, i, i / 3);
        run("SADD s%u member:%u", i % 3, i / 3);
        run("XADD x%u %u-1 field value", i % 3, i / 3);
        run("SET k%u value", i / 3);
    }
    begin();
    db.txn.state.coordinates = true;
    execute("SET k0 value");
    finish();
    assert_false(data_count_is_exact(&db.txn.state));
    assert_int_equal(db.leader.rows[0].value.data[0], 0x82);
    db.leader.keyspace.leader = &leader;
    unsigned steps = 0;

    for (; count_step(1); steps++, db.leader.now_ms++)
        for (unsigned i = 0; i < 3; i++)
            change_something(&rand);
    assert_true(steps > (packs ? 30 : 100));
    assert_int_equal(rows_in(DATA_TABLE_UNCOUNTED), 0);
    for (unsigned i = 0; i < 300; i++) {
        assert_exact();
        change_something(&rand);
    }
}

static void deleting_a_large_collection_reads_none_of_it(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 1000; i++)
        run("RPUSH list element");
    assert_int_equal(db.txn.state.bytes, 4 + 1000 * 8);
    uint64_t calls = db.leader.calls;

    expect("DEL list", ":1");
    assert_true(db.leader.calls - calls < 10);
    assert_int_equal(db.txn.state.bytes, 0);
}

static void the_entries_that_a_large_trim_hides_do_not_count(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 10200; i++)
        run("XADD s %u-1 f v", 20000 + i);
    expect("XTRIM s MAXLEN 10", ":10190");
    while (count_step(1))
        continue;
    assert_int_equal(db.txn.state.bytes, 1 + 10 * 9);
    run("XADD s MAXLEN 10 40000-1 f v");
    assert_int_equal(db.txn.state.bytes, 1 + 10 * 9);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        LEADER_TEST(a_key_counts_with_its_name_and_its_value),
        LEADER_TEST(old_rows_are_counted_while_commands_change_them),
        LEADER_TEST(deleting_a_large_collection_reads_none_of_it),
        LEADER_TEST(the_entries_that_a_large_trim_hides_do_not_count),
    };
    int failed = cmocka_run_group_tests(tests, NULL, NULL);

    return failed + cmocka_run_group_tests(tests, use_packed_rows, NULL);
}
