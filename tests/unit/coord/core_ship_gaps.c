/* Which views and gaps hold the shipping watermark back. */
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <setjmp.h>

#include <cmocka.h>

#include "core/available/handoff/ship_gaps.h"

static struct ring_view view = {.epoch = 1, .member_count = 2, .remote_datacenters = 1};

/* A round has ended just before the view arrives. */
static bool is_unknown_after_view(struct ship_gaps *g)
{
    uint64_t closed_us = g->reset_us + 1;

    ship_gaps_follow(g, &view, 1, closed_us + 1);
    return ship_gaps_watermark(0, g->reset_us, closed_us) == SHIP_WATERMARK_UNKNOWN;
}

static void a_start_a_ring_change_and_a_returning_node_make_it_unknown(void **state)
{
    struct ship_gaps g = {0};

    (void)state;
    assert_true(is_unknown_after_view(&g));
    view.epoch++;
    assert_true(is_unknown_after_view(&g));
    view.datacenters[1].epoch++;
    assert_true(is_unknown_after_view(&g));
    view.datacenters[1].state = DATACENTER_DRAINING;
    assert_true(is_unknown_after_view(&g));
    view.members[1].state = MEMBER_FAULTY;
    assert_false(is_unknown_after_view(&g));
    view.members[1].state = MEMBER_ALIVE;
    assert_true(is_unknown_after_view(&g));
}

static void a_round_between_two_drops_raises_it_only_to_its_own_start(void **state)
{
    struct ship_gaps g = {0};

    (void)state;
    ship_gaps_drop(&g, ship_gaps_time_ms(10000), 10000);
    ship_gaps_drop(&g, ship_gaps_time_ms(30000), 30000);
    assert_int_equal(ship_gaps_watermark(g.dropped_ms, 0, 5000), ship_gaps_time_ms(10000));
    ship_gaps_close(&g, 20000);
    assert_int_equal(ship_gaps_watermark(g.dropped_ms, 0, 20000), ship_gaps_time_ms(20000));
    ship_gaps_close(&g, 40000);
    assert_int_equal(ship_gaps_watermark(g.dropped_ms, 0, 40000), SHIP_WATERMARK_NOW);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_start_a_ring_change_and_a_returning_node_make_it_unknown),
        cmocka_unit_test(a_round_between_two_drops_raises_it_only_to_its_own_start),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
