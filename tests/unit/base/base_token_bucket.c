/* The token bucket. */
#include "base/token_bucket.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define SECOND_US UINT64_C(1000000)
#define NOW_US    (1000 * SECOND_US)

static void test_idle_time_earns_only_the_burst(void **state)
{
    struct token_bucket b = {0};

    (void)state;
    assert_int_equal(token_bucket_take(&b, 10, 10, SECOND_US, NOW_US), NOW_US);
    assert_int_equal(token_bucket_take(&b, 30, 10, SECOND_US, NOW_US), NOW_US + 3 * SECOND_US);
    assert_int_equal(token_bucket_take(&b, 10, 10, SECOND_US, 2 * NOW_US), 2 * NOW_US);
    assert_int_equal(token_bucket_take(&(struct token_bucket){0}, 1, 1, NOW_US, 1), SECOND_US);
}

static void test_tiny_and_huge_costs_count(void **state)
{
    struct token_bucket b = {0};

    (void)state;
    for (int i = 0; i < 1000; i++)
        token_bucket_take(&b, 100, 1000000000, 0, NOW_US);
    assert_int_equal(token_bucket_due_us(&b), NOW_US + 100);
    assert_int_equal(token_bucket_cost_ns(UINT64_C(1) << 50, UINT64_C(1) << 50), 1000 * SECOND_US);
    assert_int_equal(token_bucket_cost_ns(UINT64_MAX, 0), 0);
}

static void test_a_debt_follows_refunds_rates_and_caps(void **state)
{
    struct token_bucket b = {0};

    (void)state;
    token_bucket_take(&b, 100, 1, 0, NOW_US);
    token_bucket_refund(&b, 20, 1);
    token_bucket_change_rate(&b, 1, 10, NOW_US);
    assert_int_equal(token_bucket_due_us(&b), NOW_US + 8 * SECOND_US);
    token_bucket_cap(&b, NOW_US + SECOND_US);
    assert_int_equal(token_bucket_due_us(&b), NOW_US + SECOND_US);
    token_bucket_change_rate(&b, 10, 0, NOW_US);
    token_bucket_change_rate(&b, 0, 10, 2 * NOW_US);
    assert_int_equal(token_bucket_due_us(&b), NOW_US);
    token_bucket_refund(&b, NOW_US, 1);
    assert_int_equal(token_bucket_due_us(&b), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_idle_time_earns_only_the_burst),
        cmocka_unit_test(test_tiny_and_huge_costs_count),
        cmocka_unit_test(test_a_debt_follows_refunds_rates_and_caps),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
