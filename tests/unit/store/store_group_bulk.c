/* Row batches and deleted spans in a replica's log, memory tables and file. */
#include "tests/unit/store/store_group_fixture.h"

#include "store/offline/offline_replica.h"
#include "store/offline/offline_rows.h"
#include "tests/crash/bulk_rig.h"

#include <signal.h>
#include <sys/resource.h>

static struct bulk_model model;

static struct rig *start_with(void **state, uint32_t long_share)
{
    struct rig *r = &((struct fixture *)*state)->a;
    const char *seed = getenv("SEED");

    model = (struct bulk_model){
        seed != NULL ? strtoull(seed, NULL, 10) : 1, BULK_KEYS, long_share, {0}};
    r->conf.memory_bytes = 32 << 20;
    r->conf.btree_bytes = 1;
    start(r);
    return r;
}

static void change(struct rig *r, enum data_effect_kind kind, uint32_t first, uint32_t end)
{
    bulk_change(&model, &r->effects, kind, first, end, 1, (uint32_t)r->image.last + 1);
    bulk_commit(r);
    /* Without a spare segment, the last one would grow, and meet a file size limit that is meant for the rows. */
    while (disk_log_busy(&((struct disk_replica *)r->context)->log))
        rig_wait(r);
}

static void load_batches(struct rig *r)
{
    for (uint32_t k = 0; k < BULK_KEYS; k += BULK_KEYS / 10)
        change(r, DATA_EFFECT_BATCH, k, k + BULK_KEYS / 10);
}

static void check(const struct rig *r, uint32_t first, uint32_t count)
{
    const struct data_keyspace rows = bulk_rows_of(r);

    bulk_check(&model, &rows, first, count);
}

static int check_salvaged(void *next, struct slice key, struct slice value)
{
    struct data_row_key expected;
    uint32_t *k = next;

    while (*k < BULK_KEYS && model.rows[*k] == 0)
        ++*k;
    assert_true(*k < BULK_KEYS && slice_equal(key, bulk_key(&model, *k, &expected)));
    assert_true(slice_equal(value, bulk_value(&model, *k, model.rows[*k])));
    ++*k;
    return 0;
}

static void check_offline(struct rig *r)
{
    struct offline_replica *replica;
    struct offline_log log = {0};
    struct offline_rows salvaged;
    char dir[FILE_PATH];
    uint32_t k = 0;

    rig_close(r);
    assert_int_equal(offline_replica_open(r->conf.data_dir, group_id(RIG_GROUP), &replica), 0);
    const struct data_keyspace rows = offline_replica_keyspace(replica);

    bulk_check(&model, &rows, 0, BULK_KEYS);
    offline_replica_close(replica);
    disk_dir_path(dir, r->conf.data_dir, group_id(RIG_GROUP));
    assert_int_equal(offline_log_open(&log, dir), 0);
    assert_int_equal(offline_rows_open(&salvaged, dir, &log), 0);
    assert_int_equal(offline_rows_apply(&salvaged, &log), 0);
    assert_int_equal(offline_rows_scan(&salvaged, check_salvaged, &k), 0);
    for (; k < BULK_KEYS; k++)
        assert_int_equal(model.rows[k], 0);
    offline_rows_close(&salvaged);
    offline_log_close(&log);
    rig_open(r);
    bulk_catch_up(r);
}

static void compare_with_model(struct rig *r, int entries)
{
    struct rand rand;

    rand_seed(&rand, model.seed);
    for (int i = 0; i < entries; i++) {
        uint64_t choice = rand_below(&rand, 40);

        bulk_random_entry(&model, &r->effects, (uint32_t)r->image.last + 1);
        bulk_commit(r);
        check(r, (uint32_t)rand_below(&rand, BULK_KEYS), choice % 8 == 0 ? BULK_KEYS : 100);
        if (choice < 5)
            rig_flush(r);
        else if (choice < 10)
            ((struct disk_replica *)r->context)->flush_wanted = true;
        else if (choice == 10)
            check_offline(r);
    }
    check(r, 0, BULK_KEYS);
    rig_flush(r);
    check_offline(r);
}

static void short_rows_behave_as_in_a_model(void **state)
{
    compare_with_model(start_with(state, 0), 200);
}

static void long_values_behave_as_in_a_model_and_leave_no_page(void **state)
{
    struct rig *r = start_with(state, 60);

    compare_with_model(r, 120);
    change(r, DATA_EFFECT_DELETE_SPAN, 0, BULK_KEYS);
    rig_flush(r);
    assert_int_equal(lmdb_reader_count(rig_rows(r)->tree.env, LMDB_VALUES), 0);
    assert_int_equal(lmdb_reader_count(rig_rows(r)->tree.env, LMDB_VALUE_PAGES), 0);
    assert_int_equal(rig_rows(r)->runs.saved_bytes, 0);
}

static void a_span_deletes_the_rows_of_a_btree_that_is_being_converted(void **state)
{
    struct rig *r = start_with(state, 200);

    r->store->conf.btree_bytes = UINT64_MAX;
    change(r, DATA_EFFECT_PUT, 0, BULK_KEYS);
    rig_flush(r);
    change(r, DATA_EFFECT_DELETE_SPAN, 100, 3000);
    rig_flush(r);
    assert_int_equal(rig_layout(r), RIG_BTREE);
    check(r, 0, BULK_KEYS);
    r->store->conf.btree_bytes = 1;
    r->store->conf.memory_bytes = 256 << 10;
    change(r, DATA_EFFECT_PUT, 0, 1);
    rig_flush(r);
    assert_int_equal(rig_layout(r), RIG_CONVERTING);
    change(r, DATA_EFFECT_DELETE_SPAN, 50, BULK_KEYS - 50);
    rig_flush(r);
    check(r, 0, BULK_KEYS);
    check_offline(r);
}

static void a_batch_takes_no_node_and_a_span_few_tombstones(void **state)
{
    struct rig *r = start_with(state, 8);
    struct data_row_key from, end;

    load_batches(r);
    assert_int_equal(rig_rows(r)->live.count, 0);
    rig_flush(r);
    uint64_t before = rig_rows(r)->file_bytes - rig_rows(r)->reusable_bytes;

    bulk_key(&model, 0, &from);
    bulk_key(&model, 10, &end);
    assert_int_equal(r->disk->limit_span(r->context, data_row_slice(&from), &end, false),
                     DATA_DECLINED);
    bulk_key(&model, BULK_KEYS, &end);
    assert_int_equal(r->disk->limit_span(r->context, data_row_slice(&from), &end, false), 0);
    change(r, DATA_EFFECT_DELETE_SPAN, 0, BULK_KEYS);
    assert_int_equal(r->disk->limit_span(r->context, data_row_slice(&from), &end, false),
                     DATA_SPAN_BUSY);
    rig_flush(r);
    check(r, 0, BULK_KEYS);
    assert_int_equal(stats_of(r).flushed_rows, 0);
    assert_in_range(rig_rows(r)->file_bytes - rig_rows(r)->reusable_bytes, 0, before / 10);
}

static void a_span_ends_the_flush_of_batches_that_do_not_fit(void **state)
{
    struct rig *r = start_with(state, 8);

    change(r, DATA_EFFECT_BATCH, 0, 1000);
    rig_flush(r);
    signal(SIGXFSZ, SIG_IGN);
    const struct rlimit limit = {rig_rows(r)->file_bytes + (2 << 20), RLIM_INFINITY};

    assert_int_equal(setrlimit(RLIMIT_FSIZE, &limit), 0);
    load_batches(r);
    ((struct disk_replica *)r->context)->flush_wanted = true;
    for (rig_turn(r); rig_rows(r)->error != -ERR_DISKFULL;)
        rig_wait(r);
    check(r, 0, BULK_KEYS);
    change(r, DATA_EFFECT_DELETE_SPAN, 10, BULK_KEYS);
    rig_flush(r);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &(struct rlimit){RLIM_INFINITY, RLIM_INFINITY}), 0);
    check(r, 0, BULK_KEYS);
}

static void a_malformed_bulk_effect_changes_nothing(void **state)
{
    struct rig *r = start_with(state, 0);
    struct bulk_model ignored = model;

    load_batches(r);
    bulk_change(&ignored, &r->effects, DATA_EFFECT_DELETE_SPAN, 0, 10, 1, 99);
    bulk_change(&ignored, &r->effects, DATA_EFFECT_BATCH, 20, 30, 1, 99);
    buf_head(&r->effects)[buf_len(&r->effects) - 20] ^= 1;
    assert_int_equal(disk_rows_apply(rig_rows(r), buf_slice(&r->effects)), -ERR_FORMAT);
    assert_int_equal(disk_rows_apply(rig_rows(r), slice_str("\4\1b\1a")), -ERR_FORMAT);
    check(r, 0, 100);
    rig_flush(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(short_rows_behave_as_in_a_model),
        TEST(long_values_behave_as_in_a_model_and_leave_no_page),
        TEST(a_span_deletes_the_rows_of_a_btree_that_is_being_converted),
        TEST(a_batch_takes_no_node_and_a_span_few_tombstones),
        TEST(a_span_ends_the_flush_of_batches_that_do_not_fit),
        TEST(a_malformed_bulk_effect_changes_nothing),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
