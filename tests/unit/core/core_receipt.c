/* core/receipt: keys, contents, and which siblings a receipt makes void. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "core/available/object/receipt.h"
#include "tests/unit/kit/object_kit.h"

static void a_receipt_lies_in_the_slot_of_its_object(void **state)
{
    (void)state;
    for (uint32_t slot = 0; slot < LIMIT_SLOTS; slot++) {
        struct position object = {{(uint8_t)(slot >> 6), (uint8_t)(slot << 2), '{', '}'}}, found;
        uint8_t room[RECEIPT_KEY];
        struct slice key = receipt_key(&object, slot + 1, room);
        uint64_t id;

        assert_int_equal(position_slot_of_key(key), slot);
        assert_true(receipt_parse_key(key, &found, &id));
        assert_true(id == slot + 1 && position_compare(&found, &object) == 0);
        room[slot % 13] ^= 1; /* the tag, the mark or the slot */
        assert_false(receipt_parse_key(key, &found, &id));
    }
}

static void a_receipt_is_a_tombstone_that_tells_of_its_execution(void **state)
{
    struct request_id x = {.id = 7, .dot = {UINT64_MAX, UINT64_MAX - 1}, .time = 99};
    uint8_t key[RECEIPT_KEY], room[RECEIPT_BYTES];
    struct position pos = {{1}};
    struct receipt r;
    struct sibling s;
    struct object o;

    (void)state;
    assert_int_equal(object_open(&o, receipt_encode(receipt_key(&pos, x.id, key), &x, room)), 0);
    assert_false(object_winner(&o, 0, &s, NULL));
    receipt_decode(&o, &r);
    assert_true(r.count == 1 && dot_equal(r.of[0].dot, x.dot) && r.of[0].time == x.time);
}

enum again { WITH_ITS_CONTEXT, WITH_A_NEWER_CONTEXT, WITH_NONE };

/* A write, one over it, and the first one again: does a receipt for this dot make that void? */
static bool is_void(enum again how, struct dot first)
{
    struct receipt receipt = {1, {{first, 1}}};
    struct causal nothing, all;
    struct replica r;

    causal_clear(&nothing);
    replica_init(&r, 5, "k");
    assert_int_equal(replica_put(&r, &nothing, "first", NULL), 0);
    assert_int_equal(replica_put(&r, NULL, "next", &all), 0);
    const struct causal *seen[] = {&nothing, &all, NULL};

    assert_int_equal(
        replica_write(&r, (struct object_write){.seen = seen[how], .request_id = 7}, NULL), 0);
    if (how == WITH_NONE)
        assert_int_equal(
            replica_write(&r, (struct object_write){.seen = &nothing, .time = 50}, NULL), 0);
    bool result = receipt_voids(&receipt, &r.o, &r.o.ids[0]);

    replica_free(&r);
    return result;
}

static void a_repetition_is_void_unless_something_would_be_lost_with_it(void **state)
{
    (void)state;
    assert_true(is_void(WITH_ITS_CONTEXT, (struct dot){5, 1}));
    assert_false(is_void(WITH_ITS_CONTEXT, (struct dot){6, 1})); /* never seen here */
    assert_false(is_void(WITH_ITS_CONTEXT, (struct dot){5, 3})); /* the sibling itself */
    assert_false(is_void(WITH_A_NEWER_CONTEXT, (struct dot){5, 1}));
    assert_false(is_void(WITH_NONE, (struct dot){5, 1}));
}

static void any_sibling_can_be_taken_out(void **state)
{
    enum { COUNT = 131 }; /* their count shrinks from two bytes to one */
    struct causal nothing;
    struct object_write w = {.seen = &nothing, .value = slice_str("v"), .sibling_limit = COUNT};
    struct replica r;

    (void)state;
    causal_clear(&nothing);
    replica_init(&r, 5, "k");
    while (r.o.sibling_count < COUNT)
        assert_int_equal(replica_write(&r, w, NULL), 0);
    for (uint32_t i = 1; i <= COUNT; i++) {
        struct dot dot = {5, 1 + i * 7 % COUNT};

        assert_int_equal(object_open(&r.o, object_remove(&r.o, dot, buf_head(&r.bytes))), 0);
        assert_int_equal(r.o.sibling_count, COUNT - i);
        assert_true(!object_has_sibling(&r.o, dot) && causal_covers(&r.o.causal, dot));
    }
    replica_free(&r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_receipt_lies_in_the_slot_of_its_object),
        cmocka_unit_test(a_receipt_is_a_tombstone_that_tells_of_its_execution),
        cmocka_unit_test(a_repetition_is_void_unless_something_would_be_lost_with_it),
        cmocka_unit_test(any_sibling_can_be_taken_out),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
