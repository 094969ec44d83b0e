/* When anti-entropy leaves it to hints to bring a node up to date. */
#include "tests/unit/kit/antientropyd_kit.h"

static int begin(void **state)
{
    (void)state;
    kit_begin();
    a.view.member_count = 3;
    a.view.members[2].state = MEMBER_FAULTY;
    hints_view(&a);
    hints_tick(&a);
    assert_false(hints_go_first(&a));
    return 0;
}

static void count(enum counter counter, uint64_t value)
{
    counter_set(&a.workers[0].body->counters, counter, value);
}

static void a_member_comes_back(void)
{
    a.view.members[2].state = MEMBER_ALIVE;
    hints_view(&a);
}

static void who_returns_to_many_hints_gets_them_first(void **state)
{
    (void)state;
    count(CTR_hints_pending, 500);
    hints_view(&a); /* news of something else */
    assert_false(hints_go_first(&a));
    a_member_comes_back();
    assert_true(hints_go_first(&a));
}

static void who_returns_to_few_is_compared_at_once(void **state)
{
    (void)state;
    count(CTR_hints_pending, 499);
    a_member_comes_back();
    assert_false(hints_go_first(&a));
}

static void many_that_are_delivered_go_first(void **state)
{
    (void)state;
    count(CTR_hints_delivered, 499);
    hints_tick(&a);
    assert_false(hints_go_first(&a));
    count(CTR_hints_delivered, 999);
    hints_tick(&a);
    assert_true(hints_go_first(&a));
}

static void deliveries_without_end_do_not_keep_replicas_from_being_compared(void **state)
{
    (void)state;
    count(CTR_hints_delivered, 1000);
    hints_tick(&a);
    assert_true(hints_go_first(&a));
    a.hints_since_us -= 900 * 1000000ull;
    count(CTR_hints_delivered, 2000);
    hints_tick(&a);
    assert_false(hints_go_first(&a));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(who_returns_to_many_hints_gets_them_first, begin, kit_end),
        cmocka_unit_test_setup_teardown(who_returns_to_few_is_compared_at_once, begin, kit_end),
        cmocka_unit_test_setup_teardown(many_that_are_delivered_go_first, begin, kit_end),
        cmocka_unit_test_setup_teardown(
            deliveries_without_end_do_not_keep_replicas_from_being_compared, begin, kit_end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
