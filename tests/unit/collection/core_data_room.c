/* What the data commands do for a disk that fills: which transactions add data, and how space is freed. */
#include "core/linearizable/data/data_change.h"
#include "tests/unit/kit/data_test_kit.h"

static const char large[100000];
static struct data_leader leader;

static void push_large(const char *command, const char *key)
{
    run_argv(3,
             (struct slice[]){slice_str(command), slice_str(key), slice_of(large, sizeof large)});
}

/* Run the commands, which semicolons separate, as one transaction, and undo it. */
static bool adds(const char *commands)
{
    char line[128];

    begin();
    for (const char *at = commands; *at != '\0'; at += *at == ';') {
        size_t len = strcspn(at, ";"), start = resp_len(&reply);

        snprintf(line, sizeof line, "%.*s", (int)len, at);
        assert_int_equal(execute(line), 0);
        assert_int_not_equal(buf_head(&reply.buf)[start], '-');
        at += len;
    }
    bool result = data_adds(&db.txn);

    data_abort(&db.txn);
    memory_settle(&db.leader, false);
    return result;
}

static void only_new_values_count_as_added_data(void **state)
{
    static const char *const adding[] = {"SET s w",
                                         "SET new v",
                                         "APPEND s w",
                                         "INCR n",
                                         "SETBIT s 99999 1",
                                         "HSET h f w",
                                         "HSET h g v",
                                         "RPUSH l a",
                                         "LSET l 0 b",
                                         "SADD set c",
                                         "ZADD z 3 c",
                                         "XADD x * f v",
                                         "PFADD hll b",
                                         "XGROUP CREATE new g 0 MKSTREAM",
                                         "COPY big s REPLACE",
                                         "SUNIONSTORE new set",
                                         "LPOP l;COPY big new",
                                         "DEL s;SETRANGE new 99999 v",
                                         "RENAME big moved;SETRANGE new 50000 v",
                                         "DEL s;RPUSH l 1 2 3 4 5 6 7 8 9"};
    static const char *const others[] = {"GET s",
                                         "SET s w NX",
                                         "SADD set a",
                                         "PFCOUNT hll",
                                         "DEL s h",
                                         "FLUSHDB",
                                         "EXPIRE s 5",
                                         "RENAME big moved",
                                         "LPOP l",
                                         "LTRIM l 0 0",
                                         "LMOVE l new LEFT RIGHT",
                                         "LMOVE jobs new LEFT RIGHT",
                                         "SMOVE set new a",
                                         "ZPOPMIN z;RPUSH l a;HSET h state active;SET lock token",
                                         "XREADGROUP GROUP g c STREAMS x >",
                                         "XACK x g 1",
                                         "XACK x g 1;XADD done * id 1",
                                         "XCLAIM x g c 0 1",
                                         "XAUTOCLAIM x g c 0 -",
                                         "XGROUP CREATE x other 0",
                                         "XTRIM x MAXLEN 0",
                                         "DEL big;SETRANGE new 50000 v"};
    static const char *const setup[] = {"SET s v",
                                        "HSET h f v",
                                        "RPUSH l a b c",
                                        "SADD set a b",
                                        "ZADD z 1 a 2 b",
                                        "PFADD hll a",
                                        "XADD x 1 f v",
                                        "XADD x 2 f v",
                                        "XGROUP CREATE x g 0",
                                        "XREADGROUP GROUP g a COUNT 1 STREAMS x >"};

    (void)state;
    for (size_t i = 0; i < sizeof setup / sizeof *setup; i++)
        run("%s", setup[i]);
    push_large("SET", "big");
    push_large("RPUSH", "jobs");
    for (size_t i = 0; i < sizeof adding / sizeof *adding; i++)
        if (!adds(adding[i]))
            fail_msg("%s adds no data", adding[i]);
    for (size_t i = 0; i < sizeof others / sizeof *others; i++)
        if (adds(others[i]))
            fail_msg("%s adds data", others[i]);
}

static void a_trim_copies_no_large_items_while_space_is_short(void **state)
{
    static const struct data_settings no_change_stream;

    (void)state;
    for (unsigned i = 0; i < 10; i++)
        push_large("RPUSH", "l");
    leader = (struct data_leader){.space = SPACE_SHORT};
    db.leader.keyspace.leader = &leader;
    db.leader.keyspace.settings = &no_change_stream;
    expect("LTRIM l 0 3", "+OK");
    assert_true(buf_len(&db.effects) < 1000);
    run("LPOP l 3");
    assert_true(buf_len(&db.effects) < 1000);
    expect("LLEN l", ":1");
}

static struct buf changes;

static void store_30_segments(void)
{
    leader = (struct data_leader){.changes = &changes};
    db.leader.keyspace.leader = &leader;
    for (unsigned i = 0; i < 30; i++) {
        size_t at = 0, same = 0;

        buf_clear(&changes);
        push_large("SET", "big");
        struct slice segment = slice_of(buf_head(&changes), buf_len(&changes));

        assert_int_equal(data_change_store(&db.leader.keyspace, segment, &at, SIZE_MAX), 0);
        assert_int_equal(data_change_store(&db.follower.keyspace, segment, &same, SIZE_MAX), 0);
    }
    buf_clear(&changes);
}

static void the_change_stream_shrinks_while_space_is_short(void **)
{
    store_30_segments();
    for (unsigned step = 0; step < 10; step++) {
        assert_true(step > 5 || db.txn.state.changes_floor == 0);
        leader.space = step >= 5 ? SPACE_SHORT : SPACE_AMPLE;
        data_change_trim(database_begin(&db), LIMIT_DATA_STEP);
        assert_int_equal(database_end(&db), 0);
    }
    assert_in_range(db.txn.state.changes_bytes, 1 << 19, 1 << 20);
    assert_int_equal(db.txn.state.changes_floor, 20);
    buf_free(&changes);
}

static void a_count_of_the_change_stream_that_is_too_low_is_corrected(void **)
{
    bool exact;

    store_30_segments();
    database_begin(&db)->state.changes_bytes = sizeof large / 2;
    assert_int_equal(database_end(&db), 0);
    leader.space = SPACE_EXHAUSTED;
    for (unsigned step = 0; step < 30; step++) {
        data_change_trim(database_begin(&db), 1);
        assert_int_equal(database_end(&db), 0);
        assert_int_equal(db.txn.state.changes_floor, step + 1);
        assert_int_equal(db.txn.state.changes_bytes > 0, step < 29);
    }
    size_t at = memory_find(&db.leader, slice_of(&(uint8_t){DATA_SPACE_CHANGES}, 1), &exact);

    assert_true(at == db.leader.count || db.leader.rows[at].key.data[0] != DATA_SPACE_CHANGES);
    buf_free(&changes);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        DATA_TEST(only_new_values_count_as_added_data),
        DATA_TEST(a_trim_copies_no_large_items_while_space_is_short),
        DATA_TEST(a_count_of_the_change_stream_that_is_too_low_is_corrected),
        DATA_TEST(the_change_stream_shrinks_while_space_is_short),
        DATA_TEST(a_count_of_the_change_stream_that_is_too_low_is_corrected),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
