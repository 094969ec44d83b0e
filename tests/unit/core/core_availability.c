/* Tests of core/available/quorum/availability.c. */
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <setjmp.h>

#include <cmocka.h>

#include "core/available/quorum/availability.h"

static struct ring_view view;
static struct ring_index ring;
static struct quorum_rule rule;

/* One partition. Its walk is members 0 to count - 1, and member 0 is this node. */
static void make_ring(uint8_t count)
{
    ring.partitions = 1;
    ring.walk[0] = (struct ring_walk){.count = count, .primaries = count < 3 ? count : 3};
    for (uint8_t i = 0; i < count; i++)
        ring.walk[0].member[i] = i;
    ring.other[0].count = 0;
    view.self = 0;
    view.phase[0] = RING_SETTLED;
    rule = (struct quorum_rule){.n = 3, .r = 2, .w = 2, .sloppy = true};
}

static bool serves(void *arg, uint16_t member, uint32_t partition, bool write)
{
    (void)partition;
    (void)write;
    return (*(const unsigned *)arg >> member & 1) != 0;
}

/* What works while the members in the bit set `up` answer. */
static const char *works(unsigned up)
{
    struct availability a = availability_count(&view, &ring, &rule, serves, &up);

    assert_int_equal(a.unavailable, a.unreadable | a.unwritable);
    assert_int_equal(a.without_quorum[0], a.unavailable);
    if (a.unreadable != 0)
        return a.unwritable != 0 ? "nothing" : "writes";
    return a.unwritable != 0 ? "reads" : "both";
}

static void fallbacks_count_only_in_a_sloppy_quorum(void **state)
{
    (void)state;
    make_ring(5);
    assert_string_equal(works(0x11), "both");
    assert_string_equal(works(0x01), "nothing");
    rule.sloppy = false;
    assert_string_equal(works(0x19), "nothing");
    assert_string_equal(works(0x05), "both");
}

static void each_quorum_limits_its_own_kind_of_request(void **state)
{
    (void)state;
    make_ring(5);
    rule.pw = 2;
    assert_string_equal(works(0x19), "reads");
    rule.pw = 0;
    rule.pr = 2;
    assert_string_equal(works(0x19), "writes");
    rule.dw = 3;
    assert_string_equal(works(0x03), "reads");
}

static void quorums_shrink_to_a_small_ring(void **state)
{
    (void)state;
    make_ring(1);
    assert_string_equal(works(0x01), "both");
    make_ring(2);
    assert_string_equal(works(0x01), "nothing");
}

static void this_node_is_a_fallback_also_outside_the_walk(void **state)
{
    (void)state;
    make_ring(3);
    view.self = 7;
    assert_string_equal(works(0x81), "both");
    assert_string_equal(works(0x80), "nothing");
}

static void a_write_needs_both_lists_after_the_copy_phase(void **state)
{
    (void)state;
    make_ring(3);
    ring.other[0] = (struct ring_walk){.count = 3, .primaries = 3, .member = {0, 3, 4}};
    rule.sloppy = false;
    view.phase[0] = RING_MOVING;
    assert_string_equal(works(0x07), "both");
    view.phase[0] = RING_JOINT;
    assert_string_equal(works(0x07), "reads");
    assert_string_equal(works(0x0b), "both");
    rule.sloppy = true;
    assert_string_equal(works(0x07), "both");
    assert_string_equal(works(0x09), "writes");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(fallbacks_count_only_in_a_sloppy_quorum),
        cmocka_unit_test(each_quorum_limits_its_own_kind_of_request),
        cmocka_unit_test(quorums_shrink_to_a_small_ring),
        cmocka_unit_test(this_node_is_a_fallback_also_outside_the_walk),
        cmocka_unit_test(a_write_needs_both_lists_after_the_copy_phase),
    };

    return cmocka_run_group_tests_name("availability", tests, NULL, NULL);
}
