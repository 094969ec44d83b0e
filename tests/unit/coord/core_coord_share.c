/* The reads of one iteration share a message to a replica (core/available/coord/coord_share.c). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "core/available/coord/coord_impl.h"
#include "core/protocol.h"
#include "tests/unit/kit/coord_kit.h"

enum { READS = 40, WRITE = READS, TOKENS = 1024 };

static const struct quorum_rule rule = {.n = 3, .r = 2, .w = 2, .sloppy = true};
static struct ring_view views[KIT_MEMBERS];
static struct kit *k;
static struct kit_node *reader, *asked, *third;

static void write_at(struct kit_node *n, const char *value)
{
    k->replies[WRITE].count = 0;
    assert_int_equal(
        kit_put(k, n, WRITE,
                (struct msg_PUT){.key = slice_str(k->keys[0]), .value = slice_str(value)}),
        0);
    kit_settle(k);
    assert_int_equal(k->replies[WRITE].status, 0);
}

static void speak(uint8_t protocol)
{
    for (uint16_t m = 0; m < k->members; m++)
        k->view.members[m].protocol = protocol;
    kit_views(k, views);
}

static int start(void **state)
{
    (void)state;
    k = kit_new(3, 1, rule, views, TOKENS);
    speak(PROTOCOL_SHARED_READS);
    reader = kit_owner(k, kit_walk(k, 0, 0), 0);
    asked = kit_owner(k, kit_walk(k, 0, 1), 0);
    third = kit_owner(k, kit_walk(k, 0, 2), 0);
    write_at(reader, "old");
    return 0;
}

static int stop(void **state)
{
    (void)state;
    kit_pass(k, 2000000);
    kit_settle(k);
    assert_int_equal(coord_in_flight(reader->coord), 0);
    assert_int_equal(reader->coord->shares.reads, 0);
    kit_free(k);
    return 0;
}

static void read_all(void)
{
    for (uint64_t token = 0; token < READS; token++) {
        k->replies[token].count = 0;
        buf_clear(&k->replies[token].object);
        assert_int_equal(kit_get(k, reader, token, (struct msg_GET){.key = slice_str(k->keys[0])}),
                         0);
    }
    kit_tick(k);
    assert_false(coord_has_unsent_reads(reader->coord));
}

static void expect_all(const struct kit_node *holder)
{
    for (uint32_t i = 0; i < READS; i++) {
        assert_int_equal(k->replies[i].count, 1);
        assert_int_equal(k->replies[i].status, 0);
        assert_true(slice_equal(kit_bytes(&k->replies[i].object), holder->records[0].bytes));
    }
}

static void reads_share_one_message_and_wait_for_its_answer(void **state)
{
    (void)state;
    read_all();
    assert_int_equal(k->message_count, 2); /* nothing has foretold the reads after the first */
    kit_settle(k);
    read_all();
    assert_int_equal(k->message_count, 1);
    assert_int_equal(k->messages[0].m.kind, MSG_COMPARE);
    assert_int_equal(k->replies[1].count, 0);
    kit_settle(k);
    expect_all(reader);
    assert_int_equal(k->events[COORD_GET], 2 * READS);
}

static void a_stale_coordinator_answers_with_the_newer_object(void **state)
{
    (void)state;
    k->cut[asked->member][reader->member] = true;
    write_at(asked, "new");
    k->cut[asked->member][reader->member] = false;
    assert_false(slice_equal(reader->records[0].bytes, asked->records[0].bytes));
    read_all();
    kit_settle(k);
    expect_all(asked);
}

static void a_stale_replica_is_repaired(void **state)
{
    (void)state;
    read_all();
    kit_settle(k);
    k->cut[third->member][asked->member] = true;
    write_at(third, "new");
    read_all();
    kit_settle(k);
    expect_all(third);
    assert_true(slice_equal(asked->records[0].bytes, third->records[0].bytes));
}

static void an_incomplete_replica_does_not_confirm_an_absent_key(void **state)
{
    (void)state;
    read_all();
    kit_settle(k);
    kit_replace(&reader->records[0].bytes, slice_of(NULL, 0));
    kit_replace(&asked->records[0].bytes, slice_of(NULL, 0));
    asked->standing = STANDING_MISSING;
    read_all();
    kit_settle(k);
    expect_all(third);
}

static void a_silent_replica_costs_one_hedge_delay(void **state)
{
    (void)state;
    k->cut[reader->member][asked->member] = true;
    read_all();
    kit_pass(k, UINT64_C(1000) * k->conf.hedge_min_ms);
    kit_pass(k, 1);
    kit_settle(k);
    expect_all(reader);
}

static void a_broken_link_costs_no_delay(void **state)
{
    (void)state;
    read_all();
    kit_down(k, asked);
    kit_settle(k);
    expect_all(reader);
}

static void reads_that_find_no_slot_wait_for_one(void **state)
{
    (void)state;
    k->cut[reader->member][asked->member] = k->cut[reader->member][third->member] = true;
    read_all();
    for (uint64_t token = WRITE + 1;
         kit_put(k, reader, token, (struct msg_PUT){.key = slice_str(k->keys[0])}) == 0; token++)
        assert_true(token + 1 < TOKENS);
    for (int i = 0; i < 120; i++) {
        kit_pass(k, AGAIN_US);
        kit_settle(k);
    }
    for (uint32_t i = 0; i < READS; i++) {
        assert_int_equal(k->replies[i].count, 1);
        assert_int_not_equal(k->replies[i].status, 0);
    }
}

static void an_older_cluster_gets_single_reads(void **state)
{
    (void)state;
    speak(PROTOCOL_OLDEST);
    read_all();
    assert_int_equal(k->message_count, READS);
    kit_settle(k);
    expect_all(reader);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, start, stop)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(reads_share_one_message_and_wait_for_its_answer),
        TEST(a_stale_coordinator_answers_with_the_newer_object),
        TEST(a_stale_replica_is_repaired),
        TEST(an_incomplete_replica_does_not_confirm_an_absent_key),
        TEST(a_silent_replica_costs_one_hedge_delay),
        TEST(a_broken_link_costs_no_delay),
        TEST(reads_that_find_no_slot_wait_for_one),
        TEST(an_older_cluster_gets_single_reads),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
