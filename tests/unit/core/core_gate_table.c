/* The table of gates: leases, takeovers, its bound, and merges. */
#include "base/err.h"
#include "core/member/gate_table.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define NOW_MS 1000000

static struct gate import(uint64_t identity, uint64_t run, uint64_t databases)
{
    return (struct gate){.token = identity << 32 | run, .databases = databases};
}

static uint32_t closed(const struct gate_table *t, uint64_t wall_ms)
{
    struct ring_gate view[RING_GATES];
    uint32_t databases = 0;

    gate_table_fill_view(t, wall_ms, view);
    for (size_t i = 0; i < RING_GATES; i++)
        databases |= view[i].databases;
    return databases;
}

static void merge(struct gate_table *into, const struct gate_table *from)
{
    uint8_t bytes[GATE_TABLE_BYTES];

    assert_true(gate_table_merge(into, gate_table_encode(from, bytes)));
}

static void an_import_lapses_and_a_restore_does_not(void **state)
{
    const struct gate copy = import(1, 1, 2), restore = {0, 9, GATE_RESTORE, 1, 0};
    struct gate_table t = {0};

    (void)state;
    assert_int_equal(gate_table_close(&t, &copy, NOW_MS), 0);
    assert_int_equal(gate_table_close(&t, &restore, NOW_MS), 0);
    assert_int_equal(gate_table_renew(&t, &copy, NOW_MS + 1), 0);
    assert_int_equal(closed(&t, NOW_MS + GATE_LEASE_MS), 3);
    assert_int_equal(gate_table_renew(&t, &copy, NOW_MS + GATE_LEASE_MS + 1), -ERR_NOTFOUND);
    assert_int_equal(closed(&t, INT64_MAX), 1);
}

static void only_a_repetition_or_a_restore_takes_a_gate_over(void **state)
{
    const struct gate first = import(1, 1, 1), again = import(1, 2, 1), other = import(2, 1, 1);
    const struct gate restore = {0, 9, GATE_RESTORE, 1, 0};
    struct gate_table t = {0};

    (void)state;
    assert_int_equal(gate_table_close(&t, &first, NOW_MS), 0);
    assert_int_equal(gate_table_close(&t, &other, NOW_MS), 0);
    assert_int_equal(gate_table_close(&t, &again, NOW_MS), 0);
    assert_false(gate_table_open(&t, &first, NOW_MS));
    assert_true(gate_table_open(&t, &again, NOW_MS));
    assert_int_equal(closed(&t, NOW_MS), 1);
    assert_int_equal(gate_table_close(&t, &restore, NOW_MS), 0);
    assert_int_equal(gate_table_renew(&t, &other, NOW_MS), -ERR_NOTFOUND);
    assert_int_equal(gate_table_close(&t, &first, NOW_MS), -ERR_BUSY);
    assert_false(gate_table_open(&t, &(struct gate){.databases = 1}, NOW_MS));
}

static void a_full_table_refuses_another_gate(void **state)
{
    struct gate_table t = {0};

    (void)state;
    for (uint64_t i = 0; i <= RING_GATES; i++) {
        const struct gate g = import(i, 1, 1);

        assert_int_equal(gate_table_close(&t, &g, NOW_MS), i < RING_GATES ? 0 : -ERR_LIMIT);
    }
}

static void merges_commute_and_revive_no_gate(void **state)
{
    const struct gate one = import(1, 1, 1), two = import(2, 1, 2);
    struct gate_table a = {0}, b = {0};

    (void)state;
    assert_int_equal(gate_table_close(&a, &one, NOW_MS), 0);
    assert_int_equal(gate_table_close(&b, &two, NOW_MS), 0);
    const struct gate_table old_a = a;

    merge(&a, &b);
    merge(&b, &old_a);
    assert_memory_equal(&a, &b, sizeof a);
    /* The tool whose gate has lost the slot repeats its request. */
    assert_int_equal(gate_table_close(&a, &one, NOW_MS), 0);
    assert_int_equal(gate_table_close(&a, &two, NOW_MS), 0);
    assert_int_equal(closed(&a, NOW_MS), 3);
    assert_true(gate_table_open(&a, &(struct gate){.databases = 3}, NOW_MS - 500));
    merge(&a, &b);
    assert_false(gate_table_merge(&a, slice_str("short")));
    assert_int_equal(closed(&a, NOW_MS), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_import_lapses_and_a_restore_does_not),
        cmocka_unit_test(only_a_repetition_or_a_restore_takes_a_gate_over),
        cmocka_unit_test(a_full_table_refuses_another_gate),
        cmocka_unit_test(merges_commute_and_revive_no_gate),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
