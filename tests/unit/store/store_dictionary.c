/* When a file gets a dictionary, changes it and drops it. */
#include "tests/unit/kit/runs_kit.h"

enum { KEYS = 12000, LEN = 1000, MEGABYTE_ROWS = 1000 };

/* Write so many rows from key number `from` on. Returns the percentage of their bytes that compression has saved. */
static uint64_t write_rows(struct table *t, uint32_t from, uint32_t rows)
{
    uint64_t before = runs_measure(kit.env).saved_bytes;

    flush(t, (struct changes){from, from + rows, 1, 0});
    return (runs_measure(kit.env).saved_bytes - before) * 100 / ((uint64_t)rows * LEN);
}

static uint32_t dictionaries(void)
{
    forget_dictionaries();
    assert_int_equal(scrub(newest_view(), &kit.tables[LMDB_DATA]), 0);
    return count_dictionaries(newest_view());
}

static void text_gets_one_dictionary_even_in_small_flushes_and_keeps_it(void **state)
{
    (void)state;
    use_dictionaries(UINT32_MAX, 1);
    struct table *t = add_table(LMDB_DATA, KEYS_SEQUENTIAL, KEYS, LEN);

    assert_in_range(write_rows(t, 0, 300), 0, 35);
    assert_int_equal(dictionaries(), 0);
    for (uint32_t from = 300; from < 1000; from += 5)
        write_rows(t, from, 5);
    assert_in_range(write_rows(t, 1000, 1000), 60, 100);
    reopen();
    forget_dictionaries();
    assert_in_range(write_rows(t, 2000, 100), 60, 100);
    write_rows(t, 2100, KEYS - 2100);
    assert_int_equal(dictionaries(), 1);
}

static void no_file_gets_one_against_the_protocol_the_setting_or_a_full_disk(void **state)
{
    (void)state;
    use_dictionaries(UINT32_MAX, 1);
    struct table *t = add_table(LMDB_DATA, KEYS_SEQUENTIAL, KEYS, LEN);

    for (uint32_t reason = 0; reason < 3; reason++) {
        runs_allow_dictionaries(reason != 0);
        kit.options.encoding = reason == 1 ? RUNS_PACKED : RUNS_COMPRESSED;
        kit.options.space = reason == 2 ? RUNS_SPACE_SHORT : RUNS_SPACE_AMPLE;
        write_rows(t, reason * MEGABYTE_ROWS, MEGABYTE_ROWS);
        assert_int_equal(dictionaries(), 0);
    }
}

static void values_that_have_nothing_in_common_get_none(void **state)
{
    (void)state;
    use_dictionaries(1, UINT32_MAX);
    write_rows(add_table(LMDB_DATA, KEYS_SEQUENTIAL, KEYS, LEN), 0, 3 * MEGABYTE_ROWS);
    assert_int_equal(dictionaries(), 0);
}

static void changed_data_soon_gets_another_and_the_old_one_goes_with_its_rows(void **state)
{
    (void)state;
    use_dictionaries(5 * MEGABYTE_ROWS, 2);
    struct table *t = add_table(LMDB_DATA, KEYS_SEQUENTIAL, KEYS, LEN);

    write_rows(t, 0, 8 * MEGABYTE_ROWS);
    assert_in_range(write_rows(t, 8 * MEGABYTE_ROWS, MEGABYTE_ROWS), 60, 100);
    assert_int_equal(dictionaries(), 2);
    /* The first vocabulary returns, and so does its dictionary. */
    flush(t, (struct changes){0, 5 * MEGABYTE_ROWS, 1, 0});
    assert_in_range(write_rows(t, 9 * MEGABYTE_ROWS, 500), 60, 100);
    assert_int_equal(dictionaries(), 2);
    flush(t, (struct changes){0, 9 * MEGABYTE_ROWS, 1, 100});
    for (struct runs_place place = {0}; place.table == LMDB_DATA;)
        assert_int_equal(runs_merge(kit.env, &kit.options, &place, &(uint64_t){0}), 0);
    assert_int_equal(dictionaries(), 1);
}

static void an_erasure_replaces_the_dictionary_also_under_writes(void **state)
{
    (void)state;
    use_dictionaries(UINT32_MAX, 1);
    struct table *t = add_table(LMDB_DATA, KEYS_SEQUENTIAL, KEYS, LEN);
    struct run_key from = {0};
    uint32_t added = 2 * MEGABYTE_ROWS;
    int err;

    kit.options.shares_dictionaries = true;
    write_rows(t, 0, added);
    const uint64_t old = newest_view()->state.dictionaries[0].id;
    const uint64_t saved = runs_measure(kit.env).saved_bytes;

    runs_begin_erasure();
    assert_int_equal(runs_distrust_dictionaries(kit.env), 0);
    assert_int_equal(runs_confirm_replacement(kit.env), -ERR_STALE);
    kit.options.batch_bytes = 256 << 10;
    for (; (err = runs_replace_dictionaries(kit.env, &kit.options, &from, &(uint64_t){0})) ==
           -ERR_AGAIN;
         added += 5)
        write_rows(t, added, 5);
    assert_int_equal(err, 0);
    for (struct runs_place place = {0}; place.table == LMDB_DATA;)
        assert_int_equal(runs_merge(kit.env, &kit.options, &place, &(uint64_t){0}), 0);
    assert_int_equal(runs_confirm_replacement(kit.env), 0);
    runs_end_erasure();
    assert_in_range(dictionaries(), 1, 2);
    for (int slot = 0; slot < RUNS_DICTIONARIES; slot++)
        assert_int_not_equal(newest_view()->state.dictionaries[slot].id, old);
    assert_in_range(runs_measure(kit.env).saved_bytes, saved * 9 / 10, UINT64_MAX);
}

static uint64_t dictionary_of_new_file(bool shares, uint32_t first_version)
{
    assert_true(tear_down(NULL) == 0 && set_up(NULL) == 0);
    use_dictionaries(UINT32_MAX, 1);
    kit.options.shares_dictionaries = shares;
    kit.last_version = first_version;
    write_rows(add_table(LMDB_DATA, KEYS_SEQUENTIAL, KEYS, LEN), 0, MEGABYTE_ROWS);
    assert_int_equal(count_dictionaries(newest_view()), 1);
    return newest_view()->state.dictionaries[0].id;
}

static void only_the_files_of_one_database_share_a_dictionary(void **state)
{
    const uint64_t first = dictionary_of_new_file(true, 0);

    (void)state;
    assert_int_not_equal(dictionary_of_new_file(false, 10000), first);
    assert_int_equal(dictionary_of_new_file(true, 20000), first);
}

static void a_tool_gets_a_dictionary_without_a_file(void **state)
{
    static struct packed_trainer trainer;
    const struct table t = {.db = LMDB_DATA, .value_len = LEN};
    struct packed_history history = {.trainer = &trainer};
    struct buf scratch = {0}, plain = {0};
    struct stored_value value;
    struct slice found;

    (void)state;
    use_dictionaries(UINT32_MAX, 1);
    for (uint32_t version = 1; version < MEGABYTE_ROWS; version++) {
        value = packed_plan_store(&history, value_of(&t, version), 0, &scratch);
        assert_int_equal(stored_value_expand(&value, &plain, &found), 0);
        assert_true(slice_equal(found, value_of(&t, version)));
    }
    assert_true(value.dictionary.id != 0 && value.bytes.len < LEN / 2);
    buf_free(&scratch);
    buf_free(&plain);
}

static void a_dictionary_has_no_text_that_only_one_value_has(void **state)
{
    static struct packed_trainer trainer;
    static const char common[] = "is the token of a session, whose other fields all sessions share";
    char value[256];

    (void)state;
    for (uint64_t i = 0; !trainer.is_due; i++) {
        int len = snprintf(value, sizeof value,
                           "%016llx %s, and so it goes on for a little while longer: %s",
                           (unsigned long long)hash64(&i, sizeof i), common, "the end");

        packed_trainer_sample(&trainer, slice_of(value, (size_t)len));
    }
    packed_trainer_choose(&trainer, &(struct packed_candidates){.allows_new = true});
    assert_non_null(memmem(trainer.chosen, trainer.len, common, strlen(common)));
    for (uint64_t i = 0; i < 10000; i++) {
        snprintf(value, sizeof value, "%016llx", (unsigned long long)hash64(&i, sizeof i));
        assert_null(memmem(trainer.chosen, trainer.len, value + 4, 8));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(text_gets_one_dictionary_even_in_small_flushes_and_keeps_it),
        TEST(no_file_gets_one_against_the_protocol_the_setting_or_a_full_disk),
        TEST(values_that_have_nothing_in_common_get_none),
        TEST(changed_data_soon_gets_another_and_the_old_one_goes_with_its_rows),
        TEST(an_erasure_replaces_the_dictionary_also_under_writes),
        TEST(only_the_files_of_one_database_share_a_dictionary),
        TEST(a_tool_gets_a_dictionary_without_a_file),
        TEST(a_dictionary_has_no_text_that_only_one_value_has),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
