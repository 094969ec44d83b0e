/* core/available/coord when pages leave memory in the middle of a request, or cannot be read. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#define KIT_HOLD_BYTES 4096
#include "core/available/object/receipt.h"
#include "core/protocol.h"
#include "core/waits.h"
#include "tests/unit/kit/coord_kit.h"

enum { FIRST, SECOND, READ };

static struct ring_view views[KIT_MEMBERS];
static struct kit *k;
static struct kit_node *own; /* the first primary, which coordinates */
static struct slice key;

static void put(struct kit_node *n, uint64_t token, const char *value)
{
    assert_int_equal(kit_put(k, n, token, (struct msg_PUT){.key = key, .value = slice_str(value)}),
                     0);
    kit_settle(k);
}

static struct kit_node *other(int i)
{
    return &k->nodes[(own->member + i) % 3][0];
}

static int begin(void **state)
{
    (void)state;
    k = kit_new(3, 1, (struct quorum_rule){.n = 3, .r = 2, .w = 2}, views, 64);
    key = slice_str(k->keys[0]);
    struct position pos = position_of(key);

    own = &k->nodes[k->index.walk[position_partition(&pos, k->view.q_bits)].member[0]][0];
    put(own, FIRST, "old");
    return 0;
}

static int end(void **state)
{
    (void)state;
    for (int i = 0; i < 3; i++)
        assert_int_equal(coord_in_flight(other(i)->coord), 0);
    kit_free(k);
    return 0;
}

static void end_fetch(struct kit_node *n)
{
    n->cold = false;
    coord_fetched(n->coord, n->fetch_token, k->now_us);
    kit_settle(k);
}

static void start_read(uint8_t r)
{
    assert_int_equal(kit_get(k, own, READ, (struct msg_GET){.key = key, .r = r}), 0);
}

static void read_and_evict(uint8_t r)
{
    start_read(r);
    own->cold = true;
    kit_settle(k);
    assert_int_equal(k->replies[READ].count, 0);
}

static void assert_value(struct slice object, const char *value)
{
    static struct object o;
    struct sibling s;

    assert_int_equal(object_open(&o, object), 0);
    assert_true(object_winner(&o, k->wall_ms, &s, NULL));
    assert_true(slice_equal(s.value, slice_str(value)));
}

static void assert_read(const char *value)
{
    assert_int_equal(k->replies[READ].count, 1);
    assert_int_equal(k->replies[READ].status, 0);
    assert_value(kit_bytes(&k->replies[READ].object), value);
}

static void write_without(struct kit_node *stale, const char *value)
{
    stale->store_error = -ERR_DISKFULL;
    put(stale == own ? other(1) : own, SECOND, value);
    stale->store_error = 0;
}

static void a_reply_waits_for_an_object_that_has_left_memory(void **state)
{
    (void)state;
    read_and_evict(2);
    end_fetch(own);
    assert_read("old");
}

static void a_reply_times_out_if_its_fetch_hangs(void **state)
{
    (void)state;
    read_and_evict(2);
    kit_pass(k, 1000000);
    end_fetch(own);
    assert_int_equal(k->replies[READ].count, 1);
    assert_int_equal(k->replies[READ].status, -ERR_TIMEOUT);
}

static void a_reply_and_a_repair_try_again_while_the_pool_is_full(void **state)
{
    (void)state;
    kit_replace(&other(1)->records[0].bytes, slice_of(NULL, 0));
    own->fetch_error = -ERR_BUSY;
    read_and_evict(3);
    own->cold = false;
    kit_pass(k, 10000);
    kit_settle(k);
    assert_read("old");
    assert_value(other(1)->records[0].bytes, "old");
}

static void a_newer_object_waits_for_the_own_one_even_if_it_exceeds_the_pooled_buffers(void **state)
{
    static char large[64 << 10];

    (void)state;
    memset(large, 'x', sizeof large - 1);
    write_without(own, large);
    read_and_evict(2);
    end_fetch(own);
    assert_read(large);
    assert_value(own->records[0].bytes, large);
}

static void a_write_waits_for_an_object_that_has_left_memory_since_its_read(void **state)
{
    struct msg_PUT getset = {.key = key, .value = slice_str("new"), .flags = PUT_RETURN_OLD};

    (void)state;
    for (int i = 0; i < 3; i++)
        k->view.members[i].protocol = PROTOCOL_NEWEST;
    kit_views(k, views);
    assert_int_equal(kit_put(k, own, READ, getset), 0);
    while (k->message_count > 0)
        kit_deliver(k, 0, false);
    own->cold = true;
    kit_settle(k);
    assert_int_equal(k->replies[READ].count, 0);
    end_fetch(own);
    assert_read("old");
    assert_value(other(1)->records[0].bytes, "new");
}

static void an_answer_does_not_overtake_the_idempotency_record_before_it(void **state)
{
    uint8_t name[RECEIPT_KEY], room[RECEIPT_BYTES];
    struct position pos = position_of(key);
    struct request_id id = {.id = 7, .dot = {1, 1}, .time = 1};
    struct msg m = {
        .kind = MSG_MERGE,
        .u.MERGE = {.epoch = 1,
                    .flags = MERGE_REPAIR,
                    .object = receipt_encode(receipt_key(&pos, id.id, name), &id, room)}};

    (void)state;
    assert_int_equal(kit_get(k, own, READ, (struct msg_GET){.key = key, .request_id = id.id}), 0);
    own->cold = true;
    coord_receive(own->coord, other(1)->member, 0, &m, k->now_us, k->wall_ms);
    own->cold = false;
    kit_settle(k);
    assert_int_equal(k->replies[READ].count, 0);
    end_fetch(own);
    assert_read("old");
}

static void other_replicas_make_the_quorums_if_the_own_page_is_unreadable(void **state)
{
    (void)state;
    own->load_error = -ERR_IO;
    put(own, SECOND, "new");
    start_read(2);
    kit_settle(k);
    assert_int_equal(k->replies[SECOND].status, 0);
    assert_read("new");
}

static void a_copy_that_becomes_unreadable_does_not_confirm_a_stale_one(void **state)
{
    (void)state;
    struct slice old = kit_copy(own->records[0].bytes);

    put(own, SECOND, "new");
    kit_replace(&other(1)->records[0].bytes, old);
    kit_replace(&other(2)->records[0].bytes, old);
    kit_replace(&old, slice_of(NULL, 0));
    start_read(2);
    own->load_error = -ERR_IO;
    kit_settle(k);
    assert_int_equal(k->replies[READ].status, -ERR_NOQUORUM);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, begin, end)

static void expect_one_wait(enum wait_cause expected)
{
    struct waits waits = {0};

    coord_waits_count(own->coord, &waits);
    for (enum wait_cause cause = 0; cause < WAIT_CAUSES; cause++)
        assert_int_equal(waits.on[cause], cause == expected);
}

static void a_read_counts_as_waiting_for_replicas_or_for_the_disk(void **state)
{
    (void)state;
    start_read(2);
    expect_one_wait(WAIT_ON_REPLICAS);
    kit_settle(k);
    k->replies[READ].count = 0;
    own->cold = true;
    start_read(2);
    expect_one_wait(WAIT_ON_DISK_READ);
    end_fetch(own);
    expect_one_wait(WAIT_CAUSES);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_read_counts_as_waiting_for_replicas_or_for_the_disk),
        TEST(a_reply_waits_for_an_object_that_has_left_memory),
        TEST(a_reply_times_out_if_its_fetch_hangs),
        TEST(a_reply_and_a_repair_try_again_while_the_pool_is_full),
        TEST(a_newer_object_waits_for_the_own_one_even_if_it_exceeds_the_pooled_buffers),
        TEST(a_write_waits_for_an_object_that_has_left_memory_since_its_read),
        TEST(an_answer_does_not_overtake_the_idempotency_record_before_it),
        TEST(other_replicas_make_the_quorums_if_the_own_page_is_unreadable),
        TEST(a_copy_that_becomes_unreadable_does_not_confirm_a_stale_one),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
