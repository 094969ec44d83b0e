/* Requests that are repeated with a newer ring. Every partition moves from members 0, 1 and 2 to members 3, 4 and 5. Member 0 has
 * not heard of that, and coordinates. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "core/linearizable/data/data_request.h"
#include "core/protocol.h"
#include "tests/unit/kit/coord_kit.h"

#define MEMBERS 6
enum { FIRST_NEW = 3, CHANGE = 3, COMPLETED = 4, STEP_US = 10000 };

static const struct quorum_rule strict = {.n = 3, .r = 2, .w = 2};
static const struct quorum_rule sloppy = {.n = 3, .r = 2, .w = 2, .sloppy = true};

static struct ring_view views[KIT_MEMBERS];
static struct ring_index indexes[MEMBERS];
static struct object object;
static uint64_t token;
static uint32_t partition;

/* Member 0 is the key's first primary in the old table. */
static void set_ring(struct kit *k, uint16_t member, uint64_t epoch, enum ring_phase phase)
{
    struct ring_view *v = &views[member];

    v->epoch = epoch;
    for (uint32_t i = 0; i < 8; i++) {
        uint32_t p = (partition + i) % 8;

        v->owner[p] = (uint16_t)(i % 3 + (epoch >= COMPLETED ? FIRST_NEW : 0));
        v->next[p] = (uint16_t)(i % 3 + (epoch >= CHANGE ? FIRST_NEW : 0));
        v->phase[p] = phase;
    }
    ring_index_build(v, 3, &indexes[member]);
    coord_set_view(kit_node(k, member, 0)->coord, v, &indexes[member]);
}

static struct kit *cluster(struct quorum_rule rule, uint64_t epoch, enum ring_phase phase)
{
    struct kit *k = kit_new(MEMBERS, 1, rule, views, 64);
    struct position pos = position_of(slice_str(k->keys[0]));

    token = 0;
    partition = position_partition(&pos, k->view.q_bits);
    for (uint16_t m = 0; m < MEMBERS; m++)
        k->view.members[m].protocol = PROTOCOL_NEWEST;
    kit_views(k, views);
    set_ring(k, 0, 1, RING_SETTLED);
    for (uint16_t m = 1; m < MEMBERS; m++)
        set_ring(k, m, epoch, phase);
    return k;
}

static void run_for(struct kit *k, uint64_t us)
{
    kit_settle(k);
    for (uint64_t passed = 0; passed < us; passed += STEP_US) {
        kit_pass(k, STEP_US);
        kit_settle(k);
    }
}

static void end(struct kit *k)
{
    run_for(k, 3000000);
    for (uint16_t m = 0; m < MEMBERS; m++)
        if (kit_node(k, m, 0)->up)
            assert_int_equal(coord_in_flight(kit_node(k, m, 0)->coord), 0);
    for (uint64_t t = 1; t <= token; t++)
        assert_int_equal(k->replies[t].count, 1);
    kit_free(k);
}

static const struct kit_reply *start_put(struct kit *k, uint16_t member, struct msg_PUT put)
{
    put.key = slice_str(k->keys[0]);
    assert_int_equal(kit_put(k, kit_node(k, member, 0), ++token, put), 0);
    return &k->replies[token];
}

static const struct kit_reply *start_get(struct kit *k, uint16_t member, struct msg_GET get)
{
    get.key = slice_str(k->keys[0]);
    assert_int_equal(kit_get(k, kit_node(k, member, 0), ++token, get), 0);
    return &k->replies[token];
}

static const struct kit_reply *finish(struct kit *k, const struct kit_reply *reply, int status)
{
    run_for(k, 0);
    for (int i = 0; i < 110 && reply->count == 0; i++)
        run_for(k, STEP_US);
    assert_int_equal(reply->count, 1);
    assert_int_equal(reply->status, status);
    return reply;
}

static void set(struct kit *k, uint16_t member, const char *value)
{
    finish(k, start_put(k, member, (struct msg_PUT){.value = slice_str(value)}), 0);
}

static void assert_value(struct kit *k, struct slice encoded, const char *value)
{
    struct sibling winner;

    assert_int_equal(object_open(&object, encoded), 0);
    assert_int_equal(object.sibling_count, 1);
    assert_true(object_winner(&object, k->wall_ms, &winner, NULL));
    assert_true(slice_equal(winner.value, slice_str(value)));
}

static void assert_new_members_have(struct kit *k, const char *value)
{
    for (uint16_t m = FIRST_NEW; m < MEMBERS; m++)
        assert_value(k, kit_node(k, m, 0)->records[0].disk, value);
}

static void a_refused_write_reaches_the_new_primaries_with_one_dot(void **state)
{
    (void)state;
    for (int run = 0; run < 3; run++) {
        struct kit *k = run == 0 ? cluster(strict, CHANGE, RING_GUARDED)
                                 : cluster(run == 1 ? strict : sloppy, COMPLETED, RING_SETTLED);
        struct msg_PUT put = {.value = slice_str("a"), .flags = PUT_WANT_CONTEXT};
        const struct kit_reply *reply = finish(k, start_put(k, 0, put), 0);

        assert_true(reply->flags & PUT_APPLIED);
        assert_true(buf_len(&reply->context) > 0);
        assert_new_members_have(k, "a");
        assert_int_equal(kit_node(k, 0, 0)->dots, 1);
        assert_int_equal(k->events[COORD_PUT], 1);
        assert_int_equal(k->events[COORD_REPEATED], 1);
        end(k);
    }
}

static void a_repeated_write_needs_both_lists_of_a_moving_partition(void **state)
{
    struct kit *k = cluster(strict, CHANGE, RING_GUARDED);

    (void)state;
    kit_down_member(k, 4);
    kit_down_member(k, 5);
    finish(k, start_put(k, 0, (struct msg_PUT){.value = slice_str("a")}), -ERR_NOQUORUM);
    assert_int_equal(k->events[COORD_REPEATED], 1);
    end(k);
}

static void a_repeated_request_keeps_the_quorum_of_its_client(void **state)
{
    struct kit *k = cluster(strict, COMPLETED, RING_SETTLED);

    (void)state;
    kit_down_member(k, 5);
    set(k, 0, "a");
    finish(k, start_put(k, 0, (struct msg_PUT){.w = 3}), -ERR_NOQUORUM);
    finish(k, start_put(k, 0, (struct msg_PUT){.dw = 3}), -ERR_NOQUORUM);
    finish(k, start_put(k, 0, (struct msg_PUT){.pw = 3}), -ERR_NOPRIMARIES);
    finish(k, start_get(k, 0, (struct msg_GET){.r = 3}), -ERR_NOQUORUM);
    finish(k, start_get(k, 0, (struct msg_GET){.pr = 3}), -ERR_NOPRIMARIES);
    end(k);
}

static void a_refused_read_finds_what_only_the_new_primaries_have(void **state)
{
    (void)state;
    for (int run = 0; run < 2; run++) {
        struct kit *k = cluster(run == 0 ? strict : sloppy, COMPLETED, RING_SETTLED);

        set(k, FIRST_NEW, "a");
        assert_value(k, kit_bytes(&finish(k, start_get(k, 0, (struct msg_GET){0}), 0)->object),
                     "a");
        end(k);
    }
}

static void a_repeated_read_keeps_its_lists_while_it_waits_for_the_disk(void **state)
{
    struct kit *k = cluster(strict, COMPLETED, RING_SETTLED);
    struct kit_node *coordinator = kit_node(k, 0, 0);
    const struct kit_reply *reply = start_get(k, 0, (struct msg_GET){0});

    (void)state;
    coordinator->cold = true;
    kit_settle(k);
    assert_int_equal(coordinator->fetches, 1);
    coordinator->cold = false;
    coord_fetched(coordinator->coord, coordinator->fetch_token, k->now_us);
    finish(k, reply, 0);
    assert_int_equal(k->events[COORD_REPEATED], 1);
    end(k);
}

static void a_write_that_reads_first_returns_and_replaces_the_newest_value(void **state)
{
    struct kit *k = cluster(strict, COMPLETED, RING_SETTLED);
    struct msg_PUT getset = {.value = slice_str("b"), .flags = PUT_RETURN_OLD};

    (void)state;
    set(k, FIRST_NEW, "a");
    assert_value(k, kit_bytes(&finish(k, start_put(k, 0, getset), 0)->object), "a");
    assert_new_members_have(k, "b");
    assert_int_equal(k->events[COORD_REPEATED], 2);
    end(k);
}

static void increment(struct kit *k, uint16_t member, const char *expected)
{
    struct slice argv[] = {slice_str("INCR"), slice_str(k->keys[0])};
    struct buf request = {0};

    assert_int_equal(data_request_begin(&request, DATA_REQUEST_COMMAND, 2, 0), 0);
    assert_int_equal(data_request_add_command(&request, 2, argv), 0);
    struct msg_PUT put = {.op = PUT_UPDATE, .value = buf_slice(&request)};
    const struct kit_reply *reply = finish(k, start_put(k, member, put), 0);

    assert_true(slice_has_prefix(kit_bytes(&reply->context), slice_str(expected)));
    buf_free(&request);
}

static void a_repeated_increment_counts_once(void **state)
{
    struct kit *k = cluster(strict, COMPLETED, RING_SETTLED);

    (void)state;
    increment(k, FIRST_NEW, ":1\r\n");
    increment(k, 0, ":2\r\n");
    increment(k, FIRST_NEW, ":3\r\n");
    end(k);
}

static void a_fallback_with_a_newer_ring_counts_in_the_repeated_read(void **state)
{
    struct kit *k = kit_new(MEMBERS, 1, sloppy, views, 64);
    uint16_t coordinator = kit_walk(k, 0, 0);

    (void)state;
    token = 0;
    for (uint16_t m = 0; m < MEMBERS; m++)
        views[m].epoch += m != coordinator;
    kit_down_member(k, kit_walk(k, 0, 1));
    kit_down_member(k, kit_walk(k, 0, 2));
    finish(k, start_get(k, coordinator, (struct msg_GET){0}), 0);
    assert_int_equal(k->events[COORD_REPEATED], 1);
    end(k);
}

static void without_the_lists_of_a_replica_a_request_waits_for_its_own_ring(void **state)
{
    struct kit *k = cluster(strict, COMPLETED, RING_SETTLED);

    (void)state;
    k->drops_placements = true;
    set(k, FIRST_NEW, "a");
    const struct kit_reply *read = start_get(k, 0, (struct msg_GET){0});
    const struct kit_reply *write = start_put(k, 0, (struct msg_PUT){.value = slice_str("b")});

    run_for(k, 500000);
    assert_int_equal(read->count + write->count, 0);
    set_ring(k, 0, COMPLETED, RING_SETTLED);
    finish(k, read, 0);
    finish(k, write, 0);
    assert_int_equal(k->events[COORD_REPEATED], 2);
    end(k);
}

static void lists_with_an_unknown_node_are_not_used(void **state)
{
    struct kit *k = cluster(strict, COMPLETED, RING_SETTLED);

    (void)state;
    views[0].member_count = MEMBERS - 1;
    finish(k, start_get(k, 0, (struct msg_GET){0}), -ERR_NOQUORUM);
    assert_int_equal(k->events[COORD_REPEATED], 0);
    end(k);
}

static void invalid_and_older_lists_are_ignored(void **state)
{
    struct kit *k = cluster(strict, 1, RING_SETTLED);
    struct node_id ids[LIMIT_WALK + 1] = {{{4}}, {{5}}, {{6}}, {{6}}}, zero = {{0}};
    const struct kit_reply *reply = start_get(k, 0, (struct msg_GET){0});
    const struct msg_PLACEMENT valid = {.request = k->messages[0].m.u.READ.request,
                                        .epoch = COMPLETED,
                                        .proposer = slice_of(&zero, sizeof zero),
                                        .primaries = 3,
                                        .walk = slice_of(ids, 3 * sizeof ids[0])};
    struct msg_PLACEMENT cases[] = {valid, valid, valid, valid, valid, valid,
                                    valid, valid, valid, valid, valid, valid};
    const size_t count = sizeof cases / sizeof cases[0];

    (void)state;
    cases[0].request++;
    cases[1].epoch = 1;
    cases[2].proposer.len--;
    cases[3].primaries = 0;
    cases[4].primaries = 4;
    cases[5].walk.len++;
    cases[6].walk.len = 4 * sizeof ids[0]; /* a member twice */
    cases[7].walk.len = sizeof ids;
    cases[8].phase = RING_JOINT; /* without the other list */
    cases[9].phase = RING_CLOSED + 1;
    cases[10].walk.len = 0;
    for (size_t i = 0; i < count; i++) {
        struct msg m = {.kind = MSG_PLACEMENT, .u.PLACEMENT = cases[i]};

        coord_receive(kit_node(k, 0, 0)->coord, 1, 0, &m, k->now_us, k->wall_ms);
        assert_int_equal(k->events[COORD_REPEATED], i == count - 1);
    }
    finish(k, reply, 0);
    end(k);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_refused_write_reaches_the_new_primaries_with_one_dot),
        cmocka_unit_test(a_repeated_write_needs_both_lists_of_a_moving_partition),
        cmocka_unit_test(a_repeated_request_keeps_the_quorum_of_its_client),
        cmocka_unit_test(a_refused_read_finds_what_only_the_new_primaries_have),
        cmocka_unit_test(a_repeated_read_keeps_its_lists_while_it_waits_for_the_disk),
        cmocka_unit_test(a_write_that_reads_first_returns_and_replaces_the_newest_value),
        cmocka_unit_test(a_repeated_increment_counts_once),
        cmocka_unit_test(a_fallback_with_a_newer_ring_counts_in_the_repeated_read),
        cmocka_unit_test(without_the_lists_of_a_replica_a_request_waits_for_its_own_ring),
        cmocka_unit_test(lists_with_an_unknown_node_are_not_used),
        cmocka_unit_test(invalid_and_older_lists_are_ignored),
    };

    return cmocka_run_group_tests_name("requests repeated with a newer ring", tests, NULL, NULL);
}
