/* Loading the rows of a backup into a linearizable database (core/linearizable/value/data_restore.h). */
#define CLOCKWISE_PLANTED_BUGS
#include "core/linearizable/value/data_restore.h"

#include "base/compress.h"
#include "base/number.h"
#include "base/rand.h"
#include "base/row_batch.h"
#include "core/linearizable/data/data_config.h"
#include "core/linearizable/data/data_shard.h"
#include "core/planted.h"
#include "tests/unit/kit/data_test_kit.h"

#include <stdlib.h>

#define KEYS 6

int sim_bug;

static struct buf records;
static int64_t seed, token, step, keys;
static bool uses_batches;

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

static bool send_step(const char *verb, struct slice bytes)
{
    return restore(verb, 2, (int64_t[]){token, step++}, &bytes)[0] == '+';
}

/* The result is valid until the next call. */
static struct stored_value compressed(struct slice plain)
{
    static uint8_t bytes[2 * DATA_CHUNK];
    const size_t prefix = STORED_PLAIN_PREFIX;
    struct stored_value value = stored_value_plain(plain);
    size_t len = plain.len < 2 * prefix
                     ? 0
                     : compress_encode(slice_of(plain.data + prefix, plain.len - prefix),
                                       bytes + prefix, plain.len - prefix - 1);

    if (len > 0)
        value.bytes = slice_of(memcpy(bytes, plain.data, prefix), prefix + len);
    return value;
}

static bool send_batch(struct row_batch_writer *w)
{
    assert_int_equal(row_batch_end(w), 0);
    bool ok = send_step("batch", buf_slice(w->out));

    buf_clear(w->out);
    row_batch_begin(w, w->out);
    return ok;
}

/* Records that a batch cannot hold go as they are. */
static bool load(struct slice bytes)
{
    struct slice rest = bytes, last = slice_str("");
    struct data_effect record;
    struct row_batch_writer w;
    struct buf batch = {0};

    if (!uses_batches)
        return send_step("load", bytes);
    row_batch_begin(&w, &batch);
    while (data_effects_next(&rest, &record) == 0 && record.kind == DATA_EFFECT_PUT &&
           data_restore_suits_batch(record.row.key) && slice_compare(last, record.row.key) < 0) {
        struct stored_value value = compressed(record.row.value);

        row_batch_add(&w, last = record.row.key, &value);
        bytes = rest;
    }
    bool ok = send_batch(&w) && (bytes.len == 0 || send_step("load", bytes));

    buf_free(&batch);
    return ok;
}

static bool commit(void)
{
    const char *text;

    do
        text = restore("commit", 3, (int64_t[]){token, step++, keys}, NULL);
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

static void take_backup(void)
{
    seed = (int64_t)db.txn.state.seed;
    keys = (int64_t)db.txn.state.keys;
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
    run("SETRANGE timed 900 x");
    run("SETRANGE long 9000 x");
    take_backup();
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
    expect("BITCOUNT timed", ":9");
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

static void a_repeated_step_changes_nothing(void **state)
{
    (void)state;
    begin_restore(0);
    assert_true(load(all_records()) && delete_list_from(0, 0));
    int64_t next = step;

    step = 0;
    assert_true(load(all_records()));
    step = next;
    assert_int_equal(strtol(check() + 1, NULL, 10), KEYS - 1);
}

static void a_watch_from_before_the_restore_fails_in_the_same_era_too(void **state)
{
    (void)state;
    begin_restore(500);
    assert_true(load(all_records()) && commit());
    begin();
    struct data_watch watch = data_watch_start(&db.txn, slice_str("timed"));

    finish();
    begin_restore(500);
    assert_true(load(all_records()) && commit());
    begin();
    assert_false(data_watch_holds(&db.txn, slice_str("timed"), watch));
    finish();
}

static bool send_one(struct slice key, struct stored_value value)
{
    struct row_batch_writer w;
    struct buf batch = {0};

    row_batch_begin(&w, &batch);
    row_batch_add(&w, key, &value);
    begin_restore(0);
    size_t rows = db.leader.count;
    bool ok = send_batch(&w);

    assert_true(ok || db.leader.count == rows);
    buf_free(&batch);
    return ok;
}

static void a_forged_batch_stores_no_row(void **state)
{
    static uint8_t zeros[DATA_RESTORE_BATCH_PLAIN];
    const struct slice element = slice_of("\3\0\0\0\0\0\0\0\1\0\0\0\0", 13);
    const struct stored_value good = compressed(slice_of(zeros, DATA_CHUNK));
    struct stored_value longer = good, cut = good, summarised = good;

    (void)state;
    longer.plain_len++;
    cut.bytes.len--;
    summarised.summary = slice_of(zeros, 5);
    assert_true(send_one(element, good));
    assert_false(send_one(element, longer) || send_one(element, cut) ||
                 send_one(element, summarised));
    assert_false(send_one(element, stored_value_plain(slice_of(zeros, sizeof zeros))));
    assert_false(send_one(slice_of("\3\0\0\0\0\0\0\0\1\0\0\0\0\0", 14), good));
    assert_false(send_one(DATA_RESTORE_CONFIG, good));
    for (unsigned table = 0; table <= UINT8_MAX; table++)
        assert_int_equal(send_one(slice_of((uint8_t[17]){(uint8_t)table, [9] = 1}, 17), good),
                         table == DATA_TABLE_ELEMENT);
    assert_false(send_step("batch", all_records()) || send_step("batch", slice_str("")));
}

static int (*real_get)(void *context, struct slice key, struct slice *value);
static size_t lookups;

static int count_get(void *context, struct slice key, struct slice *value)
{
    lookups++;
    return real_get(context, key, value);
}

static void the_check_of_large_collections_looks_up_no_member(void **state)
{
    enum { MEMBERS = 3000, BYTES = 800 }; /* so that each takes several steps */

    (void)state;
    for (int i = 0; i < MEMBERS; i++) {
        char line[2 * BYTES];

        snprintf(line, sizeof line, "HSET hash %d %0*d", i, BYTES, i);
        begin();
        execute(line);
        finish();
        run("SADD set %d", i);
    }
    take_backup();
    begin_restore(0);
    assert_true(load(all_records()));
    lookups = 0;
    real_get = db.leader.keyspace.get;
    db.leader.keyspace.get = count_get;
    int64_t first = step;

    assert_true(commit());
    db.leader.keyspace.get = real_get;
    assert_true(step > first + 1);
    assert_in_range(lookups, 1, MEMBERS / 4);
    expect("SISMEMBER set 2999", ":1");
}

static void only_an_unfinished_upgrade_refuses_packed_collections(void **state)
{
    (void)state;
    db.leader.keyspace.packs = false;
    begin_restore(0);
    assert_int_equal(load(all_records()), !packs);
    assert_int_equal(strstr((const char *)buf_head(&reply.buf), "upgrade") != NULL, packs);
}

static void begin_fill(void)
{
    expect("FLUSHDB", "+OK");
    assert_int_equal(strtoll(restore("seed", 0, NULL, NULL) + 1, NULL, 10), seed);
    token = strtoll(restore("fill", 2, (int64_t[]){7, seed}, NULL) + 1, NULL, 10);
    step = 0;
    assert_true(token > 0 && load(all_records()));
}

static void a_fill_serves_an_empty_database_until_its_commit(void **state)
{
    (void)state;
    assert_int_equal(restore("fill", 2, (int64_t[]){7, seed}, NULL)[0], '-');
    begin_fill();
    reclaim_all();
    assert_string_equal(check(), ":6\r\n");
    expect("EXISTS list", ":0");
    /* These take revisions, as a lease would. */
    expect("SET other 1", "+OK");
    expect("DEL other", ":1");
    begin();
    struct data_watch watch = data_watch_start(&db.txn, slice_str("list"));

    finish();
    assert_int_equal(restore("commit", 4, (int64_t[]){token, step, keys, 5}, NULL)[0], '-');
    assert_true(commit());
    expect("LLEN list", ":70");
    assert_int_equal(db.txn.state.revision >> DATA_COUNTER_BITS, 0);
    begin();
    assert_false(data_watch_holds(&db.txn, slice_str("list"), watch));
    finish();
}

static void a_key_or_a_flush_ends_a_fill_and_its_rows_never_appear(void **state)
{
    (void)state;
    for (int sweeps = 0; sweeps < 3; sweeps++) {
        begin_fill();
        reclaim_all();
        expect("SET other 1", "+OK");
        assert_false(commit());
        for (int i = 0; i < sweeps; i++)
            assert_true(reclaim_step(2));
        expect("DEL other", ":1");
        if (sweeps < 2)
            expect("FLUSHDB", "+OK");
        assert_false(commit());
        expect("EXISTS list zset stream hash timed long", ":0");
        reclaim_all();
        assert_int_equal(
            rows_in(DATA_TABLE_HEAD) + rows_in(DATA_TABLE_ELEMENT) + rows_in(DATA_TABLE_EXPIRY), 0);
    }
}

/* The import then writes its keys with ordinary commands. After a flush it would stop. */
static void a_fill_whose_rows_are_swept_still_learns_of_the_key(void **state)
{
    (void)state;
    begin_fill();
    expect("SET other 1", "+OK");
    reclaim_all();
    assert_non_null(strstr(restore("check", 2, (int64_t[]){token, step}, NULL), "has got keys"));
    expect("FLUSHDB", "+OK");
    assert_non_null(strstr(restore("check", 2, (int64_t[]){token, step}, NULL), "cancelled"));
}

enum fill_event { FILL, COMMIT, COMMIT_LATE, SET, DELETE, FLUSH, SWEEP, FILL_EVENTS };

struct fill_model {
    bool has_own_key, has_imported;
};

/* A step that fails takes no number. */
static bool commit_as(int64_t import)
{
    bool ok = restore("commit", 4, (int64_t[]){token, step, keys, import}, NULL)[0] == ':';

    step += ok;
    return ok;
}

static const char *play_event(struct fill_model *m, enum fill_event event)
{
    const char *text;

    if (event == FILL && (text = restore("fill", 2, (int64_t[]){7, seed}, NULL))[0] == ':') {
        token = strtoll(text + 1, NULL, 10);
        step = 0;
        assert_true(load(all_records()));
    }
    if (event == COMMIT_LATE && commit_as(5))
        return "a run that has ended has committed";
    if (event == SET || event == DELETE || event == FLUSH) {
        run("%s", event == SET ? "SET own 1" : event == DELETE ? "DEL own" : "FLUSHDB");
        m->has_own_key = event == SET;
    }
    m->has_imported = (event == COMMIT && commit_as(0)) || (m->has_imported && event != FLUSH);
    if (strcmp(run("EXISTS own"), m->has_own_key ? ":1\r\n" : ":0\r\n") != 0)
        return "a client's key is lost";
    if (strcmp(run("EXISTS list"), m->has_imported ? ":1\r\n" : ":0\r\n") != 0)
        return m->has_imported ? "an imported key is lost" : "staged keys appear without a commit";
    if (event != SWEEP)
        return NULL;
    reclaim_all();
    return m->has_own_key && rows_in(DATA_TABLE_HEAD) != 1 + (m->has_imported ? KEYS : 0)
               ? "staged rows stay beside live keys"
               : NULL;
}

/* Random orders of an import's steps and of clients' writes. */
static const char *find_violation(void **state)
{
    const char *violation = NULL;

    for (uint64_t run_seed = 1; run_seed <= 30 && violation == NULL; run_seed++) {
        struct fill_model model = {0};
        struct rand rand;

        assert_int_equal(tear_down_backup(state) + set_up_backup(state), 0);
        begin_fill();
        rand_seed(&rand, run_seed);
        for (int i = 0; i < 40 && violation == NULL; i++)
            violation = play_event(&model, (enum fill_event)rand_below(&rand, FILL_EVENTS));
    }
    return violation != NULL ? violation : "";
}

static void only_an_injected_bug_lets_a_fill_disturb_clients(void **state)
{
#define X(name, description, message)                                                              \
    sim_bug = BUG_##name;                                                                          \
    assert_string_equal(find_violation(state), message);
#include "core/planted_fill.def"
#undef X
    sim_bug = BUG_NONE;
    assert_string_equal(find_violation(state), "");
}

/* Settings and the change stream need a leader. */

static struct buf changes;
static struct data_leader leader;

static int set_up_leader(void **state)
{
    set_up(state);
    leader = (struct data_leader){.clock = 1, .now_ms = 5000, .changes = &changes};
    db.leader.keyspace.leader = &leader;
    db.leader.keyspace.packs = true;
    keys = 0;
    return 0;
}

static int tear_down_leader(void **state)
{
    buf_free(&changes);
    return tear_down_backup(state);
}

/* Returns the database's maxmemory afterwards. */
static uint64_t load_maxmemory(uint64_t maxmemory)
{
    struct slice settings = data_config_encode(&(struct data_config){.maxmemory = maxmemory},
                                               (uint8_t[DATA_CONFIG_BYTES]){});

    buf_clear(&records);
    assert_int_equal(data_restore_add_config(&records, settings), 0);
    assert_true(send_step("load", all_records()));
    return db.txn.state.config.maxmemory;
}

static void unfinished_and_aborted_restores_leave_a_database_unused(void **)
{
    begin_restore(500);
    assert_int_equal(load_maxmemory(1000), 1000);
    begin_restore(500);
    assert_true(commit());
    assert_int_equal(db.txn.state.config.maxmemory, 0);
    begin_restore(500);
    assert_int_equal(load_maxmemory(2000), 2000);
    assert_true(commit());
    begin_restore(500);
    assert_int_equal(load_maxmemory(3000), 2000);
}

static void a_database_that_was_written_keeps_its_settings(void **)
{
    begin_restore(500);
    assert_true(commit());
    expect("SET order 1", "+OK");
    expect("DEL order", ":1");
    for (int attempt = 0; attempt < 2; attempt++) {
        begin_restore(500);
        assert_int_equal(load_maxmemory(1000), 0);
    }
}

static void a_database_that_is_set_while_it_loads_keeps_its_settings(void **)
{
    begin_restore(500);
    expect("CW.DATABASE SET maxmemory 7000", "+OK");
    assert_int_equal(load_maxmemory(1000), 7000);
    begin_restore(500);
    assert_int_equal(load_maxmemory(1000), 7000);
}

static void neither_a_restore_nor_a_fill_records_a_flush(void **)
{
    seed = strtoll(restore("seed", 0, nullptr, nullptr) + 1, nullptr, 10);
    assert_int_equal(restore("fill", 2, (int64_t[]){7, seed}, nullptr)[0], ':');
    assert_int_equal(db.txn.state.changes_floor, 0);
    for (int attempt = 0; attempt < 2; attempt++) {
        begin_restore(0);
        assert_int_equal(db.txn.state.changes_floor, db.txn.state.revision);
    }
    assert_int_equal(buf_len(&changes), 0);
}

static void a_recent_reader_of_changes_prevents_a_fill(void **)
{
    seed = strtoll(restore("seed", 0, nullptr, nullptr) + 1, nullptr, 10);
    token = strtoll(restore("fill", 2, (int64_t[]){7, seed}, nullptr) + 1, nullptr, 10);
    assert_int_equal(
        run_argv(3, (struct slice[]){slice_str("cw.changes"), slice_str(""), slice_str("0")})[0],
        '*');
    assert_non_null(strstr(restore("check", 2, (int64_t[]){token, 0}, nullptr), "has a reader"));
    assert_non_null(strstr(restore("seed", 0, nullptr, nullptr), "has a reader"));
    assert_non_null(strstr(restore("fill", 2, (int64_t[]){7, seed}, nullptr), "has a reader"));
    leader.now_ms += 300'000;
    assert_int_equal(restore("fill", 2, (int64_t[]){7, seed}, nullptr)[0], ':');
}

#define LEADER_TEST(name) cmocka_unit_test_setup_teardown(name, set_up_leader, tear_down_leader)
#define TEST(name)        cmocka_unit_test_setup_teardown(name, set_up_backup, tear_down_backup)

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
        TEST(a_repeated_step_changes_nothing),
        TEST(only_an_unfinished_upgrade_refuses_packed_collections),
        TEST(a_watch_from_before_the_restore_fails_in_the_same_era_too),
    };
    const struct CMUnitTest of_batches[] = {
        TEST(a_forged_batch_stores_no_row),
        TEST(a_fill_serves_an_empty_database_until_its_commit),
        TEST(a_key_or_a_flush_ends_a_fill_and_its_rows_never_appear),
        TEST(a_fill_whose_rows_are_swept_still_learns_of_the_key),
        TEST(only_an_injected_bug_lets_a_fill_disturb_clients),
        TEST(the_check_of_large_collections_looks_up_no_member),
    };
    const struct CMUnitTest of_leaders[] = {
        LEADER_TEST(unfinished_and_aborted_restores_leave_a_database_unused),
        LEADER_TEST(a_database_that_was_written_keeps_its_settings),
        LEADER_TEST(a_database_that_is_set_while_it_loads_keeps_its_settings),
        LEADER_TEST(neither_a_restore_nor_a_fill_records_a_flush),
        LEADER_TEST(a_recent_reader_of_changes_prevents_a_fill),
    };
    int failed = cmocka_run_group_tests(tests, NULL, NULL);

    failed += cmocka_run_group_tests(of_leaders, nullptr, nullptr);
    uses_batches = true;
    failed += cmocka_run_group_tests(tests, NULL, NULL);
    failed += cmocka_run_group_tests(of_batches, NULL, NULL);
    return failed + cmocka_run_group_tests(tests, use_packed_rows, NULL) +
           cmocka_run_group_tests(of_batches, NULL, NULL);
}
