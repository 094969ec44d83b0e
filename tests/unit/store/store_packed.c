/* What packed values cost in pages, their format, and the rewriting of older files. */
#include "tests/unit/kit/runs_kit.h"

enum { LARGEST = 1 << 20, TABLE_BYTES = 1 << 20 };

static uint8_t noise[LARGEST], text[LARGEST];

static int fill_values(void **state)
{
    struct rand r;

    (void)state;
    rand_seed(&r, 1);
    for (size_t i = 0; i < LARGEST; i++) {
        noise[i] = (uint8_t)rand_next(&r);
        text[i] = 'a' + noise[i] % 4;
    }
    return 0;
}

/* An empty value deletes. */
static void set_keys(const struct table *t, uint32_t count, uint32_t stride, struct slice value)
{
    struct runs_batch *b;

    lmdb_reader_reset(kit.env);
    for (uint32_t k = 0; k < count;) {
        assert_int_equal(runs_begin(&b, kit.env, &kit.options), 0);
        for (; k < count && runs_has_room(b, t->db, t->keys[k]); k += stride)
            if (value.len > 0)
                runs_put(b, t->db, t->keys[k], value);
            else
                runs_delete(b, t->db, t->keys[k]);
        assert_int_equal(runs_finish(b, 0), 0);
        assert_int_equal(lmdb_write_commit_early(kit.env), 0);
    }
}

static void merge_all(void)
{
    for (struct runs_place place = {0}; (int)place.table < RUNS_TABLES;)
        assert_int_equal(runs_merge(kit.env, &kit.options, &place, &(uint64_t){0}), 0);
}

static uint64_t data_bytes(void)
{
    uint64_t bytes = 0;

    lmdb_env_measure(kit.env, &bytes);
    return bytes;
}

static void no_size_of_random_values_wastes_a_fifth_of_its_pages(void **state)
{
    const struct table *t = add_table(LMDB_DATA, KEYS_HASHED, 1100, 0);
    struct slice found;

    (void)state;
    kit.options.encoding = RUNS_COMPRESSED;
    for (size_t len = 1000; len <= LARGEST; len += len / (len < 40000 ? 16 : 2)) {
        uint32_t count = (uint32_t)(TABLE_BYTES / len);

        set_keys(t, count, 1, slice_of(noise, len));
        assert_in_range(data_bytes(), count * len, count * len * 5 / 4);
        assert_int_equal(runs_get(newest_view(), t->db, t->keys[count - 1], &found), 0);
        assert_true(slice_equal(found, slice_of(noise, len)));
        set_keys(t, count, 1, slice_str(""));
        merge_all();
        assert_int_equal(data_bytes(), 0);
    }
}

static void only_the_value_that_ends_a_block_continues_on_another_page(void **state)
{
    enum { KEYS = 400 };
    const struct table *t = add_table(LMDB_DATA, KEYS_HASHED, KEYS, 0);
    unsigned continued = 0;

    (void)state;
    kit.options.encoding = RUNS_PACKED;
    set_keys(t, KEYS, 1, slice_of(noise, 1050));
    set_keys(t, KEYS, 7, slice_of(noise, 1000));
    merge_all();
    for (uint32_t k = 0; k < KEYS; k++) {
        struct runs_view *v = newest_view();
        struct runs_range range;
        struct packed_value p;
        struct run_row row;

        assert_int_equal(runs_view_range(v, t->db, t->keys[k], &range), 0);
        assert_int_equal(runs_lookup(v, &range, t->keys[k], &row), 0);
        assert_int_equal(packed_value_decode(row.value, &p), 0);
        continued += packed_value_rest_len(&p) > 0;
        assert_int_equal(runs_get(v, t->db, t->keys[k], &row.value), 0);
        assert_true(slice_equal(row.value, slice_of(noise, k % 7 == 0 ? 1000 : 1050)));
    }
    assert_in_range(continued, 1, KEYS / 4);
}

static void long_values_use_scattered_free_pages(void **state)
{
    enum { KEYS = 2000, LONG = 40000, COUNT = 60 };
    const struct table *t = add_table(LMDB_DATA, KEYS_HASHED, KEYS, 0);

    (void)state;
    kit.options.encoding = RUNS_PACKED;
    set_keys(t, KEYS, 1, slice_of(noise, PACKED_PAGE));
    set_keys(t, KEYS, 2, slice_str(""));
    assert_int_equal(runs_release_pages(kit.env), 0);
    uint64_t before = lmdb_env_bytes(kit.env);

    set_keys(t, 2 * COUNT, 2, slice_of(noise, LONG));
    assert_in_range(lmdb_env_bytes(kit.env) - before, 0, LONG);
}

static void random_values_are_seldom_tried_and_text_among_them_shrinks(void **state)
{
    struct packed_history history = {0};
    struct buf scratch = {0};
    unsigned tried = 0;

    (void)state;
    for (size_t i = 0; i < 1000; i++) {
        assert_int_equal(
            packed_plan_compress(&history, slice_of(noise + 1000 * i, 1000), &scratch).bytes.len,
            1000);
        tried += scratch.capacity > 0;
        if (i % 50 == 0)
            assert_in_range(
                packed_plan_compress(&history, slice_of(text, 1000), &scratch).bytes.len, 1, 500);
        buf_free(&scratch);
    }
    assert_in_range(tried, 1, 30);
}

static void merges_keep_the_encoding_and_a_recoding_raises_it(void **state)
{
    enum { KEYS = 1500 };
    struct table *t = add_table(LMDB_DATA, KEYS_HASHED, KEYS, 0);

    (void)state;
    kit.has_documents = true;
    kit.options = (struct runs_options){.txn_bytes = 32 << 10, .batch_bytes = 200 << 10};
    flush(t, (struct changes){0, KEYS, 1, 0});
    assert_int_equal(runs_measure(kit.env).least_encoding, RUNS_UNPACKED);
    while (kit.options.encoding < RUNS_COMPRESSED) {
        struct run_key from = {0};

        flush(t, (struct changes){0, KEYS, 11, 50});
        kit.options.encoding++;
        merge_all();
        assert_int_equal(runs_measure(kit.env).saved_bytes, 0);
        uint64_t before = data_bytes();

        flush(t, (struct changes){1, KEYS, 13, 100});
        while (runs_measure(kit.env).least_encoding < kit.options.encoding)
            assert_int_equal(runs_recode(kit.env, &kit.options, &from, &(uint64_t){0}), 0);
        merge_all();
        assert_in_range(data_bytes(), 1, before * 85 / 100);
        assert_int_equal(scrub(newest_view(), t), 0);
    }
    assert_true(runs_measure(kit.env).saved_bytes > 0);
    flush(t, (struct changes){0, KEYS, 1, 100});
    merge_all();
    assert_int_equal(runs_measure(kit.env).saved_bytes, 0);
}

static void a_summary_stands_for_its_value_after_a_recoding_and_a_merge(void **state)
{
    enum { KEYS = 20 };
    const struct table *t = add_table(LMDB_DATA, KEYS_HASHED, KEYS, 0);
    struct slice value = slice_of(text, 4090), found;
    uint8_t padded[4090] = {0};

    (void)state;
    set_keys(t, KEYS, 1, value);
    use_compression();
    assert_int_equal(runs_recode(kit.env, &kit.options, &(struct run_key){0}, &(uint64_t){0}), 0);
    set_keys(t, KEYS, 2, value);
    merge_all();
    memcpy(padded, text, summary_len_of(t->keys[0], value));
    for (uint32_t i = 0; i < 3 * KEYS; i++) {
        runs_omit_values(i % 3 == 1 ? summary_len_of : NULL);
        assert_int_equal(runs_get(newest_view(), t->db, t->keys[i / 3], &found), 0);
        assert_true(slice_equal(found, i % 3 == 1 ? slice_of(padded, sizeof padded) : value));
    }
}

static void a_compressed_value_gives_its_first_bytes_without_decompression(void **state)
{
    const struct table *t = add_table(LMDB_DATA, KEYS_HASHED, 1, 0);
    struct slice found;

    (void)state;
    use_compression();
    for (size_t len = 502; len < 5000; len += 36) {
        struct slice value = slice_of(text, len);

        set_keys(t, 1, 1, value);
        runs_omit_values(summary_len_of);
        assert_int_equal(runs_get(newest_view(), t->db, t->keys[0], &found), 0);
        runs_omit_values(NULL);
        assert_true(runs_is_omitted(found) && found.len == len && found.data[len - 1] == 0);
        assert_memory_equal(found.data, text, summary_len_of(t->keys[0], value));
        assert_int_equal(runs_get(newest_view(), t->db, t->keys[0], &found), 0);
        assert_true(!runs_is_omitted(found) && slice_equal(found, value));
    }
}

static void an_unknown_flag_is_no_damage(void **state)
{
    (void)state;
    assert_int_equal(packed_value_decode(slice_str("\x21row"), &(struct packed_value){0}),
                     -ERR_VERSION);
}

static void a_row_keeps_its_bytes(void **state)
{
    static const char wanted[] = "\x0f\xa0\x8d\x06\x08\x07\x06\x05\x04\x03\x02\x01\xd0\x3f\x09\xac"
                                 "\x02\x0a\0\0\0\0\0\0\0\x04key";
    const struct packed_value p = {.is_compressed = true,
                                   .is_spilled = true,
                                   .plain_len = 100000,
                                   .body_len = 8144,
                                   .tail_len = 300,
                                   .hash = 0x0102030405060708,
                                   .body_page = 9,
                                   .tail_address = 10,
                                   .summary = slice_of("key", 4)};
    uint8_t room[PACKED_ROW_MAX];

    (void)state;
    assert_true(slice_equal(packed_value_encode(&p, room), slice_of(wanted, sizeof wanted)));
    for (size_t len = 0; len < sizeof wanted; len++)
        assert_int_equal(packed_value_decode(slice_of(wanted, len), &(struct packed_value){0}),
                         -ERR_CORRUPT);
}

static void a_forged_length_is_an_error(void **state)
{
    static const uint64_t lengths[] = {
        0, 1, 999, 1001, PACKED_VALUE_MAX, PACKED_VALUE_MAX + 1, UINT64_MAX, 1000};
    struct buf scratch = {0};
    struct slice value,
        stored =
            packed_plan_compress(&(struct packed_history){0}, slice_of(text, 1000), &scratch).bytes;
    uint8_t row[PACKED_ROW_MAX] = {1};

    (void)state;
    add_table(LMDB_DATA, KEYS_HASHED, 1, 0);
    for (size_t i = 0; i < sizeof lengths / sizeof *lengths; i++) {
        uint8_t *end = mempcpy(varint_store(row + 1, lengths[i]), stored.data, stored.len);

        assert_int_equal(packed_read_value(newest_view(), slice_str("k"),
                                           slice_of(row, (size_t)(end - row)), &value),
                         lengths[i] == 1000 ? 0 : -ERR_CORRUPT);
    }
    buf_free(&scratch);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(no_size_of_random_values_wastes_a_fifth_of_its_pages),
        TEST(only_the_value_that_ends_a_block_continues_on_another_page),
        TEST(long_values_use_scattered_free_pages),
        TEST(random_values_are_seldom_tried_and_text_among_them_shrinks),
        TEST(merges_keep_the_encoding_and_a_recoding_raises_it),
        TEST(a_summary_stands_for_its_value_after_a_recoding_and_a_merge),
        TEST(a_compressed_value_gives_its_first_bytes_without_decompression),
        TEST(an_unknown_flag_is_no_damage),
        TEST(a_row_keeps_its_bytes),
        TEST(a_forged_length_is_an_error),
    };

    return cmocka_run_group_tests(tests, fill_values, NULL);
}
