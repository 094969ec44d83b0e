/* What a comparison with Redis cannot show: the rows of collections, fair choice, scans in pages, limits,
 * damaged rows and malformed payloads. */
#include "core/linearizable/collection/collection.h"
#include "core/linearizable/data/rdb_string.h"
#include "tests/unit/kit/data_test_kit.h"

#define BYTES(literal) slice_of(literal, sizeof(literal) - 1)
#define GENERATION_1   "\3\0\0\0\0\0\0\0\0\3\0\0\0\0\0\0\0\1"
#define TOO_MUCH       "-ERR the command or transaction needs more memory than limits.request_memory"

/* Keys l, s, z and h with the members m0, m1 and so on. */
static void fill(unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        run("RPUSH l m%u", i);
        run("SADD s m%u", i);
        run("ZADD z %u m%u", i, i);
        run("HSET h m%u v", i);
    }
}

static void assert_starts(const char *text, const char *start)
{
    if (strncmp(text, start, strlen(start)) != 0)
        fail_msg("\"%.200s\" does not start with \"%s\"", text, start);
}

static void assert_inline(const char *name, struct slice expected)
{
    struct data_key key;

    assert_true(data_key_lookup(database_begin(&db), slice_str(name), &key));
    assert_int_equal(database_end(&db), 0);
    assert_true(slice_equal(slice_of(key.inline_value, key.inline_len), expected));
}

static void assert_row(struct slice key, struct slice value)
{
    bool exists;
    size_t at = memory_find(&db.leader, key, &exists);

    assert_true(exists);
    assert_true(slice_equal(db.leader.rows[at].value, value));
}

/* The expected bytes follow collection_row.h. A change here is a change of the format on disk. */
static void rows_have_the_documented_bytes(void **state)
{
    struct data_row_key index = {0};

    (void)state;
    expect("RPUSH l ab c", ":2");
    expect("HSET h f vw", ":1");
    expect("ZADD z 2 a 1 b", ":2");
    assert_inline("l", BYTES("\2ab\1c"));
    assert_inline("h", BYTES("\1f\2vw"));
    assert_inline("z", BYTES("\1b\0\0\0\0\0\0\xf0\x3f\1a\0\0\0\0\0\0\0\x40"));
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), 0);

    for (unsigned i = 0; i <= COLLECTION_TINY_ITEMS; i++)
        run("SADD s %u", i);
    assert_inline("s", BYTES("\x41\4\3\2"));
    assert_row(BYTES(GENERATION_1 "\x11\3"), BYTES("\3\2\2\x18\2\x30\x18\4\x30"));
    assert_row(BYTES(GENERATION_1 "\x21\x41"), BYTES("\00264"));
    data_row_add_bytes(&index, BYTES(GENERATION_1 "\x30"));
    data_row_add_number(&index, id_of("64").high, 8);
    assert_row(data_row_add_number(&index, id_of("64").low, 8), BYTES("\x41"));
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), 4 + 2 * 65);
}

static void no_row_outlives_its_collection(void **state)
{
    static const char *const lines[] = {"COPY z z2",
                                        "ZUNIONSTORE z2 2 z s",
                                        "LTRIM l 10 109",
                                        "ZREMRANGEBYRANK z 5 -5",
                                        "SORT s ALPHA STORE l",
                                        "SPOP s 299",
                                        "SMOVE s s2 none",
                                        "SET h x",
                                        "LPOP l 300",
                                        "DEL s z z2 h"};

    (void)state;
    fill(300);
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++)
        assert_int_not_equal(run("%s", lines[i])[0], '-');
    expect("DBSIZE", ":0");
    while (reclaim_step(100))
        continue;
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), 0);
}

static void removing_most_items_costs_only_the_rest(void **state)
{
    (void)state;
    fill(1000);
    run("PEXPIRE l 500");
    db.leader.calls = 0;
    expect("LTRIM l 500 501", "+OK");
    expect("ZREMRANGEBYSCORE z 1 998", ":998");
    assert_in_range(db.leader.calls, 1, 70);
    expect("LRANGE l 0 -1", "*2\r\n$4\r\nm500\r\n$4\r\nm501");
    expect("ZRANGE z 0 -1", "*2\r\n$2\r\nm0\r\n$4\r\nm999");
    expect("PTTL l", ":500");
}

/* Count each member m<i> of a reply, and return how many there were. */
static unsigned count_members(const char *text, unsigned *seen)
{
    unsigned count = 0;

    for (; (text = strstr(text, "\nm")) != NULL; text++, count++)
        seen[strtoul(text + 2, NULL, 10)]++;
    return count;
}

static void every_member_is_chosen_equally_often(void **state)
{
    static const char *const lines[] = {"SRANDMEMBER s", "SRANDMEMBER s -50", "SRANDMEMBER s 3",
                                        "SRANDMEMBER s 90", "SPOP s 2"};

    (void)state;
    /* The deletions leave leaves of different sizes. */
    fill(260);
    for (unsigned i = 0; i < 260; i++) {
        if (i < 200 && i % 5 < 3)
            run("SREM s m%u", i);
    }
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        unsigned seen[260] = {0};

        for (unsigned total = 0; total < 140 * 200;) {
            begin();
            execute(lines[i]);
            resp_raw(&reply, "", 1);
            total += count_members((const char *)buf_head(&reply.buf), seen);
            data_abort(&db.txn);
            memory_settle(&db.leader, false);
        }
        /* Five standard deviations around 200. */
        for (unsigned m = 0; m < 260; m++) {
            if (m >= 200 || m % 5 >= 3)
                assert_in_range(seen[m], 130, 270);
        }
    }
}

static void a_scan_returns_each_lasting_member_once_while_others_change(void **state)
{
    static const char *const scans[] = {"SSCAN s", "ZSCAN z", "HSCAN h"};

    (void)state;
    fill(600);
    for (size_t i = 0; i < sizeof scans / sizeof *scans; i++) {
        unsigned seen[600] = {0}, pages = 0;
        unsigned long long cursor = 0;

        do {
            const char *page = run("%s %llu COUNT 7", scans[i], cursor);

            cursor = strtoull(strchr(page + 4, '\n') + 1, NULL, 10);
            assert_in_range(count_members(page, seen), 0, 7);
            run("SADD s x%u", ++pages);
            run("ZADD z -%u m%u", pages, 599 - pages);
            run("HSET h x%u v", pages);
            run("HDEL h x%u", pages / 2);
        } while (cursor != 0);
        for (unsigned m = 0; m < 600; m++)
            assert_int_equal(seen[m], 1);
    }
}

static void a_small_hash_with_large_values_is_scanned_in_pages(void **state)
{
    static uint8_t value[3u << 20];

    (void)state;
    for (unsigned field = 0; field < LIMIT_DATA_SCAN_PAGE / sizeof value + 3; field++)
        run_argv(4, (struct slice[]){BYTES("HSET"), BYTES("h"), slice_of(&field, sizeof field),
                                     slice_of(value, sizeof value)});
    const char *page = run("HSCAN h 0 COUNT 100");
    assert_int_not_equal(strtoull(strchr(page + 4, '\n') + 1, NULL, 10), 0);
    assert_in_range(resp_len(&reply), sizeof value, LIMIT_DATA_SCAN_PAGE + sizeof value);
}

static void a_huge_random_count_fails_before_it_does_any_work(void **state)
{
    static const char *const lines[] = {
        "SRANDMEMBER s -9999999999", "SRANDMEMBER s -9223372036854775807",
        "HRANDFIELD h -99999999 WITHVALUES", "ZRANDMEMBER z -9999999999"};

    (void)state;
    fill(100);
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        db.leader.calls = 0;
        assert_starts(run("%s", lines[i]), TOO_MUCH);
        assert_int_equal(db.leader.calls, 2);
        assert_in_range(reply.buf.capacity, 1, 1 << 16);
    }
}

static void repeating_a_long_member_stops_at_request_memory(void **state)
{
    static const struct data_settings settings = {.request_memory = 16u << 20};
    static uint8_t member[1u << 20];

    (void)state;
    run_argv(3, (struct slice[]){BYTES("SADD"), BYTES("s"), slice_of(member, sizeof member)});
    db.leader.keyspace.settings = &settings;
    assert_starts(run("SRANDMEMBER s -100000"), TOO_MUCH);
    assert_in_range(reply.buf.capacity, 1, 2 * settings.request_memory);
}

static void sort_refuses_a_destination_that_is_too_long(void **state)
{
    static uint8_t name[LIMIT_KEY + 1];

    (void)state;
    expect("RPUSH l 1", ":1");
    assert_starts(run_argv(4, (struct slice[]){BYTES("SORT"), BYTES("l"), BYTES("STORE"),
                                               slice_of(name, sizeof name)}),
                  "-ERR key exceeds");
}

static void a_timeout_beyond_the_clock_is_refused(void **state)
{
    (void)state;
    expect("BLPOP l 1e100", "-ERR timeout is out of range");
    expect("BLPOP l 9223372036854775", "-ERR timeout is out of range");
}

static const char *const assorted[] = {"LRANGE l 0 -1",    "LPUSH l a b c d e f g h i",
                                       "LPOP l 20",        "LREM l 0 m30",
                                       "LTRIM l 3 9",      "LMOVE l l2 LEFT LEFT",
                                       "SMEMBERS s",       "SPOP s 25",
                                       "SSCAN s 1",        "SINTERSTORE d s s",
                                       "SMOVE s s2 m9",    "ZADD z 50 m1 7 new",
                                       "ZRANK z m40",      "ZREMRANGEBYSCORE z 2 30",
                                       "ZUNION 2 z s",     "ZRANGESTORE d z 0 -1",
                                       "HSET h m3 x n y",  "HDEL h m1 m2",
                                       "HRANDFIELD h -9",  "SORT l BY h*->f GET # ALPHA",
                                       "DUMP z",           "MEMORY USAGE h",
                                       "OBJECT ENCODING h"};

/* Run a command and undo it. Returns the failure of its transaction. */
static int try_out(const char *line)
{
    begin();
    execute(line);
    int rc = data_end(&db.txn);
    memory_settle(&db.leader, false);
    return rc;
}

static void an_error_of_any_callback_fails_the_command(void **state)
{
    (void)state;
    fill(70);
    db.leader.fault = -ERR_IO;
    for (size_t i = 0; i < sizeof assorted / sizeof *assorted; i++) {
        for (uint64_t nth = 1; db.leader.calls >= db.leader.fail_at; nth++) {
            db.leader.fail_at = db.leader.calls + nth;
            int rc = try_out(assorted[i]);
            assert_int_equal(rc, db.leader.calls >= db.leader.fail_at ? -ERR_IO : 0);
        }
        db.leader.fail_at = 0;
    }
}

static void a_missing_node_or_item_is_damage(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 70; i++)
        run("RPUSH l %u", i);
    for (size_t i = db.leader.count - rows_in(DATA_TABLE_ELEMENT); i < db.leader.count; i++) {
        struct data_row row = db.follower.rows[i];

        memory_set(&db.leader, row.key, NULL);
        assert_int_equal(try_out("LRANGE l 0 -1"), -ERR_CORRUPT);
        memory_set(&db.leader, row.key, &row.value);
    }
}

static void rows_with_a_changed_byte_never_crash_a_command(void **state)
{
    unsigned failures = 0;
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    for (unsigned round = 0; round < 1500; round++) {
        if (round == 0 || round == 500)
            fill(round == 0 ? 5 : 70);
        struct data_row row = db.leader.rows[1 + rand_below(&rand, db.leader.count - 1)];
        /* Prefer heads and nodes, which are the longest rows. */
        while (row.value.len < (round % 4 == 0 ? 1 : 12))
            row = db.leader.rows[1 + rand_below(&rand, db.leader.count - 1)];
        struct data_row saved = memory_copy(row.key, row.value);

        ((uint8_t *)row.value.data)[rand_below(&rand, row.value.len)] ^= 1 << rand_below(&rand, 8);
        for (size_t i = 0; i < sizeof assorted / sizeof *assorted; i++)
            failures += try_out(assorted[i]) == -ERR_CORRUPT;
        memory_set(&db.leader, saved.key, &saved.value);
        free((void *)saved.key.data);
    }
    assert_in_range(failures, 500, UINT32_MAX);
}

/* RESTORE a payload without a checksum into the key r. */
static const char *restore(struct slice body)
{
    uint8_t payload[128] = {0};

    memcpy(payload, body.data, body.len);
    payload[body.len] = RDB_VERSION;
    return run_argv(5,
                    (struct slice[]){BYTES("RESTORE"), BYTES("r"), BYTES("0"),
                                     slice_of(payload, body.len + RDB_FOOTER), BYTES("REPLACE")});
}

static void a_malformed_payload_changes_nothing(void **state)
{
    const struct slice bodies[] = {
        BYTES("\1\0"),                                      /* an empty list */
        BYTES("\1\x81\x7f\xff\xff\xff\xff\xff\xff\xff\1a"), /* a huge count */
        BYTES("\2\2\1a\1a"),                                /* a repeated member */
        BYTES("\4\2\1a\1b\1a\1c"),                          /* a repeated field */
        BYTES("\5\1\1a\0\0\0\0\0\0\xf8\x7f"),               /* NaN */
        BYTES("\x10\x09\x09\0\0\0\1\0\5\1\xff"),            /* a field without a value */
        BYTES("\1\1\1ab"),                                  /* a byte too many */
        BYTES("\x0f\0")};                                   /* a stream */

    (void)state;
    expect("SET r old", "+OK");
    for (size_t i = 0; i < sizeof bodies / sizeof *bodies; i++)
        assert_starts(restore(bodies[i]), "-ERR Bad data format");
    expect("GET r", "$3\r\nold");
}

static void every_change_of_one_byte_in_a_payload_is_restored_or_refused(void **state)
{
    const struct slice bodies[] = {BYTES("\3\2\1a\xfe\1b\0011"),
                                   BYTES("\5\1\xc0\7\0\0\0\0\0\0\xf0\x3f"),
                                   BYTES("\x0b\x0c\2\0\0\0\2\0\0\0\1\0\2\0"),
                                   BYTES("\x0d\x11\x11\0\0\0\x0d\0\0\0\2\0\0\1a\3\xfe\7\xff"),
                                   BYTES("\x11\x0d\x0d\0\0\0\2\0\x81z\2\xc1\0\2\xff"),
                                   BYTES("\x12\2\1\1a\2\x09\x09\0\0\0\1\0\5\1\xff"),
                                   BYTES("\x14\x0a\x0a\0\0\0\1\0\x81z\2\xff")};
    uint8_t body[32];

    (void)state;
    for (size_t i = 0; i < sizeof bodies / sizeof *bodies; i++) {
        assert_string_equal(restore(bodies[i]), "+OK\r\n");
        for (size_t change = 0; change < bodies[i].len * 256; change++) {
            memcpy(body, bodies[i].data, bodies[i].len);
            body[change / 256] = (uint8_t)change;
            const char *text = restore(slice_of(body, bodies[i].len));
            assert_starts(text, text[0] == '+' ? "+OK" : "-ERR Bad data format");
            assert_int_equal(run("DUMP r")[0], '$');
        }
    }
}

/* RESTORE the hash {a: a value whose listpack element has `size` bytes, b: c}. */
static const char *restore_with_trailer(size_t size, struct slice trailer)
{
    struct slice rest = BYTES("\201b\2\201c\2\xff");
    size_t total = 9 + size + trailer.len + rest.len;
    struct buf payload = {0};

    assert_int_equal(buf_append(&payload, "\x10", 1), 0);
    assert_int_equal(rdb_write_length(&payload, total), 0);
    uint8_t *pack = buf_reserve(&payload, total);
    memset(pack, 'x', total);
    store_le64(pack, total | (uint64_t)4 << 32);
    memcpy(pack + 6, (const uint8_t[]){0x81, 'a', 2, 0xf0}, 4);
    store_le64(pack + 10, size - 5);
    memcpy(pack + 9 + size, trailer.data, trailer.len);
    memcpy(pack + total - rest.len, rest.data, rest.len);
    buf_filled(&payload, total);
    assert_int_equal(rdb_write_footer(NULL, &payload, RDB_VERSION), 0);
    const char *text = run_argv(5, (struct slice[]){BYTES("RESTORE"), BYTES("r"), BYTES("0"),
                                                    slice_of(buf_head(&payload), buf_len(&payload)),
                                                    BYTES("REPLACE")});
    buf_free(&payload);
    return text;
}

static void both_trailers_of_a_listpack_element_are_read_and_no_other(void **state)
{
    const struct {
        size_t size;
        struct slice trailer;
        bool valid;
    } cases[] = {{16382, BYTES("\x7f\xfe"), true},         {16383, BYTES("\x7f\xff"), true},
                 {16383, BYTES("\0\xff\xff"), true},       {16384, BYTES("\1\x80\x80"), true},
                 {2097151, BYTES("\x7f\xff\xff"), true},   {2097151, BYTES("\0\xff\xff\xff"), true},
                 {2097152, BYTES("\1\x80\x80\x80"), true}, {16382, BYTES("\0\xff\xfe"), false},
                 {16383, BYTES("\x7f\xfe"), false},        {16383, BYTES("\x7f\xff\xff"), false}};

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        assert_starts(restore_with_trailer(cases[i].size, cases[i].trailer),
                      cases[i].valid ? "+OK" : "-ERR Bad data format");
        expect("HGET r b", "$1\r\nc");
        if (cases[i].valid)
            assert_int_equal(strtoul(run("HSTRLEN r a") + 1, NULL, 10), cases[i].size - 5);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        DATA_TEST(rows_have_the_documented_bytes),
        DATA_TEST(no_row_outlives_its_collection),
        DATA_TEST(removing_most_items_costs_only_the_rest),
        DATA_TEST(every_member_is_chosen_equally_often),
        DATA_TEST(a_scan_returns_each_lasting_member_once_while_others_change),
        DATA_TEST(a_small_hash_with_large_values_is_scanned_in_pages),
        DATA_TEST(a_huge_random_count_fails_before_it_does_any_work),
        DATA_TEST(repeating_a_long_member_stops_at_request_memory),
        DATA_TEST(sort_refuses_a_destination_that_is_too_long),
        DATA_TEST(a_timeout_beyond_the_clock_is_refused),
        DATA_TEST(an_error_of_any_callback_fails_the_command),
        DATA_TEST(a_missing_node_or_item_is_damage),
        DATA_TEST(rows_with_a_changed_byte_never_crash_a_command),
        DATA_TEST(a_malformed_payload_changes_nothing),
        DATA_TEST(both_trailers_of_a_listpack_element_are_read_and_no_other),
        DATA_TEST(every_change_of_one_byte_in_a_payload_is_restored_or_refused),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
