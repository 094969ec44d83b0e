/* A node of protocol 9 sends deltas. A coordinator refuses them in the way that makes such a node send the whole object. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

#include "core/linearizable/data/data_request.h"
#include "tests/unit/kit/coord_kit.h"

enum { NODES = 3, MEMBERS = 200, REQUEST = 4711, REPAIR = 7 };

static struct ring_view views[KIT_MEMBERS];
static struct kit *k;

static struct kit_node *replica(uint32_t i)
{
    return kit_owner(k, kit_walk(k, 0, i), 0);
}

/* All replicas have a set that protocol 9 would send as a delta. */
static int set_up(void **state)
{
    static char names[MEMBERS][24];
    struct slice argv[2 + MEMBERS] = {slice_str("SADD")};
    struct buf request = {0};

    (void)state;
    k = kit_new(NODES, 1, (struct quorum_rule){.n = NODES, .r = 2, .w = 2}, views, 64);
    argv[1] = slice_str(k->keys[0]);
    for (unsigned i = 0; i < MEMBERS; i++) {
        snprintf(names[i], sizeof names[i], "member:%u", i);
        argv[2 + i] = slice_str(names[i]);
    }
    assert_int_equal(data_request_begin(&request, DATA_REQUEST_COMMAND, 2, 0), 0);
    assert_int_equal(data_request_add_command(&request, 2 + MEMBERS, argv), 0);
    struct msg_PUT put = {.key = argv[1], .op = PUT_UPDATE, .value = buf_slice(&request)};

    assert_int_equal(kit_put(k, replica(0), 0, put), 0);
    kit_settle(k);
    buf_free(&request);
    assert_true(replica(1)->records[0].bytes.len > 1024);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    kit_free(k);
    return 0;
}

/* The first replica sends a message to the second. Returns the answer. */
static const struct msg *ask(const struct msg *m)
{
    while (k->message_count > 0)
        kit_drop_message(k, 0);
    coord_receive(replica(1)->coord, replica(0)->member, 0, m, k->now_us, k->wall_ms);
    kit_sync_all(k);
    assert_int_equal(k->message_count, 1);
    return &k->messages[0].m;
}

static void a_delta_of_a_write_or_a_read_repair_lacks_its_base(void **state)
{
    const uint32_t flags[] = {0, MERGE_SPARE, MERGE_SYNCED, MERGE_RELAYED, MERGE_REPAIR};
    struct slice object = replica(0)->records[0].bytes;
    uint64_t lsn = replica(1)->lsn;
    struct buf delta = {0};

    (void)state;
    kit_delta(object, &delta);
    for (size_t i = 0; i < sizeof flags / sizeof *flags; i++) {
        struct msg m = {.kind = MSG_MERGE,
                        .u.MERGE = {.request = REQUEST,
                                    .flags = flags[i],
                                    .repair = REPAIR,
                                    .object = buf_slice(&delta)}};
        const struct msg *answer = ask(&m);

        assert_int_equal(answer->kind, MSG_MERGED);
        assert_int_equal(answer->u.MERGED.status, ERR_BEHIND);
        assert_int_equal(answer->u.MERGED.request, REQUEST);
        assert_int_equal(answer->u.MERGED.repair, REPAIR);
        assert_int_equal(replica(1)->lsn, lsn);
        m.u.MERGE.object = object;
        assert_int_equal(ask(&m)->u.MERGED.status, 0);
    }
    buf_free(&delta);
}

static void a_reader_that_accepts_a_delta_gets_the_whole_object(void **state)
{
    struct msg m = {
        .kind = MSG_READ,
        .u.READ = {.request = REQUEST, .flags = READ_DELTA, .key = slice_str(k->keys[0])}};
    const struct msg *answer = ask(&m);

    (void)state;
    assert_int_equal(answer->kind, MSG_READ_DONE);
    assert_int_equal(answer->u.READ_DONE.status, 0);
    assert_true(slice_equal(answer->u.READ_DONE.object, replica(1)->records[0].bytes));
}

/* A replica sends a delta only to a reader that asks for one. */
static void a_reader_asks_for_no_delta(void **state)
{
    struct msg_GET get = {.key = slice_str(k->keys[0]), .r = NODES};
    unsigned fetches = 0;

    (void)state;
    kit_down(k, replica(0));
    assert_int_equal(kit_put(k, replica(1), 1, (struct msg_PUT){.key = get.key, .op = PUT_DELETE}),
                     0);
    kit_settle(k);
    replica(0)->up = true;
    assert_int_equal(kit_get(k, replica(0), 2, get), 0);
    for (; k->message_count > 0; kit_deliver(k, 0, false)) {
        const struct msg *m = &k->messages[0].m;

        if (m->kind == MSG_READ) {
            assert_false(m->u.READ.flags & READ_DELTA);
            fetches += !(m->u.READ.flags & READ_DIGEST);
        }
    }
    assert_true(fetches > 0);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_delta_of_a_write_or_a_read_repair_lacks_its_base),
        TEST(a_reader_that_accepts_a_delta_gets_the_whole_object),
        TEST(a_reader_asks_for_no_delta),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
