/* The rows and effects of the data commands: their bytes, replay, and what damage does. */
#include "tests/unit/kit/data_test_kit.h"

#define BYTES(literal) slice_of(literal, sizeof(literal) - 1)
#define EPOCH_0        "\3\0\0\0\0\0\0\0\0"

/* XXH3-128 of "key" with seed 7. */
#define KEY_ID "\xb1\xe6\xff\x1e\x1f\x4d\x5f\x75\x25\xb3\xd8\xc4\x39\xc5\x81\xcc"

static void assert_row(size_t index, struct slice key, struct slice value)
{
    assert_true(slice_equal(db.leader.rows[index].key, key));
    assert_true(slice_equal(db.leader.rows[index].value, value));
}

/* The expected bytes follow data_row.h. A change here is a change of the format on disk. */
static void rows_have_the_documented_bytes(void **state)
{
    struct slice empty_state = BYTES("\1\7\0\0\0\0\0\0\0\0\0\0\0\0\0\0");

    (void)state;
    set_row(BYTES("\1"), &empty_state);
    db.leader.now_ms = 100;
    expect("SETRANGE gone 4032 x", ":4033");
    expect("DEL gone", ":1");
    expect("SET key value PX 200", "+OK");
    assert_int_equal(db.leader.count, 7);
    assert_row(0, BYTES("\1"), BYTES("\1\7\0\0\0\0\0\0\0\x64\3\0\0\1\1\1"));
    assert_row(1, BYTES("\2\x12\xdd"), BYTES("\2"));
    assert_row(2, BYTES(EPOCH_0 "\1" KEY_ID), BYTES("\1\3\xac\2\0\5\3keyvalue"));
    assert_row(3, BYTES(EPOCH_0 "\2\0\0\0\0\0\0\1\x2c" KEY_ID), BYTES(""));
    assert_row(4, BYTES(EPOCH_0 "\3\0\0\0\0\0\0\0\1\0\0\0\0"), BYTES(""));
    assert_row(5, BYTES(EPOCH_0 "\3\0\0\0\0\0\0\0\1\0\0\0\1"), BYTES("x"));
    assert_row(6, BYTES(EPOCH_0 "\4\0\0\0\0\0\0\0\1"), BYTES(""));
}

static void random_command(struct rand *rand, char *line, size_t size)
{
    unsigned a = (unsigned)rand_below(rand, 12), b = (unsigned)rand_below(rand, 12);
    unsigned n = (unsigned)rand_below(rand, 10000);

    switch (rand_below(rand, 12)) {
    case 0:
        snprintf(line, size, "SET k%u %u PX %u", a, n, n % 30 + 1);
        break;
    case 1:
        snprintf(line, size, "MSET k%u 1 k%u 2", a, b);
        break;
    case 2:
    case 3:
        snprintf(line, size, "SETRANGE k%u %u text", a, n);
        break;
    case 4:
        snprintf(line, size, "BITFIELD k%u INCRBY i13 %u 77 GET u3 5", a, n * 8);
        break;
    case 5:
        snprintf(line, size, "BITOP XOR k%u k%u k%u", a, b, n % 12);
        break;
    case 6:
        snprintf(line, size, "%s k%u k%u", n % 2 ? "RENAME" : "DEL", a, b);
        break;
    case 7:
        snprintf(line, size, "COPY k%u k%u REPLACE", a, b);
        break;
    case 8:
        snprintf(line, size, "PEXPIRE k%u %u", a, n % 30);
        break;
    case 9:
        snprintf(line, size, "%s k%u", n % 2 ? "INCR" : "BITCOUNT", a);
        break;
    case 10:
        snprintf(line, size, "%s k%u", n % 2 ? "GETDEL" : "GET", a);
        break;
    default:
        snprintf(line, size, "%s", n % 16 == 0 ? "FLUSHDB" : n % 2 ? "KEYS *" : "SCAN 0");
    }
}

/* One random transaction: a command, a background step, or both. Returns the result of data_end(). */
static int random_transaction(struct rand *rand)
{
    char line[64];

    begin();
    if (rand_below(rand, 8) == 0)
        data_expire_step(&db.txn, 2);
    if (rand_below(rand, 8) == 0)
        data_reclaim_step(&db.txn, 5);
    for (uint64_t i = rand_below(rand, 3); i > 0; i--) {
        random_command(rand, line, sizeof line);
        size_t before = resp_len(&reply);
        bool failed = execute(line) != 0;
        assert_int_equal(resp_len(&reply) == before, failed);
    }
    return database_end(&db);
}

/* After reclaiming, the counts are exact and every row belongs to a key. */
static void assert_nothing_leaks(void)
{
    size_t chunks = 0, expiring = 0;

    while (reclaim_step(100))
        continue;
    for (size_t i = 0; i < db.leader.count; i++) {
        struct data_row row = db.leader.rows[i];
        struct slice name, value;
        struct data_head head;

        if (row.key.data[0] != DATA_SPACE_EPOCH ||
            row.key.data[DATA_TABLE_PREFIX - 1] != DATA_TABLE_HEAD)
            continue;
        assert_int_equal(data_row_decode_head(row.value, &head, &name, &value), 0);
        chunks += head.generation != 0 ? (head.size + DATA_CHUNK - 1) / DATA_CHUNK : 0;
        expiring += head.expiry_ms != 0;
    }
    assert_int_equal(rows_in(DATA_TABLE_HEAD), db.txn.state.keys);
    assert_int_equal(rows_in(DATA_TABLE_EXPIRY), expiring);
    assert_int_equal(db.txn.state.expiring, expiring);
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), chunks);
    assert_int_equal(rows_in(DATA_TABLE_GARBAGE), 0);
}

static void replaying_the_effects_gives_identical_rows(void **state)
{
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    for (unsigned i = 1; i <= 5000; i++) {
        db.leader.now_ms++;
        assert_int_equal(random_transaction(&rand), 0);
        assert_true(memory_equal(&db.leader, &db.follower));
        if (i % 250 == 0)
            assert_nothing_leaks();
    }
}

static void replay_repairs_a_half_written_state(void **state)
{
    struct buf log = {0};
    struct memory torn;
    struct rand rand;

    (void)state;
    rand_seed(&rand, 2);
    memory_init(&torn, 0);
    for (unsigned i = 0; i < 500; i++) {
        struct data_effect effect;

        db.leader.now_ms++;
        assert_int_equal(random_transaction(&rand), 0);
        struct slice rest = database_effects(&db);
        assert_int_equal(buf_append(&log, rest.data, rest.len), 0);
        /* A crashed flush has stored an arbitrary subset of the changes. */
        while (data_effects_next(&rest, &effect) == 0) {
            if (rand_below(&rand, 2) == 0)
                memory_set(&torn, effect.row.key,
                           effect.kind == DATA_EFFECT_PUT ? &effect.row.value : NULL);
        }
    }
    assert_false(memory_equal(&torn, &db.leader));
    assert_int_equal(data_effects_apply(&torn.keyspace, slice_of(log.data, buf_len(&log))), 0);
    assert_true(memory_equal(&torn, &db.leader));
    memory_free(&torn);
    buf_free(&log);
}

static void malformed_effects_apply_nothing(void **state)
{
    const struct slice good = BYTES("\1\1a\2xy\2\1b");
    const struct slice bad[] = {BYTES("\1\1a\0\3\1b"), BYTES("\1\1a\0\2\0"),
                                BYTES("\1\1a\0\1\1b\xff\xff\xff\xff\xff\xff\xff\xff\xff\1")};
    uint8_t long_key[3 + DATA_ROW_KEY_MAX + 1] = {DATA_EFFECT_DELETE, 0x80, 4};
    const struct data_keyspace *keyspace = &db.follower.keyspace;

    (void)state;
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++)
        assert_int_equal(data_effects_apply(keyspace, bad[i]), -ERR_FORMAT);
    assert_int_equal(data_effects_apply(keyspace, slice_of(long_key, sizeof long_key)),
                     -ERR_FORMAT);
    for (size_t len = 1; len < good.len; len++) {
        if (len != 6)
            assert_int_equal(data_effects_apply(keyspace, slice_of(good.data, len)), -ERR_FORMAT);
    }
    assert_int_equal(db.follower.calls, 0);
    assert_int_equal(data_effects_apply(keyspace, good), 0);
    memory_set(&db.leader, BYTES("a"), &(struct slice){(const uint8_t *)"xy", 2});
    assert_true(memory_equal(&db.leader, &db.follower));
}

static void an_error_of_any_callback_fails_the_transaction_without_effect(void **state)
{
    static const int faults[] = {-ERR_CORRUPT, -ERR_IO, -ERR_NOMEM};
    struct rand rand;
    unsigned failures = 0;

    (void)state;
    rand_seed(&rand, 3);
    for (unsigned i = 0; i < 1000; i++) {
        struct rand start = rand;

        db.leader.now_ms++;
        db.leader.fault = faults[i % 3];
        for (uint64_t call = 1;; call++, failures++) {
            rand = start;
            db.leader.fail_at = db.leader.calls + call;
            int rc = random_transaction(&rand);
            if (db.leader.calls < db.leader.fail_at) {
                assert_int_equal(rc, 0);
                break;
            }
            assert_int_equal(rc, db.leader.fault);
            assert_int_equal(db.leader.calls, db.leader.fail_at);
            assert_int_equal(buf_len(&db.effects), 0);
        }
    }
    db.leader.fail_at = 0;
    assert_true(failures > 5000);
    assert_nothing_leaks();
}

static void an_aborted_transaction_leaves_earlier_effects_in_the_buffer(void **state)
{
    (void)state;
    expect("SET a 1", "+OK");
    size_t len = buf_len(&db.effects);
    db.leader.undoable = true;
    data_begin(&db.txn, &db.leader.keyspace, &db.effects);
    assert_int_equal(execute("INCR a"), 0);
    assert_true(buf_len(&db.effects) > len);
    data_abort(&db.txn);
    memory_settle(&db.leader, false);
    assert_int_equal(buf_len(&db.effects), len);
    expect("GET a", "$1\r\n1");
}

static void assert_damaged(const char *line)
{
    expect(line, "-ERR this replica's data is damaged; nothing was changed");
    assert_int_equal(db.txn.error, -ERR_CORRUPT);
}

static void a_damaged_head_is_never_an_absent_key(void **state)
{
    static const char *const lines[] = {"GET lock", "SET lock me NX", "EXISTS lock", "TTL lock",
                                        "DEL lock", "KEYS *",         "SCAN 0",      "RANDOMKEY"};
    const struct slice good = BYTES("\1\1\0\0\2\4lockyo");
    const struct slice bad[] = {
        BYTES("\0\1\0\0\2\4lockyo"),  /* no type */
        BYTES("\7\1\0\0\2\4lockyo"),  /* unknown type */
        BYTES("\1\2\0\0\2\4lockyo"),  /* a future revision */
        BYTES("\1\1\5\0\2\4lockyo"),  /* an expiry that the state does not count */
        BYTES("\1\1\0\1\2\4lock"),    /* a short string with a generation */
        BYTES("\1\1\0\0\2\4lookyo"),  /* another key's name */
        BYTES("\1\1\0\0\2\4lockyou"), /* a trailing byte */
    };
    struct data_row_key key;

    (void)state;
    expect("SET lock yo", "+OK");
    data_row_head(&key, 0, id_of("lock"));
    for (size_t i = 0; i < good.len + sizeof bad / sizeof *bad; i++) {
        struct slice value = i < good.len ? slice_of(good.data, i) : bad[i - good.len];

        set_row(data_row_slice(&key), &value);
        for (size_t j = 0; j < sizeof lines / sizeof *lines; j++)
            assert_damaged(lines[j]);
        assert_false(data_watch_holds(database_begin(&db), slice_str("lock"),
                                      (struct data_watch){.revision = 1}));
        assert_int_equal(database_end(&db), -ERR_CORRUPT);
    }
    set_row(data_row_slice(&key), &good);
    expect("GET lock", "$2\r\nyo");
}

static void a_missing_chunk_is_damage_and_not_zeros(void **state)
{
    struct data_row_key key;

    (void)state;
    expect("SETRANGE a 9000 x", ":9001");
    data_row_elements(&key, 0, 1);
    set_row(data_row_add_number(&key, 1, 4), NULL);
    assert_damaged("GET a");
    assert_damaged("BITCOUNT a");
    assert_damaged("SETRANGE a 5000 y");
    assert_damaged("COPY a b");
    expect("GETRANGE a -1 -1", "$1\r\nx");
}

static void a_lost_or_unreadable_state_row_is_not_an_empty_database(void **state)
{
    (void)state;
    expect("SET a v", "+OK");
    set_row(BYTES("\1"), NULL);
    assert_damaged("GET a");
    set_row(BYTES("\1"), &(struct slice){(const uint8_t *)"\1short", 6});
    assert_damaged("SETNX a v");
    set_row(BYTES("\1"), &(struct slice){(const uint8_t *)"\2", 1});
    run("GET a");
    assert_int_equal(db.txn.error, -ERR_VERSION);
}

static void the_expiry_step_reports_an_index_that_contradicts_the_heads(void **state)
{
    struct slice empty = BYTES("");
    struct data_row_key key;

    (void)state;
    expect("SET a v PX 100", "+OK");
    struct hash128 id = id_of("a");
    set_row(data_row_expiry(&key, 0, START_MS + 100, id), NULL);
    data_expire_step(database_begin(&db), 10);
    assert_int_equal(database_end(&db), -ERR_CORRUPT);
    set_row(data_row_expiry(&key, 0, 5, id), &empty);
    data_expire_step(database_begin(&db), 10);
    assert_int_equal(database_end(&db), -ERR_CORRUPT);
    expect("GET a", "$1\r\nv");
}

static void malformed_index_rows_are_damage(void **state)
{
    struct slice empty = BYTES("");
    struct data_row_key key;

    (void)state;
    expect("SET a v", "+OK");
    data_row_table(&key, 0, DATA_TABLE_HEAD);
    set_row(data_row_add_number(&key, 0xff, 1), &empty);
    assert_damaged("KEYS *");
    set_row(data_row_table(&key, 0, DATA_TABLE_GARBAGE), &empty);
    assert_false(data_reclaim_step(database_begin(&db), 10));
    assert_int_equal(database_end(&db), -ERR_CORRUPT);
    set_row(data_row_deletion(&key, id_of("b")), &empty);
    assert_false(
        data_watch_holds(database_begin(&db), slice_str("b"), (struct data_watch){1, false}));
    assert_int_equal(database_end(&db), -ERR_CORRUPT);
}

static void revisions_never_run_into_the_next_era(void **state)
{
    struct data_state last = {.revision = ((uint64_t)1 << DATA_COUNTER_BITS) - 2};
    uint8_t bytes[DATA_STATE_MAX];

    (void)state;
    set_row(BYTES("\1"), &(struct slice){bytes, data_row_encode_state(&last, bytes)});
    expect("INCR a", ":1");
    expect("INCR a", "-ERR this database has used all revisions of its era");
    data_start_era(database_begin(&db), 1);
    assert_int_equal(database_end(&db), 0);
    expect("INCR a", ":2");
}

static void a_buffer_that_cannot_grow_fails_the_transaction(void **state)
{
    (void)state;
    db.effects.limit = 100;
    expect("MSET a 1 b 2 c 3", "-OOM the server is out of memory; nothing was changed");
    db.effects.limit = 0;
    reply.buf.limit = 1000;
    expect("SETRANGE a 2000 x", ":2001");
    expect("GETDEL a", "-OOM the server is out of memory; nothing was changed");
    assert_int_equal(rows_in(DATA_TABLE_HEAD), 1);
}

/* The store's checksums should stop such rows. If one gets through, it must not end the process. */
static void rows_with_a_changed_byte_never_crash_a_command(void **state)
{
    struct rand rand;
    unsigned failures = 0;

    rand_seed(&rand, 4);
    for (unsigned round = 0; round < 600; round++) {
        assert_int_equal(tear_down(state), 0);
        set_up(state);
        expect("SET k0 v", "+OK");
        for (unsigned i = 0; i < 40; i++) {
            struct data_row row = db.leader.rows[rand_below(&rand, db.leader.count)];

            if (i >= 15 && i % 5 == 0 && row.value.len > 0) {
                row = memory_copy(row.key, row.value);
                size_t at = rand_below(&rand, row.value.len < 20 ? row.value.len : 20);
                ((uint8_t *)row.value.data)[at] ^= (uint8_t)(1 << rand_below(&rand, 8));
                set_row(row.key, &row.value);
                free((void *)row.key.data);
            }
            db.leader.now_ms++;
            failures += random_transaction(&rand) != 0;
        }
    }
    assert_true(failures > 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        DATA_TEST(rows_have_the_documented_bytes),
        DATA_TEST(replaying_the_effects_gives_identical_rows),
        DATA_TEST(replay_repairs_a_half_written_state),
        DATA_TEST(malformed_effects_apply_nothing),
        DATA_TEST(an_error_of_any_callback_fails_the_transaction_without_effect),
        DATA_TEST(an_aborted_transaction_leaves_earlier_effects_in_the_buffer),
        DATA_TEST(a_damaged_head_is_never_an_absent_key),
        DATA_TEST(a_missing_chunk_is_damage_and_not_zeros),
        DATA_TEST(a_lost_or_unreadable_state_row_is_not_an_empty_database),
        DATA_TEST(the_expiry_step_reports_an_index_that_contradicts_the_heads),
        DATA_TEST(malformed_index_rows_are_damage),
        DATA_TEST(revisions_never_run_into_the_next_era),
        DATA_TEST(a_buffer_that_cannot_grow_fails_the_transaction),
        DATA_TEST(rows_with_a_changed_byte_never_crash_a_command),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
