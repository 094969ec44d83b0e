/* Background work gives way when clients have to wait for its sake, and takes what is left again. */
#include "shm/pace.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

enum { LEAST = 100, MOST = 6400 };

static const struct pace_rule rule = {LEAST, MOST, PACE_PERCENT, PACE_GROWTH};

/* A tenth of a second in which 200 requests took so long. */
static bool step(struct pace *p, uint64_t us, bool working)
{
    static struct hist recent;

    memset(&recent, 0, sizeof recent);
    for (int i = 0; i < 200; i++)
        hist_add(&recent, us);
    return pace_step(p, &recent, working, &rule);
}

static void it_gives_way_to_clients_that_wait(void **state)
{
    struct pace p = {0};

    (void)state;
    for (int i = 0; i < 10; i++)
        assert_false(step(&p, 2000, false));
    assert_int_equal(p.budget, MOST);
    assert_false(step(&p, 2500, true));
    assert_false(step(&p, 9000, true)); /* once is chance */
    assert_false(step(&p, 2500, true));
    assert_false(step(&p, 9000, true));
    for (int i = 0; i < 20; i++)
        assert_true(step(&p, 9000, true));
    assert_int_equal(p.budget, LEAST);
    for (int i = 0; i < 30; i++)
        assert_false(step(&p, 2000, true));
    assert_int_equal(p.budget, MOST);
}

static void chance_does_not_slow_it_down(void **state)
{
    static const uint64_t us[] = {2000, 4000, 6000, 4000};
    struct pace p = {0};

    (void)state;
    for (int i = 0; i < 40; i++)
        assert_false(step(&p, us[i % 4], false));
    for (int i = 0; i < 1000; i++)
        assert_false(step(&p, us[i % 4], true));
    assert_int_equal(p.budget, MOST);
}

static void without_clients_it_has_everything(void **state)
{
    static struct hist none;
    struct pace p = {0};

    (void)state;
    step(&p, 2000, false);
    assert_false(step(&p, 9000, true));
    assert_true(step(&p, 9000, true));
    assert_false(pace_step(&p, &none, true, &rule));
    assert_int_equal(p.budget, MOST);
}

static void raised_limits_hold_at_once(void **state)
{
    static struct hist none;
    struct pace p = {0};

    (void)state;
    step(&p, 2000, false);
    assert_false(pace_step(&p, &none, false, &(struct pace_rule){1, 1, PACE_PERCENT, PACE_GROWTH}));
    assert_int_equal(p.budget, 1);
    assert_false(step(&p, 2000, true));
    assert_in_range(p.budget, LEAST, MOST);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(it_gives_way_to_clients_that_wait),
        cmocka_unit_test(chance_does_not_slow_it_down),
        cmocka_unit_test(without_clients_it_has_everything),
        cmocka_unit_test(raised_limits_hold_at_once),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
