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

static void a_receiver_adopts_dictionaries_only_if_the_protocol_allows_them(void **state)
{
    (void)state;
    use_dictionaries(700, 40);
    kit.copies_text = true;
    struct table *t = add_table(LMDB_DATA, KEYS_HASHED, 2000, 1000);

    flush(t, (struct changes){0, t->count, 2, 0});
    flush(t, (struct changes){1, t->count, 2, 0});
    const uint64_t saved = runs_measure(kit.env).saved_bytes;

    forget_dictionaries();
    copy_onto_itself(t);
    assert_true(count_dictionaries(newest_view()) >= 3);
    assert_true(runs_measure(kit.env).saved_bytes > saved * 3 / 4);
    runs_allow_dictionaries(false);
    copy_onto_itself(t);
    assert_int_equal(count_dictionaries(newest_view()), 0);
}

/* Returns the length of a batch of text, after checking its rows. */
static size_t write_text_batch(uint32_t rows, struct buf *out)
{
    const struct table t = {.db = LMDB_DATA, .value_len = 1000};
    struct row_batch_writer w;
    struct buf scratch = {0};
    struct stored_value value;
    struct slice key, plain;
    struct row_batch b;
    uint8_t number[8];

    buf_clear(out);
    row_batch_begin(&w, out);
    for (uint32_t i = 0; i < rows; i++) {
        value = copied_text(&t, 8 * i + 1);
        store_be64(number, i);
        row_batch_add(&w, slice_of(number, sizeof number), &value);
    }
    assert_int_equal(row_batch_end(&w), 0);
    forget_dictionaries();
    assert_true(row_batch_open(&b, buf_slice(out)) == 0 && b.rows == rows);
    for (uint32_t i = 0; i < rows; i++) {
        assert_true(row_batch_next(&b, &key, &value));
        assert_int_equal(stored_value_expand(&value, &scratch, &plain), 0);
        assert_true(slice_equal(plain, value_of(&t, 8 * i + 1)));
    }
    buf_free(&scratch);
    return buf_len(out);
}

static void a_batch_holds_only_the_dictionaries_that_pay(void **state)
{
    struct buf bytes = {0};

    (void)state;
    use_dictionaries(8, 1);
    assert_in_range(write_text_batch(2, &bytes), 2000, 2100);
    assert_in_range(write_text_batch(1000, &bytes), 1, 300 << 10);
    kit.vocabularies = 3;
    assert_in_range(write_text_batch(1000, &bytes), 1, 330 << 10);
    kit.vocabularies = ROW_BATCH_DICTIONARIES + 8;
    assert_in_range(write_text_batch(2000, &bytes), 1, 1200 << 10);
    buf_free(&bytes);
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

/* A row under this key, with these bytes in the place of its dictionary. */
static void append_forged_row(struct buf *body, char key, struct slice dictionary)
{
    const struct stored_value value =
        copied_text(&(struct table){.db = LMDB_DATA, .value_len = 1000}, 1);

    buf_append_string(body, slice_of(&key, 1));
    buf_append(body, dictionary.data, dictionary.len);
    buf_append_varint(body, value.plain_len);
    buf_append_string(body, slice_str(""));
    buf_append_string(body, value.bytes);
}

static int open_two_rows(struct slice first, struct slice second)
{
    struct buf body = {0};

    buf_append(&body, "\1", 1);
    append_forged_row(&body, 'a', first);
    append_forged_row(&body, 'b', second);
    int err = open_sealed(buf_slice(&body));

    buf_free(&body);
    return err;
}

static void a_forged_dictionary_is_refused(void **state)
{
    static uint8_t too_long[4 + DICTIONARY_MAX] = {2};
    struct buf scratch = {0};
    struct slice plain;

    (void)state;
    use_dictionaries(8, 1);
    assert_int_equal(open_two_rows(BYTES("\2\1x"), BYTES("\1")), 0);
    assert_int_equal(open_two_rows(BYTES("\2\1x"), BYTES("\4\1y")), 0);
    assert_int_equal(open_two_rows(BYTES("\1"), BYTES("\2\1x")), -ERR_CORRUPT);
    assert_int_equal(open_two_rows(BYTES("\2\1x"), BYTES("\2\1y")), -ERR_CORRUPT);
    assert_int_equal(open_two_rows(BYTES("\2\1x"), BYTES("\3")), -ERR_CORRUPT);
    assert_int_equal(open_two_rows(BYTES("\4\1x"), BYTES("")), -ERR_CORRUPT);
    assert_int_equal(open_two_rows(BYTES("\2\0"), BYTES("")), -ERR_CORRUPT);
    varint_store(too_long + 1, DICTIONARY_MAX + 1);
    assert_int_equal(open_two_rows(slice_of(too_long, sizeof too_long), BYTES("")), -ERR_CORRUPT);

    struct stored_value value = copied_text(&(struct table){.db = LMDB_DATA, .value_len = 1000}, 1);
    const uint64_t id = value.dictionary.id;

    assert_int_equal(stored_value_expand(&value, &scratch, &plain), 0);
    value.dictionary = dictionary_of(BYTES("\x37\xa4\x30\xec with malformed tables"));
    assert_int_equal(stored_value_expand(&value, &scratch, &plain), -ERR_CORRUPT);
    value.dictionary.id = id; /* the cached one must not stand in for it */
    assert_int_equal(stored_value_expand(&value, &scratch, &plain), -ERR_CORRUPT);
    buf_free(&scratch);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_copy_has_every_row_in_the_encoding_of_its_receiver),
        TEST(so_has_a_copy_of_the_longest_keys),
        TEST(a_receiver_adopts_dictionaries_only_if_the_protocol_allows_them),
        TEST(a_batch_holds_only_the_dictionaries_that_pay),
        TEST(a_forged_dictionary_is_refused),
        TEST(a_copy_writes_each_page_once),
        TEST(a_damaged_or_forged_batch_is_refused),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
