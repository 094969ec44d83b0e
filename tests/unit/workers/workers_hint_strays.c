/* Tests of workers/hint_strays, with a store. */
#include "tests/unit/kit/store_kit.h"

#include "core/available/handoff/handoff.h"
#include "workers/available/replica/hint_strays.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { HINTS = 3000, PARTITION = 1, AGE_MS = 1000 };

static char dir[256];
static struct ring_view view;
static const struct node_id known = {{7}}, gone = {{9}}, gone_too = {{0xff, 1}};

static int setup(void **state)
{
    (void)state;
    kit_dir(dir, sizeof dir);
    view.q_bits = KIT_Q;
    view.member_count = 1;
    view.members[0].id = known;
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    kit_remove(dir);
    return 0;
}

static void count_hint(void *arg, const struct position *pos, uint64_t time_ms)
{
    (void)pos;
    (void)time_ms;
    ++*(unsigned *)arg;
}

static unsigned hints_for(struct store *s, const struct node_id *target)
{
    struct position cursor = {{0}};
    unsigned count = 0;

    while (store_hint_scan(s, PARTITION, target->b, &cursor, 100, count_hint, &count) == 0)
        continue;
    return count;
}

static void owe(struct store *s, const struct node_id *target, unsigned count, uint64_t time_ms)
{
    uint64_t lsn;

    for (unsigned n = 0; n < count; n++) {
        struct position pos = {{0x20, (uint8_t)(n >> 8), (uint8_t)n}};
        int err;

        /* They fill a segment of the journal, and the next one may not be there yet. */
        while ((err = store_hint_add(s, PARTITION, target->b, &pos, time_ms, &lsn)) == -ERR_BUSY)
            kit_back_off(s);
        assert_int_equal(err, 0);
    }
}

/* A whole round; no call may do more than a piece of it. */
static uint32_t round_at(struct hint_strays *strays, struct store *s, uint64_t now_ms)
{
    uint32_t dropped = 0;

    do {
        uint32_t more = hint_strays_turn(strays, s, &view, now_ms, AGE_MS);

        assert_true(more < HINTS);
        dropped += more;
    } while (strays->due_ms <= now_ms);
    return dropped;
}

static void what_is_owed_to_ids_that_are_gone_is_removed(void **state)
{
    struct hint_strays strays;

    (void)state;
    for (int flushed = 0; flushed < 2; flushed++) {
        struct store *s = kit_open(dir);

        hint_strays_look(&strays);
        owe(s, &known, HINTS, 1);
        owe(s, &gone, HINTS, 1);
        owe(s, &gone_too, 5, 1);
        if (flushed)
            kit_flush(s);
        store_close(s); /* a new run finds them as well */
        s = kit_open(dir);
        assert_int_equal(round_at(&strays, s, 5000), HINTS + 5);
        assert_int_equal(hints_for(s, &gone) + hints_for(s, &gone_too), 0);
        assert_int_equal(hints_for(s, &known), HINTS);
        assert_true(strays.due_ms == UINT64_MAX);
        store_close(s);
    }
}

static void what_is_owed_to_a_node_not_heard_of_yet_may_stay_for_a_while(void **state)
{
    struct store *s = kit_open(dir);
    struct hint_strays strays;

    (void)state;
    hint_strays_look(&strays);
    assert_int_equal(round_at(&strays, s, 5000), 0);
    owe(s, &gone, 3, 5000);
    hint_strays_expect(&strays, 5000);
    assert_int_equal(round_at(&strays, s, 5500), 0);
    assert_int_equal(hints_for(s, &gone), 3);
    assert_int_equal(strays.due_ms, 5500 + AGE_MS);
    assert_int_equal(round_at(&strays, s, strays.due_ms), 3);
    store_close(s);
}

static void what_is_owed_to_a_data_centre_goes_when_the_view_no_longer_lists_it(void **state)
{
    struct store *s = kit_open(dir);
    struct node_id west = handoff_target_of(77);
    struct hint_strays strays;

    (void)state;
    owe(s, &west, 3, 1);
    view.datacenters[1].id = 77;
    for (int gone_now = 0; gone_now < 2; gone_now++) {
        view.remote_datacenters = !gone_now;
        hint_strays_look(&strays);
        assert_int_equal(round_at(&strays, s, 5000), 3 * gone_now);
    }
    store_close(s);
}

#define TEST(function) cmocka_unit_test_setup_teardown(function, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(what_is_owed_to_ids_that_are_gone_is_removed),
        TEST(what_is_owed_to_a_node_not_heard_of_yet_may_stay_for_a_while),
        TEST(what_is_owed_to_a_data_centre_goes_when_the_view_no_longer_lists_it),
    };

    return cmocka_run_group_tests_name("hints for nodes that are gone", tests, NULL, NULL);
}
