/* The estimate of the round trip to another node. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "workers/link/link_round_trip.h"

static void a_fast_network_needs_no_extra_ping(void **state)
{
    struct round_trip t = {0};

    (void)state;
    assert_false(link_round_trip_add(&t, 50, 1));
    assert_false(link_round_trip_add(&t, ROUND_TRIP_NEAR_US, 2));
    assert_false(link_round_trip_add(&t, 50, 3));
}

static void the_estimate_covers_jitter(void **state)
{
    struct round_trip t = {0};

    (void)state;
    assert_true(link_round_trip_add(&t, 150000, 1));
    for (unsigned i = 0; i < 100; i++) {
        assert_false(link_round_trip_add(&t, 150000 - i % 4 * 30000, 2));
        assert_int_equal(t.longest_us, 150000);
    }
}

static void a_slow_spell_is_forgotten_without_waiting_for_heartbeats(void **state)
{
    struct round_trip t = {0};
    unsigned pings = 1;

    (void)state;
    for (unsigned i = 0; i < 100; i++)
        link_round_trip_add(&t, UINT64_MAX, 1);
    assert_int_equal(t.longest_us, ROUND_TRIP_MAX_US);
    while (link_round_trip_add(&t, 100, 2))
        assert_in_range(++pings, 1, ROUND_TRIP_SAMPLES);
    assert_int_equal(t.longest_us, 100);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_fast_network_needs_no_extra_ping),
        cmocka_unit_test(the_estimate_covers_jitter),
        cmocka_unit_test(a_slow_spell_is_forgotten_without_waiting_for_heartbeats),
    };

    return cmocka_run_group_tests_name("round trips between nodes", tests, NULL, NULL);
}
