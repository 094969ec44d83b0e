/* Strings in extents, and the change stream's references to them. The model is a database that stores chunks, and copies each
 * value into its stream. */
#include "core/linearizable/copy/group_copy.h"
#include "core/linearizable/data/data_bytes.h"
#include "core/linearizable/data/data_extent.h"
#include "core/linearizable/data/data_pin.h"
#include "core/linearizable/data/data_snapshot.h"
#include "core/linearizable/shard/shard_intent.h"

void replace_with_extents(struct data_txn *txn, struct data_key *key, struct slice bytes);

/* NOLINTBEGIN(bugprone-suspicious-include) */
#define data_bytes_replace replace_with_extents
#include "core/linearizable/data/data_bytes.c"
#undef data_bytes_replace
/* NOLINTEND(bugprone-suspicious-include) */

#include "tests/unit/kit/data_test_kit.h"

enum { KEYS = 5, VALUE_BYTES = 100000, SEEDS = 4, STEPS = 700 };

static struct database model_db;

static struct host {
    struct database *db;
    struct data_leader leader;
    struct data_settings settings;
    struct buf changes;
    struct resp_out reply;
    bool writes_chunks; /* as the releases without extents did */
} real, model;

void data_bytes_replace(struct data_txn *txn, struct data_key *key, struct slice bytes)
{
    if (!(txn->keyspace->leader == &model.leader || real.writes_chunks)) {
        replace_with_extents(txn, key, bytes);
        return;
    }
    data_key_reset(txn, key, DATA_STRING);
    write_range(txn, key, 0, bytes);
    if (bytes.len > DATA_CHUNK)
        data_change_set(txn, key, bytes);
}

static struct rand dice;
static uint8_t noise[2 * VALUE_BYTES];

/* A running backup or split, and the rows that its pages add up to. */
static struct group_copy copy;
static struct memory copied;
static bool copying;

static unsigned below(size_t bound)
{
    return (unsigned)rand_below(&dice, bound);
}

static int put_and_note(void *context, struct slice key, struct slice value)
{
    if (copying)
        group_copy_note(&copy, key, 0);
    return memory_put(context, key, value);
}

static int delete_and_note(void *context, struct slice key)
{
    if (copying)
        group_copy_note(&copy, key, 0);
    return memory_del(context, key);
}

static void open_host(struct host *h, struct database *database)
{
    *h = (struct host){.db = database,
                       .leader = {.clock = 1, .changes = &h->changes},
                       .settings = DATA_SETTINGS_DEFAULT};
    resp_init(&h->reply);
    database->leader.keyspace.leader = &h->leader;
    database->leader.keyspace.settings = &h->settings;
}

static int set_up_hosts(void **state)
{
    set_up(state);
    database_init(&model_db, START_MS);
    open_host(&real, &db);
    open_host(&model, &model_db);
    db.leader.keyspace.put = put_and_note;
    db.leader.keyspace.del = delete_and_note;
    rand_seed(&dice, 1);
    for (size_t i = 0; i < sizeof noise; i += 8)
        store_le64(noise + i, rand_next(&dice));
    return 0;
}

static int tear_down_hosts(void **state)
{
    buf_free(&real.changes);
    buf_free(&model.changes);
    resp_free(&real.reply);
    resp_free(&model.reply);
    database_free(&model_db);
    return tear_down(state);
}

#define HOSTS_TEST(name) cmocka_unit_test_setup_teardown(name, set_up_hosts, tear_down_hosts)

/* Semicolons separate the commands of the transaction. The word #N stands for N bytes of noise. */
static struct slice transact(struct host *h, const char *line, bool undo)
{
    struct data_txn *txn = database_begin(h->db);
    struct slice argv[8] = {{0}};
    uint32_t argc = 0;

    resp_clear(&h->reply);
    for (const char *at = line; *at != '\0'; at += *at != '\0') {
        size_t len = strcspn(at, " ;");

        ASSERT(argc < 8);
        argv[argc++] = *at == '#' ? slice_of(noise + txn->state.revision, strtoul(at + 1, NULL, 10))
                                  : slice_of(at, len);
        at += len;
        if (*at == ' ')
            continue;
        data_execute(txn, data_command_lookup(argc, argv), argc, argv, &h->reply);
        argc = 0;
    }
    if (undo)
        data_txn_fail(txn, -ERR_AGAIN);
    assert_int_equal(database_end(h->db), undo ? -ERR_AGAIN : 0);
    return buf_slice(&h->reply.buf);
}

static void compare(const char *line)
{
    if (!slice_equal(transact(&real, line, false), transact(&model, line, false)))
        fail_msg("the replies to %s differ", line);
    assert_int_equal(db.txn.state.bytes, model_db.txn.state.bytes);
}

static void compare_stream(void)
{
    char line[64];

    snprintf(line, sizeof line, "cw.changes \1* %llu",
             (unsigned long long)db.txn.state.changes_floor);
    compare(line);
    assert_int_equal(*buf_head(&real.reply.buf), '*');
}

static void store_changes(struct host *h)
{
    struct slice segment = buf_slice(&h->changes);

    assert_int_equal(data_change_store(&h->db->leader.keyspace, segment, &(size_t){0}, SIZE_MAX),
                     0);
    memory_settle(&h->db->leader, true);
    assert_int_equal(data_change_store(&h->db->follower.keyspace, segment, &(size_t){0}, SIZE_MAX),
                     0);
    buf_clear(&h->changes);
}

static bool sweep(uint32_t most)
{
    store_changes(&real);
    store_changes(&model);
    bool more = data_change_trim(database_begin(&db), most);

    assert_int_equal(database_end(&db), 0);
    return reclaim_step(most) || more;
}

static size_t stored_bytes(const struct memory *m)
{
    size_t bytes = 0;

    for (size_t i = 0; i < m->count; i++)
        bytes += m->rows[i].value.len;
    return bytes;
}

static void assert_values_stored(size_t count)
{
    while (sweep(LIMIT_DATA_STEP))
        continue;
    assert_in_range(stored_bytes(&db.leader), count * VALUE_BYTES, count * VALUE_BYTES + 1000);
    compare_stream();
}

static void each_value_is_stored_once_and_counts_toward_the_retention(void **state)
{
    (void)state;
    real.settings.change_retention = 5 * VALUE_BYTES / 2;
    for (size_t count = 1; count < 6; count++) {
        compare("set a #100000");
        assert_values_stored(min_u64(count, 3));
        assert_int_equal(db.txn.state.changes_floor, count - min_u64(count, 3));
    }
    compare("copy a b");
    assert_values_stored(3);
    compare("flushdb");
    assert_values_stored(3);
    real.leader.space = SPACE_EXHAUSTED;
    assert_values_stored(0);
}

static void a_deleted_string_is_reclaimed_without_a_read(void **state)
{
    (void)state;
    real.settings.change_retention = 0;
    compare("set a #100000;set b #100000;del a");
    assert_false(reclaim_step(LIMIT_DATA_STEP));
    assert_in_range(db.txn.bytes_read, 0, 200);
    assert_int_equal(db.txn.reclaimed_bytes, VALUE_BYTES);
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), data_extent_count(VALUE_BYTES));
}

static void a_transaction_across_shards_keeps_the_pinned_extent_that_it_deletes(void **state)
{
    static const uint8_t first_extent[] = {
        SHARD_CHANGE_ELEMENT, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0};
    struct buf intent = {0};

    (void)state;
    compare("set a #100000");
    assert_int_equal(data_effects_add(&intent, DATA_EFFECT_DELETE,
                                      slice_of(first_extent, sizeof first_extent), NULL, 0,
                                      &(struct data_effect){0}),
                     0);
    shard_install(database_begin(&db), buf_slice(&intent));
    assert_int_equal(database_end(&db), 0);
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), data_extent_count(VALUE_BYTES) - 1);
    compare_stream();
    buf_free(&intent);
}

static void a_short_or_missing_extent_is_damage(void **state)
{
    static const char *const lines[] = {"get a", "setrange a 32256 x", "copy a b",
                                        "cw.changes \1* 0"};
    const struct slice shorter = slice_of(noise, DATA_CHUNK);
    struct data_row_key key;

    (void)state;
    compare("set a #100000");
    for (int missing = 0; missing < 2; missing++) {
        set_row(data_extent_key(&key, (struct data_place){0, 1, DATA_EXTENT_CHUNKS}),
                missing ? NULL : &shorter);
        for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
            run("%s", lines[i]);
            assert_int_equal(db.txn.error, -ERR_CORRUPT);
        }
    }
}

/* Copies. */

static void start_copy(enum group_copy_purpose purpose)
{
    group_copy_start(&copy, database_begin(&db), purpose, 0, 0);
    assert_int_equal(database_end(&db), 0);
    memory_init(&copied, 0);
    copying = true;
}

static void end_copy(void)
{
    group_copy_free(&copy);
    memory_free(&copied);
    copying = false;
}

/* Returns true if the copy is complete. */
static bool copy_page(struct database *from, struct group_copy *c, size_t bytes, struct memory *to)
{
    struct group_page page = {0};

    group_copy_page(c, database_begin(from), bytes, &page);
    assert_int_equal(database_end(from), 0);
    assert_int_equal(data_effects_apply(&to->keyspace, buf_slice(&page.records)), 0);
    buf_free(&page.records);
    return page.complete;
}

static void drop_garbage(struct memory *m)
{
    struct data_row_key key;
    bool is_garbage;

    for (size_t i = 0; i < m->count; i += !is_garbage) {
        struct slice row_key = m->rows[i].key;

        key.len = 0;
        data_row_add_bytes(&key, row_key);
        is_garbage = row_key.data[0] == DATA_TABLE_GARBAGE;
        key.bytes[0] = DATA_TABLE_GARBAGE;
        if (row_key.data[0] == DATA_TABLE_ELEMENT)
            memory_find(m, slice_of(key.bytes, 9), &is_garbage);
        key.bytes[0] = row_key.data[0];
        if (is_garbage)
            memory_set(m, data_row_slice(&key), NULL);
    }
}

/* A backup must have the model's rows, which every release can restore. */
static void check_copy(void)
{
    struct database *from = copy.purpose == GROUP_COPY_BACKUP ? &model_db : &db;
    struct group_copy at_rest;
    struct memory wanted;

    while (data_reclaim_step(database_begin(&model_db), LIMIT_DATA_STEP))
        assert_int_equal(database_end(&model_db), 0);
    assert_int_equal(database_end(&model_db), 0);
    memory_init(&wanted, 0);
    group_copy_start(&at_rest, database_begin(from), copy.purpose, 0, 0);
    assert_int_equal(database_end(from), 0);
    assert_true(copy_page(from, &at_rest, GROUP_COPY_PAGE_MOST, &wanted));
    drop_garbage(&wanted);
    drop_garbage(&copied);
    assert_true(memory_equal(&wanted, &copied));
    memory_free(&wanted);
    group_copy_free(&at_rest);
}

static void a_backup_lacks_the_values_that_only_the_stream_needs(void **state)
{
    (void)state;
    compare("set a #100000;set b #100000;set a #100000;set c #100000;del c");
    assert_values_stored(4);
    start_copy(GROUP_COPY_BACKUP);
    assert_true(copy_page(&db, &copy, GROUP_COPY_PAGE_MOST, &copied));
    compare("set c #100000;del c");
    assert_values_stored(5);
    assert_true(copy_page(&db, &copy, GROUP_COPY_PAGE_MOST, &copied));
    assert_int_equal(stored_bytes(&copied) / DATA_CHUNK, 2 * VALUE_BYTES / DATA_CHUNK);
    check_copy();
    end_copy();
}

/* The writes add rows faster than the snapshot reads them. */
static void a_snapshot_has_only_the_rows_from_before_its_state_row(void **state)
{
    struct data_snapshot snapshot = {0};
    struct data_row_key next = {0};
    size_t sent[DATA_SPACE_PINS + 1] = {0};

    (void)state;
    compare("set a #5000;append a x;set a #100000");
    store_changes(&real);
    for (size_t at = 0, steps = 0; at < db.leader.count; steps++) {
        struct data_row row = db.leader.rows[at];

        assert_in_range(steps, 0, 30);
        if (!data_snapshot_skips(&snapshot, row, &next)) {
            sent[row.key.data[0]]++;
            next.len = 0;
            data_row_add_bytes(&next, row.key);
            data_row_add_number(&next, 0, 1);
        }
        compare("set a #5000;append a x");
        store_changes(&real);
        at = memory_find(&db.leader, data_row_slice(&next), &(bool){false});
    }
    /* The head, two chunks, the extents, and the garbage rows of both strings. */
    assert_int_equal(sent[DATA_SPACE_EPOCH], 1 + 2 + data_extent_count(VALUE_BYTES) + 2);
    assert_int_equal(sent[DATA_SPACE_CHANGES], 1);
    assert_int_equal(sent[DATA_SPACE_PINS], 2 + 1);
}

/* Random histories. */

static unsigned random_size(void)
{
    size_t unit = below(2) ? DATA_CHUNK : DATA_EXTENT;

    return below(3) ? (unsigned)unit * (1 + below(2)) + below(3) - 1 : below(2 * unit);
}

/* In a pattern, K is a key and N a size. */
static void add_random_command(struct buf *line)
{
    static const char *const patterns[] = {"set K #N",        "set K #N get",
                                           "set K #N px 20",  "mset K #N K #N",
                                           "append K #N",     "append K x",
                                           "setrange K N #N", "setrange K N x",
                                           "setbit K N0 1",   "bitfield K incrby u8 N0 0",
                                           "rename K K",      "copy K K replace",
                                           "del K",           "get K",
                                           "getrange K N N",  "bitcount K N N",
                                           "bitpos K 1 N",    "bitop xor K K K",
                                           "memory usage K",  "set K x"};
    const char *at =
        below(150) == 0 ? "flushdb" : patterns[below(sizeof patterns / sizeof *patterns)];

    for (; *at != '\0'; at++)
        assert_int_equal(*at == 'K' ? buf_printf(line, "k%u", below(KEYS))
                         : *at == 'N'
                             ? buf_printf(line, "%u", random_size() / (at[1] == '0' ? 2 : 1))
                             : buf_append(line, at, 1),
                         0);
}

static void random_transaction(void)
{
    struct buf line = {0};

    for (unsigned left = 1 + below(2); left > 0; left--) {
        add_random_command(&line);
        assert_int_equal(buf_append(&line, left > 1 ? ";" : "", 1), 0);
    }
    model_db.leader.now_ms = ++db.leader.now_ms;
    if (below(5) == 0)
        transact(&real, (const char *)buf_head(&line), true);
    else
        compare((const char *)buf_head(&line));
    buf_free(&line);
}

static void advance_copy(void)
{
    compare("dbsize");
    if (!copying) {
        start_copy(below(3) ? GROUP_COPY_BACKUP : GROUP_COPY_SPLIT);
    } else if (copy.epoch != db.txn.state.epoch) {
        end_copy();
    } else if (copy_page(&db, &copy, 1 + below(VALUE_BYTES), &copied) && below(4) == 0) {
        check_copy();
        end_copy();
    }
}

static void run_history(void)
{
    compare("set k0 x"); /* both choose the same seed */
    for (unsigned step = 0; step < STEPS; step++) {
        real.writes_chunks = step <= 20;
        random_transaction();
        if (below(2) == 0)
            sweep(1 + below(40));
        if (below(2) == 0)
            advance_copy();
        compare("dbsize");
        if (below(5) == 0)
            compare_stream();
    }
    if (copying)
        end_copy();
    compare("del k0 k1 k2 k3 k4");
    real.settings.change_retention = 0;
    while (sweep(3))
        continue;
    assert_int_equal(db.txn.state.changes_bytes, 0);
    assert_true(db.leader.rows[db.leader.count - 1].key.data[0] <= DATA_SPACE_DELETION);
}

static void replies_streams_and_copies_match_the_model_and_no_row_leaks(void **state)
{
    const char *first = getenv("SEED");

    for (uint64_t i = 0; i < SEEDS; i++) {
        set_up_hosts(state);
        rand_seed(&dice, i + (first != NULL ? strtoull(first, NULL, 10) : 0));
        real.settings.change_retention = (uint64_t)VALUE_BYTES << i;
        run_history();
        assert_int_equal(tear_down_hosts(state), 0);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        HOSTS_TEST(each_value_is_stored_once_and_counts_toward_the_retention),
        HOSTS_TEST(a_deleted_string_is_reclaimed_without_a_read),
        HOSTS_TEST(a_transaction_across_shards_keeps_the_pinned_extent_that_it_deletes),
        HOSTS_TEST(a_short_or_missing_extent_is_damage),
        HOSTS_TEST(a_backup_lacks_the_values_that_only_the_stream_needs),
        HOSTS_TEST(a_snapshot_has_only_the_rows_from_before_its_state_row),
        cmocka_unit_test(replies_streams_and_copies_match_the_model_and_no_row_leaks),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
