/* When a leader reports that it is busy, so that health advises shards. */
#include "core/linearizable/group/set/group_set_impl.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

static struct group_load load;

static struct group_load on_load(void *context)
{
    (void)context;
    return load;
}

/* The arguments are percentages of the time. */
static unsigned reported(unsigned leader, unsigned worker, unsigned others)
{
    static struct group_set set = {.options.busy_ms = 6000, .host.load = on_load};
    struct group_lead lead = {.batch = calloc(1, group_batch_size())};
    struct group_replica replica = {.set = &set, .lead = &lead};
    struct group_utilization out = {0};

    assert_non_null(lead.batch);
    for (int turn = 0; turn < 100; turn++) {
        set.now_ms += 100;
        load.own_ms += worker;
        load.others_ms += others;
        group_utilization_note_turn(&replica, set.now_ms - leader);
    }
    group_utilization_status(&replica, &out);
    free(lead.utilization);
    free(lead.batch);
    return out.busy_percent;
}

static void a_full_worker_beside_idle_ones_counts_for_its_leader(void **state)
{
    (void)state;
    assert_int_equal(reported(30, 95, 10), 95);
    assert_int_equal(reported(60, 95, 90), 60);
}

static void shards_are_not_advised_where_they_would_gain_nothing(void **state)
{
    (void)state;
    assert_int_equal(reported(30, 95, 80), 0);
    assert_int_equal(reported(30, 60, 0), 0);
    assert_int_equal(reported(5, 95, 0), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_full_worker_beside_idle_ones_counts_for_its_leader),
        cmocka_unit_test(shards_are_not_advised_where_they_would_gain_nothing),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
