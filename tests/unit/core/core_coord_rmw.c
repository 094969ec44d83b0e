/* core/coord_rmw: writes that depend on the old value read first. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#define KIT_HOLD_BYTES 0 /* as in a worker */
#include "tests/unit/kit/coord_kit.h"

#define NEVER_MS 1900000000000u

static const struct quorum_rule majority = {.n = 3, .r = 2, .w = 2, .sloppy = true};
static const struct msg_PUT del = {.op = PUT_DELETE, .flags = PUT_IF_EXISTS};
static const struct msg_PUT getdel = {.op = PUT_DELETE, .flags = PUT_IF_EXISTS | PUT_RETURN_OLD};
static const struct msg_PUT getset = {.op = PUT_SET, .flags = PUT_RETURN_OLD};
static const struct msg_PUT keepttl = {.op = PUT_SET, .flags = PUT_KEEP_TTL};
static const struct msg_PUT expire = {.op = PUT_EXPIRE, .flags = PUT_IF_EXISTS, .expiry = NEVER_MS};

static struct ring_view views[KIT_MEMBERS];
static struct object object;
static uint64_t token;

static struct kit *cluster(uint16_t members, struct quorum_rule rule)
{
    struct kit *k = kit_new(members, 2, rule, views, 64);

    token = 0;
    return k;
}

/* The worker that owns the key on the i-th node of its preference list. */
static struct kit_node *replica(struct kit *k, uint32_t i)
{
    return kit_owner(k, kit_walk(k, 0, i), 0);
}

static const struct kit_reply *start(struct kit *k, struct kit_node *n, struct msg_PUT m)
{
    m.key = slice_str(k->keys[0]);
    assert_int_equal(kit_put(k, n, ++token, m), 0);
    return &k->replies[token];
}

static const struct kit_reply *put(struct kit *k, struct kit_node *n, struct msg_PUT m)
{
    const struct kit_reply *reply = start(k, n, m);

    kit_settle(k);
    assert_int_equal(reply->count, 1);
    return reply;
}

static void set(struct kit *k, struct kit_node *n, struct slice value, uint64_t expiry)
{
    assert_int_equal(put(k, n, (struct msg_PUT){.value = value, .expiry = expiry})->status, 0);
}

static bool winner_of(struct kit *k, const struct kit_reply *reply, struct sibling *winner)
{
    assert_int_equal(reply->status, 0);
    if (buf_len(&reply->object) == 0)
        return false;
    assert_int_equal(object_open(&object, kit_bytes(&reply->object)), 0);
    return object_winner(&object, k->wall_ms, winner, NULL);
}

static bool get(struct kit *k, struct kit_node *n, struct sibling *winner)
{
    assert_int_equal(kit_get(k, n, ++token, (struct msg_GET){.key = slice_str(k->keys[0])}), 0);
    kit_settle(k);
    return winner_of(k, &k->replies[token], winner);
}

/* The first primary has "old" with a TTL, and has missed this write. */
static void miss(struct kit *k, struct msg_PUT m)
{
    set(k, replica(k, 0), slice_str("old"), NEVER_MS);
    kit_down(k, replica(k, 0));
    assert_int_equal(put(k, replica(k, 1), m)->status, 0);
    replica(k, 0)->up = true;
}

static void a_deleted_value_is_not_returned_by_a_replica_that_missed_the_delete(void **state)
{
    const struct quorum_rule rules[] = {majority, {.n = 3, .r = 1, .w = 2, .sloppy = true}};
    const struct msg_PUT asks[] = {getdel, getset, keepttl, expire, del};
    struct sibling s;

    (void)state;
    for (int run = 0; run < 2 * 5; run++) {
        struct msg_PUT ask = asks[run % 5];
        struct kit *k = cluster(3, rules[run / 5]);

        miss(k, del);
        const struct kit_reply *reply = put(k, replica(k, 0), ask);

        assert_false(winner_of(k, reply, &s));
        assert_int_equal(reply->flags, ask.op == PUT_SET ? PUT_APPLIED : 0);
        assert_int_equal(get(k, replica(k, 0), &s), ask.op == PUT_SET);
        assert_true(ask.op != PUT_SET || s.expiry_ms == 0);
        kit_free(k);
    }
}

static void of_concurrent_getdels_through_all_workers_one_wins(void **state)
{
    struct kit *k = cluster(5, majority);
    struct sibling s;
    int winners = 0;

    (void)state;
    set(k, replica(k, 2), slice_str("token"), 0);
    for (uint16_t i = 0; i < 10; i++)
        start(k, kit_node(k, i / 2, i % 2), getdel);
    kit_settle(k);
    for (uint64_t t = token - 9; t <= token; t++)
        winners += winner_of(k, &k->replies[t], &s);
    assert_int_equal(winners, 1);
    kit_free(k);
}

static void without_a_read_quorum_nothing_is_written(void **state)
{
    const struct msg_PUT asks[] = {getdel, getset, keepttl, expire, del};

    (void)state;
    for (int run = 0; run < 2 * 5; run++) {
        struct quorum_rule rule = {.n = 3, .r = 2, .w = 1 + run / 5, .sloppy = true};
        struct kit *k = cluster(3, rule);
        struct msg_PUT ask = asks[run % 5];
        /* With W < R, writes that neither return nor keep the old value go on. */
        bool goes_on = rule.w == 1 && ask.op != PUT_EXPIRE && (ask.flags & PUT_RETURN_OLD) == 0;

        set(k, replica(k, 0), slice_str("kept"), 0);
        kit_down_member(k, kit_walk(k, 0, 1));
        kit_down_member(k, kit_walk(k, 0, 2));
        uint64_t lsn = replica(k, 0)->lsn;
        const struct kit_reply *reply = put(k, replica(k, 0), ask);

        assert_int_equal(reply->status, goes_on ? 0 : -ERR_NOQUORUM);
        assert_int_equal(reply->flags, goes_on ? PUT_EXISTED | PUT_APPLIED : PUT_UNHEARD);
        assert_int_equal(replica(k, 0)->lsn != lsn, goes_on);
        kit_free(k);
    }
}

static void an_expiry_is_forwarded_unread_and_written_in_format_2(void **state)
{
    struct kit *k = cluster(5, majority);
    struct sibling s;

    (void)state;
    set(k, replica(k, 0), slice_str("v"), 0);
    const struct kit_reply *reply = start(k, replica(k, 3), expire);

    assert_int_equal(k->messages[0].m.kind, MSG_PUT);
    kit_settle(k);
    assert_int_equal(reply->flags, PUT_EXISTED | PUT_APPLIED);
    assert_true(get(k, replica(k, 1), &s));
    assert_int_equal(s.expiry_ms, NEVER_MS);
    assert_int_equal(object.encoded.data[0], 2);
    kit_free(k);
}

static void getset_exchanges_the_largest_values(void **state)
{
    struct kit *k = cluster(3, majority);
    struct msg_PUT exchange = getset;
    char *value = calloc(1, LIMIT_VALUE);
    struct sibling s;

    (void)state;
    exchange.value = slice_of(value, LIMIT_VALUE);
    set(k, replica(k, 0), exchange.value, 0);
    assert_true(winner_of(k, put(k, replica(k, 1), exchange), &s));
    assert_int_equal(s.value.len, LIMIT_VALUE);
    free(value);
    kit_free(k);
}

static void an_expiry_that_no_replica_has_room_for_is_refused_as_diskfull(void **state)
{
    struct kit *k = cluster(3, majority);

    (void)state;
    replica(k, 2)->store_error = -ERR_DISKFULL;
    set(k, replica(k, 0), slice_str("v"), 0);
    replica(k, 0)->store_error = replica(k, 1)->store_error = -ERR_DISKFULL;
    for (uint32_t i = 0; i < 3; i++)
        assert_int_equal(put(k, replica(k, i), expire)->status, -ERR_DISKFULL);
    assert_int_equal(put(k, replica(k, 2), del)->flags, PUT_EXISTED | PUT_APPLIED);
    kit_free(k);
}

static void a_coordinator_without_dots_waits_for_them(void **state)
{
    struct kit *k = cluster(3, majority);

    (void)state;
    set(k, replica(k, 0), slice_str("v"), 0);
    replica(k, 0)->dot_error = -ERR_BUSY;
    const struct kit_reply *reply = start(k, replica(k, 1), del);

    kit_settle(k);
    assert_int_equal(reply->count, 0);
    replica(k, 0)->dot_error = 0;
    kit_pass(k, 2000);
    kit_settle(k);
    assert_int_equal(reply->flags, PUT_EXISTED | PUT_APPLIED);
    assert_int_equal(coord_in_flight(replica(k, 0)->coord), 0);
    kit_free(k);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_deleted_value_is_not_returned_by_a_replica_that_missed_the_delete),
        cmocka_unit_test(of_concurrent_getdels_through_all_workers_one_wins),
        cmocka_unit_test(without_a_read_quorum_nothing_is_written),
        cmocka_unit_test(an_expiry_is_forwarded_unread_and_written_in_format_2),
        cmocka_unit_test(getset_exchanges_the_largest_values),
        cmocka_unit_test(an_expiry_that_no_replica_has_room_for_is_refused_as_diskfull),
        cmocka_unit_test(a_coordinator_without_dots_waits_for_them),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
