/* core/available/coord: a write that others have been heard for is coordinated by somebody who knows what they said. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "tests/unit/kit/coord_kit.h"

static const struct quorum_rule rule = {.n = 3, .r = 2, .w = 2, .sloppy = true};

static struct ring_view views[KIT_MEMBERS];
static uint64_t token;

static const struct kit_reply *put(struct kit *k, struct kit_node *n, struct msg_PUT m)
{
    m.key = slice_str(k->keys[0]);
    assert_int_equal(kit_put(k, n, ++token, m), 0);
    kit_settle(k);
    return &k->replies[token];
}

/* What a read of two replicas finds, in `o`. */
static void get(struct kit *k, struct kit_node *n, struct object *o)
{
    assert_int_equal(kit_get(k, n, ++token, (struct msg_GET){.key = slice_str(k->keys[0])}), 0);
    kit_settle(k);
    assert_int_equal(k->replies[token].status, 0);
    assert_int_equal(object_open(o, kit_bytes(&k->replies[token].object)), 0);
}

static void who_has_missed_it_lets_another_coordinate(void **state)
{
    static struct object o;
    struct sibling winner;

    (void)state;
    for (int op = PUT_DELETE; op <= PUT_EXPIRE; op++) {
        struct kit *k = kit_new(3, 1, rule, views, 64);
        struct kit_node *behind = kit_owner(k, 0, 0), *other = kit_owner(k, 1, 0);
        uint64_t later = op == PUT_EXPIRE ? k->wall_ms + 100000 : 0;

        put(k, behind, (struct msg_PUT){.op = PUT_SET, .value = slice_str("old")});
        behind->store_error = -ERR_DISKFULL;
        put(k, other, (struct msg_PUT){.op = PUT_SET, .value = slice_str("new")});
        get(k, other, &o);
        uint64_t known = o.causal.time;
        behind->store_error = 0;
        struct msg_PUT m = {
            .op = (uint8_t)op, .flags = PUT_IF_EXISTS, .expiry = later, .known = known};
        assert_int_equal(put(k, behind, m)->flags, PUT_EXISTED | PUT_APPLIED);
        get(k, other, &o);
        assert_int_equal(object_winner(&o, k->wall_ms, &winner, NULL), op == PUT_EXPIRE);
        if (op == PUT_EXPIRE)
            assert_memory_equal(winner.value.data, "new", 3);
        kit_free(k);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(who_has_missed_it_lets_another_coordinate),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
