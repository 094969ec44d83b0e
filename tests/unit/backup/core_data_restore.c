/* Loading the rows of a backup into a linearizable database (core/linearizable/value/data_restore.h). */
#include "core/linearizable/value/data_restore.h"

#include "base/number.h"
#include "core/linearizable/data/data_shard.h"
#include "tests/unit/kit/data_test_kit.h"

#include <stdlib.h>

#define KEYS 6

static struct buf records;
static int64_t seed, token, step;

static const char *restore(const char *verb, size_t count, const int64_t *numbers,
                           const struct slice *bytes)
{
    char digits[4][NUMBER_INT64_SIZE];
    struct slice argv[6] = {slice_str(verb)};

    for (size_t i = 0; i < count; i++)
        argv[1 + i] = number_format_int64(numbers[i], digits[i]);
    if (bytes != NULL)
        argv[1 + count] = *bytes;
    begin();
    data_restore_execute(&db.txn, (uint32_t)(1 + count + (bytes != NULL)), argv, &reply);
    const char *text = finish();

    assert_int_not_equal(db.txn.error, -ERR_CORRUPT);
    return text;
}

static void begin_restore(int64_t revision)
{
    token = strtoll(restore("begin", 4, (int64_t[]){7, seed, revision, 1}, NULL) + 1, NULL, 10);
    step = 0;
    assert_true(token > 0);
}

static bool load(struct slice bytes)
{
    return restore("load", 2, (int64_t[]){token, step++}, &bytes)[0] == '+';
}

static bool commit(void)
{
    const char *text;

    do
        text = restore("commit", 3, (int64_t[]){token, step++, KEYS}, NULL);
    while (strcmp(text, ":0\r\n") == 0);
    return text[0] == ':';
}

static struct slice all_records(void)
{
    return slice_of(buf_head(&records), buf_len(&records));
}

static void reclaim_all(void)
{
    while (reclaim_step(LIMIT_DATA_STEP))
        continue;
}

/* Fill the database with every type, and copy its rows to `records`. */
static int set_up_backup(void **state)
{
    set_up(state);
    for (int i = 1; i <= 70; i++) {
        run("RPUSH list %d", i);
        run("ZADD zset %d m%d", i, i);
        run("XADD stream %d-1 f v", i);
    }
    run("XGROUP CREATE stream group 0");
    run("XREADGROUP GROUP group ann COUNT 3 STREAMS stream >");
    run("HSET hash f v g w");
    run("SET timed v PXAT %u", START_MS + 10);
    run("SETRANGE long 9000 x");
    seed = (int64_t)db.txn.state.seed;
    buf_clear(&records);
    for (size_t i = 0; i < db.leader.count; i++) {
        const struct data_row *row = &db.leader.rows[i];
        struct data_effect added;

        if (row->key.data[0] != DATA_SPACE_EPOCH ||
            row->key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_EXPIRY)
            continue;
        struct slice key =
            slice_of(row->key.data + DATA_TABLE_PREFIX - 1, row->key.len - DATA_TABLE_PREFIX + 1);

        assert_int_equal(data_effects_add(&records, DATA_EFFECT_PUT, key, &row->value, 1, &added),
                         0);
    }
    return 0;
}

static int tear_down_backup(void **state)
{
    buf_free(&records);
    return tear_down(state);
}

static void commands_wait_for_the_commit_and_then_see_everything(void **state)
{
    (void)state;
    run("SET other 1");
    begin_restore(500);
    assert_true(load(all_records()) && load(all_records()));
    reclaim_all();
    assert_memory_equal(run("GET timed"), "-LOADING ", 9);
    assert_true(commit());
    expect("DBSIZE", ":6");
    expect("ZRANK zset m70", ":69");
    expect("XACK stream group 2-1", ":1");
    db.leader.now_ms += 11;
    assert_int_equal(expire_step(10), 0);
    expect("DBSIZE", ":5");
}

static void revisions_pass_the_era_of_the_backup_and_never_fall(void **state)
{
    const int64_t era = (int64_t)1 << DATA_COUNTER_BITS;

    (void)state;
    begin_restore(3 * era + 5);
    assert_int_equal(db.txn.state.revision / era, 4);
    uint64_t before = db.txn.state.revision;

    begin_restore(5);
    assert_true(db.txn.state.revision > before && db.txn.state.revision / era == 4);
    assert_int_equal(db.txn.state.restore_eras, 4);
    begin_restore((DATA_ERAS - 1) * era + 500);
    assert_true(db.txn.state.revision > (uint64_t)(DATA_ERAS - 1) * era + 500);
}

static void a_lost_step_or_a_step_of_an_earlier_attempt_fails(void **state)
{
    (void)state;
    begin_restore(500);
    int64_t earlier = token;

    step++;
    assert_false(load(all_records()));
    begin_restore(500);
    token = earlier;
    assert_false(load(all_records()));
}

static void flushdb_cancels_a_restore_and_frees_its_rows(void **state)
{
    (void)state;
    begin_restore(500);
    assert_true(load(all_records()));
    expect("FLUSHDB", "+OK");
    assert_false(commit());
    expect("EXISTS list", ":0");
    reclaim_all();
    assert_int_equal(rows_in(DATA_TABLE_HEAD) + rows_in(DATA_TABLE_ELEMENT), 0);
}

static void a_missing_head_item_or_chunk_fails_the_commit(void **state)
{
    struct slice rest = all_records();
    struct data_effect record;
    size_t accepted = 0;

    (void)state;
    for (const uint8_t *start = rest.data; data_effects_next(&rest, &record) == 0;
         start = rest.data) {
        begin_restore(500);
        assert_true(load(slice_of(buf_head(&records), (size_t)(start - buf_head(&records)))));
        assert_true(load(rest));
        accepted += commit();
        reclaim_all();
    }
    /* The check does not read a group, its consumer, and the two rows of each pending entry. */
    assert_int_equal(accepted, 2 + 2 * 3);
}

static void rows_with_a_changed_byte_never_crash_the_restore_or_a_command(void **state)
{
    static const char *const commands[] = {"LRANGE list 0 -1",  "LINSERT list BEFORE 35 x",
                                           "LREM list 0 9",     "ZADD zset 5 m60 0 new",
                                           "ZPOPMAX zset 50",   "XINFO STREAM stream FULL",
                                           "XADD stream * f v", "XTRIM stream MAXLEN 3",
                                           "HSET hash f x h y", "APPEND long x",
                                           "GET timed"};
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    for (int round = 0; round < 400; round++) {
        /* The heads come first, and have the most structure. */
        uint8_t *byte = buf_head(&records) + rand_below(&rand, round % 2 ? 300 : buf_len(&records));
        uint8_t old = *byte;

        *byte ^= (uint8_t)(1u << rand_below(&rand, 8));
        begin_restore(500);
        bool accepted = load(all_records()) && commit();

        *byte = old;
        for (size_t i = 0; i < sizeof commands / sizeof *commands; i++)
            assert_int_equal(strncmp(run("%s", commands[i]), "-LOADING", 8) != 0, accepted);
        reclaim_all();
    }
}

static const char *check(void)
{
    const char *text;

    do
        text = restore("check", 2, (int64_t[]){token, step++}, NULL);
    while (strcmp(text, ":-1\r\n") == 0);
    return text;
}

static void the_check_alone_counts_the_keys_and_opens_nothing(void **state)
{
    struct slice rest = all_records();
    struct data_effect record;

    (void)state;
    begin_restore(500);
    assert_true(load(all_records()));
    assert_string_equal(check(), ":6\r\n");
    assert_memory_equal(run("GET timed"), "-LOADING ", 9);
    assert_true(commit());
    expect("DBSIZE", ":6");

    begin_restore(500);
    for (int i = 0; i < KEYS; i++)
        assert_int_equal(data_effects_next(&rest, &record), 0);
    assert_true(load(slice_of(buf_head(&records), buf_len(&records) - rest.len)));
    assert_memory_equal(check(), "-ERR the rows", 13);
}

static void a_shard_refuses_the_keys_of_others_and_stays_a_shard(void **state)
{
    static struct data_leader leader = {0};
    static struct buf changes;
    struct slice rest = all_records();
    struct data_effect record;
    int owned = 0;

    (void)state;
    leader.changes = &changes;
    leader.shard = data_shard_of_key(slice_str("list"), 1);
    db.leader.keyspace.leader = &leader;
    begin();
    db.txn.state.shard_bits = db.txn.state.ordered = 1;
    db.txn.state.announced_bits = db.txn.state.attempt = 2;
    data_txn_save_state(&db.txn);
    finish();
    begin_restore(500);
    for (int i = 0; i < KEYS; i++) {
        const uint8_t *start = rest.data;
        struct data_head head;
        struct slice name, value;

        assert_int_equal(data_effects_next(&rest, &record), 0);
        assert_int_equal(data_row_decode_head(record.row.value, &head, &name, &value), 0);
        bool owns = data_shard_of_key(name, 1) == leader.shard;

        assert_int_equal(load(slice_of(start, (size_t)(rest.data - start))), owns);
        step -= !owns;
        owned += owns;
    }
    assert_in_range(owned, 1, KEYS - 1);
    assert_true(load(rest));
    assert_int_equal(strtol(check() + 1, NULL, 10), owned);
    assert_int_equal(restore("commit", 3, (int64_t[]){token, step++, owned}, NULL)[0], ':');
    expect("LLEN list", ":70");
    assert_true(db.txn.state.shard_bits == 1 && db.txn.state.ordered == 1 &&
                db.txn.state.announced_bits == 2 && db.txn.state.attempt == 2);
    buf_free(&changes);
    free(leader.slots);
}

static bool delete_list_from(uint8_t bits, uint32_t shard)
{
    struct data_row_key key;
    struct data_effect added;
    struct buf record = {0};

    data_row_space(&key, DATA_TABLE_HEAD);
    data_row_add_id(&key, hash128_seed("list", 4, (uint64_t)seed));
    data_row_add_number(&key, (uint32_t)bits << 8 | shard, 2);
    assert_int_equal(
        data_effects_add(&record, DATA_EFFECT_DELETE, data_row_slice(&key), NULL, 0, &added), 0);
    bool ok = load(buf_slice(&record));

    buf_free(&record);
    return ok;
}

static void a_delete_from_another_shard_of_the_backup_leaves_the_key(void **state)
{
    uint32_t owner = data_shard_of_key(slice_str("list"), 1);

    (void)state;
    begin_restore(0);
    assert_true(load(all_records()) && delete_list_from(1, !owner));
    assert_int_equal(strtol(check() + 1, NULL, 10), KEYS);
    assert_true(delete_list_from(1, owner));
    assert_int_equal(strtol(check() + 1, NULL, 10), KEYS - 1);
    assert_false(delete_list_from(LIMIT_SHARD_BITS + 1, 0));
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up_backup, tear_down_backup)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(commands_wait_for_the_commit_and_then_see_everything),
        TEST(revisions_pass_the_era_of_the_backup_and_never_fall),
        TEST(a_lost_step_or_a_step_of_an_earlier_attempt_fails),
        TEST(flushdb_cancels_a_restore_and_frees_its_rows),
        TEST(a_missing_head_item_or_chunk_fails_the_commit),
        TEST(the_check_alone_counts_the_keys_and_opens_nothing),
        TEST(a_shard_refuses_the_keys_of_others_and_stays_a_shard),
        TEST(a_delete_from_another_shard_of_the_backup_leaves_the_key),
        TEST(rows_with_a_changed_byte_never_crash_the_restore_or_a_command),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
