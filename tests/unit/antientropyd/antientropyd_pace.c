/* What antientropyd takes for the clients' delay and for work, and what the copies get then. */
#include "tests/unit/kit/antientropyd_kit.h"

enum { MIB = 1 << 20, STEP = 40 * MIB, LOOK_US = 100000, REST_US = 2000, SLOW_US = 12000 };

#define FULL_SPEED (UINT64_C(10) * STEP)

static struct counter_block counters;
static struct copy_budget budget;
static uint64_t now_us;

/* So many looks. Between two of them come these requests, and the copies move up to so many bytes. */
static void pass(int looks, int requests, uint64_t us, uint64_t bytes)
{
    for (int i = 0; i < looks; i++) {
        for (int r = 0; r < requests; r++)
            hist_add(&a.workers[0].body->hists[WORKER_HIST_GET].hist, us);
        budget.bytes += budget.rate != 0 ? min_u64(bytes, budget.rate / 10) : bytes;
        pace_tick(&a, now_us += LOOK_US);
    }
}

static int begin(void **state)
{
    (void)state;
    kit_begin();
    budget =
        (struct copy_budget){.bytes = UINT64_C(1) << 50, .rate = 1}; /* of an earlier process */
    a.counters = &counters;
    a.copies = &budget;
    now_us = 1000000;
    pass(10, 200, REST_US, 0);
    assert_int_equal(budget.rate, 0);
    return 0;
}

static void copies_give_way_to_slow_clients(void **state)
{
    (void)state;
    pass(10, 200, REST_US, STEP);
    pass(10, 200, 4 * (uint64_t)REST_US, STEP);
    assert_int_equal(budget.rate, 0);
    pass(2, 200, SLOW_US, STEP);
    assert_int_equal(budget.rate, FULL_SPEED / 2);
    pass(30, 200, REST_US, STEP);
    assert_int_equal(budget.rate, 0);
}

static void a_few_requests_a_look_add_up_to_a_sample(void **state)
{
    (void)state;
    pass(10, 1, SLOW_US, STEP);
    assert_int_equal(budget.rate, FULL_SPEED / 2);
}

static void slow_syncs_count_on_a_node_without_clients(void **state)
{
    (void)state;
    a.workers[0].body->sync_ms = 20;
    pass(50, 0, 0, STEP);
    assert_int_equal(budget.rate, 0);
    a.workers[0].body->sync_ms = 200;
    pass(15, 0, 0, STEP);
    assert_int_equal(budget.rate, FULL_SPEED / 4);
}

static void comparisons_of_equal_replicas_are_rest(void **state)
{
    (void)state;
    pass(20, 200, SLOW_US, 100); /* clients have become slower by themselves, */
    pass(3, 200, SLOW_US, STEP); /* ... and the copy does not make them slower yet */
    assert_int_equal(budget.rate, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(copies_give_way_to_slow_clients, begin, kit_end),
        cmocka_unit_test_setup_teardown(a_few_requests_a_look_add_up_to_a_sample, begin, kit_end),
        cmocka_unit_test_setup_teardown(slow_syncs_count_on_a_node_without_clients, begin, kit_end),
        cmocka_unit_test_setup_teardown(comparisons_of_equal_replicas_are_rest, begin, kit_end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
