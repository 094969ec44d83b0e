/* core/available/coord/coord_order: who coordinates a plain SET, and how it is stamped. tests/sim/order.c checks the races. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/real.h"
#include "core/available/coord/coord_order.h"
#include "tests/unit/kit/coord_kit.h"

static const struct quorum_rule majority = {.n = 3, .r = 2, .w = 2, .sloppy = true};

static struct ring_view views[KIT_MEMBERS];
static struct object object;
static uint64_t token;

static struct kit_node *replica(struct kit *k, uint32_t i)
{
    return kit_owner(k, kit_walk(k, 0, i), 0);
}

/* The sibling that a write through the last primary leaves there. */
static struct sibling write_last(struct kit *k, const char *value, uint32_t flags)
{
    struct kit_node *n = replica(k, 2);
    struct msg_PUT put = {.key = slice_str(k->keys[0]), .value = slice_str(value), .flags = flags};

    assert_int_equal(kit_put(k, n, ++token, put), 0);
    kit_settle(k);
    assert_int_equal(k->replies[token].status, 0);
    assert_int_equal(object_open(&object, n->records[0].bytes), 0);
    assert_int_equal(object.sibling_count, 1);
    return object.first;
}

static void only_a_number_after_a_warning_goes_to_the_first_primary(void **)
{
    static const char *const values[] = {
        "0",          "-17",         "+3",        "1.5",  ".5",  "5.", "1e9", "1E-9",
        "-0x1.8p3",   "0XFF",        "",          "text", " 1",  "1 ", "inf", "10.0.0.1",
        "2027-01-10", "3e4f9a-12bc", "0xnothing", "1,5",  "/tmp"};
    struct kit *k = kit_new(3, 1, majority, views, 64);

    token = 0;
    assert_int_equal(write_last(k, "7", 0).dot.vnode, replica(k, 2)->vnode);
    struct position pos = position_of(slice_str(k->keys[0]));

    coord_order_warn(replica(k, 2)->coord, &pos);
    for (size_t i = 0; i < sizeof values / sizeof values[0]; i++) {
        real_t number;
        bool is_number = real_parse(slice_str(values[i]), &number) && __builtin_isfinite(number);

        assert_int_equal(write_last(k, values[i], 0).dot.vnode,
                         replica(k, is_number ? 0 : 2)->vnode);
    }
    kit_pass(k, 1000ull * k->conf.timeout_ms);
    assert_int_equal(write_last(k, "7", 0).dot.vnode, replica(k, 2)->vnode);
    kit_free(k);
}

static void sets_of_a_hot_key_stay_near_the_clock(void **)
{
    struct kit *k = kit_new(3, 1, majority, views, 2048);
    uint64_t time = 0;

    token = 0;
    for (unsigned i = 0; i < 2000; i++) {
        uint64_t next = write_last(k, "text", 0).time;

        assert_true(next > time);
        time = next;
    }
    assert_in_range(hlc_ms(time), k->wall_ms, k->wall_ms + 1);
    kit_free(k);
}

static void backdating_leaves_most_of_the_watermarks_slack(void **)
{
    struct kit *k = kit_new(3, 1, majority, views, 64);

    token = 0;
    assert_int_equal(hlc_ms(write_last(k, "a", PUT_RETURN_OLD).time),
                     k->wall_ms - k->conf.timeout_ms);
    k->conf.late_after_ms = horizon_late_after(400);
    coord_set_conf(replica(k, 0)->coord, &k->conf);
    assert_int_equal(hlc_ms(write_last(k, "b", PUT_RETURN_OLD).time), k->wall_ms - 100);
    kit_free(k);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_a_number_after_a_warning_goes_to_the_first_primary),
        cmocka_unit_test(sets_of_a_hot_key_stay_near_the_clock),
        cmocka_unit_test(backdating_leaves_most_of_the_watermarks_slack),
    };

    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
