/* The bytes that nodes store and send for shards. A round trip alone would not notice that a field has moved. */
#include "core/linearizable/shard/shard_audit.h"
#include "core/linearizable/shard/shard_merge.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/* Check both directions, and that the decoder refuses the bytes without their last one. */
#define ASSERT_FORMAT(type, released, ...)                                                         \
    do {                                                                                           \
        const struct type record = {__VA_ARGS__};                                                  \
        struct type decoded = {0};                                                                 \
        struct slice rest = VARINT_RECORD_BYTES(type, &record);                                    \
                                                                                                   \
        assert_int_equal(rest.len, sizeof(released) - 1);                                          \
        assert_memory_equal(rest.data, released, rest.len);                                        \
        assert_false(type##_unpack(&(struct slice){rest.data, rest.len - 1}, &decoded));           \
        assert_true(type##_unpack(&rest, &decoded));                                               \
        assert_int_equal(rest.len, 0);                                                             \
        assert_memory_equal(&decoded, &record, sizeof record);                                     \
    } while (0)

static void a_step_keeps_its_bytes(void **state)
{
    (void)state;
    ASSERT_FORMAT(shard_list_request, "\x01\x02\x03\x04\x05\x06", .from = {.high = 1, .low = 2},
                  .bytes = 3, .has_pattern = 4, .has_type = 5, .counts = 6);
    ASSERT_FORMAT(
        shard_step,
        "\x01\x02\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x04\x05\xac\x02\x07\x08\x09\x0a", .op = 1,
        .flags = 2, .id = {.coordinator = UINT64_MAX, .serial = 4}, .ticket = 5, .age_ms = 300,
        .bits = 7, .number = 8, .rows = 9, .era = 10);
}

static void a_label_keeps_its_bytes(void **state)
{
    uint8_t bytes[GROUP_LABEL_BYTES];

    (void)state;
    group_defer_store_label((struct group_label){0x04030201, 0x0605, 0x0c0b0a090807}, bytes);
    assert_memory_equal(bytes, "\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c", sizeof bytes);
}

static void the_answers_of_a_shard_keep_their_bytes(void **state)
{
    (void)state;
    ASSERT_FORMAT(shard_grant,
                  "\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c"
                  "\x0d\x0e\x0f\x10\x11\x12\x13\x14\x15\x16\x17\x18",
                  .ticket = 1, .time_ms = 2, .era = 3, .seed = 4, .revision = 5, .keys = 6,
                  .expiring = 7, .bytes = 8, .evicted = 9, .loading = 10,
                  .config = {.maxmemory = 11, .policy = 12, .events = 13, .max_staleness_ms = 14},
                  .shard_bits = 15, .ordered = 16, .attempt = 17, .script_epoch = 18, .full = 19,
                  .untracked = 20, .has_leased_keys = 21,
                  .goal = {.bits = 22, .ordered = 23, .failure = 24});
    ASSERT_FORMAT(shard_status, "\x01\x02\x03\x04", .shard_bits = 1,
                  .goal = {.bits = 2, .ordered = 3, .failure = 4});
    ASSERT_FORMAT(shard_page_info, "\x01\x02\x03\x04\x05\x06\x07", .shard_bits = 1, .loading = 2,
                  .revision = 3, .flushed_revision = 4, .generation = 5, .complete = 6,
                  .read_bytes = 7);
    ASSERT_FORMAT(shard_ingest_info, "\x01\x02\x03\x04", .shard_bits = 1, .epoch = 2, .keys = 3,
                  .expiring = 4);
}

static void the_changes_in_an_intent_keep_their_bytes(void **state)
{
    (void)state;
    ASSERT_FORMAT(shard_settings, "\x01\x02\x03\x04\x05\x06\x07\x08\x09",
                  .config = {.maxmemory = 1, .policy = 2, .events = 3, .max_staleness_ms = 4},
                  .seed = 5, .shard_bits = 6, .ordered = 7, .announced_bits = 8, .attempt = 9);
    ASSERT_FORMAT(shard_opening, "\x01\x02\x03\x04\x05\x06", .seed = 1, .revision = 2,
                  .flushed_revision = 3, .generation = 4, .time_ms = 5, .bootstrap_eras = 6);
    ASSERT_FORMAT(shard_move, "\x01\x02\x03\x04", .shard = 1, .revision = 2, .keys = 3,
                  .expiring = 4);
    ASSERT_FORMAT(data_split_goal, "\x01\x02\x03", .bits = 1, .ordered = 2, .failure = 3);
}

static void the_rows_of_a_shard_keep_their_bytes(void **state)
{
    (void)state;
    ASSERT_FORMAT(shard_staged, "\x01\x02\x03", .epoch = 1, .generation = 2, .count = 3);
    ASSERT_FORMAT(shard_prepared, "\x01\x02\x03\x04", .age_ms = 1, .primary = 2, .primary_era = 3,
                  .modes = 4);
    ASSERT_FORMAT(data_split, "\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b",
                  .goal = {.bits = 1, .ordered = 2, .failure = 3},
                  .copy = {.coordinator = 4, .serial = 5, .step = 6, .keys = 7, .expiring = 8},
                  .first_revision = 9, .bootstrap_eras = 10, .trim_position = 11);
}

static void a_repair_keeps_its_bytes(void **state)
{
    (void)state;
    ASSERT_FORMAT(shard_merge, "\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b", .complete_ingest = 1,
                  .has_copy = 2, .copy_epoch = 3, .copy_is_complete = 4, .value = 5,
                  .generation = 6, .pieces = 7, .fence_era = 8, .fence = 9, .source_era = 10,
                  .ordered = 11);
    ASSERT_FORMAT(shard_holdings, "\x01\x02\x03\x04\x05", .first_era = 1, .has_copy = 2,
                  .has_foreign_keys = 3, .source_era = 4, .ordered = 5);
    ASSERT_FORMAT(shard_cursor, "\x01\x02\x03\x04", .high = 1, .low = 2, .revision = 3, .piece = 4);
    ASSERT_FORMAT(shard_exported, "\x01\x02", .keys = 1, .expiring = 2);
    ASSERT_FORMAT(shard_piece, "\x01\x02", .number = 1, .is_last = 2);
    ASSERT_FORMAT(shard_merged, "\x01\x02\x03\x04", .keys = 1, .expiring = 2, .revision = 3,
                  .bootstrap_eras = 4);
}

#define BYTES(literal) slice_of(literal, sizeof(literal) - 1)

/* Shard 0 has a transaction of age 7 on the keys x and y. Shard 1 has lost it with its first era. */
static void a_history_and_its_report_keep_their_bytes(void **state)
{
    static struct shard_audit audit = {.count = 2, .report.eras = {1, 2}};
    const struct slice pages[] = {BYTES("\x03\x05\0\0" /* report */
                                        "\0"           /* horizon */
                                        "\x18\0\0\0\0\0\0\0\x07the sixteen-byte"
                                        "\x0a\x04\0\x01\x01\x01\x02\x01x\x01y"),
                                  BYTES("\0\0"), BYTES("\0\0")};
    uint8_t row[SHARD_REPORT_MAX];
    uint32_t shard = 0;

    (void)state;
    for (size_t i = 0; i < sizeof pages / sizeof *pages; i++) {
        assert_int_equal(shard_audit_add_page(&audit, shard, pages[i]), 0);
        assert_int_equal(shard_audit_advance(&audit, &shard), 0);
    }
    assert_int_equal(shard, 2);
    assert_true(slice_equal(shard_report_encode(&audit.report, row), BYTES("\x05\x01\0\x01\x02")));
    assert_true(slice_equal(buf_slice(&audit.torn), BYTES("\x08\x07\x01\x01\x02\x01x\x01y")));
    shard_audit_free(&audit);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_step_keeps_its_bytes),
        cmocka_unit_test(a_label_keeps_its_bytes),
        cmocka_unit_test(the_answers_of_a_shard_keep_their_bytes),
        cmocka_unit_test(the_changes_in_an_intent_keep_their_bytes),
        cmocka_unit_test(the_rows_of_a_shard_keep_their_bytes),
        cmocka_unit_test(a_repair_keeps_its_bytes),
        cmocka_unit_test(a_history_and_its_report_keep_their_bytes),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
