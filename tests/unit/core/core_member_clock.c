/* Membership: which node's wall clock is wrong. */
#include "core/available/object/horizon.h"
#include "tests/unit/kit/member_kit.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#define HOUR_MS 3600000ll

/* Nodes with clocks that are ahead by so much learn within some seconds how far each is behind the cluster's. */
static void check(unsigned count, const int64_t *ahead_ms, const int64_t *behind_ms)
{
    for (uint64_t seed = 1; seed <= 10; seed++) {
        struct kit k;

        kit_init(&k, count, seed);
        k.loss = 50000;
        for (unsigned i = 0; i < count; i++)
            k.node[i].clock_ms = ahead_ms[i];
        kit_start_all(&k, count);
        kit_run(&k, 5 * SECOND, NULL, NULL);
        for (unsigned i = 0; i < count; i++) {
            int64_t behind = member_clock_behind_ms(&k.node[i].m, HORIZON_SLACK_MS);

            assert_true(llabs(behind - behind_ms[i]) < 3000);
            assert_true(behind_ms[i] != 0 || behind == 0);
        }
        kit_free(&k);
    }
}

static void test_median(void **state)
{
    (void)state;
    check(1, (int64_t[]){HOUR_MS}, (int64_t[]){0});
    check(3, (int64_t[]){0, -4 * HOUR_MS, 0}, (int64_t[]){0, 4 * HOUR_MS, 0});
    check(3, (int64_t[]){4 * HOUR_MS, 30000, 0}, (int64_t[]){-4 * HOUR_MS + 30000, 0, 0});
    check(5, (int64_t[]){0, HOUR_MS, 0, -HOUR_MS, 0}, (int64_t[]){0, -HOUR_MS, 0, HOUR_MS, 0});
}

static void test_nobody_can_say(void **state)
{
    (void)state;
    check(2, (int64_t[]){0, HOUR_MS}, (int64_t[]){0, 0});
    check(4, (int64_t[]){0, HOUR_MS, 0, HOUR_MS}, (int64_t[]){0, 0, 0, 0});
}

/* What it finds in its sockets is old. */
static void test_pause(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 20; seed++) {
        struct kit k;

        kit_init(&k, 3, seed);
        kit_start_all(&k, 3);
        kit_run(&k, 10 * SECOND, NULL, NULL);
        kit_pause(&k, 1);
        kit_run(&k, 300 * SECOND, NULL, NULL);
        kit_wake(&k, 1);
        kit_run(&k, SECOND, NULL, NULL); /* it has read all that lay there */
        for (unsigned i = 0; i < 100; i++) {
            for (unsigned n = 0; n < 3; n++)
                assert_int_equal(member_clock_behind_ms(&k.node[n].m, HORIZON_SLACK_MS), 0);
            kit_run(&k, SECOND / 10, NULL, NULL);
        }
        kit_free(&k);
    }
}

static void test_set_right(void **state)
{
    struct kit k;

    (void)state;
    kit_init(&k, 3, 1);
    k.node[2].clock_ms = -HOUR_MS;
    kit_start_all(&k, 3);
    kit_run(&k, 10 * SECOND, NULL, NULL);
    assert_int_not_equal(member_clock_behind_ms(&k.node[2].m, HORIZON_SLACK_MS), 0);
    k.node[2].clock_ms = 0;
    member_forget_clocks(&k.node[2].m);
    for (unsigned i = 0; i < 100; i++) {
        assert_int_equal(member_clock_behind_ms(&k.node[2].m, HORIZON_SLACK_MS), 0);
        kit_run(&k, SECOND / 10, NULL, NULL);
    }
    kit_free(&k);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_median),
        cmocka_unit_test(test_nobody_can_say),
        cmocka_unit_test(test_pause),
        cmocka_unit_test(test_set_right),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
