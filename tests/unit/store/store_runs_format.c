/* The stored bytes of sorted runs. A change to any of them needs a new format version. */
#include "base/err.h"
#include "base/hash.h"
#include "store/runs/run_builder.h"
#include "store/runs/runs_format.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#define SEED UINT64_C(0x0123456789abcdef)

static void assert_hex(const uint8_t *bytes, size_t len, const char *expected)
{
    char text[2 * RUN_PAGE + 1] = "";

    for (size_t i = 0; i < len; i++)
        snprintf(text + 2 * i, 3, "%02x", bytes[i]);
    assert_string_equal(text, expected);
}

static void a_block_keeps_its_bytes(void **state)
{
    static struct run_block_builder builder;
    uint8_t large[RUNS_LARGE_ROW], bytes[RUN_PAGE];
    const struct run_row rows[] = {{slice_str("key"), slice_str("value"), RUN_VALUE},
                                   {slice_str("key1"), slice_str(""), RUN_TOMBSTONE},
                                   {slice_str("key234"), {large, sizeof large}, RUN_LARGE}};

    (void)state;
    runs_large_describe(slice_str("large"), SEED, large);
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++)
        assert_true(run_block_add(&builder, &rows[i]));
    assert_hex(bytes, run_block_write(&builder, SEED, bytes),
               "030003006b657900000a0000311000333224003f0ef7d60076616c756524e40d83053165"
               "b3ca0c0e323334050000005333f7fd77c50fff");
}

static int hash_page(void *digest, uint64_t id, const uint8_t page[RUN_PAGE])
{
    store_le64(digest, hash64_seed(page, RUN_PAGE, load_le64(digest) + id));
    return 0;
}

/* The run has two levels of index, a filter and a radix table. */
static void a_run_and_its_range_keep_their_bytes(void **state)
{
    static uint8_t digest[8], value[200];
    static struct run_builder builder = {
        .store = hash_page, .context = digest, .seed = SEED, .run.first_page = 7};
    struct runs_range range = {.garbage = 9, .count = 1, .lower = {1, "a"}, .upper = {1, "z"}};
    uint8_t key[9] = "k", bytes[RUNS_RANGE_ENCODED_MAX];
    const struct run_row row = {{key, sizeof key}, {value, sizeof value}, RUN_VALUE};
    struct run_key row_key;

    (void)state;
    for (uint64_t i = 0; i < 10000; i++) {
        store_be64(key + 1, i * 1000003);
        assert_int_equal(run_builder_add(&builder, &row), 0);
    }
    assert_int_equal(run_builder_finish(&builder, &range.runs[0]), 0);
    run_builder_free(&builder);
    assert_int_equal(range.runs[0].depth, 2);
    assert_hex(digest, sizeof digest, "a6168baebb8a81f7");
    runs_range_row_key(1, &range, &row_key);
    assert_hex(row_key.bytes, row_key.len, "027a");
    assert_hex(bytes, runs_range_encode(&range, SEED, run_key_slice(&row_key), bytes),
               "2c04833f8cba8fe009000000010700000000000000160200000f02000057eb2000020000"
               "002f820000fa000000040000000000000016fd530210270000a043210061");
    runs_range_row_key(1, &(struct runs_range){0}, &row_key);
    assert_hex(row_key.bytes, row_key.len, "03");
}

static void the_state_keeps_its_bytes_and_a_later_version_is_no_damage(void **state)
{
    struct runs_state s = {
        .seed = SEED,
        .next_page = 5,
        .tables = {{.complete = true, .runs = 2, .bytes = 300, .garbage = 4, .rows = 6},
                   {.boundary = {1, "b"}}}};
    uint8_t bytes[RUNS_STATE_ENCODED_MAX];
    size_t len = runs_state_encode(&s, bytes);

    (void)state;
    assert_hex(bytes, len,
               "5f1e5271a8757f0c01efcdab896745230105000000000000000102ac0204060000000000"
               "000162000000000000000000000000000000000000");
    bytes[8] += 3;
    assert_int_equal(runs_state_decode(slice_of(bytes, len), &s), -ERR_CORRUPT);
    store_le64(bytes, hash64_seed("\xff", 1, hash64(bytes + 8, len - 8)));
    assert_int_equal(runs_state_decode(slice_of(bytes, len), &s), -ERR_VERSION);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_block_keeps_its_bytes),
        cmocka_unit_test(a_run_and_its_range_keep_their_bytes),
        cmocka_unit_test(the_state_keeps_its_bytes_and_a_later_version_is_no_damage),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
