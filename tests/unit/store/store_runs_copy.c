/* Copying a table of sorted runs in row batches. */
#include "base/row_batch.h"
#include "tests/unit/kit/runs_kit.h"

enum { BATCHES_MAX = 256, BATCH_BYTES = 200 << 10 };

static struct buf batches[BATCHES_MAX];

static uint32_t read_batches(const struct table *t)
{
    struct runs_cursor c = {.view = newest_view(), .table = t->db};
    struct slice key;
    uint32_t count = 0;
    int rc = runs_seek(&c, slice_str(""), &key);

    for (struct row_batch_writer w; rc == 0; count++) {
        assert_in_range(count, 0, BATCHES_MAX - 1);
        row_batch_begin(&w, &batches[count]);
        for (struct stored_value value; rc == 0 && row_batch_len(&w) < BATCH_BYTES;) {
            assert_int_equal(runs_stored_value(&c, &value), 0);
            row_batch_add(&w, key, &value);
            rc = runs_next(&c, &key);
        }
        assert_int_equal(row_batch_end(&w), 0);
    }
    assert_int_equal(rc, -ERR_NOTFOUND);
    return count;
}

static void append(const struct table *t, struct slice bytes)
{
    struct stored_value value;
    struct row_batch rows;
    struct runs_batch *b;

    assert_int_equal(row_batch_open(&rows, bytes), 0);
    assert_int_equal(runs_begin(&b, kit.env, &kit.options), 0);
    for (struct slice key; row_batch_next(&rows, &key, &value);)
        runs_put_stored(b, t->db, key, &value);
    runs_count(b, t->db, rows.rows);
    assert_int_equal(runs_finish(b, 0), 0);
    assert_int_equal(lmdb_write_commit_early(kit.env), 0);
}

static void clear(const struct table *t)
{
    struct runs_batch *b;

    lmdb_reader_reset(kit.env);
    assert_int_equal(runs_begin(&b, kit.env, &kit.options), 0);
    runs_clear(b, t->db);
    assert_int_equal(runs_finish(b, 0), 0);
    assert_int_equal(lmdb_write_commit(kit.env), 0);
}

static uint64_t next_page(void)
{
    uint64_t page = newest_view()->state.next_page;

    lmdb_reader_reset(kit.env);
    return page;
}

/* Returns the pages of runs that the copy has written. */
static uint64_t copy_onto_itself(const struct table *t)
{
    uint32_t count = read_batches(t);

    clear(t);
    uint64_t first = next_page();

    for (uint32_t i = 0; i < count; i++) {
        append(t, buf_slice(&batches[i]));
        buf_free(&batches[i]);
    }
    assert_int_equal(scrub(newest_view(), t), 0);
    for (uint32_t k = 0; k < t->count; k += 7)
        assert_int_equal(check_get(newest_view(), t, k), 0);
    return next_page() - first;
}

static void check_copies(enum key_shape shape)
{
    use_compression();
    struct table *t = add_table(LMDB_DATA, shape, 4000, 0);

    flush(t, (struct changes){0, t->count, 1, 0});
    flush(t, (struct changes){0, t->count, 3, 30});
    copy_onto_itself(t);
    assert_true(runs_measure(kit.env).saved_bytes > 0);
    flush(t, (struct changes){1, t->count, 2, 30});
    kit.options.encoding = RUNS_PACKED;
    copy_onto_itself(t);
    assert_int_equal(runs_measure(kit.env).saved_bytes, 0);
}

static void a_copy_has_every_row_in_the_encoding_of_its_receiver(void **state)
{
    (void)state;
    check_copies(KEYS_HASHED);
}

static void so_has_a_copy_of_the_longest_keys(void **state)
{
    (void)state;
    check_copies(KEYS_LONG);
}

static void a_copy_writes_each_page_once(void **state)
{
    struct table *t = add_table(LMDB_DATA, KEYS_HASHED, 20000, 100);

    (void)state;
    flush(t, (struct changes){0, t->count, 1, 0});
    uint64_t pages = copy_onto_itself(t);

    assert_in_range(pages * RUN_PAGE, 1, runs_measure(kit.env).bytes * 5 / 4);
}

static int open_sealed(struct slice body)
{
    struct buf bytes = {0};

    buf_append(&bytes, body.data, body.len);
    buf_append_le64(&bytes, hash64(body.data, body.len));
    int err = row_batch_open(&(struct row_batch){0}, buf_slice(&bytes));

    buf_free(&bytes);
    return err;
}

#define BYTES(text) slice_of(text, sizeof text - 1)

static void a_damaged_or_forged_batch_is_refused(void **state)
{
    struct stored_value value = stored_value_plain(slice_str("value"));
    struct row_batch_writer w;
    struct buf bytes = {0};
    struct row_batch b;

    (void)state;
    row_batch_begin(&w, &bytes);
    row_batch_add(&w, slice_str("key"), &value);
    assert_int_equal(row_batch_end(&w), 0);
    for (size_t i = 0; i < buf_len(&bytes); i++) {
        assert_int_equal(row_batch_open(&b, slice_of(buf_head(&bytes), i)), -ERR_CORRUPT);
        buf_head(&bytes)[i] ^= 4;
        assert_int_equal(row_batch_open(&b, buf_slice(&bytes)), -ERR_CORRUPT);
        buf_head(&bytes)[i] ^= 4;
    }
    buf_free(&bytes);
    assert_int_equal(open_sealed(BYTES("\1\1x\0\0\1y\0\0")), 0);
    assert_int_equal(open_sealed(BYTES("\1\1x\0\0\1x\0\0")), -ERR_CORRUPT);
    assert_int_equal(open_sealed(BYTES("\1\0\0\0")), -ERR_CORRUPT);
    assert_int_equal(open_sealed(BYTES("\1\1x\0\2v")), -ERR_CORRUPT);
    assert_int_equal(open_sealed(BYTES("\1\1x\x7f\0\1v")), -ERR_CORRUPT);
    assert_int_equal(open_sealed(BYTES("\x7f")), -ERR_VERSION);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_copy_has_every_row_in_the_encoding_of_its_receiver),
        TEST(so_has_a_copy_of_the_longest_keys),
        TEST(a_copy_writes_each_page_once),
        TEST(a_damaged_or_forged_batch_is_refused),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
