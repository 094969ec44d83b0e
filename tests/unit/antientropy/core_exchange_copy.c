/* A replica that is being filled pulls row batches. */
#include "tests/unit/kit/exchange_kit.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { ROWS = 20000, BATCH_BYTES = 100000 };

static struct kit *kit;
static struct kit_side *here, *there;

static int set_up(void **state)
{
    (void)state;
    kit = calloc(1, sizeof *kit);
    assert_non_null(kit);
    kit_fill(kit, 1, 1, ROWS);
    kit->copy_bytes = BATCH_BYTES;
    here = &kit->side[0];
    there = &kit->side[1];
    here->flags = 0;
    for (uint32_t i = 0; i < ROWS; i++)
        kit_set(kit, 0, i, 0);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    kit_free(kit);
    free(kit);
    return 0;
}

static void expect_agreement(void)
{
    assert_int_equal(kit_run(kit), EXCHANGE_AGREEMENT);
    assert_true(kit_equal(kit));
    assert_false(kit->bad);
}

static void an_empty_replica_appends_all_with_the_next_batch_in_flight(void **state)
{
    (void)state;
    expect_agreement();
    assert_int_equal(here->appended, ROWS);
    assert_int_equal(here->merged + here->listed + there->listed, 0);
    assert_true(here->batches > 10);
    assert_int_equal(here->overlapped, here->batches - 1);
}

static void buffered_rows_are_merged(void **state)
{
    (void)state;
    for (uint32_t i = 0; i < ROWS; i += 2) {
        here->rows[i].version = 1;
        kit_set(kit, 1, i, 2);
    }
    expect_agreement();
    assert_int_equal(here->appended, ROWS / 2);
    assert_int_equal(here->merged, ROWS / 2);
}

static void an_interrupted_copy_resumes_in_large_batches_despite_writes(void **state)
{
    (void)state;
    kit->stop_at = 40;
    assert_int_equal(kit_run(kit), EXCHANGE_FAILED);
    assert_in_range(here->appended, ROWS / 5, ROWS / 2);
    const uint64_t first_bytes = there->bytes, first_rows = here->appended;

    for (uint32_t i = 0; i < ROWS; i += 20) {
        kit_set(kit, 0, i, 2);
        kit_set(kit, 1, i, 2);
    }
    kit->stop_at = 0;
    expect_agreement();
    assert_true(there->bytes < first_bytes * ROWS / first_rows / 10 * 11);
    assert_true(here->batches < there->bytes / BATCH_BYTES + 10);
}

static void a_small_loss_does_not_copy_the_rest_again(void **state)
{
    (void)state;
    for (uint32_t i = 0; i < ROWS; i++)
        kit_set(kit, 0, i, i < 1000 || i >= 3000);
    expect_agreement();
    assert_true(here->appended > 1500);
    assert_true(here->bytes + there->bytes < 3000 * 2 * KIT_VALUE);
}

static void only_a_replica_without_a_watermark_copies_and_only_from_one_in_sync(void **state)
{
    (void)state;
    there->flags = 0;
    expect_agreement();
    for (uint32_t i = 0; i < ROWS; i++)
        kit_set(kit, 0, i, 0);
    there->flags = EXCHANGE_WHOLE;
    here->horizon_ms = 1;
    expect_agreement();
    assert_int_equal(here->batches, 0);
}

static void a_full_disk_pauses_the_copy(void **state)
{
    (void)state;
    here->no_room = true;
    assert_int_equal(kit_run(kit), EXCHANGE_PARTIAL);
    assert_false(kit->bad);
    assert_true(there->bytes < UINT64_C(3) * BATCH_BYTES);
    here->no_room = false;
    expect_agreement();
}

static enum fault { FLIPPED, EMPTY, REPEATED, UNASKED, FAULTS } fault;

static void spoil(struct kit *k, struct repair *m)
{
    static struct buf other;
    struct row_batch_writer w;

    if (m->kind == REPAIR_PULL) { /* the first batch, or none */
        buf_clear(&other);
        row_batch_begin(&w, &other);
        if (fault == REPEATED)
            row_batch_add(&w, slice_of(&there->rows[0].pos, POSITION_BYTES),
                          &(struct stored_value){0});
        assert_int_equal(row_batch_end(&w), 0);
    }
    if (m->kind != REPAIR_ROWS)
        return;
    if (fault == FLIPPED)
        ((uint8_t *)(uintptr_t)m->u.ROWS.batch.data)[50] ^= 1;
    else if (fault == UNASKED)
        kit_post(&k->side[0], false, m);
    else if (fault == EMPTY || here->batches > 0)
        m->u.ROWS.batch = buf_slice(&other);
    if (fault == UNASKED)
        k->spoil = NULL;
}

static void bad_batches_are_refused(void **state)
{
    (void)state;
    for (fault = 0; fault < FAULTS; fault++) {
        for (uint32_t i = 0; i < ROWS; i++)
            kit_set(kit, 0, i, 0);
        here->batches = 0;
        kit->bad = false;
        kit->spoil = spoil;
        assert_int_equal(kit_run(kit), EXCHANGE_FAILED);
        assert_true(kit->bad);
    }
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(an_empty_replica_appends_all_with_the_next_batch_in_flight),
        TEST(buffered_rows_are_merged),
        TEST(an_interrupted_copy_resumes_in_large_batches_despite_writes),
        TEST(a_small_loss_does_not_copy_the_rest_again),
        TEST(only_a_replica_without_a_watermark_copies_and_only_from_one_in_sync),
        TEST(a_full_disk_pauses_the_copy),
        TEST(bad_batches_are_refused),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
