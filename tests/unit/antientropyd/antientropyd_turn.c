/* Which exchanges have to give way to other replicas of their partition. */
#include "antientropyd/turn.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum { MINUTE_MS = 60000, HOUR_S = 3600, BATCH = 64 << 10, MIB = 1 << 20 };

/* An exchange that moves `bytes` each `every_s` seconds: after how many seconds it has to give way; 0: never. */
static uint32_t ends_after(const struct turn_rule *rule, uint64_t bytes, uint32_t every_s,
                           bool wanted, bool waits)
{
    struct turn t = {0};

    for (uint32_t s = 1; s <= HOUR_S; s++) {
        t.wanted |= wanted;
        t.bytes += s % every_s == 0 ? bytes : 0;
        if (turn_is_over(&t, rule, waits))
            return s;
    }
    return 0;
}

static void a_peer_that_answers_now_and_then_gives_way_after_a_minute(void **state)
{
    struct turn_rule rule = turn_rule(MINUTE_MS, 64 * MIB, 4);

    (void)state;
    assert_int_equal(ends_after(&rule, 2 * BATCH, 30, true, true), 60);
    assert_int_equal(ends_after(&rule, 100, 1, true, true), 60);
}

static void who_keeps_nobody_waiting_may_take_its_time(void **state)
{
    struct turn_rule rule = turn_rule(MINUTE_MS, 64 * MIB, 4);

    (void)state;
    assert_int_equal(ends_after(&rule, 2 * BATCH, 30, false, true), 0);
}

static void a_peer_is_not_blamed_for_the_own_worker(void **state)
{
    struct turn_rule rule = turn_rule(MINUTE_MS, 64 * MIB, 4);

    (void)state;
    assert_int_equal(ends_after(&rule, 2 * BATCH, 30, true, false), 0);
}

/* All exchanges that may run share it, and each message waits for those of the others. */
static void whoever_has_its_share_of_the_least_budget_goes_on(void **state)
{
    static const uint64_t bandwidths[] = {64 << 10, 256 << 10, MIB, 64 * MIB};

    (void)state;
    for (unsigned i = 0; i < sizeof bandwidths / sizeof bandwidths[0]; i++)
        for (uint32_t concurrency = 1; concurrency <= 64; concurrency *= 4) {
            struct turn_rule rule = turn_rule(MINUTE_MS, bandwidths[i], concurrency);
            uint64_t budget = bandwidths[i] < MIB ? bandwidths[i] : MIB;
            uint64_t share = budget / (3 * concurrency);
            uint64_t bytes = share > BATCH ? share : BATCH; /* what comes in a second, or later */

            if (bytes / share < 60) /* else one message takes more than a stretch */
                assert_int_equal(
                    ends_after(&rule, bytes, (uint32_t)((bytes - 1) / share + 1), true, true), 0);
        }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_peer_that_answers_now_and_then_gives_way_after_a_minute),
        cmocka_unit_test(who_keeps_nobody_waiting_may_take_its_time),
        cmocka_unit_test(a_peer_is_not_blamed_for_the_own_worker),
        cmocka_unit_test(whoever_has_its_share_of_the_least_budget_goes_on),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
