/* core/available/coord where a request comes again: while its record is lost, and long after it. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "core/available/object/receipt.h"
#include "tests/unit/kit/coord_kit.h"

static const struct quorum_rule rule = {.n = 3, .r = 2, .w = 2, .sloppy = true};

static struct ring_view views[KIT_MEMBERS];

enum { BEFORE, ALONE, ASKED };

static void put(struct kit *k, struct kit_node *n, uint64_t token, uint64_t id, uint8_t w)
{
    struct msg_PUT m = {
        .key = slice_str(k->keys[0]), .value = slice_str("value"), .request_id = id, .w = w};

    assert_int_equal(kit_put(k, n, token, m), 0);
}

static void cut_off(struct kit *k, const struct kit_node *n, bool yes)
{
    for (uint16_t i = 0; i < k->members; i++)
        k->cut[n->member][i] = yes;
}

/* A record that was damaged meanwhile comes back from others without the write: what is sent to whoever
 * stands in for a silent replica must not be taken for the write. */
static void lose_and_ask(bool repeated)
{
    struct kit *k = kit_new(4, 1, rule, views, 64);
    struct kit_node *n = kit_owner(k, 0, 0);

    put(k, n, BEFORE, 0, 0);
    kit_settle(k);
    assert_int_equal(k->replies[BEFORE].status, 0);
    struct slice before = kit_copy(n->records[0].bytes);

    cut_off(k, n, true);
    if (repeated) {
        put(k, n, ALONE, 77, 1);
        kit_settle(k);
        assert_int_equal(k->replies[ALONE].status, 0);
    }
    put(k, n, ASKED, 77, 2);
    cut_off(k, n, false);
    kit_replace(&n->records[0].bytes, before);
    for (int i = 0; i < 40; i++) {
        kit_pass(k, 100000);
        kit_settle(k);
    }
    assert_int_equal(k->replies[ASKED].count, 1);
    assert_int_equal(k->replies[ASKED].status, -ERR_NOQUORUM);
    free((void *)(uintptr_t)before.data);
    kit_free(k);
}

static void a_lost_write_is_not_acknowledged(void **state)
{
    (void)state;
    lose_and_ask(false);
}

static void a_lost_write_is_not_acknowledged_when_it_is_repeated(void **state)
{
    (void)state;
    lose_and_ask(true);
}

/* ---- A key that many write: its object forgets requests soon. */

enum { FIRST, NEWER, AGAIN = NEWER + 3 * LIMIT_IDS_RECENT, HOT_REPLIES = AGAIN + 3 };

static void put_beside(struct kit *k, uint16_t member, uint64_t token, const char *value)
{
    struct msg_PUT m = {.key = slice_str(k->keys[0]),
                        .value = slice_str(value),
                        .request_id = 1000 + (token < AGAIN ? token : FIRST),
                        .flags = PUT_WANT_CONTEXT};

    if (token == FIRST || token >= AGAIN)
        m.flags |= PUT_HAS_CONTEXT; /* an empty one */
    assert_int_equal(kit_put(k, kit_owner(k, member, 0), token, m), 0);
    kit_settle(k);
    assert_int_equal(k->replies[token].status, 0);
}

/* Values of the key at a member, and the dot of `value` if it is among them. */
static uint32_t count_values(struct kit *k, uint16_t member, const char *value, struct dot *dot)
{
    struct object *o = malloc(sizeof *o);
    struct sibling s;
    uint32_t live = 0;

    assert_non_null(o);
    assert_int_equal(object_open(o, kit_owner(k, member, 0)->records[0].bytes), 0);
    *dot = (struct dot){0, 0};
    for (size_t cursor = 0; object_next(o, &cursor, &s); live++)
        if (slice_equal(s.value, slice_str(value)))
            *dot = s.dot;
    free(o);
    return live;
}

static struct kit *write_much(struct dot *first)
{
    struct kit *k = kit_new(3, 1, rule, views, HOT_REPLIES);

    put_beside(k, 0, FIRST, "first");
    assert_int_equal(count_values(k, 0, "first", first), 1);
    for (uint32_t i = NEWER; i < AGAIN; i++)
        put_beside(k, (uint16_t)(i % 3), i, "newer");
    return k;
}

static void a_request_that_its_object_has_forgotten_is_known_to_each_coordinator(void **state)
{
    struct dot first, found;
    struct kit *k = write_much(&first);
    struct causal *context = malloc(sizeof *context);

    (void)state;
    assert_non_null(context);
    for (uint16_t m = 0; m < 3; m++) {
        put_beside(k, m, AGAIN + m, "first");
        assert_int_equal(k->events[COORD_DUPLICATE], m + 1);
        assert_int_equal(causal_from_text(context, slice_str(k->keys[0]),
                                          kit_bytes(&k->replies[AGAIN + m].context)),
                         0);
        assert_true(causal_covers(context, first));
        for (uint16_t i = 0; i < 3; i++) {
            assert_int_equal(count_values(k, i, "newer", &found), 1);
            assert_false(causal_covers(context, found));
        }
    }
    free(context);
    kit_free(k);
}

/* Whether the first execution has had its effect only its object knows. */
static void a_request_that_is_lost_with_its_object_is_carried_out_again(void **state)
{
    struct dot first, found;
    struct kit *k = write_much(&first);

    (void)state;
    for (uint16_t m = 0; m < 3; m++)
        kit_replace(&kit_owner(k, m, 0)->records[0].bytes, slice_of(NULL, 0));
    put_beside(k, 1, AGAIN, "first");
    assert_int_equal(k->events[COORD_DUPLICATE], 0);
    for (uint16_t m = 0; m < 3; m++) {
        assert_int_equal(count_values(k, m, "first", &found), 1);
        assert_true(dot_valid(found));
    }
    kit_free(k);
}

/* As if it had been away, and had been brought the newest object alone. */
static void lose_receipts(struct kit *k, uint16_t member)
{
    for (uint32_t i = KIT_KEYS; i < KIT_ROWS; i++)
        kit_replace(&kit_owner(k, member, 0)->records[i].bytes, slice_of(NULL, 0));
}

static void what_a_coordinator_without_the_receipt_repeats_is_taken_back(void **state)
{
    struct dot first, found;
    struct kit *k = write_much(&first);

    (void)state;
    lose_receipts(k, 1);
    put_beside(k, 1, AGAIN, "first");
    assert_int_equal(k->events[COORD_DUPLICATE_VOID], 3);
    for (uint16_t m = 0; m < 3; m++)
        assert_true(count_values(k, m, "newer", &found) == 1 && dot_valid(found));
    kit_free(k);
}

static void the_read_before_a_delete_brings_its_receipt(void **state)
{
    struct dot first, found;
    struct kit *k = write_much(&first);
    struct msg_GET get = {.key = slice_str(k->keys[0]), .r = 1, .request_id = 1000 + FIRST};
    struct msg_PUT del = {.key = get.key, .op = PUT_DELETE, .request_id = get.request_id};

    (void)state;
    lose_receipts(k, 1);
    lose_receipts(k, 0);
    assert_int_equal(kit_get(k, kit_owner(k, 1, 0), AGAIN, get), 0);
    assert_int_equal(k->replies[AGAIN].count, 0);
    kit_settle(k);
    assert_int_equal(kit_put(k, kit_owner(k, 1, 0), AGAIN + 1, del), 0);
    kit_settle(k);
    assert_int_equal(k->replies[AGAIN + 1].status, 0);
    assert_true(count_values(k, 1, "newer", &found) == 1 && dot_valid(found));
    kit_free(k);
}

static void that_read_waits_for_a_silent_replica_once_and_not_for_long(void **state)
{
    struct kit *k = kit_new(3, 1, rule, views, 2);
    struct msg_GET get = {.key = slice_str(k->keys[0]), .request_id = 7};

    (void)state;
    k->cut[0][2] = true;
    for (int again = 0; again <= 1; again++) {
        assert_int_equal(kit_get(k, kit_owner(k, 0, 0), (uint64_t)again, get), 0);
        kit_settle(k);
        kit_pass(k, 100000);
        assert_int_equal(k->replies[again].count, again);
        kit_pass(k, 300000);
        assert_true(k->replies[again].count == 1 && k->replies[again].status == 0);
    }
    kit_free(k);
}

static void no_client_writes_a_receipt(void **state)
{
    struct kit *k = kit_new(3, 1, rule, views, 1);
    struct position pos = position_of(slice_str(k->keys[0]));
    uint8_t room[RECEIPT_KEY];
    struct msg_PUT del = {.key = receipt_key(&pos, 7, room), .op = PUT_DELETE};

    (void)state;
    assert_int_equal(kit_put(k, kit_owner(k, 0, 0), 0, del), 0);
    kit_settle(k);
    assert_int_equal(k->replies[0].status, -ERR_INVAL);
    kit_free(k);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_lost_write_is_not_acknowledged),
        cmocka_unit_test(a_lost_write_is_not_acknowledged_when_it_is_repeated),
        cmocka_unit_test(a_request_that_its_object_has_forgotten_is_known_to_each_coordinator),
        cmocka_unit_test(a_request_that_is_lost_with_its_object_is_carried_out_again),
        cmocka_unit_test(what_a_coordinator_without_the_receipt_repeats_is_taken_back),
        cmocka_unit_test(the_read_before_a_delete_brings_its_receipt),
        cmocka_unit_test(that_read_waits_for_a_silent_replica_once_and_not_for_long),
        cmocka_unit_test(no_client_writes_a_receipt),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
