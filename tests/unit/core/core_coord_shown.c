/* core/available/coord where reads repair before they answer: a replica's copy counts when it is there for good. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "core/available/coord/coord_impl.h"
#include "core/available/large/large.h"
#include "core/available/object/object_patch.h"
#include "tests/unit/kit/coord_kit.h"

static const struct quorum_rule rule = {.n = 3, .r = 2, .w = 1, .blocking_repair = true};

static struct ring_view views[KIT_MEMBERS];

static uint32_t count_answers(const struct kit *k, uint64_t request, bool object)
{
    uint32_t count = 0;

    for (uint32_t i = 0; i < k->message_count; i++) {
        const struct msg *m = &k->messages[i].m;

        count += m->kind == MSG_READ_DONE && m->u.READ_DONE.request == request &&
                 m->u.READ_DONE.status == 0 && m->u.READ_DONE.digest != 0 &&
                 (m->u.READ_DONE.object.len > 0) == object;
    }
    return count;
}

static void a_replica_tells_what_it_has_once_that_is_on_disk(void **state)
{
    struct kit *k = kit_new(3, 1, rule, views, 1);
    struct kit_node *writer = kit_owner(k, 0, 0), *replica = kit_owner(k, 1, 0);
    struct slice key = slice_str(k->keys[0]);
    struct msg merge = {.kind = MSG_MERGE, .u.MERGE = {.epoch = 1}};

    (void)state;
    k->cut[0][1] = k->cut[0][2] = true;
    assert_int_equal(kit_put(k, writer, 0, (struct msg_PUT){.key = key, .value = slice_str("a")}),
                     0);
    kit_settle(k);
    merge.u.MERGE.object = writer->records[0].bytes;
    coord_receive(replica->coord, 0, 0, &merge, k->now_us, k->wall_ms);
    for (uint64_t request = 7; request <= 8; request++) {
        struct msg read = {.kind = MSG_READ,
                           .u.READ = {.request = request,
                                      .epoch = 1,
                                      .flags = READ_DURABLE | (request == 7 ? READ_DIGEST : 0),
                                      .key = key}};

        coord_receive(replica->coord, 0, 0, &read, k->now_us, k->wall_ms);
        assert_int_equal(count_answers(k, request, request == 8), 0);
    }
    kit_sync(replica);
    assert_int_equal(count_answers(k, 7, false), 1);
    assert_int_equal(count_answers(k, 8, true), 1);
    kit_settle(k);
    kit_free(k);
}

static int find_no_page(void *arg, uint32_t partition, const struct position *pos,
                        const uint8_t *id, struct slice *bytes)
{
    (void)arg, (void)partition, (void)pos, (void)id, (void)bytes;
    return -ERR_NOTFOUND;
}

static void a_fallback_with_a_marker_answers_after_its_sync(void **state)
{
    struct kit *k = kit_new(4, 1, rule, views, 1);
    struct kit_node *writer = kit_owner(k, kit_walk(k, 0, 0), 0);
    struct kit_node *fallback = kit_owner(k, kit_walk(k, 0, 3), 0);
    struct slice key = slice_str(k->keys[0]);
    struct msg read = {.kind = MSG_READ,
                       .u.READ = {.request = 7, .epoch = 1, .flags = READ_DURABLE, .key = key}};
    struct request_id refused = {
        .id = RECEIPT_MARKER_ID, .dot = {1, 1}, .time = (k->wall_ms + 1000) << 16};
    uint8_t key_room[RECEIPT_KEY], room[RECEIPT_BYTES];
    struct position pos = position_of(key);
    struct slice marker_key = receipt_key(&pos, RECEIPT_MARKER_ID, key_room);
    struct position marker_pos = position_of(marker_key);
    uint64_t *lsn = &fallback->coord->last_lsn;

    (void)state;
    assert_int_equal(kit_put(k, writer, 0, (struct msg_PUT){.key = key, .value = key}), 0);
    kit_settle(k);
    kit_store(fallback, 0, &marker_pos, receipt_encode(marker_key, &refused, room), false, lsn);
    kit_store(fallback, 0, &pos, writer->records[0].bytes, false, lsn);
    fallback->coord->host.page_get = find_no_page;
    coord_receive(fallback->coord, writer->member, 0, &read, k->now_us, k->wall_ms);
    assert_int_equal(k->message_count, 0);
    kit_sync(fallback);
    assert_int_equal(k->message_count, 1);
    assert_int_equal(k->messages[0].m.u.READ_DONE.status, -LARGE_LACKS_PAGES);
    assert_true(k->messages[0].m.u.READ_DONE.object.len > 0);
    kit_settle(k);
    kit_free(k);
}

/* Deliver the first message of a kind between two members. */
static void deliver(struct kit *k, uint32_t kind, uint16_t from, uint16_t to, bool keep)
{
    uint32_t i = 0;

    while (i < k->message_count &&
           (k->messages[i].m.kind != kind || k->messages[i].from_member != from ||
            k->messages[i].to_member != to))
        i++;
    assert_true(i < k->message_count);
    kit_deliver(k, i, keep);
}

static void put_at(struct kit *k, uint16_t member, uint64_t token, const char *value)
{
    for (uint16_t m = 0; m < k->members; m++)
        k->cut[member][m] = true;
    assert_int_equal(
        kit_put(k, kit_owner(k, member, 0), token,
                (struct msg_PUT){.key = slice_str(k->keys[0]), .value = slice_str(value)}),
        0);
    kit_settle(k);
    memset(k->cut, 0, sizeof k->cut);
}

static void an_acknowledgement_that_comes_twice_is_none_of_a_later_repair(void **state)
{
    enum { FIRST, SECOND, READ, TOKENS };
    struct kit *k = kit_new(3, 1, rule, views, TOKENS);

    (void)state;
    put_at(k, 0, FIRST, "a");
    put_at(k, 2, SECOND, "b");
    assert_int_equal(kit_get(k, kit_owner(k, 0, 0), READ,
                             (struct msg_GET){.key = slice_str(k->keys[0]), .r = 3}),
                     0);
    deliver(k, MSG_READ, 0, 1, false);
    deliver(k, MSG_READ_DONE, 1, 0, false);
    deliver(k, MSG_MERGE, 0, 1, false);
    kit_sync_all(k);
    deliver(k, MSG_READ, 0, 2, false);
    deliver(k, MSG_READ_DONE, 2, 0, false);
    deliver(k, MSG_READ, 0, 2, false);
    deliver(k, MSG_READ_DONE, 2, 0, false); /* now there is more than member 1 has been sent */
    deliver(k, MSG_MERGE, 0, 2, false);
    kit_sync_all(k);
    deliver(k, MSG_MERGED, 2, 0, false);
    deliver(k, MSG_MERGED, 1, 0, true);
    deliver(k, MSG_MERGED, 1, 0, false);
    assert_int_equal(k->replies[READ].count, 0);
    kit_settle(k);
    assert_int_equal(k->replies[READ].count, 1);
    assert_int_equal(k->replies[READ].status, 0);
    kit_free(k);
}

static void a_read_outlasts_the_purge_of_its_key(void **state)
{
    struct kit *k = kit_new(3, 1, rule, views, 2);
    struct kit_node *reader = kit_owner(k, 0, 0);
    struct slice key = slice_str(k->keys[0]);

    (void)state;
    assert_int_equal(kit_put(k, reader, 0, (struct msg_PUT){.key = key, .op = PUT_DELETE}), 0);
    kit_settle(k);
    assert_true(reader->records[0].bytes.len > 0);
    assert_int_equal(kit_get(k, reader, 1, (struct msg_GET){.key = key}), 0);
    for (uint16_t i = 0; i < 3; i++) {
        kit_owner(k, i, 0)->load_error = -ERR_NOTFOUND;
        kit_owner(k, i, 0)->horizon_ms = k->wall_ms;
    }
    kit_settle(k);
    assert_true(k->replies[1].count == 1 && k->replies[1].status == 0);
    kit_free(k);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_read_outlasts_the_purge_of_its_key),
        cmocka_unit_test(a_replica_tells_what_it_has_once_that_is_on_disk),
        cmocka_unit_test(a_fallback_with_a_marker_answers_after_its_sync),
        cmocka_unit_test(an_acknowledgement_that_comes_twice_is_none_of_a_later_repair),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
