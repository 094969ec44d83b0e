/* Long commands let their host pause them. The host of data_kit.h invalidates its slices and its cursor each time. */
#include "tests/unit/kit/data_test_kit.h"

#define ELEMENTS   1500
#define ARGUMENTS  3002
#define PAUSE_WORK 4096

/* A sort counts its comparisons in advance. */
#define LONGEST_WORK 40000

static void fill(void)
{
    for (int i = 0; i < ELEMENTS; i++) {
        run("rpush list %d", i * 7919 % ELEMENTS);
        run("zadd zset %d m%d", i * 7919 % ELEMENTS, i);
        run("geoadd places %f %f m%d", i / 1e3, i % 40 / 1e2, i);
        run("xadd stream * f %d", i);
        run("set %0100d 1", i);
    }
    run("sadd small a b c");
    run("setrange string 500000 x");
    db.leader.keyspace.pause_work = PAUSE_WORK;
}

/* Run a command, and undo it. Returns its reply. */
static struct buf try_command(const char *line, bool pausing, uint64_t stop_at)
{
    static struct slice argv[ARGUMENTS];
    struct rand rand = db.leader.rand;
    struct buf result = {0};
    uint32_t argc = 0;

    for (const char *at = line; *at != '\0'; at += *at == ' ') {
        argv[argc] = slice_of(at, strcspn(at, " "));
        at += argv[argc++].len;
    }
    if (slice_equal(argv[argc - 1], slice_str("...")))
        for (argc--; argc < ARGUMENTS; argc++)
            argv[argc] = argv[argc - 1];
    db.leader.keyspace.pause = pausing ? memory_pause : NULL;
    db.leader.pauses = db.leader.longest_work = 0;
    db.leader.stop_at = stop_at;
    begin();
    int rc = data_execute(&db.txn, data_command_lookup(argc, argv), argc, argv, &reply);

    assert_int_equal(rc, stop_at > 0 ? -ERR_CLOSED : 0);
    assert_int_equal(buf_append(&result, buf_head(&reply.buf), buf_len(&reply.buf)), 0);
    assert_int_equal(buf_append(&result, buf_head(&db.effects), buf_len(&db.effects)), 0);
    data_abort(&db.txn);
    memory_settle(&db.leader, false);
    db.leader.rand = rand;
    return result;
}

static void long_commands_pause_often_with_the_same_reply_and_effects(void **state)
{
    static const char *const commands[] = {
        "lrange list 0 -1",
        "lrem list 0 absent",
        "sort list desc",
        "sort list alpha store sorted",
        "zunionstore union 2 zset places",
        "zinter 2 zset places withscores",
        "zrandmember zset 2000",
        "zscan zset 0 count 1000 match *1",
        "geosearch places fromlonlat 0 0 byradius 900 km asc withcoord",
        "xrange stream - +",
        "dump zset",
        "copy zset copied",
        "keys *0000000000000000000000000000000000000000x",
        "smismember small a ...",
        "sadd small a ...",
        "zadd few 1 ...",
        "geoadd few 1 ...",
        "pfadd counter a ...",
        "get string",
        "bitop not inverse string",
    };

    (void)state;
    fill();
    for (size_t i = 0; i < sizeof commands / sizeof *commands; i++) {
        struct buf plain = try_command(commands[i], false, 0);
        struct buf paused = try_command(commands[i], true, 0);
        uint64_t pauses = db.leader.pauses;

        if (pauses < (packs ? 10 : 30) || db.leader.longest_work > LONGEST_WORK)
            fail_msg("%s: %lu pauses, after up to %lu", commands[i], pauses,
                     db.leader.longest_work);
        assert_int_not_equal(buf_head(&plain)[0], '-');
        assert_int_equal(buf_len(&paused), buf_len(&plain));
        assert_memory_equal(buf_head(&paused), buf_head(&plain), buf_len(&plain));
        buf_free(&plain);
        buf_free(&paused);
        for (uint64_t tenth = 1; tenth <= 10; tenth++) {
            struct buf stopped = try_command(commands[i], true, pauses * tenth / 10);

            assert_int_equal(db.leader.pauses, db.leader.stop_at);
            buf_free(&stopped);
        }
    }
}

static void a_step_reclaims_consecutive_rows_with_few_seeks(void **state)
{
    (void)state;
    for (int i = 0; i < ELEMENTS; i++)
        run("rpush list %d", i);
    run("del list");
    size_t rows = db.leader.count;

    db.leader.calls = 0;
    for (bool more = true; more;) {
        more = data_reclaim_step(database_begin(&db), LIMIT_DATA_STEP);
        assert_int_equal(database_end(&db), 0);
    }
    assert_in_range(db.leader.count, 1, 5);
    assert_in_range(db.leader.calls, rows, 2 * rows + 100);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        DATA_TEST(long_commands_pause_often_with_the_same_reply_and_effects),
        DATA_TEST(a_step_reclaims_consecutive_rows_with_few_seeks),
    };
    int failed = cmocka_run_group_tests(tests, NULL, NULL);

    return failed + cmocka_run_group_tests(tests, use_packed_rows, NULL);
}
