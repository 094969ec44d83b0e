/* core/available/coord where requests have to wait for room or for the disk: writes of one key keep their order. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "tests/unit/kit/coord_kit.h"

static const struct quorum_rule rule = {.n = 1, .r = 1, .w = 1, .sloppy = true};

static struct ring_view views[KIT_MEMBERS];

enum { FIRST, SECOND, THIRD, READ };

struct fixture {
    struct kit *k;
    struct kit_node *owner, *other; /* workers of one node */
};

static struct fixture begin(void)
{
    struct kit *k = kit_new(1, 2, rule, views, 64);
    struct kit_node *owner = kit_owner(k, 0, 0);

    return (struct fixture){k, owner, &k->nodes[0][owner == &k->nodes[0][0]]};
}

static void put(struct fixture *f, uint64_t token, const char *value, uint32_t timeout_ms)
{
    struct msg_PUT m = {
        .key = slice_str(f->k->keys[0]), .value = slice_str(value), .timeout_ms = timeout_ms};

    assert_int_equal(kit_put(f->k, f->other, token, m), 0);
    kit_settle(f->k);
}

static void pass(struct fixture *f, uint64_t us)
{
    kit_pass(f->k, us);
    kit_settle(f->k);
}

static void ends_with(struct fixture *f, const char *value)
{
    static struct object o;
    struct sibling s;
    size_t cursor = 0;

    assert_int_equal(
        kit_get(f->k, f->other, READ, (struct msg_GET){.key = slice_str(f->k->keys[0])}), 0);
    kit_settle(f->k);
    assert_int_equal(f->k->replies[READ].status, 0);
    assert_int_equal(object_open(&o, kit_bytes(&f->k->replies[READ].object)), 0);
    assert_true(object_next(&o, &cursor, &s));
    assert_true(slice_equal(s.value, slice_str(value)));
    assert_false(object_next(&o, &cursor, &s));
    for (int w = 0; w < 2; w++)
        assert_int_equal(coord_in_flight(f->k->nodes[0][w].coord), 0);
    kit_free(f->k);
}

static void a_later_write_does_not_overtake_one_that_waits(void **state)
{
    struct fixture f = begin();

    (void)state;
    f.owner->dot_error = -ERR_BUSY;
    put(&f, FIRST, "first", 0);
    f.owner->dot_error = 0; /* there is room again before the first one is tried again */
    put(&f, SECOND, "second", 0);
    pass(&f, 2000);
    assert_int_equal(f.k->replies[FIRST].status, 0);
    assert_int_equal(f.k->replies[SECOND].status, 0);
    ends_with(&f, "second");
}

static void writes_that_wait_are_tried_again_in_their_order(void **state)
{
    struct fixture f = begin();

    (void)state;
    f.owner->dot_error = -ERR_BUSY;
    put(&f, FIRST, "first", 0);
    pass(&f, 700);
    put(&f, SECOND, "second", 0);
    pass(&f, 700);
    put(&f, THIRD, "third", 0);
    for (int i = 0; i < 5; i++)
        pass(&f, 700);
    assert_int_equal(f.k->replies[FIRST].count + f.k->replies[SECOND].count, 0);
    f.owner->dot_error = 0;
    pass(&f, 2000);
    assert_int_equal(f.k->replies[THIRD].count, 1);
    assert_int_equal(f.k->replies[THIRD].status, 0);
    ends_with(&f, "third");
}

static void one_whose_time_runs_out_behind_others_is_answered(void **state)
{
    struct fixture f = begin();

    (void)state;
    f.owner->dot_error = -ERR_BUSY;
    put(&f, FIRST, "first", 0);
    put(&f, SECOND, "second", 20);
    put(&f, THIRD, "third", 0);
    pass(&f, 19000);
    assert_int_equal(f.k->replies[SECOND].count, 1);
    assert_int_equal(f.k->replies[SECOND].status, -ERR_BUSY);
    assert_int_equal(f.k->replies[FIRST].count + f.k->replies[THIRD].count, 0);
    f.owner->dot_error = 0;
    pass(&f, 2000);
    assert_int_equal(f.k->replies[FIRST].status, 0);
    assert_int_equal(f.k->replies[THIRD].count, 1);
    ends_with(&f, "third");
}

static void end_fetch(struct fixture *f)
{
    coord_fetched(f->owner->coord, f->owner->fetch_token, f->k->now_us);
    kit_settle(f->k);
}

static void a_later_write_does_not_overtake_one_that_waits_for_the_disk(void **state)
{
    struct fixture f = begin();

    (void)state;
    f.owner->cold = true;
    put(&f, FIRST, "first", 0);
    f.owner->cold = false; /* the page is there before the fetch is reported */
    put(&f, SECOND, "second", 20);
    put(&f, THIRD, "third", 0);
    pass(&f, 19000);
    assert_int_equal(f.k->replies[SECOND].status, -ERR_TIMEOUT);
    assert_int_equal(f.k->replies[FIRST].count + f.k->replies[THIRD].count, 0);
    f.owner->dot_error = -ERR_BUSY;
    end_fetch(&f);
    f.owner->dot_error = 0;
    pass(&f, 2000);
    assert_int_equal(f.k->replies[FIRST].count + f.k->replies[THIRD].count, 2);
    assert_int_equal(f.owner->fetches, 1);
    ends_with(&f, "third");
}

static void a_request_waits_while_its_page_is_evicted_and_fails_if_it_is_unreadable(void **state)
{
    struct fixture f = begin();

    (void)state;
    f.owner->cold = true;
    put(&f, FIRST, "first", 0);
    for (int i = 0; i < 20; i++)
        end_fetch(&f);
    assert_int_equal(f.k->replies[FIRST].count, 0);
    f.owner->cold = false;
    f.owner->load_error = -ERR_IO;
    end_fetch(&f);
    assert_int_equal(f.k->replies[FIRST].status, -ERR_IO);
    f.owner->load_error = 0;
    put(&f, SECOND, "second", 0);
    ends_with(&f, "second");
}

static void a_write_whose_fetch_outlasts_its_timeout_has_no_effect(void **state)
{
    struct fixture f = begin();

    (void)state;
    put(&f, FIRST, "first", 0);
    f.owner->cold = true;
    put(&f, SECOND, "second", 20);
    pass(&f, 19000);
    assert_int_equal(f.k->replies[SECOND].status, -ERR_TIMEOUT);
    f.owner->cold = false;
    end_fetch(&f);
    assert_int_equal(f.k->replies[SECOND].count, 1);
    ends_with(&f, "first");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_later_write_does_not_overtake_one_that_waits),
        cmocka_unit_test(writes_that_wait_are_tried_again_in_their_order),
        cmocka_unit_test(one_whose_time_runs_out_behind_others_is_answered),
        cmocka_unit_test(a_later_write_does_not_overtake_one_that_waits_for_the_disk),
        cmocka_unit_test(a_request_waits_while_its_page_is_evicted_and_fails_if_it_is_unreadable),
        cmocka_unit_test(a_write_whose_fetch_outlasts_its_timeout_has_no_effect),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
