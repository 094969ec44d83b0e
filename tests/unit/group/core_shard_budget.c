/* The budget of a coordinator: who gets memory, and in which order. */
#include "core/linearizable/shard/shard_budget.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static void large_transactions_get_the_overdraft_in_order(void **state)
{
    struct shard_budget b = {.limit = 3200};
    struct shard_reservation first = {0}, second = {0}, third = {0};

    (void)state;
    assert_true(shard_budget_reserve(&b, &first, 9000));
    assert_false(shard_budget_reserve(&b, &second, 9000));
    shard_budget_enqueue(&b, &second, 9000);
    assert_true(shard_budget_reserve(&b, &third, 1000));
    assert_null(shard_budget_admit(&b));
    shard_budget_settle(&b, &first, 500);
    assert_false(shard_budget_reserve(&b, &third, 9000));
    shard_budget_enqueue(&b, &third, 9000);
    assert_int_equal(b.used, 500);
    assert_ptr_equal(shard_budget_admit(&b), &second);
    assert_null(shard_budget_admit(&b));
    shard_budget_release(&b, &second);
    assert_ptr_equal(shard_budget_admit(&b), &third);
}

static void small_transactions_wait_only_for_small_ones(void **state)
{
    struct shard_budget b = {.limit = 3200};
    struct shard_reservation large[3] = {0}, small[10] = {0};

    (void)state;
    assert_true(shard_budget_reserve(&b, &large[0], 2400));
    assert_true(shard_budget_reserve(&b, &large[1], 101));
    assert_false(shard_budget_reserve(&b, &large[2], 101));
    shard_budget_enqueue(&b, &large[2], 101);
    for (size_t i = 0; i < 8; i++)
        assert_true(shard_budget_reserve(&b, &small[i], 100));
    assert_false(shard_budget_reserve(&b, &small[8], 100));
    shard_budget_enqueue(&b, &small[8], 100);
    shard_budget_release(&b, &small[0]);
    assert_false(shard_budget_reserve(&b, &small[9], 1));
    assert_ptr_equal(shard_budget_admit(&b), &small[8]);
    assert_null(shard_budget_admit(&b));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(large_transactions_get_the_overdraft_in_order),
        cmocka_unit_test(small_transactions_wait_only_for_small_ones),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
