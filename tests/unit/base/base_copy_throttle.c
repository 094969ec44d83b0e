/* The copies of a node share one rate, and take turns. */
#include "base/copy_throttle.h"
#include "base/number.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum { MIB = 1 << 20, SECOND_US = 1000000, SECONDS = 10, COPIES = 3 };

static struct copy_budget budget;
static uint64_t steps[COPIES];

/* Each copy takes a step of 1 MiB whenever it may, and at most one a millisecond. The first one always asks first. */
static void run(uint64_t rate)
{
    struct copy_throttle copies[COPIES] = {0};

    budget = (struct copy_budget){.rate = rate};
    copy_throttle_attach(&budget);
    for (int i = 0; i < COPIES; i++)
        steps[i] = 0;
    for (uint64_t now_us = SECOND_US; now_us < (1 + SECONDS) * SECOND_US; now_us += 1000)
        for (int i = 0; i < COPIES; i++)
            if (copies[i].due_us <= now_us) {
                copy_throttle_charge(&copies[i], MIB, now_us);
                steps[i]++;
            }
    assert_int_equal(budget.bytes, (steps[0] + steps[1] + steps[2]) * MIB);
}

static void copies_get_equal_shares_of_the_rate(void **state)
{
    (void)state;
    run(90 * MIB);
    for (int i = 0; i < COPIES; i++)
        assert_in_range(steps[i], 30 * SECONDS - 1, 30 * SECONDS + 3);
    run(0);
    assert_int_equal(steps[2], 1000 * SECONDS);
}

static void no_rate_stops_a_copy(void **state)
{
    (void)state;
    run(1);
    for (int i = 0; i < COPIES; i++)
        assert_int_equal(steps[i], SECONDS * SECOND_US / COPY_THROTTLE_MAX_WAIT_US);
}

static void small_messages_wait_only_when_they_add_up(void **state)
{
    struct copy_throttle t = {0};

    (void)state;
    run(1);
    assert_int_equal(copy_throttle_charge(&t, COPY_THROTTLE_STEP_BYTES - 1, SECOND_US), 0);
    assert_true(copy_throttle_charge(&t, 1, SECOND_US) > SECOND_US);
}

static void a_compaction_yields_only_while_another_copy_runs(void **state)
{
    const uint64_t later_us = SECOND_US + COPY_THROTTLE_MAX_WAIT_US;
    struct copy_throttle compaction = {0}, backup = {0};

    (void)state;
    budget = (struct copy_budget){0};
    copy_throttle_attach(&budget);
    for (int i = 0; i < 2; i++)
        assert_int_equal(copy_throttle_charge_yielding(&compaction, MIB, SECOND_US), 0);
    assert_int_equal(copy_throttle_charge(&backup, MIB, SECOND_US), 0);
    assert_int_equal(copy_throttle_charge_yielding(&compaction, MIB, SECOND_US),
                     SECOND_US + SECOND_US / (COPY_THROTTLE_YIELDING_RATE / MIB));
    assert_int_equal(copy_throttle_charge_yielding(&compaction, MIB, later_us), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(copies_get_equal_shares_of_the_rate),
        cmocka_unit_test(no_rate_stops_a_copy),
        cmocka_unit_test(small_messages_wait_only_when_they_add_up),
        cmocka_unit_test(a_compaction_yields_only_while_another_copy_runs),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
