/* What a comparison with Redis cannot show about streams, HyperLogLogs and geo indexes: rows, the clock,
 * garbage, waits, the size of effects, and damage. */
#include "core/linearizable/data/rdb_string.h"
#include "core/linearizable/hyperloglog/hyperloglog.h"
#include "core/linearizable/stream/rdb_stream.h"
#include "core/linearizable/stream/stream_group.h"
#include "core/linearizable/stream/stream_sweep.h"
#include "tests/unit/kit/data_test_kit.h"

static struct buf changes;

#define BYTES(literal) slice_of(literal, sizeof(literal) - 1)
#define GENERATION_1   "\3\0\0\0\0\0\0\0\0\3\0\0\0\0\0\0\0\1"
#define CORRUPT_HLL    "-INVALIDOBJ Corrupted HLL object detected"

/* Entries 1-0 to count-0 in the stream x. */
static void fill(unsigned count)
{
    char line[64];

    begin();
    for (unsigned i = 1; i <= count; i++) {
        snprintf(line, sizeof line, "XADD x %u f v", i);
        assert_int_equal(execute(line), 0);
    }
    finish();
}

static void assert_row(struct slice key, struct slice value)
{
    bool exists;
    size_t at = memory_find(&db.leader, key, &exists);

    assert_true(exists);
    assert_true(slice_equal(db.leader.rows[at].value, value));
}

static void assert_has(const char *text, const char *part)
{
    if (strstr(text, part) == NULL)
        fail_msg("\"%.300s\" lacks \"%s\"", text, part);
}

static struct slice add_hash(struct data_row_key *key, struct slice prefix, const char *name)
{
    key->len = 0;
    data_row_add_bytes(key, prefix);
    data_row_add_number(key, id_of(name).high, 8);
    return data_row_add_number(key, id_of(name).low, 8);
}

/* The expected bytes follow stream_row.h. A change here is a change of the format on disk. */
static void rows_have_the_documented_bytes(void **state)
{
    struct data_row_key row;
    struct data_key key;

    (void)state;
    run("XADD x 5-6 f vw");
    run("XGROUP CREATE x g 0");
    run("XREADGROUP GROUP g c STREAMS x >");
    assert_true(data_key_lookup(database_begin(&db), slice_str("x"), &key));
    assert_int_equal(database_end(&db), 0);
    assert_true(slice_equal(slice_of(key.inline_value, key.inline_len),
                            BYTES("\1\1\1\1\0\5\6\0\0\1\1\1\0")));
    assert_row(BYTES(GENERATION_1 "\x21\1"), BYTES("\5\6\2\1f\2vw"));
    assert_row(add_hash(&row, BYTES(GENERATION_1 "\x40"), "g"), BYTES("\1\5\6\2\1\1g"));
    assert_row(add_hash(&row, BYTES(GENERATION_1 "\x51\1\1"), "c"), BYTES("\xc0\x84\x3d\1c"));
    add_hash(&row, BYTES(GENERATION_1 "\x51\1\3"), "c");
    data_row_add_number(&row, 5, 8);
    assert_row(data_row_add_number(&row, 6, 8), BYTES(""));
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), 6);
}

static void generated_ids_rise_even_if_the_clock_falls(void **state)
{
    (void)state;
    expect("XADD x * f v", "$9\r\n1000000-0");
    db.leader.now_ms -= 500;
    expect("XADD x * f v", "$9\r\n1000000-1");
    db.leader.now_ms += 501;
    expect("XADD x * f v", "$9\r\n1000001-0");
    run("XADD x 2000000-18446744073709551615 f v");
    assert_has(run("XADD x 2000000-* f v"), "equal or smaller");
    expect("XADD x * f v", "$9\r\n2000001-0");
}

static void an_entry_is_claimed_once_it_has_been_idle_long_enough(void **state)
{
    (void)state;
    fill(1);
    run("XGROUP CREATE x g 0");
    run("XREADGROUP GROUP g a STREAMS x >");
    db.leader.now_ms += 99;
    expect("XPENDING x g - + 1", "*1\r\n*4\r\n$3\r\n1-0\r\n$1\r\na\r\n:99\r\n:1");
    assert_has(run("XINFO CONSUMERS x g"), "idle\r\n:99\r\n");
    expect("XCLAIM x g b 100 1 JUSTID", "*0");
    db.leader.now_ms++;
    expect("XAUTOCLAIM x g b 100 - JUSTID", "*3\r\n$3\r\n0-0\r\n*1\r\n$3\r\n1-0\r\n*0");
    expect("XPENDING x g - + 1", "*1\r\n*4\r\n$3\r\n1-0\r\n$1\r\nb\r\n:0\r\n:1");
}

/* The replies are those of Redis 8.8. */
static void the_lag_omits_entries_that_were_removed_unread(void **state)
{
    static const struct {
        const char *change, *progress;
    } cases[] = {
        {"XTRIM x MAXLEN 0", ":1\r\n$3\r\nlag\r\n:0\r\n"},
        {"XDEL x 1 2 3 4 5", ":1\r\n$3\r\nlag\r\n:0\r\n"},
        {"XTRIM x MAXLEN 2", ":1\r\n$3\r\nlag\r\n:2\r\n"},
        {"XDEL x 1 2", ":1\r\n$3\r\nlag\r\n:3\r\n"},
        {"XDEL x 3", ":1\r\n$3\r\nlag\r\n$-1\r\n"},
        {"XGROUP SETID x g 5 ENTRIESREAD 50", ":5\r\n$3\r\nlag\r\n:0\r\n"},
    };

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        run("DEL x");
        fill(5);
        run("XGROUP CREATE x g 0");
        run("XREADGROUP GROUP g a COUNT 1 STREAMS x >");
        run("%s", cases[i].change);
        assert_has(run("XINFO GROUPS x"), cases[i].progress);
        assert_has(run("XINFO STREAM x FULL"), cases[i].progress);
    }
}

static void a_group_that_has_read_past_removed_entries_has_no_lag(void **state)
{
    static const char *const removals[] = {"XTRIM x MAXLEN 2", "XDEL x 1 2", "XDEL x 2"};

    (void)state;
    for (size_t i = 0; i < sizeof removals / sizeof *removals; i++) {
        run("DEL x");
        fill(5);
        run("XGROUP CREATE x g 0");
        run("XREADGROUP GROUP g a COUNT 1 STREAMS x >");
        run("%s", removals[i]);
        run("XREADGROUP GROUP g a STREAMS x >");
        assert_has(run("XINFO GROUPS x"), "entries-read\r\n:5\r\n$3\r\nlag\r\n:0\r\n");
    }
}

static void a_consumer_is_seen_when_it_tries_and_active_when_it_gets_an_entry(void **state)
{
    static struct data_leader leader = {.changes = &changes};

    (void)state;
    db.leader.keyspace.leader = &leader;
    run("XGROUP CREATE x g $ MKSTREAM");
    size_t rows = rows_in(DATA_TABLE_ELEMENT);

    expect("XREADGROUP GROUP g a STREAMS x >", "*-1");
    db.leader.now_ms += STREAM_SEEN_STEP_MS - 1;
    expect("XREADGROUP GROUP g a STREAMS x >", "*-1");
    assert_int_equal(buf_len(&db.effects), 0);
    assert_has(run("XINFO CONSUMERS x g"), "idle\r\n:99\r\n$8\r\ninactive\r\n:-1\r\n");
    expect("XGROUP DELCONSUMER x g a", ":0");
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), rows);
    run("XADD x 1 f v");
    run("XREADGROUP GROUP g a STREAMS x >");
    db.leader.now_ms += 500;
    assert_has(run("XINFO CONSUMERS x g"), "idle\r\n:500\r\n$8\r\ninactive\r\n:500\r\n");
    expect("XCLAIM x g a 9999 1", "*0");
    db.leader.now_ms += 200;
    run("XREADGROUP GROUP g a STREAMS x 0");
    assert_has(run("XINFO CONSUMERS x g"), "idle\r\n:0\r\n$8\r\ninactive\r\n:700\r\n");
    run("XCLAIM x g a 0 1");
    assert_has(run("XINFO CONSUMERS x g"), "idle\r\n:0\r\n$8\r\ninactive\r\n:0\r\n");
}

static void later_writes_delete_what_a_large_trim_leaves(void **state)
{
    (void)state;
    fill(STREAM_RECLAIM_AT_ONCE + 200);
    expect("XTRIM x MAXLEN 0", ":10200");
    assert_in_range(rows_in(DATA_TABLE_ELEMENT), 100, 200);
    expect("XRANGE x - +", "*0");
    /* The new entry has a lower ID than the garbage before it. */
    expect("XSETID x 1", "+OK");
    run("XADD x 7 f v");
    expect("XRANGE x 7 7", "*1\r\n*2\r\n$3\r\n7-0\r\n*2\r\n$1\r\nf\r\n$1\r\nv");
    expect("XRANGE x 1 6", "*0");
    for (unsigned i = 0; i < 200 / STREAM_RECLAIM_LATER; i++)
        run("XADD x MAXLEN 0 * f v");
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), 0);
}

static void later_writes_delete_what_a_large_group_leaves(void **state)
{
    (void)state;
    fill(STREAM_RECLAIM_AT_ONCE / 2 + 50);
    size_t rows = rows_in(DATA_TABLE_ELEMENT);
    run("XGROUP CREATE x g 0");
    run("XREADGROUP GROUP g a STREAMS x >");
    expect("XGROUP DESTROY x g", ":1");
    assert_in_range(rows_in(DATA_TABLE_ELEMENT), rows + 2, rows + 100);
    run("XGROUP CREATE x g 0");
    expect("XPENDING x g - + 9", "*0");
    for (unsigned i = 0; i < 3; i++)
        expect("XSETID x 999999", "+OK");
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), rows + 1);
}

static struct data_leader leader;

static void sweep_streams(void)
{
    for (bool more = true; more;) {
        more = data_stream_reclaim_step(database_begin(&db), 50) ||
               data_stream_search_step(&db.txn, 50);
        assert_int_equal(database_end(&db), 0);
    }
    assert_int_equal(rows_in(DATA_TABLE_LISTED), 1);
}

/* Leaves 200 trimmed entries and the rows of a destroyed group in the stream x, beside one entry. */
static void make_garbage(void)
{
    fill(STREAM_RECLAIM_AT_ONCE + 300);
    run("XGROUP CREATE x g 0");
    run("XREADGROUP GROUP g a COUNT 5100 STREAMS x >");
    expect("XGROUP DESTROY x g", ":1");
    expect("XTRIM x MAXLEN 1", ":10299");
    assert_true(rows_in(DATA_TABLE_ELEMENT) > 400);
}

static void background_steps_delete_the_garbage_of_a_stream_under_any_name(void **state)
{
    (void)state;
    leader = (struct data_leader){.changes = &changes};
    db.leader.keyspace.leader = &leader;
    run("SET other v");
    sweep_streams();
    make_garbage();
    expect("COPY x y", ":1");
    expect("RENAME x z", "+OK");
    expect("SET x v", "+OK");
    uint64_t revision = db.txn.state.revision;

    sweep_streams();
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), 4);
    assert_int_equal(db.txn.state.revision, revision);
    assert_has(run("XRANGE y - +"), "*1\r\n*2\r\n$7\r\n10300-0");
    assert_has(run("XRANGE z - +"), "*1\r\n*2\r\n$7\r\n10300-0");
}

static void a_search_finds_the_garbage_that_an_earlier_release_has_left(void **state)
{
    (void)state;
    make_garbage(); /* without a leader, it is not listed */
    for (unsigned i = 0; i < 300; i++)
        run("SET key:%u v", i);
    assert_int_equal(rows_in(DATA_TABLE_LISTED), 0);
    leader = (struct data_leader){.changes = &changes};
    db.leader.keyspace.leader = &leader;
    sweep_streams();
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), 2);
    sweep_streams();
    assert_int_equal(buf_len(&db.effects), 0);
}

static void no_row_outlives_its_entry_or_stream(void **state)
{
    static const char value[2000];

    (void)state;
    run_argv(5, (struct slice[]){BYTES("XADD"), BYTES("x"), BYTES("1"), BYTES("f"),
                                 slice_of(value, sizeof value)});
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), 3);
    expect("OBJECT ENCODING x", "$6\r\nstream");
    assert_in_range(strtol(run("MEMORY USAGE x") + 1, NULL, 10), 2000, 2200);
    run("XGROUP CREATE x g 0");
    run("XREADGROUP GROUP g a STREAMS x >");
    expect("COPY x y", ":1");
    expect("RENAME y z", "+OK");
    expect("XDEL x 1", ":1");
    expect("XGROUP DESTROY x g", ":1");
    expect("XACK z g 1", ":1");
    expect("DEL z", ":1");
    while (reclaim_step(100))
        continue;
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), 0);
}

/* Run a command as a host does that can wait. */
static const char *run_waiting(struct data_wait *wait, bool woken, const char *line)
{
    buf_free(&wait->keys);
    buf_free(&wait->request);
    buf_free(&wait->conditions);
    *wait = (struct data_wait){.woken = woken};
    begin();
    db.txn.wait = wait;
    execute(line);
    return finish();
}

static void a_waiting_xread_fixes_the_ids_of_that_moment(void **state)
{
    struct data_wait wait = {0};

    (void)state;
    fill(42);
    assert_string_equal(run_waiting(&wait, false, "XREAD BLOCK 7 STREAMS x y $ $"), "*-1\r\n");
    assert_int_equal(wait.type, DATA_STREAM);
    assert_int_equal(wait.timeout_ms, 7);
    assert_non_null(memmem(buf_head(&wait.request), buf_len(&wait.request), "\00442-0\0030-0", 9));
    run("SET y string");
    assert_string_equal(run_waiting(&wait, true, "XREAD BLOCK 7 STREAMS x y 42 0"), "*-1\r\n");
    assert_int_equal(wait.type, DATA_STREAM);
    run("XADD x 43 f v");
    assert_has(run_waiting(&wait, true, "XREAD BLOCK 7 STREAMS x y 42 0"), "43-0");
    assert_int_equal(wait.type, DATA_NONE);
    run_waiting(&wait, false, "XREAD STREAMS x $");
    assert_int_equal(wait.type, DATA_NONE);
}

static void a_waiting_xreadgroup_ends_with_its_group_or_key(void **state)
{
    const char *line = "XREADGROUP GROUP g a BLOCK 0 STREAMS x >";
    struct data_wait wait = {0};

    (void)state;
    run("XGROUP CREATE x g $ MKSTREAM");
    run_waiting(&wait, false, line);
    assert_true(wait.type == DATA_STREAM && wait.needs_keys);
    run("XGROUP DESTROY x g");
    assert_has(run_waiting(&wait, true, line), "-NOGROUP the consumer group this client was");
    run("SET x string");
    assert_has(run_waiting(&wait, true, line), "-UNBLOCKED the stream key no longer exists");
    assert_int_equal(wait.type, DATA_NONE);
}

static void pfadd_logs_only_the_chunks_that_change(void **state)
{
    (void)state;
    run("PFADD p");
    expect("PFDEBUG TODENSE p", ":1");
    for (unsigned i = 0; i < 20; i++) {
        assert_string_equal(run("PFADD p %u", i), ":1\r\n");
        assert_in_range(buf_len(&db.effects), 1, DATA_CHUNK + 200);
    }
    expect("PFADD p 7", ":0");
    assert_int_equal(buf_len(&db.effects), 0);
}

static void a_malformed_hyperloglog_is_refused(void **state)
{
    (void)state;
    run("PFADD p a b c");
    run("COPY p long");
    run("APPEND long x");
    expect("PFCOUNT long", CORRUPT_HLL);
    run("SETRANGE long %u x", HYPERLOGLOG_MAX);
    expect("PFADD long d", CORRUPT_HLL);
    expect("PFMERGE p long", CORRUPT_HLL);
    run("SETBIT p 39 0");
    assert_has(run("PFCOUNT p"), "-WRONGTYPE Key is not a valid HyperLogLog");
}

static void a_hyperloglog_with_any_bit_flipped_is_used_or_refused(void **state)
{
    unsigned refused = 0;

    (void)state;
    run("PFADD p a b c d e f g h");
    for (long bit = 8 * strtol(run("STRLEN p") + 1, NULL, 10) - 1; bit >= 0; bit--) {
        run("COPY p q REPLACE");
        run("BITFIELD q INCRBY u1 %ld 1", bit);
        refused += run("PFADD q i j k")[0] == '-';
        assert_int_equal(run("PFCOUNT q p")[0] == '-', run("PFMERGE q p")[0] == '-');
    }
    assert_in_range(refused, 100, UINT32_MAX);
}

static void any_score_is_a_position(void **state)
{
    (void)state;
    run("ZADD z -inf a -1 b 1e19 c inf d");
    assert_int_equal(run("GEOHASH z a b c d")[0], '*');
    expect("GEODIST z a b", "$6\r\n0.0000");
    run("GEOADD z 1 2 e");
    expect("GEOSEARCH z FROMMEMBER c BYBOX inf inf km", "*1\r\n$1\r\ne");
}

static const char *const assorted[] = {
    "XADD x MAXLEN 9 * f v", "XTRIM x MINID ~ 30",
    "XDEL x 3 39",           "XREVRANGE x 30 2",
    "XREAD STREAMS x 35",    "XREADGROUP GROUP g b COUNT 3 STREAMS x x > 0",
    "XACK x g 1 5",          "XPENDING x g",
    "XPENDING x g - + 9",    "XCLAIM x g c 0 1 20 FORCE",
    "XAUTOCLAIM x g b 0 -",  "XGROUP DELCONSUMER x g a",
    "XGROUP DESTROY x g",    "XSETID x 50",
    "XINFO STREAM x FULL",   "XINFO STREAM x",
    "MEMORY USAGE x"};

static void fill_with_a_group(void)
{
    fill(40);
    run("XGROUP CREATE x g 0");
    run("XREADGROUP GROUP g a COUNT 3 STREAMS x >");
    run("XREADGROUP GROUP g b COUNT 3 STREAMS x >");
    run("XDEL x 2");
}

/* Run a command and undo it. Returns the failure of its transaction. */
static int try_out(const char *line)
{
    begin();
    execute(line);
    int rc = data_end(&db.txn);
    memory_settle(&db.leader, false);
    return rc;
}

static void fail_each_callback(const char *line)
{
    db.leader.fault = -ERR_IO;
    for (uint64_t nth = 1; db.leader.calls >= db.leader.fail_at; nth++) {
        db.leader.fail_at = db.leader.calls + nth;
        int rc = try_out(line);
        assert_int_equal(rc, db.leader.calls >= db.leader.fail_at ? -ERR_IO : 0);
    }
    db.leader.fail_at = 0;
}

static void an_error_of_any_callback_fails_the_command(void **state)
{
    (void)state;
    fill_with_a_group();
    for (size_t i = 0; i < sizeof assorted / sizeof *assorted; i++)
        fail_each_callback(assorted[i]);
    run("PFADD p a");
    run("PFDEBUG TODENSE p");
    for (unsigned i = 0; i < 70; i++)
        run("GEOADD z %u 1 m%u", i, i);
    fail_each_callback("PFADD p b");
    fail_each_callback("PFCOUNT p");
    fail_each_callback("PFMERGE q p");
    fail_each_callback("GEOSEARCHSTORE d z FROMMEMBER m9 BYRADIUS 300 km");
}

static void rows_with_a_changed_bit_never_crash_a_command(void **state)
{
    unsigned failures = 0;

    (void)state;
    fill_with_a_group();
    for (size_t at = 1; at < db.leader.count; at++) {
        for (size_t bit = 0; bit < 8 * db.leader.rows[at].value.len; bit += 3) {
            /* An undo replaces the row's memory. */
            ((uint8_t *)db.leader.rows[at].value.data)[bit / 8] ^= 1 << bit % 8;
            for (size_t i = 0; i < sizeof assorted / sizeof *assorted; i++)
                failures += try_out(assorted[i]) == -ERR_CORRUPT;
            ((uint8_t *)db.leader.rows[at].value.data)[bit / 8] ^= 1 << bit % 8;
        }
    }
    assert_in_range(failures, 500, UINT32_MAX);
}

static void the_settings_size_blocks_and_sparse_strings(void **state)
{
    struct data_settings settings = {.stream_block_entries = 3, .sparse_bytes = 0};

    (void)state;
    db.leader.keyspace.settings = &settings;
    fill(10);
    settings.stream_block_entries = 0;
    expect("XADD x 11 f v", "$4\r\n11-0");
    expect("XTRIM x MAXLEN ~ 3", ":6");
    expect("XTRIM x MAXLEN ~ 1", ":3");
    expect("DEL x", ":1");
    settings.stream_block_entries = 1;
    fill(103);
    expect("XTRIM x MAXLEN ~ 1", ":100");
    expect("PFADD p a", ":1");
    expect("PFDEBUG ENCODING p", "+dense");
    db.leader.keyspace.settings = NULL;
}

static bool restore(const char *key, const struct buf *payload, size_t len)
{
    struct buf sealed = {0};

    assert_int_equal(buf_append(&sealed, buf_head(payload), len), 0);
    assert_int_equal(rdb_write_footer(NULL, &sealed, RDB_VERSION), 0);
    struct slice argv[] = {slice_str("RESTORE"), slice_str(key), slice_str("0"),
                           slice_of(buf_head(&sealed), buf_len(&sealed))};
    const char *answer = run_argv(4, argv);

    if (answer[0] != '+')
        assert_has(answer, "-ERR Bad data format");
    buf_free(&sealed);
    return answer[0] == '+';
}

/* A stream with the entry 5-1, which is pending for the consumer c of the group g. */
static void write_payload(struct buf *out, enum rdb_stream_type type)
{
#define ADD(literal) assert_int_equal(buf_append(out, literal, sizeof(literal) - 1), 0)
#define RAW_ID       "\0\0\0\0\0\0\0\5\0\0\0\0\0\0\0\1"
#define TIME         "\7\0\0\0\0\0\0\0"
    buf_clear(out);
    assert_int_equal(buf_append(out, &(uint8_t){type}, 1), 0);
    ADD("\1\x10" RAW_ID "\x1d\x1d\0\0\0\x0a\0");
    ADD("\1\1\0\1\1\1\201f\2\0\1");
    ADD("\2\1\0\1\0\1\201v\2\4\1\xff\1\5\1");
    if (type != RDB_STREAM_5_0)
        ADD("\5\1\0\0\1");
    ADD("\1\1g\5\1");
    if (type != RDB_STREAM_5_0)
        ADD("\1");
    ADD("\1" RAW_ID TIME "\2\1\1c" TIME);
    if (type >= RDB_STREAM_7_2)
        ADD(TIME);
    ADD("\1" RAW_ID);
    if (type >= RDB_STREAM_8_8)
        ADD("\0");
    if (type >= RDB_STREAM_8_6)
        ADD("\x40\x64\x40\x64\1\1p\1\1i\5\1\1\0");
}

static void payloads_of_each_redis_version_are_restored(void **state)
{
    static const enum rdb_stream_type types[] = {RDB_STREAM_5_0, RDB_STREAM_7_0, RDB_STREAM_7_2,
                                                 RDB_STREAM_8_6, RDB_STREAM_8_8};
    struct buf payload = {0};

    (void)state;
    for (size_t i = 0; i < sizeof types / sizeof *types; i++) {
        write_payload(&payload, types[i]);
        for (size_t len = 0; len < buf_len(&payload); len++)
            assert_false(restore("x", &payload, len));
        assert_true(restore("x", &payload, buf_len(&payload)));
        expect("XRANGE x - +", "*1\r\n*2\r\n$3\r\n5-1\r\n*2\r\n$1\r\nf\r\n$1\r\nv");
        expect("XPENDING x g - + 1", "*1\r\n*4\r\n$3\r\n5-1\r\n$1\r\nc\r\n:999993\r\n:2");
        assert_has(run("XINFO GROUPS x"), "entries-read\r\n:1\r\n");
        expect("DEL x", ":1");
    }
    buf_free(&payload);
}

static void an_entry_that_xnack_has_released_stays_pending(void **state)
{
    struct buf payload = {0}, *out = &payload;

    (void)state;
    write_payload(out, RDB_STREAM_8_8);
    buf_truncate(
        out, (size_t)((uint8_t *)memmem(buf_head(out), buf_len(out), "\1c", 2) - buf_head(out)));
    ADD("\1c" TIME TIME "\0\1" RAW_ID "\1\1\0\0\0");
    assert_true(restore("x", out, buf_len(out)));
    expect("XPENDING x g - + 1", "*1\r\n*4\r\n$3\r\n5-1\r\n$0\r\n\r\n:999993\r\n:2");
    expect("XACK x g 5-1", ":1");
    buf_free(out);
}

static void a_payload_with_any_bit_flipped_is_restored_or_refused(void **state)
{
    struct buf payload = {0};

    (void)state;
    write_payload(&payload, RDB_STREAM_7_0);
    for (size_t bit = 8; bit < 8 * buf_len(&payload); bit++) {
        payload.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
        bool restored = restore("x", &payload, buf_len(&payload));

        payload.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
        if (restored)
            assert_has(run("XINFO STREAM x FULL"), "consumers");
        assert_string_equal(run("DEL x"), restored ? ":1\r\n" : ":0\r\n");
    }
    buf_free(&payload);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        DATA_TEST(rows_have_the_documented_bytes),
        DATA_TEST(generated_ids_rise_even_if_the_clock_falls),
        DATA_TEST(an_entry_is_claimed_once_it_has_been_idle_long_enough),
        DATA_TEST(the_lag_omits_entries_that_were_removed_unread),
        DATA_TEST(a_group_that_has_read_past_removed_entries_has_no_lag),
        DATA_TEST(a_consumer_is_seen_when_it_tries_and_active_when_it_gets_an_entry),
        DATA_TEST(later_writes_delete_what_a_large_trim_leaves),
        DATA_TEST(later_writes_delete_what_a_large_group_leaves),
        DATA_TEST(background_steps_delete_the_garbage_of_a_stream_under_any_name),
        DATA_TEST(a_search_finds_the_garbage_that_an_earlier_release_has_left),
        DATA_TEST(no_row_outlives_its_entry_or_stream),
        DATA_TEST(a_waiting_xread_fixes_the_ids_of_that_moment),
        DATA_TEST(a_waiting_xreadgroup_ends_with_its_group_or_key),
        DATA_TEST(the_settings_size_blocks_and_sparse_strings),
        DATA_TEST(payloads_of_each_redis_version_are_restored),
        DATA_TEST(an_entry_that_xnack_has_released_stays_pending),
        DATA_TEST(a_payload_with_any_bit_flipped_is_restored_or_refused),
        DATA_TEST(pfadd_logs_only_the_chunks_that_change),
        DATA_TEST(a_malformed_hyperloglog_is_refused),
        DATA_TEST(a_hyperloglog_with_any_bit_flipped_is_used_or_refused),
        DATA_TEST(any_score_is_a_position),
        DATA_TEST(an_error_of_any_callback_fails_the_command),
        DATA_TEST(rows_with_a_changed_bit_never_crash_a_command),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
