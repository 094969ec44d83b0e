/* core/available/coord: writes that a sibling worker has sent on and that need no other replica. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "tests/unit/kit/coord_kit.h"

#define REPLIES 128
#define BIG     (3u << 20) /* more than a third of what can be kept for requests */

static struct ring_view views[KIT_MEMBERS];

static const struct quorum_rule three = {.n = 3, .r = 2, .w = 2, .sloppy = true};

static struct msg_PUT set(const struct kit *k, const char *value)
{
    return (struct msg_PUT){.key = slice_str(k->keys[0]), .value = slice_str(value)};
}

static void finish(struct kit *k)
{
    for (uint16_t w = 0; w < k->workers; w++)
        assert_int_equal(coord_in_flight(k->nodes[0][w].coord), 0);
    kit_free(k);
}

static void test_deadlines(void **state)
{
    struct kit *k = kit_new(1, 2, three, views, REPLIES);
    struct kit_node *owner = kit_owner(k, 0, 0), *sibling = kit_node(k, 0, 1 - owner->worker);
    struct kit_reply *own = &k->replies[0], *theirs = &k->replies[1], *hasty = &k->replies[2];
    struct msg_PUT m = set(k, "a");

    (void)state;
    assert_int_equal(kit_put(k, owner, 0, m), 0);
    assert_int_equal(kit_put(k, sibling, 1, m), 0);
    kit_deliver(k, 0, false);
    m.timeout_ms = 300;
    assert_int_equal(kit_put(k, owner, 2, m), 0);
    kit_pass(k, 299000);
    assert_int_equal(hasty->count, 0);
    kit_pass(k, 1000);
    assert_int_equal(hasty->status, -ERR_NOQUORUM);
    assert_int_equal(k->message_count, 0);
    kit_pass(k, 600000); /* the owner has a little less time than the sibling */
    assert_int_equal(k->message_count, 1);
    kit_deliver(k, 0, false);
    assert_int_equal(theirs->status, -ERR_NOQUORUM);
    assert_int_equal(own->count, 0);
    kit_sync(owner);
    assert_true(own->count == 1 && own->status == 0);
    finish(k);
}

static void test_full_table(void **state)
{
    struct kit *k = kit_new(1, 2, three, views, REPLIES);
    struct kit_node *owner = kit_owner(k, 0, 0), *sibling = kit_node(k, 0, 1 - owner->worker);
    struct msg_PUT m = set(k, "a");
    uint32_t token = 0;

    (void)state;
    m.w = 2;
    while (kit_put(k, owner, token, m) == 0)
        token++;
    assert_int_equal(token, k->conf.requests);
    assert_int_equal(kit_put(k, sibling, token, set(k, "b")), 0);
    kit_settle(k);
    assert_true(k->replies[token].count == 1 && k->replies[token].status == 0);
    finish(k);
}

/* What nobody else could take is not kept for them: there is room for an old value beside it. */
static void test_nothing_is_kept_for_nobody(void **state)
{
    struct kit *k = kit_new(1, 2, three, views, REPLIES);
    struct kit_node *owner = kit_owner(k, 0, 0), *sibling = kit_node(k, 0, 1 - owner->worker);
    char *big = calloc(1, BIG);
    struct msg_PUT m = set(k, ""), own = {.value = slice_of(big, BIG), .flags = PUT_RETURN_OLD};
    uint32_t key = 1;

    (void)state;
    while (kit_owner(k, 0, key) != sibling)
        key++;
    own.key = slice_str(k->keys[key]);
    assert_int_equal(kit_put(k, sibling, 0, own), 0);
    kit_settle(k);
    m.value = slice_of(big, BIG);
    assert_int_equal(kit_put(k, sibling, 1, m), 0);
    m.value = slice_of(big, BIG / 5 * 4);
    assert_int_equal(kit_put(k, sibling, 2, m), 0);
    assert_int_equal(kit_put(k, sibling, 3, own), 0);
    kit_settle(k);
    assert_true(k->replies[3].status == 0 && buf_len(&k->replies[3].object) > BIG);
    free(big);
    finish(k);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_deadlines),
        cmocka_unit_test(test_full_table),
        cmocka_unit_test(test_nothing_is_kept_for_nobody),
    };

    return cmocka_run_group_tests_name(
        "a sibling's write that needs no other replica keeps its own deadline and takes no slot",
        tests, NULL, NULL);
}
