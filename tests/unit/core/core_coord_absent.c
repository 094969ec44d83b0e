/* core/available/coord with workers that others take for gone: a node that is there all the same, a sibling whose
 * successor is awaited. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "tests/unit/kit/coord_kit.h"

static const struct quorum_rule rule = {.n = 3, .r = 2, .w = 2, .sloppy = true};

static struct ring_view views[KIT_MEMBERS];

enum { FIRST_PUT, FIRST_GET, SECOND_PUT, SECOND_GET, TOKENS };

static void ask(struct kit *k, struct kit_node *n, uint64_t token, const char *value,
                uint8_t copies)
{
    struct slice key = slice_str(k->keys[0]);

    assert_int_equal(
        kit_put(k, n, token, (struct msg_PUT){.key = key, .value = slice_str(value), .w = copies}),
        0);
    kit_settle(k);
    assert_int_equal(kit_get(k, n, token + 1, (struct msg_GET){.key = key, .r = copies}), 0);
    kit_settle(k);
}

static void check_answered(struct kit *k, uint64_t token, const char *value)
{
    static struct object o;
    struct sibling s;

    assert_int_equal(k->replies[token].count + k->replies[token + 1].count, 2);
    assert_int_equal(k->replies[token].status, 0);
    assert_int_equal(k->replies[token + 1].status, 0);
    assert_int_equal(object_open(&o, kit_bytes(&k->replies[token + 1].object)), 0);
    assert_true(object_winner(&o, k->wall_ms, &s, NULL));
    assert_true(slice_equal(s.value, slice_str(value)));
}

static void one_that_is_believed_gone_has_its_answers(void **state)
{
    struct kit *k = kit_new(4, 1, rule, views, TOKENS);
    uint16_t primary = kit_walk(k, 0, 0), outsider = kit_walk(k, 0, 3);

    (void)state;
    k->believed_gone[primary] = true;
    ask(k, kit_node(k, primary, 0), FIRST_PUT, "a", 3);
    check_answered(k, FIRST_PUT, "a");
    k->believed_gone[primary] = false;
    k->believed_gone[outsider] = true;
    ask(k, kit_node(k, outsider, 0), SECOND_PUT, "b", 2);
    check_answered(k, SECOND_PUT, "b");
    kit_free(k);
}

static void what_nobody_else_can_take_waits_for_the_successor_of_a_sibling(void **state)
{
    struct kit *k = kit_new(3, 2, rule, views, TOKENS);
    struct kit_node *owner = kit_owner(k, 0, 0), *sibling = kit_node(k, 0, 1 - owner->worker);

    (void)state;
    kit_down(k, owner);
    owner->awaited = true;
    ask(k, sibling, FIRST_PUT, "a", 2);
    check_answered(k, FIRST_PUT, "a");
    kit_down_member(k, 1);
    kit_down_member(k, 2);
    kit_put(k, sibling, SECOND_PUT,
            (struct msg_PUT){.key = slice_str(k->keys[0]), .value = slice_str("b"), .w = 1});
    kit_get(k, sibling, SECOND_GET, (struct msg_GET){.key = slice_str(k->keys[0]), .r = 1});
    assert_int_equal(k->replies[SECOND_PUT].count + k->replies[SECOND_GET].count, 0);
    kit_boot(owner);
    coord_set_view(owner->coord, &views[0], &k->index);
    kit_settle(k);
    check_answered(k, SECOND_PUT, "b");
    kit_free(k);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(one_that_is_believed_gone_has_its_answers),
        cmocka_unit_test(what_nobody_else_can_take_waits_for_the_successor_of_a_sibling),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
