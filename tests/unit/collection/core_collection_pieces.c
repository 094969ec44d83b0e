/* Elements in pieces: no path leaves a piece behind, and the byte counts stay exact. */
#include "core/linearizable/collection/collection_row.h"
#include "core/linearizable/collection/hash_expiry.h"
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/stream/stream_sweep.h"
#include "core/linearizable/value/data_value.h"
#include "tests/unit/kit/data_test_kit.h"

enum {
    SUFFIX = DATA_TABLE_PREFIX + sizeof(uint64_t),
    LONG = COLLECTION_ROW_STRING + 1,
    PIECES = LONG / DATA_EXTENT + 1
};

static struct data_leader leader;
static const struct data_settings settings = {.change_retention = 0};
static uint8_t text[LIMIT_VALUE + 1];

static int set_up_leader(void **state)
{
    set_up(state);
    leader = (struct data_leader){.clock = 1};
    db.leader.keyspace.leader = &leader;
    db.leader.keyspace.settings = &settings;
    db.leader.keyspace.pause = memory_pause;
    db.leader.keyspace.packs = true;
    for (size_t i = 0; i < sizeof text; i++)
        text[i] = (uint8_t)('a' + i % 23);
    return 0;
}

/* The words A and B stand for two long strings, and HUGE for one above the limit of a row. */
static void execute_long(const char *line)
{
    struct slice argv[16];
    uint32_t argc = 0;

    for (const char *at = line; *at != '\0'; at += *at == ' ') {
        struct slice word = slice_of(at, strcspn(at, " "));

        at += word.len;
        if (word.len == 1 && (word.data[0] == 'A' || word.data[0] == 'B'))
            word = slice_of(text + (word.data[0] == 'B'), LONG);
        argv[argc++] = slice_equal(word, slice_str("HUGE")) ? slice_of(text, sizeof text) : word;
    }
    data_execute(&db.txn, data_command_lookup(argc, argv), argc, argv, &reply);
}

static const char *run_long(const char *line)
{
    begin();
    execute_long(line);
    return finish();
}

static bool is_piece(struct slice key)
{
    return key.len > SUFFIX && key.data[0] == DATA_SPACE_EPOCH &&
           key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_ELEMENT &&
           key.data[SUFFIX] < COLLECTION_NODE;
}

static size_t pieces(void)
{
    size_t count = 0;

    for (size_t i = 0; i < db.leader.count; i++)
        count += is_piece(db.leader.rows[i].key);
    return count;
}

static void sweep(void)
{
    for (bool more = true; more;) {
        struct data_txn *txn = database_begin(&db);

        hash_expiry_step(txn, 8);
        data_expire_step(txn, 8);
        more = data_stream_reclaim_step(txn, 50);
        more |= data_reclaim_step(txn, 256);
        more |= data_count_step(txn, 4);
        assert_int_equal(database_end(&db), 0);
    }
    assert_true(data_count_is_exact(&db.txn.state));
    assert_int_equal(db.txn.state.bytes, memory_key_bytes(&db.leader, 0));
}

/* So many long strings remain after the command. An attempt that fails comes first. */
static void leaves(size_t strings, const char *line)
{
    size_t before = pieces();

    begin();
    execute_long(line);
    data_txn_fail(&db.txn, -ERR_NOMEM);
    finish();
    assert_int_equal(pieces(), before);
    if (run_long(line)[0] == '-')
        fail_msg("%s: %s", line, buf_head(&reply.buf));
    sweep();
    if (pieces() != strings * PIECES)
        fail_msg("%s leaves %zu pieces", line, pieces());
}

static void returns_a(const char *line)
{
    const char *got = run_long(line);

    assert_non_null(memmem(got, buf_len(&reply.buf), text, LONG));
}

static void lists(void **state)
{
    (void)state;
    leaves(3, "RPUSH l A x B y A");
    returns_a("LINDEX l -1");
    leaves(2, "LSET l 0 z");
    leaves(3, "LSET l 1 A");
    leaves(3, "LSET l 1 B");
    leaves(4, "LINSERT l BEFORE A A");
    leaves(2, "LREM l 0 B");
    leaves(2, "LMOVE l m RIGHT LEFT");
    leaves(3, "COPY m n");
    leaves(2, "RENAME m n");
    leaves(1, "RPOP l");
    leaves(2, "SORT n ALPHA STORE l");
    for (int i = 0; i < 1500; i++)
        run("RPUSH l %d", i);
    leaves(3, "RPUSH l A");
    leaves(2, "LTRIM l -2 -1");
    returns_a("LRANGE l 0 -1");
    leaves(1, "LTRIM l 0 0");
    leaves(0, "DEL n");
}

static void hashes(void **state)
{
    (void)state;
    leaves(4, "HSET h f A A 1 B B other 1");
    returns_a("HGET h f");
    returns_a("HKEYS h");
    returns_a("HSCAN h 0");
    expect("HSTRLEN h f", ":1048577");
    leaves(4, "HINCRBY h A 1");
    leaves(4, "HSETNX h f 1");
    leaves(3, "HSET h B 1");
    leaves(4, "HSET h A A");
    leaves(4, "HSET h A B");
    leaves(4, "HPEXPIRE h 10 FIELDS 2 f A");
    returns_a("HGET h f");
    leaves(4, "HPERSIST h FIELDS 1 f");
    db.leader.now_ms += 20;
    leaves(2, "HLEN h");
    returns_a("HGET h f");
    leaves(1, "HDEL h B");
    leaves(1, "PEXPIRE h 10");
    db.leader.now_ms += 20;
    leaves(0, "DBSIZE");
}

static void sets_and_sorted_sets(void **state)
{
    (void)state;
    leaves(2, "SADD s A B x A");
    leaves(2, "SMOVE s t A");
    leaves(4, "SUNIONSTORE u s t");
    leaves(3, "SREM u B");
    leaves(2, "SET u 1");
    leaves(1, "SPOP s 2");
    returns_a("SMEMBERS t");
    leaves(3, "ZADD z 1 B 1 A 1 c");
    returns_a("ZRANGE z 0 0");
    leaves(3, "ZINCRBY z 5 A");
    returns_a("ZRANGE z -1 -1");
    leaves(4, "ZINTERSTORE t 2 z z");
    leaves(3, "ZPOPMAX z");
    leaves(2, "ZREMRANGEBYRANK z 0 0");
    leaves(1, "ZREM t A");
    leaves(0, "ZREMRANGEBYSCORE t -inf inf");
}

static void streams(void **state)
{
    (void)state;
    leaves(1, "XADD x 1-1 f A");
    leaves(2, "XADD x 2-1 B v");
    leaves(3, "XADD x 3-1 f A");
    returns_a("XRANGE x 3 3");
    leaves(2, "XDEL x 2-1");
    leaves(4, "COPY x y");
    leaves(3, "XTRIM x MAXLEN 1");
    leaves(2, "XADD x MAXLEN 1 4-1 f v");
    returns_a("XRANGE y - +");
    leaves(0, "DEL y");
}

static void a_missing_piece_is_an_error(void **state)
{
    size_t at = 0;

    (void)state;
    leaves(1, "RPUSH l A");
    while (!is_piece(db.leader.rows[at].key))
        at++;
    struct data_row piece = memory_copy(db.leader.rows[at + 1].key, slice_str(""));

    set_row(piece.key, NULL);
    free((void *)piece.key.data);
    assert_int_equal(run_long("LINDEX l 0")[0], '-');
}

static void an_unfinished_upgrade_keeps_the_old_rows_and_limit(void **state)
{
    (void)state;
    db.leader.keyspace.packs = false;
    leaves(0, "RPUSH l A A");
    leaves(0, "XADD x 1-1 f A");
    assert_non_null(strstr(run_long("RPUSH l HUGE"), "8388608"));
    db.leader.keyspace.packs = true;
    returns_a("XRANGE x - +");
    leaves(1, "LSET l 0 B");
    returns_a("LINDEX l 1");
    assert_string_equal(run_long("RPUSH l HUGE"), ":3\r\n");
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up_leader, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(lists),
        TEST(hashes),
        TEST(sets_and_sorted_sets),
        TEST(streams),
        TEST(a_missing_piece_is_an_error),
        TEST(an_unfinished_upgrade_keeps_the_old_rows_and_limit),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
