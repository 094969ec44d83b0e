/* An append must leave a vnode as merges of its rows would, and must say which rows it has left out. */
#include "store/engine.h"
#include "store/runs/packed_plan.h"
#include "store/snapshot/snapshot.h"
#include "tests/unit/kit/store_kit.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { P = 1, KEYS = 1200, SOURCE = 77, APPENDED = 5, WRITTEN = 9 };

static char dir[256];
static struct store_conf conf;
static struct store *store;
static unsigned names[KEYS]; /* the kit's numbers of the keys in partition P, by position */
static struct buf batch;
static struct result {
    unsigned answers, left_count;
    int error;
    uint8_t left_out[KEYS];
} result;

/* No test here cuts the power. */
int fdatasync(int fd)
{
    (void)fd;
    return 0;
}

static struct position position_at(unsigned name)
{
    char text[KIT_KEY];

    return position_of(kit_key(name, text));
}

static int compare_names(const void *a, const void *b)
{
    struct position x = position_at(*(const unsigned *)a), y = position_at(*(const unsigned *)b);

    return position_compare(&x, &y);
}

static void open_store(void)
{
    store = kit_open_conf(&conf);
    kit_turn(store);
    if (kit_layout != KIT_BTREES)
        *kit_saw_runs = true;
}

static int set_up(void **state)
{
    char text[KIT_KEY];

    (void)state;
    for (unsigned n = 0, count = 0; count < KEYS; n++)
        if (kit_partition(kit_key(n, text)) == P)
            names[count++] = n;
    qsort(names, KEYS, sizeof *names, compare_names);
    kit_dir(dir, sizeof dir);
    conf = kit_conf(dir);
    conf.no_compression = false;
    conf.split_shift = 5;
    open_store();
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    store_close(store);
    kit_remove(dir);
    return 0;
}

/* Short, packed and long values, some with a TTL. */
static struct slice object_at(unsigned i, struct dot dot)
{
    static const size_t sizes[] = {16, 600, 5000, 1500, 40};
    static char value[5000] = {'0' + APPENDED};
    static struct buf object;
    char text[KIT_KEY];

    return kit_object(&object, kit_key(names[i], text), dot, slice_of(value, sizes[i % 5]),
                      i % 7 == 0 ? UINT64_C(1) << 45 : 0);
}

static void add_row(struct row_batch_writer *w, unsigned i, struct slice object)
{
    static struct buf scratch;
    const struct position pos = position_at(names[i]);
    struct packed_history history = {0};
    struct stored_value value =
        packed_plan_store(i % 3 != 0 ? &history : NULL, object, 0, &scratch);

    row_batch_add(w, slice_of(pos.b, sizeof pos.b), &value);
}

static void on_appended(void *arg, const struct store_appended *r)
{
    (void)arg;
    result.answers++;
    result.error = r->error;
    memcpy(result.left_out, r->left_out, r->rows.rows);
    for (uint32_t i = 0; i < r->rows.rows; i++)
        result.left_count += r->left_out[i];
}

static void submit_batch(struct row_batch_writer *w, uint64_t expected_rows)
{
    assert_int_equal(row_batch_end(w), 0);
    assert_int_equal(store_append(store, P, buf_slice(&batch), expected_rows, on_appended, NULL),
                     0);
    buf_clear(&batch);
    result = (struct result){0};
}

static void submit(unsigned from, unsigned to, uint64_t expected_rows)
{
    struct row_batch_writer w;

    row_batch_begin(&w, &batch);
    for (unsigned i = from; i < to; i++)
        add_row(&w, i, object_at(i, (struct dot){SOURCE, i + 1}));
    submit_batch(&w, expected_rows);
}

/* Returns how many rows they have left out. */
static unsigned await(unsigned answers)
{
    while (result.answers < answers)
        kit_back_off(store);
    return result.left_count;
}

static unsigned append(unsigned from, unsigned to)
{
    submit(from, to, 0);
    return await(1);
}

static void assert_count(uint64_t expected)
{
    uint64_t keys = 0;
    bool is_late;

    while (store_count_keys(store, P, clock_wall_ms(), &(int64_t){TALLY_STEP}, &keys, &is_late) !=
           0)
        kit_back_off(store);
    assert_int_equal(keys, expected);
}

/* The scrub checks the leaves, the indexes and the summaries. */
static void assert_sound(void)
{
    struct snapshot *snapshot;
    struct position bad;
    uint64_t rows, bytes;
    int rc;

    kit_flush(store);
    store_close(store);
    assert_int_equal(snapshot_open(&snapshot, dir, P, KIT_Q), 0);
    for (uint32_t leaf = 0; (rc = snapshot_verify(snapshot, leaf, &rows, &bytes, &bad)) == 0;)
        leaf += !snapshot_is_in_final_check(snapshot);
    assert_int_equal(rc, SNAPSHOT_END);
    snapshot_close(snapshot);
    open_store();
}

static void rows_arrive_without_the_journal_while_the_leaves_split(void **state)
{
    struct store_stats stats;

    (void)state;
    for (unsigned i = 0; i < KEYS; i += 100)
        submit((i + KEYS / 2) % KEYS, (i + KEYS / 2) % KEYS + 100, 0);
    assert_int_equal(await(KEYS / 100), 0);
    store_stats(store, &stats);
    assert_int_equal(stats.journal_records + stats.buffer_bytes, 0);
    assert_int_equal(stats.timed, (KEYS + 6) / 7);
    assert_count(KEYS);
    assert_sound();
    for (unsigned i = 0; i < KEYS; i++)
        assert_int_equal(kit_get(store, names[i]), APPENDED);
}

static void a_large_copy_gets_its_leaves_first(void **state)
{
    (void)state;
    kit_put(store, names[KEYS - 1], WRITTEN);
    kit_flush(store);
    submit(0, 300, 100000);
    assert_int_equal(await(1), 0);
    assert_int_equal(engine_vnode(store, P)->work.meta.leaf_bits,
                     merkle_leaf_bits(100000, MERKLE_LEAF_BITS_MIN));
    assert_sound();
}

static void stored_and_buffered_keys_are_left_out(void **state)
{
    (void)state;
    kit_put(store, names[3], WRITTEN);
    kit_flush(store);
    kit_put(store, names[4], WRITTEN);
    submit(0, 100, 0);
    kit_put(store, names[5], WRITTEN); /* while the flush thread has the vnode */
    assert_int_equal(await(1), 3);
    assert_count(100);
    assert_sound();
    for (unsigned i = 0; i < 100; i++) {
        assert_int_equal(result.left_out[i], i >= 3 && i <= 5);
        assert_int_equal(kit_get(store, names[i]), result.left_out[i] ? WRITTEN : APPENDED);
    }
}

static void objects_that_need_a_merge_are_left_out(void **state)
{
    const uint64_t id = store_vnode_id(store, P);
    const struct dot dots[] = {
        {SOURCE, 1000}, {id, 2000}, {SOURCE, UINT64_C(1) << 46}, {SOURCE, 1001}};
    struct row_batch_writer w;

    (void)state;
    assert_int_equal(store_set_standing(store, P, id, STANDING_WHOLE), 0);
    while (engine_vnode(store, P)->busy)
        kit_back_off(store);
    assert_int_equal(store_set_horizon(store, P, id, 1000, 0), 0);
    row_batch_begin(&w, &batch);
    for (unsigned i = 0; i < 4; i++) /* purged, the vnode's own, from the future, and ordinary */
        add_row(&w, i, object_at(i, dots[i]));
    submit_batch(&w, 0);
    assert_int_equal(await(1), 3);
    assert_int_equal(kit_get(store, names[0]), -ERR_NOTFOUND);
    assert_int_equal(kit_get(store, names[3]), APPENDED);
}

static void nothing_is_appended_while_a_replay_could_remove_it(void **state)
{
    const struct position pos = position_at(names[0]);
    char text[KIT_KEY];
    uint64_t lsn;

    (void)state;
    kit_put(store, names[0], WRITTEN);
    assert_int_equal(store_remove(store, P, &pos, kit_key(names[0], text), &lsn), 0);
    kit_flush(store);
    assert_int_equal(append(0, 10), 10);
    assert_sound();
    assert_true(store->removed_lsn[P] != 0);
    for (unsigned round = 0; append(0, 10) > 0; round++) {
        assert_true(round < 100);
        assert_int_equal(kit_put_full(store, names[20], WRITTEN, 100000, 0, &lsn), 0);
        kit_wait(store, lsn);
        kit_flush(store);
    }
    assert_sound();
    assert_int_equal(kit_get(store, names[0]), APPENDED);
}

static void a_nearly_full_partition_leaves_all_rows_out(void **state)
{
    (void)state;
    store_set_map_size(store, 256 << 10);
    assert_int_equal(append(0, KEYS), KEYS);
    assert_int_equal(result.error, 0);
    kit_put(store, names[0], WRITTEN);
}

static void unsound_batches_are_refused(void **state)
{
    const uint64_t id = store_vnode_id(store, P);
    struct row_batch_writer w;

    (void)state;
    row_batch_begin(&w, &batch);
    add_row(&w, 0, object_at(1, (struct dot){SOURCE, 1}));
    assert_int_equal(row_batch_end(&w), 0);
    assert_int_equal(store_append(store, P + 1, buf_slice(&batch), 0, on_appended, NULL),
                     -ERR_CORRUPT);
    buf_head(&batch)[20] ^= 1;
    assert_int_equal(store_append(store, P, buf_slice(&batch), 0, on_appended, NULL), -ERR_CORRUPT);
    buf_clear(&batch);
    for (unsigned i = 0; i < 3; i++) { /* another key's object, a truncated one, and none */
        struct slice object = object_at(i == 0 ? 2 : 1, (struct dot){SOURCE, 1});

        row_batch_begin(&w, &batch);
        add_row(&w, 1, slice_of(object.data, i == 2 ? 0 : object.len - i));
        submit_batch(&w, 0);
        await(1);
        assert_int_equal(result.error, -ERR_CORRUPT);
    }
    assert_int_equal(store_vnode_id(store, P), id);
    assert_count(0);
}

static void a_dropped_vnode_fails_its_appends(void **state)
{
    (void)state;
    submit(0, 100, 0);
    submit(100, 200, 0);
    assert_int_equal(store_vnode_drop(store, P), 0);
    await(2);
    assert_int_equal(result.error, -ERR_STALE);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(rows_arrive_without_the_journal_while_the_leaves_split),
        TEST(a_large_copy_gets_its_leaves_first),
        TEST(stored_and_buffered_keys_are_left_out),
        TEST(objects_that_need_a_merge_are_left_out),
        TEST(nothing_is_appended_while_a_replay_could_remove_it),
        TEST(a_nearly_full_partition_leaves_all_rows_out),
        TEST(unsound_batches_are_refused),
        TEST(a_dropped_vnode_fails_its_appends),
    };
    int failed = 0;

    do
        failed += cmocka_run_group_tests(tests, NULL, NULL);
    while (kit_next_layout());
    return failed;
}
