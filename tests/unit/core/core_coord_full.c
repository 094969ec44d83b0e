/* core/available/coord where disks are full: what a replica has refused it does not know, so it is not to judge what there is to
 * delete. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "core/protocol.h"
#include "tests/unit/kit/coord_kit.h"

static const struct quorum_rule rule = {.n = 3, .r = 2, .w = 2, .sloppy = true};

static struct ring_view views[KIT_MEMBERS];
static uint64_t token;

static const struct kit_reply *put(struct kit *k, struct kit_node *n, enum put_op op,
                                   const char *value)
{
    struct msg_PUT m = {.key = slice_str(k->keys[0]),
                        .value = slice_str(value),
                        .op = (uint8_t)op,
                        .flags = op == PUT_DELETE ? PUT_IF_EXISTS : 0};

    assert_int_equal(kit_put(k, n, ++token, m), 0);
    kit_settle(k);
    return &k->replies[token];
}

static bool is_there(struct kit *k, struct kit_node *n)
{
    static struct object o;
    struct sibling s;

    assert_int_equal(kit_get(k, n, ++token, (struct msg_GET){.key = slice_str(k->keys[0]), .r = 3}),
                     0);
    kit_settle(k);
    assert_int_equal(k->replies[token].status, 0);
    assert_int_equal(object_open(&o, kit_bytes(&k->replies[token].object)), 0);
    return object_winner(&o, k->wall_ms, &s, NULL);
}

static void one_without_room_lets_others_delete(void **state)
{
    struct kit *k = kit_new(3, 1, rule, views, 64);
    struct kit_node *n = kit_owner(k, 0, 0);

    (void)state;
    for (int old = 0; old <= 1; old++) { /* it has nothing, or something old */
        n->store_error = -ERR_DISKFULL;
        assert_int_equal(put(k, n, PUT_SET, "new")->status, 0);
        assert_int_equal(put(k, n, PUT_DELETE, "")->flags, PUT_EXISTED | PUT_APPLIED);
        assert_false(is_there(k, kit_owner(k, 1, 0)));
        n->store_error = 0;
        assert_int_equal(put(k, n, PUT_SET, "old")->status, 0);
    }
    kit_free(k);
}

static void deletes_go_on_where_nobody_has_room(void **state)
{
    struct kit *k = kit_new(3, 1, rule, views, 64);

    (void)state;
    assert_int_equal(put(k, kit_owner(k, 0, 0), PUT_SET, "value")->status, 0);
    for (uint16_t i = 0; i < 3; i++)
        kit_owner(k, i, 0)->store_error = -ERR_DISKFULL;
    for (uint16_t i = 0; i < 3; i++)
        assert_int_equal(put(k, kit_owner(k, i, 0), PUT_SET, "no")->status, -ERR_DISKFULL);
    assert_int_equal(put(k, kit_owner(k, 0, 0), PUT_DELETE, "")->flags, PUT_EXISTED | PUT_APPLIED);
    assert_false(is_there(k, kit_owner(k, 1, 0)));
    /* And where the others are down besides, if writes need fewer replicas than reads. */
    k->rule.w = 1;
    for (uint16_t i = 0; i < 3; i++)
        kit_owner(k, i, 0)->store_error = 0;
    assert_int_equal(put(k, kit_owner(k, 0, 0), PUT_SET, "value")->status, 0);
    kit_owner(k, 0, 0)->store_error = -ERR_DISKFULL;
    kit_down_member(k, 1);
    kit_down_member(k, 2);
    assert_true((put(k, kit_owner(k, 0, 0), PUT_DELETE, "")->flags & PUT_EXISTED) != 0);
    kit_free(k);
}

/* When all disks are full, a delete goes to the first candidate again. */
static void a_refusal_of_the_first_round_does_not_count_in_the_second(void **state)
{
    struct kit *k = kit_new(5, 1, (struct quorum_rule){.n = 3, .r = 2, .w = 2}, views, 1);
    struct kit_node *outside = kit_node(k, kit_walk(k, 0, 3), 0);
    struct msg_PUT delete = {.key = slice_str(k->keys[0]), .op = PUT_DELETE};

    (void)state;
    for (uint16_t i = 0; i < 5; i++) {
        k->view.members[i].protocol = PROTOCOL_NEWEST;
        kit_node(k, i, 0)->store_error = -ERR_DISKFULL;
    }
    kit_views(k, views);
    assert_int_equal(kit_put(k, outside, 0, delete), 0);
    const struct msg *next = &k->messages[0].m;
    struct msg refusal = {.kind = MSG_PUT_DONE,
                          .u.PUT_DONE = {.request = next->u.PUT.request, .status = ERR_DISKFULL}};

    while (next->kind != MSG_PUT || !(next->u.PUT.flags & PUT_FULL_ANYHOW)) {
        kit_deliver(k, 0, false);
        assert_int_equal(k->message_count, 1);
    }
    coord_receive(outside->coord, kit_walk(k, 0, 0), 0, &refusal, k->now_us, k->wall_ms);
    assert_int_equal(k->message_count, 1);
    kit_settle(k);
    assert_true(k->replies[0].count == 1 && k->replies[0].status == 0);
    kit_free(k);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_refusal_of_the_first_round_does_not_count_in_the_second),
        cmocka_unit_test(one_without_room_lets_others_delete),
        cmocka_unit_test(deletes_go_on_where_nobody_has_room),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
