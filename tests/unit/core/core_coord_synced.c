/* core/available/coord: writes with DW where others are acknowledged before they are synced. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "core/available/coord/coord_impl.h"
#include "tests/unit/kit/coord_kit.h"

#define REPLIES 16

static struct ring_view views[KIT_MEMBERS];

static const struct quorum_rule three = {.n = 3, .r = 2, .w = 2, .sloppy = true};
static const struct quorum_rule alone = {.n = 1, .r = 1, .w = 1, .sloppy = true};

static struct msg_PUT set(const struct kit *k, uint8_t dw)
{
    return (struct msg_PUT){.key = slice_str(k->keys[0]), .value = slice_str("a"), .dw = dw};
}

/* The kernel has what was written: that is all that counts for most, with everysec and never. */
static void write_out(struct kit *k)
{
    for (uint16_t m = 0; m < k->members; m++)
        for (uint16_t w = 0; w < k->workers; w++)
            if (k->nodes[m][w].up)
                coord_durable(k->nodes[m][w].coord, k->nodes[m][w].lsn, k->now_us);
}

/* All messages arrive, nothing is synced. */
static void settle_unsynced(struct kit *k)
{
    do {
        while (k->message_count > 0)
            kit_deliver(k, 0, false);
        write_out(k);
    } while (k->message_count > 0);
}

static bool answered(const struct kit *k, uint32_t token)
{
    assert_int_equal(k->replies[token].status, 0);
    return k->replies[token].count == 1;
}

static void finish(struct kit *k)
{
    kit_settle(k);
    kit_pass(k, 2000000);
    kit_settle(k);
    for (uint16_t m = 0; m < k->members; m++)
        for (uint16_t w = 0; w < k->workers; w++)
            assert_int_equal(coord_in_flight(k->nodes[m][w].coord), 0);
    kit_free(k);
}

static void test_waits_for_syncs(void **state)
{
    struct kit *k = kit_new(3, 1, three, views, REPLIES);
    struct kit_node *first = kit_owner(k, kit_walk(k, 0, 0), 0),
                    *second = kit_owner(k, kit_walk(k, 0, 1), 0);

    (void)state;
    assert_int_equal(coord_awaits_sync(first->coord), 0);
    assert_int_equal(kit_put(k, first, 0, set(k, 2)), 0);
    assert_int_equal(kit_put(k, first, 1, set(k, 0)), 0);
    settle_unsynced(k);
    assert_true(answered(k, 1)); /* it does not wait behind the other */
    assert_false(answered(k, 0));
    assert_int_equal(coord_awaits_sync(first->coord), 1);
    assert_int_equal(coord_awaits_sync(second->coord), 1);
    kit_sync(first);
    settle_unsynced(k);
    assert_false(answered(k, 0));
    kit_sync(second);
    settle_unsynced(k);
    assert_true(answered(k, 0));
    assert_int_equal(coord_awaits_sync(first->coord), 0);
    finish(k);
}

/* The replicas have all of it already, from a first try, but not on disk. */
static void test_retry(void **state)
{
    struct kit *k = kit_new(3, 1, three, views, REPLIES);
    struct kit_node *first = kit_owner(k, kit_walk(k, 0, 0), 0),
                    *second = kit_owner(k, kit_walk(k, 0, 1), 0);
    struct msg_PUT put = set(k, 0);

    (void)state;
    put.request_id = 7;
    assert_int_equal(kit_put(k, first, 0, put), 0);
    settle_unsynced(k);
    assert_true(answered(k, 0));
    put.dw = 2;
    assert_int_equal(kit_put(k, first, 1, put), 0);
    settle_unsynced(k);
    kit_sync(first);
    settle_unsynced(k);
    assert_false(answered(k, 1));
    kit_sync(second);
    settle_unsynced(k);
    assert_true(answered(k, 1));
    finish(k);
}

static void test_fallback(void **state)
{
    struct kit *k = kit_new(4, 1, three, views, REPLIES);
    struct kit_node *first = kit_owner(k, kit_walk(k, 0, 0), 0),
                    *fallback = kit_owner(k, kit_walk(k, 0, 3), 0);

    (void)state;
    kit_down_member(k, kit_walk(k, 0, 1));
    kit_down_member(k, kit_walk(k, 0, 2));
    assert_int_equal(kit_put(k, first, 0, set(k, 2)), 0);
    settle_unsynced(k);
    kit_sync(first);
    settle_unsynced(k);
    assert_false(answered(k, 0));
    /* The object and the hint. */
    assert_int_equal(fallback->hint_count, 1);
    assert_int_equal(coord_awaits_sync(fallback->coord), fallback->lsn);
    kit_sync(fallback);
    settle_unsynced(k);
    assert_true(answered(k, 0));
    kit_free(k);
}

/* Its number is configured, and the request came from a sibling. */
static void test_configured(void **state)
{
    struct kit *k = kit_new(1, 2, alone, views, REPLIES);
    struct kit_node *owner = kit_owner(k, 0, 0), *sibling = kit_node(k, 0, 1 - owner->worker);

    (void)state;
    k->rule.dw = 1;
    assert_int_equal(kit_put(k, sibling, 0, set(k, 0)), 0);
    settle_unsynced(k);
    assert_false(answered(k, 0));
    kit_sync(owner);
    settle_unsynced(k);
    assert_true(answered(k, 0));
    finish(k);
}

static void test_deadline(void **state)
{
    struct kit *k = kit_new(1, 1, alone, views, REPLIES);
    struct msg_PUT put = set(k, 1);

    (void)state;
    put.timeout_ms = 300;
    assert_int_equal(kit_put(k, kit_node(k, 0, 0), 0, put), 0);
    write_out(k);
    kit_pass(k, 299000);
    assert_int_equal(k->replies[0].count, 0);
    kit_pass(k, 1000);
    assert_int_equal(k->replies[0].status, -ERR_NOQUORUM);
    finish(k);
}

/* The nodes may differ in their durability, so each says for itself whether it has synced. */
static void test_a_reply_reports_an_early_acknowledgement_of_any_replica(void **)
{
    for (uint16_t early = 0; early <= 3; early++) {
        struct kit *k = kit_new(3, 1, three, views, REPLIES);
        struct kit_node *first = kit_owner(k, kit_walk(k, 0, 0), 0);
        struct msg_PUT put = set(k, 0);

        if (early < 3)
            kit_owner(k, kit_walk(k, 0, early), 0)->coord->conf.acks_early = true;
        put.w = 3;
        assert_int_equal(kit_put(k, first, 0, put), 0);
        assert_int_equal(kit_put(k, first, 1, set(k, 3)), 0);
        kit_settle(k);
        assert_true(answered(k, 0) && answered(k, 1));
        assert_int_equal(k->replies[0].flags & PUT_UNSYNCED, early < 3 ? PUT_UNSYNCED : 0);
        assert_int_equal(k->replies[1].flags & PUT_UNSYNCED, 0);
        finish(k);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_waits_for_syncs),
        cmocka_unit_test(test_retry),
        cmocka_unit_test(test_fallback),
        cmocka_unit_test(test_configured),
        cmocka_unit_test(test_deadline),
        cmocka_unit_test(test_a_reply_reports_an_early_acknowledgement_of_any_replica),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
