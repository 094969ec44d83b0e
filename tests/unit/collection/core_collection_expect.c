/* A long command announces its work before it does it, so the leader moves it to a stack without repeating anything. */
#include "tests/unit/kit/data_test_kit.h"

enum { ELEMENTS = 3000, SHORT_ELEMENTS = 768, FEW_ROWS = 64 };

static struct buf changes;
static struct data_leader leader;

static void fill(void)
{
    for (unsigned i = 0; i < ELEMENTS; i++) {
        run("RPUSH l %u", i);
        run("SADD s m%u", i);
        run("SADD t m%u", i);
        run("ZADD z %u m%u", i, i);
        run("HSET h m%u v", i);
        run("XADD x * f v");
        run("SET k%u v", i);
    }
    run("XGROUP CREATE x g 0");
    run("XREADGROUP GROUP g c STREAMS x >");
    run("SETRANGE b 2000000 x");
}

/* Runs the line as a leader's first attempt does. */
static bool is_long(const char *line)
{
    leader = (struct data_leader){.changes = &changes, .short_elements = SHORT_ELEMENTS};
    db.leader.keyspace.leader = &leader;
    db.leader.calls = 0;
    run("%s", line);
    db.leader.keyspace.leader = NULL;
    buf_free(&changes);
    return leader.is_long;
}

static void a_long_command_stops_before_its_work(void **state)
{
    static const char *const lines[] = {"LRANGE l 0 -1",
                                        "LPOP l 2000",
                                        "LPOS l none",
                                        "LREM l 0 none",
                                        "SORT l",
                                        "SMEMBERS s",
                                        "SPOP s 2000",
                                        "SRANDMEMBER s 2000",
                                        "SINTER s t",
                                        "SUNIONSTORE d s t",
                                        "SDIFF s t",
                                        "HGETALL h",
                                        "HKEYS h",
                                        "ZRANGE z 0 -1",
                                        "ZRANGEBYSCORE z -inf inf",
                                        "ZREMRANGEBYRANK z 1000 2000",
                                        "ZPOPMIN z 2000",
                                        "ZUNIONSTORE d 1 z",
                                        "XRANGE x - +",
                                        "XPENDING x g - + 2000",
                                        "XPENDING x g - + 2000 c",
                                        "XAUTOCLAIM x g d 0 0 COUNT 2000",
                                        "XINFO STREAM x FULL COUNT 0",
                                        "XREADGROUP GROUP g c STREAMS x 0",
                                        "KEYS *",
                                        "SCAN 0 COUNT 2000",
                                        "HSCAN h 0 COUNT 2000",
                                        "SSCAN s 0 COUNT 2000",
                                        "ZSCAN z 0 COUNT 2000",
                                        "COPY h d",
                                        "DUMP z",
                                        "GET b",
                                        "BITCOUNT b",
                                        "BITOP NOT d b"};
    unsigned late = 0;

    (void)state;
    fill();
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        if (is_long(lines[i]) && db.leader.calls <= FEW_ROWS)
            continue;
        print_error("%s: %u row accesses\n", lines[i], (unsigned)db.leader.calls);
        late++;
    }
    assert_int_equal(late, 0);
    expect("EXISTS d", ":0");
}

static void a_short_command_on_a_large_value_runs_directly(void **state)
{
    static const char *const lines[] = {
        "LRANGE l 0 9", "LPOP l",          "SISMEMBER s m1",       "HGET h m1",
        "ZRANGE z 0 9", "ZINCRBY z 1 m20", "XRANGE x - + COUNT 5", "GETRANGE b 0 99"};

    (void)state;
    fill();
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++)
        if (is_long(lines[i]))
            fail_msg("%s counts as long", lines[i]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        DATA_TEST(a_long_command_stops_before_its_work),
        DATA_TEST(a_short_command_on_a_large_value_runs_directly),
    };

    return cmocka_run_group_tests(tests, use_packed_rows, NULL);
}
