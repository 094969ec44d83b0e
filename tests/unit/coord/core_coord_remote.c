/* core/available/coord with two data centres of three nodes. Each is a kit, in which members 3 to 5 stand for the other's nodes. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "core/protocol.h"
#include "tests/unit/kit/coord_kit.h"

#define NODES 3

enum { REPLIES = 64, EAST_ID = 1, WEST_ID = 2, SHIPPED = 4711 };

static const struct quorum_rule three = {.n = 3, .r = 2, .w = 2, .sloppy = true};
static struct ring_view views[2][KIT_MEMBERS];
static struct kit *east, *west;
static struct object object;

/* The answers to what ship() has sent. */
static uint32_t acks, last_status;

static void set_state(struct kit *k, enum datacenter_state state)
{
    k->view.datacenters[0].state = (uint8_t)state;
    kit_views(k, views[k == west]);
}

static struct kit *new_dc(uint64_t own, uint64_t other, struct quorum_rule rule)
{
    struct kit *k = kit_new(NODES, 1, rule, views[own == WEST_ID], REPLIES);
    struct ring_view *v = &k->view;

    v->remote_datacenters = 1;
    v->remote_count = NODES;
    v->datacenters[0].id = own;
    v->datacenters[1] = (struct ring_datacenter){.id = other,
                                                 .state = DATACENTER_ACTIVE,
                                                 .n = 3,
                                                 .first = NODES,
                                                 .count = NODES,
                                                 .epoch = 1};
    for (uint16_t p = 0; p < 8; p++)
        v->datacenters[1].owner[p] = v->datacenters[1].next[p] = NODES + v->owner[p];
    for (uint8_t m = 0; m < 2 * NODES; m++) {
        v->members[m] = (struct member){
            .id.b = {m + 1}, .workers = 1, .protocol = PROTOCOL_NEWEST, .site = m >= NODES};
        k->nodes[m][0].up = true;
        k->nodes[m][0].vnode += 1000 * own;
    }
    return k;
}

static void start_with(struct quorum_rule rule)
{
    east = new_dc(EAST_ID, WEST_ID, rule);
    west = new_dc(WEST_ID, EAST_ID, rule);
    set_state(east, DATACENTER_ACTIVE);
    set_state(west, DATACENTER_ACTIVE);
    acks = 0;
}

static int start(void **state)
{
    (void)state;
    start_with(three);
    return 0;
}

/* Deliver the messages of one data centre. Returns whether there were any. */
static bool deliver(struct kit *k)
{
    struct kit *other = k == east ? west : east;
    bool any = k->message_count > 0;

    while (k->message_count > 0) {
        struct kit_message *m = &k->messages[0];

        if (m->to_member < NODES) {
            kit_deliver(k, 0, false);
            continue;
        }
        if (m->m.kind == MSG_MERGED) {
            assert_int_equal(m->m.u.MERGED.request, SHIPPED);
            acks++;
            last_status = m->m.u.MERGED.status;
        } else {
            coord_receive(other->nodes[m->to_member - NODES][0].coord, m->from_member + NODES, 0,
                          &m->m, other->now_us, other->wall_ms);
        }
        kit_drop_message(k, 0);
    }
    return any;
}

static void settle(void)
{
    for (int quiet = 0; quiet < 3;) {
        quiet = deliver(east) + deliver(west) > 0 ? 0 : quiet + 1;
        kit_tick(east);
        kit_tick(west);
        kit_sync_all(east);
        kit_sync_all(west);
    }
}

static void pass(uint64_t us)
{
    kit_pass(east, us);
    kit_pass(west, us);
    settle();
}

static int finish(void **state)
{
    (void)state;
    pass(2000000);
    pass(2000000);
    for (uint16_t m = 0; m < NODES; m++)
        assert_int_equal(
            coord_in_flight(east->nodes[m][0].coord) + coord_in_flight(west->nodes[m][0].coord), 0);
    kit_free(east);
    kit_free(west);
    return 0;
}

/* The i-th primary of key 0. */
static struct kit_node *primary(struct kit *k, uint32_t i)
{
    return kit_owner(k, kit_walk(k, 0, i), 0);
}

static struct msg_PUT set(const char *value)
{
    return (struct msg_PUT){
        .key = slice_str(east->keys[0]), .value = slice_str(value), .flags = PUT_WANT_CONTEXT};
}

static int status_of(const struct kit *k, uint32_t token)
{
    assert_int_equal(k->replies[token].count, 1);
    return k->replies[token].status;
}

static void write_east(uint32_t token, struct msg_PUT put)
{
    assert_int_equal(kit_put(east, primary(east, 0), token, put), 0);
    settle();
    assert_int_equal(status_of(east, token), 0);
}

/* As handoff does, from the first primary in the east. */
static void ship(struct kit_node *relay)
{
    struct kit_node *from = primary(east, 0);
    struct msg m = {
        .kind = MSG_MERGE,
        .u.MERGE = {.request = SHIPPED, .flags = MERGE_SHIPPED, .object = from->records[0].bytes}};

    coord_receive(relay->coord, from->member + NODES, 0, &m, west->now_us, west->wall_ms);
}

static uint32_t remote_hints(const struct kit *k)
{
    uint32_t count = 0;

    for (uint16_t m = 0; m < NODES; m++)
        for (uint32_t i = 0; i < k->nodes[m][0].hint_count; i++)
            count += handoff_datacenter_of(&k->nodes[m][0].hints[i].target) != 0;
    return count;
}

static void read_west_after(struct kit_node *n, uint32_t token, struct slice context)
{
    struct msg_GET get = {.key = slice_str(west->keys[0])};

    assert_int_equal(coord_get_after(n->coord, token, &get, context, west->now_us, west->wall_ms),
                     0);
    settle();
}

static void assert_read(uint32_t token, const char *value)
{
    struct sibling winner;

    assert_int_equal(status_of(west, token), 0);
    assert_int_equal(object_open(&object, kit_bytes(&west->replies[token].object)), 0);
    assert_true(object_winner(&object, west->wall_ms, &winner, NULL));
    assert_true(slice_equal(winner.value, slice_str(value)));
}

static void the_coordinator_alone_journals_a_hint_before_the_object(void **state)
{
    struct kit_node *n = primary(east, 1);

    (void)state;
    assert_int_equal(kit_put(east, n, 0, set("a")), 0);
    for (uint32_t i = 0; i < east->message_count; i++)
        assert_true(east->messages[i].to_member < NODES);
    settle();
    assert_int_equal(status_of(east, 0), 0);
    assert_int_equal(remote_hints(east), 1);
    assert_int_equal(handoff_datacenter_of(&n->hints[0].target), WEST_ID);
    assert_true(n->hints[0].lsn < n->records[0].lsn);
}

static void a_write_needs_its_hint_unless_the_cap_is_reached(void **state)
{
    struct kit_node *n = primary(east, 0);

    (void)state;
    n->remote_hint_error = -ERR_BUSY;
    assert_int_equal(kit_put(east, n, 0, set("a")), -ERR_BUSY);
    assert_null(n->records[0].bytes.data);
    n->remote_hint_error = -ERR_LIMIT;
    write_east(0, set("a"));
}

static void the_idempotency_records_of_a_hot_key_are_shipped_too(void **state)
{
    (void)state;
    for (uint32_t i = 0; i < 30; i++) {
        struct msg_PUT put = set("a");

        put.request_id = 1 + i;
        write_east(i, put);
    }
    assert_true(east->events[COORD_RECEIPT] > 0);
    assert_int_equal(remote_hints(east), 1 + east->events[COORD_RECEIPT] / NODES);
}

static void a_remote_node_never_makes_a_local_quorum(void **state)
{
    struct kit_node *n = primary(east, 0);

    (void)state;
    east->cut[n->member][primary(east, 1)->member] = true;
    east->cut[n->member][primary(east, 2)->member] = true;
    assert_int_equal(kit_put(east, n, 0, set("a")), 0);
    ship(primary(west, 0));
    settle();
    assert_int_equal(acks, 1);
    pass(2000000);
    assert_int_equal(status_of(east, 0), -ERR_NOQUORUM);
}

static void a_relay_answers_when_its_quorum_is_durable(void **state)
{
    (void)state;
    write_east(0, set("a"));
    for (uint32_t again = 0; again < 2; again++) { /* its own copy proves nothing the second time */
        ship(primary(west, 1));
        kit_sync(primary(west, 1));
        assert_int_equal(west->message_count, 2);
        if (again == 0) {
            deliver(west);
            assert_int_equal(acks, 0);
        }
        settle();
        assert_int_equal(acks, 1 + again);
        assert_int_equal(last_status, 0);
    }
    for (uint32_t i = 0; i < NODES; i++)
        assert_true(
            slice_equal(primary(west, i)->records[0].disk, primary(east, 0)->records[0].disk));
    assert_int_equal(remote_hints(west), 0);
}

static void a_shipped_delta_of_protocol_9_lacks_its_base(void **state)
{
    struct msg m = {.kind = MSG_MERGE, .u.MERGE = {.request = SHIPPED, .flags = MERGE_SHIPPED}};
    struct kit_node *from = primary(east, 0), *relay = primary(west, 0);
    struct buf delta = {0};

    (void)state;
    write_east(0, set("a"));
    kit_delta(from->records[0].bytes, &delta);
    m.u.MERGE.object = buf_slice(&delta);
    coord_receive(relay->coord, from->member + NODES, 0, &m, west->now_us, west->wall_ms);
    settle();
    assert_true(acks == 1 && last_status == ERR_BEHIND);
    assert_null(relay->records[0].bytes.data);
    ship(relay);
    settle();
    assert_true(acks == 2 && last_status == 0);
    buf_free(&delta);
}

static void a_relay_without_a_quorum_refuses(void **state)
{
    (void)state;
    write_east(0, set("a"));
    kit_down(west, primary(west, 1));
    kit_down(west, primary(west, 2));
    ship(primary(west, 0));
    pass(2000000);
    assert_int_equal(acks, 1);
    assert_int_equal(last_status, ERR_NOQUORUM);
}

static void relayed_writes_leave_room_for_clients(void **state)
{
    (void)state;
    write_east(0, set("a"));
    for (uint32_t i = 0; i < west->conf.requests; i++)
        ship(primary(west, 0));
    assert_int_equal(kit_put(west, primary(west, 0), 0, set("b")), 0);
    deliver(west);
    assert_true(acks > west->conf.requests / 2 && last_status == ERR_BUSY);
    settle();
    assert_int_equal(acks, west->conf.requests);
    assert_int_equal(status_of(west, 0), 0);
}

static void a_value_behind_the_watermark_is_acknowledged_and_stays_deleted(void **state)
{
    (void)state;
    write_east(0, set("a"));
    primary(west, 0)->horizon_ms = west->wall_ms;
    ship(primary(west, 0));
    settle();
    assert_true(acks == 1 && last_status == 0);
    for (uint32_t i = 0; i < NODES; i++)
        assert_null(primary(west, i)->records[0].bytes.data);
}

static void no_answer_goes_to_an_index_that_another_node_has_taken(void **state)
{
    (void)state;
    write_east(0, set("a"));
    ship(primary(west, 0));
    west->view.members[NODES].id.b[1] = 1;
    set_state(west, DATACENTER_ACTIVE);
    settle();
    assert_int_equal(acks, 0);
}

static void a_joining_data_centre_refuses_clients_and_takes_shipped_writes(void **state)
{
    (void)state;
    set_state(west, DATACENTER_JOINING);
    write_east(0, set("a"));
    kit_get(west, primary(west, 0), 0, (struct msg_GET){.key = set("").key});
    kit_put(west, primary(west, 0), 1, set("b"));
    read_west_after(primary(west, 0), 2, kit_bytes(&east->replies[0].context));
    for (uint32_t token = 0; token < 3; token++)
        assert_int_equal(status_of(west, token), -ERR_NOTSERVING);
    ship(primary(west, 0));
    settle();
    assert_true(acks == 1 && last_status == 0);
}

static void a_leaving_data_centre_refuses_writes_that_had_begun(void **state)
{
    struct msg_PUT getset = set("b");

    (void)state;
    getset.flags |= PUT_RETURN_OLD;
    kit_put(west, primary(west, 0), 0, getset); /* it reads first */
    kit_put(west, primary(west, 1), 1, getset); /* it is forwarded */
    set_state(west, DATACENTER_LEAVING);
    settle();
    assert_int_equal(status_of(west, 0), -ERR_NOTSERVING);
    assert_int_equal(status_of(west, 1), -ERR_NOTSERVING);
    assert_null(primary(west, 0)->records[0].bytes.data);
}

/* No other node would count such a write in the lag. */
static void a_node_that_has_left_is_no_fallback(void **state)
{
    struct msg_PUT put = set("a");

    (void)state;
    put.w = 1;
    east->view.members[0].state = MEMBER_LEFT;
    for (uint32_t p = 0; p < 8; p++)
        east->view.owner[p] = 1 + p % 2;
    ring_index_build(&east->view, three.n, &east->index);
    kit_views(east, views[0]);
    assert_int_equal(kit_put(east, &east->nodes[0][0], 0, put), 0);
    settle();
    assert_int_equal(status_of(east, 0), 0);
    east->nodes[1][0].up = east->nodes[2][0].up = false;
    assert_int_equal(kit_put(east, &east->nodes[0][0], 1, put), 0);
    settle();
    assert_int_equal(status_of(east, 1), -ERR_NOQUORUM);
    assert_null(east->nodes[0][0].records[0].bytes.data);
}

static void a_draining_data_centre_gets_no_more_hints(void **state)
{
    (void)state;
    east->view.datacenters[1].state = DATACENTER_DRAINING;
    set_state(east, DATACENTER_ACTIVE);
    write_east(0, set("a"));
    assert_int_equal(remote_hints(east), 0);
}

static void a_read_after_a_remote_write_fetches_it_once(void **state)
{
    (void)state;
    write_east(0, set("a"));
    for (uint32_t i = 0; i < NODES; i++) {
        read_west_after(primary(west, i), i, kit_bytes(&east->replies[0].context));
        assert_read(i, "a");
    }
    assert_int_equal(west->events[COORD_REMOTE_READ], 1);
    assert_int_equal(remote_hints(west), 0);
}

static void a_forwarded_read_keeps_its_context(void **state)
{
    finish(state);
    start_with((struct quorum_rule){.n = 2, .r = 1, .w = 2, .sloppy = true});
    write_east(0, set("a"));
    read_west_after(primary(west, 2), 0, kit_bytes(&east->replies[0].context));
    assert_read(0, "a");
    assert_int_equal(west->events[COORD_GET_FORWARDED], 1);
}

static void a_read_after_a_write_tries_the_next_remote_primary(void **state)
{
    struct kit_node *n = primary(west, 0);
    uint16_t first = NODES + primary(east, 0)->member;

    (void)state;
    write_east(0, set("a"));
    west->cut[n->member][first] = true;
    read_west_after(n, 0, kit_bytes(&east->replies[0].context));
    assert_int_equal(west->replies[0].count, 0);
    coord_link_down(n->coord, first, 0, west->now_us, west->wall_ms);
    settle();
    assert_read(0, "a");
}

static void a_read_after_a_write_fails_during_a_cut_unless_the_write_is_old(void **state)
{
    struct kit_node *n = primary(west, 0);

    (void)state;
    write_east(0, set("a"));
    struct slice context = kit_bytes(&east->replies[0].context);

    memset(&west->cut[n->member][NODES], true, NODES);
    read_west_after(n, 0, context);
    pass(2000000);
    assert_int_equal(status_of(west, 0), -ERR_BEHIND);
    memset(&west->believed_gone[NODES], true, NODES);
    read_west_after(n, 1, context);
    assert_int_equal(status_of(west, 1), -ERR_BEHIND);
    n->horizon_ms = west->wall_ms;
    read_west_after(n, 2, context);
    assert_int_equal(status_of(west, 2), 0);
}

static void a_damaged_or_foreign_context_is_refused(void **state)
{
    static char huge[2 * LIMIT_CONTEXT_TEXT];
    struct msg_PUT other = set("a");

    (void)state;
    other.key = slice_str(east->keys[1]);
    write_east(0, other);
    write_east(1, set("a"));
    struct slice good = kit_bytes(&east->replies[1].context);

    read_west_after(primary(west, 0), 0, kit_bytes(&east->replies[0].context));
    read_west_after(primary(west, 0), 1, slice_of(good.data, good.len - 1));
    read_west_after(primary(west, 0), 2, slice_of(huge, sizeof huge));
    for (uint32_t token = 0; token < 3; token++)
        assert_int_equal(status_of(west, token), -ERR_BADCTX);
}

#define TEST(function) cmocka_unit_test_setup_teardown(function, start, finish)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(the_coordinator_alone_journals_a_hint_before_the_object),
        TEST(a_write_needs_its_hint_unless_the_cap_is_reached),
        TEST(the_idempotency_records_of_a_hot_key_are_shipped_too),
        TEST(a_remote_node_never_makes_a_local_quorum),
        TEST(a_relay_answers_when_its_quorum_is_durable),
        TEST(a_shipped_delta_of_protocol_9_lacks_its_base),
        TEST(a_relay_without_a_quorum_refuses),
        TEST(relayed_writes_leave_room_for_clients),
        TEST(a_value_behind_the_watermark_is_acknowledged_and_stays_deleted),
        TEST(no_answer_goes_to_an_index_that_another_node_has_taken),
        TEST(a_joining_data_centre_refuses_clients_and_takes_shipped_writes),
        TEST(a_leaving_data_centre_refuses_writes_that_had_begun),
        TEST(a_node_that_has_left_is_no_fallback),
        TEST(a_draining_data_centre_gets_no_more_hints),
        TEST(a_read_after_a_remote_write_fetches_it_once),
        TEST(a_forwarded_read_keeps_its_context),
        TEST(a_read_after_a_write_tries_the_next_remote_primary),
        TEST(a_read_after_a_write_fails_during_a_cut_unless_the_write_is_old),
        TEST(a_damaged_or_foreign_context_is_refused),
    };

    return cmocka_run_group_tests_name("coordination with other data centres", tests, NULL, NULL);
}
