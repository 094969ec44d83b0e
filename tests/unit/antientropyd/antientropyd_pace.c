/* When anti-entropy takes itself for the reason that clients wait, and what it leaves them then. */
#include "tests/unit/kit/antientropyd_kit.h"

enum { MIB = 1 << 20, LEAST = 20 * MIB, REST_US = 2000, SLOW_US = 9000 };

static struct counter_block counters;
static uint64_t moved, budget;

/* The connections to peers. */
void peers_stats(const struct peers *s, struct peers_stats *out)
{
    (void)s;
    *out = (struct peers_stats){.bytes_in = moved};
}

void peers_budget(struct peers *s, uint64_t bytes)
{
    (void)s;
    budget = bytes;
}

static int begin(void **state)
{
    (void)state;
    moved = budget = 0;
    kit_begin();
    a.counters = &counters;
    a.conf.limits.repair_bandwidth_bytes = 64 * MIB;
    return 0;
}

/* So many looks, with 200 requests that took so long and so many bytes between two of them. */
static void pass(int looks, uint64_t us, uint64_t bytes)
{
    for (int i = 0; i < looks; i++) {
        for (int r = 0; r < 200; r++)
            hist_add(&a.workers[0].body->hists[WORKER_HIST_GET].hist, us);
        moved += bytes;
        pace_tick(&a);
    }
}

static void it_begins_with_little_and_gives_way_while_it_moves_data(void **state)
{
    (void)state;
    pass(10, REST_US, 0);
    assert_int_equal(budget, LEAST);
    a.conf.limits.repair_bandwidth_bytes = MIB;
    pass(1, REST_US, 0);
    assert_int_equal(budget, MIB);
    a.conf.limits.repair_bandwidth_bytes = 64 * MIB;
    pass(30, REST_US, MIB);
    assert_int_equal(budget, 64 * MIB);
    /* No exchange is under way whenever it looks: partitions are small. */
    pass(10, SLOW_US, MIB);
    assert_int_equal(budget, LEAST);
}

/* Requests of coordinators on other nodes, none of clients. */
static void pass_asked(int looks, uint64_t requests, uint64_t cpu_wait_percent)
{
    struct counter_block *c = &a.workers[0].body->counters;

    counter_set(c, CTR_cpu_wait_percent, cpu_wait_percent);
    for (int i = 0; i < looks; i++) {
        counter_add(c, CTR_replica_reads, requests);
        moved += MIB;
        pace_tick(&a);
    }
}

static void clients_of_other_nodes_count_where_the_cpu_is_short(void **state)
{
    (void)state;
    pass_asked(10, 0, 90);
    assert_int_equal(budget, 64 * MIB);
    pass_asked(10, 1000, 90);
    assert_int_equal(budget, LEAST);
    pass_asked(30, 1000, 0);
    assert_int_equal(budget, 64 * MIB);
    pass_asked(1, 1000, 10);
    assert_int_equal(budget, 32 * MIB);
}

static void comparisons_of_equal_replicas_are_rest(void **state)
{
    (void)state;
    pass(10, REST_US, 100);
    pass(10, SLOW_US, 100); /* clients have become slower by themselves, */
    pass(30, SLOW_US, MIB); /* ... and it does not make them slower yet */
    assert_int_equal(budget, 64 * MIB);
}

static void a_ring_change_at_leisure_begins_slowly(void **state)
{
    (void)state;
    pass(10, REST_US, 0);
    a.vnodes.partitions = 1;
    a.index.other[0].count = 1;
    pass(1, REST_US, MIB);
    assert_int_equal(budget, MIB);
    pass(50, REST_US, MIB);
    assert_in_range(budget, 2 * MIB, 8 * MIB);
    pass(50, SLOW_US, MIB);
    assert_int_equal(budget, MIB);
}

static void a_long_ring_change_gets_half_the_bandwidth_however_slow_clients_are(void **state)
{
    a_ring_change_at_leisure_begins_slowly(state);
    assert_true(pace_is_gentle(&a));
    pass(900, SLOW_US, MIB);
    assert_int_equal(budget, 32 * MIB);
    assert_false(pace_is_gentle(&a));
    a.index.other[0].count = 0;
    a_ring_change_at_leisure_begins_slowly(state);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(it_begins_with_little_and_gives_way_while_it_moves_data,
                                        begin, kit_end),
        cmocka_unit_test_setup_teardown(clients_of_other_nodes_count_where_the_cpu_is_short, begin,
                                        kit_end),
        cmocka_unit_test_setup_teardown(comparisons_of_equal_replicas_are_rest, begin, kit_end),
        cmocka_unit_test_setup_teardown(a_ring_change_at_leisure_begins_slowly, begin, kit_end),
        cmocka_unit_test_setup_teardown(
            a_long_ring_change_gets_half_the_bandwidth_however_slow_clients_are, begin, kit_end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
