/* core/available/coord with values that count as deleted where they come to: they are set aside for people to look at. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "tests/unit/kit/coord_kit.h"

static const struct quorum_rule rule = {.n = 3, .r = 2, .w = 2, .sloppy = true};

static struct ring_view views[KIT_MEMBERS];

enum { APART, NEW, READ, TOKENS };

static void put(struct kit *k, struct kit_node *n, uint64_t token, const char *value)
{
    struct msg_PUT m = {.key = slice_str(k->keys[0]), .value = slice_str(value)};

    assert_int_equal(kit_put(k, n, token, m), 0);
    kit_settle(k);
}

/* A value was written on one side of a split, for longer than hints are kept; on the other the key began anew. */
static void what_is_dropped_beside_something_newer_is_set_aside_once(void **state)
{
    struct kit *k = kit_new(3, 1, rule, views, TOKENS);
    struct kit_node *n = kit_owner(k, 0, 0), *apart = kit_owner(k, 2, 0);
    struct msg m = {.kind = MSG_MERGE, .u.MERGE = {.epoch = 1, .flags = MERGE_REPAIR}};
    static struct object o;
    struct sibling s;

    (void)state;
    k->cut[2][0] = k->cut[2][1] = k->cut[0][2] = k->cut[1][2] = true;
    put(k, apart, APART, "apart");
    kit_pass(k, 400000);
    n->horizon_ms = k->wall_ms;
    kit_pass(k, 400000);
    put(k, n, NEW, "new");
    m.u.MERGE.object = apart->records[0].bytes;
    for (int i = 0; i < 2; i++) {
        coord_receive(n->coord, 2, 0, &m, k->now_us, k->wall_ms);
        assert_int_equal(n->set_aside, 1);
    }
    assert_int_equal(kit_get(k, n, READ, (struct msg_GET){.key = slice_str(k->keys[0]), .r = 1}),
                     0);
    kit_settle(k);
    assert_int_equal(object_open(&o, kit_bytes(&k->replies[READ].object)), 0);
    assert_true(object_winner(&o, k->wall_ms, &s, NULL));
    assert_true(slice_equal(s.value, slice_str("new")));
    kit_free(k);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(what_is_dropped_beside_something_newer_is_set_aside_once),
    };

    return cmocka_run_group_tests_name("a coordinator sets aside what was deleted elsewhere", tests,
                                       NULL, NULL);
}
