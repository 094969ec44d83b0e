/* Deltas: their format, their size, and coordinators that exchange them. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

#include "base/rand.h"
#include "base/varint.h"
#include "core/available/coord/coord_delta.h"
#include "core/available/coord/delta.h"
#include "core/linearizable/data/data_request.h"
#include "core/protocol.h"
#include "tests/unit/kit/coord_kit.h"

enum { NODES = 3, MEMBERS = 1000, SMALL = 2000, WHOLE = 20 * MEMBERS };

#define BYTES_OF(text) slice_of(text, sizeof(text) - 1)

static size_t round_trip(struct slice base, struct slice target)
{
    struct buf steps = {0}, out = {0};

    assert_int_equal(delta_encode(base, target, &steps), 0);
    assert_int_equal(delta_apply(base, buf_slice(&steps), target.len, &out), 0);
    assert_true(slice_equal(buf_slice(&out), target));
    size_t len = buf_len(&steps);

    buf_free(&steps);
    buf_free(&out);
    return len;
}

static void a_delta_is_as_large_as_the_edits(void **state)
{
    struct buf base = {0}, target = {0};
    struct rand r;

    (void)state;
    for (uint64_t seed = 0; seed < 300; seed++) {
        size_t edits = 1;

        rand_seed(&r, seed);
        /* Members that differ only in a few bytes, in one sibling or two. */
        for (unsigned i = 0; i < 3 * seed; i++)
            buf_printf(&base, "member:%05u%*s", i, (int)seed % 100, "");
        for (uint64_t sibling = 0; sibling <= seed % 2; sibling++)
            for (unsigned i = 0; i < 3 * seed; i++) {
                uint64_t edit = rand_below(&r, 300);

                edits += edit < 2;
                if (edit == 0)
                    buf_printf(&target, "new:%u", i);
                if (edit != 1)
                    buf_printf(&target, "member:%05u%*s", i, (int)seed % 100, "");
            }
        assert_in_range(round_trip(buf_slice(&base), buf_slice(&target)), 0, 64 * edits);
        round_trip(slice_str(""), buf_slice(&target));
        buf_free(&base);
        buf_free(&target);
    }
}

static void the_format_is_pinned_and_checked(void **state)
{
    struct slice base = BYTES_OF("\3\1\0\0\x22\0\0\0CHECKSUM\1k0123456789abcdef");
    struct slice target = BYTES_OF("\3\1\0\0\x23\0\0\0checksum\1k0123456789abcdef!");
    struct slice delta = BYTES_OF("\x80\0\0\0\x23\0\0\0CHECKSUM\1k"
                                  "\x10\3\1\0\0\x23\0\0\0checksum\x12\x10\1!\0");
    struct delta_cache sender = {.conf.memory_bytes = 1000, .enabled = true}, receiver = {0};
    struct slice out;
    struct buf bytes = {0};

    (void)state;
    delta_cache_note_replaced(&sender, base, 1);
    assert_true(slice_equal(delta_cache_pack(&sender, 0, target), delta));
    assert_int_equal(delta_cache_unpack(&receiver, delta, base, &out), 0);
    assert_true(slice_equal(out, target));
    assert_int_equal(delta_cache_unpack(&receiver, delta, target, &out), -ERR_BEHIND);
    while (delta.len-- > 0)
        assert_int_equal(delta_cache_unpack(&receiver, delta, base, &out), -ERR_FORMAT);
    assert_int_equal(delta_apply(base, BYTES_OF("\0\2\x21"), 2, &bytes), -ERR_FORMAT);
    assert_int_equal(delta_apply(base, BYTES_OF("\0\1\x7f"), 1, &bytes), -ERR_FORMAT);
    assert_int_equal(delta_apply(base, BYTES_OF("\0\2\0"), 1, &bytes), -ERR_FORMAT);
    for (uint16_t member = 0; member < 100; member++) {
        delta_cache_note_sent(&sender, member, target, 2);
        assert_in_range(sender.bytes, 0, sender.conf.memory_bytes);
    }
    delta_cache_free(&sender);
    delta_cache_free(&receiver);
}

/* ---- Coordinators. */

static struct ring_view views[KIT_MEMBERS];
static uint64_t token;

static struct kit_node *replica(struct kit *k, uint32_t i)
{
    return kit_owner(k, kit_walk(k, 0, i), 0);
}

static void start_add(struct kit *k, unsigned first, unsigned count)
{
    static char names[MEMBERS][24];
    static struct slice argv[2 + MEMBERS];
    struct buf request = {0};

    argv[0] = slice_str("SADD");
    argv[1] = slice_str(k->keys[0]);
    for (unsigned i = 0; i < count; i++) {
        snprintf(names[i], sizeof names[i], "member:%u", first + i);
        argv[2 + i] = slice_str(names[i]);
    }
    assert_int_equal(data_request_begin(&request, DATA_REQUEST_COMMAND, 2, 0), 0);
    assert_int_equal(data_request_add_command(&request, 2 + count, argv), 0);
    struct msg_PUT put = {.key = argv[1], .op = PUT_UPDATE, .value = buf_slice(&request)};

    assert_int_equal(kit_put(k, replica(k, 0), ++token, put), 0);
    buf_free(&request);
}

/* Complete the last request. Returns the bytes of the objects and deltas that were sent. */
static size_t finish(struct kit *k)
{
    size_t bytes = 0;

    for (int round = 0; round < 10; round++) {
        k->now_us++;
        kit_tick(k);
        kit_sync_all(k);
        for (; k->message_count > 0; kit_deliver(k, 0, false)) {
            const struct msg *m = &k->messages[0].m;

            bytes += m->kind == MSG_MERGE ? m->u.MERGE.object.len : 0;
            bytes += m->kind == MSG_READ_DONE ? m->u.READ_DONE.object.len : 0;
        }
    }
    assert_int_equal(k->replies[token].count, 1);
    assert_int_equal(k->replies[token].status, 0);
    return bytes;
}

static size_t add_member(struct kit *k)
{
    start_add(k, MEMBERS + (unsigned)token, 1);
    return finish(k);
}

static void add_without_last_replica(struct kit *k)
{
    k->believed_gone[replica(k, 2)->member] = true;
    add_member(k);
    k->believed_gone[replica(k, 2)->member] = false;
}

static size_t read_all(struct kit *k, uint32_t at)
{
    struct msg_GET get = {.key = slice_str(k->keys[0]), .r = NODES};

    assert_int_equal(kit_get(k, replica(k, at), ++token, get), 0);
    return finish(k);
}

static void empty_caches(struct kit *k)
{
    for (uint32_t i = 0; i < NODES; i++)
        delta_cache_free(coord_delta_cache(replica(k, i)->coord));
}

/* Three replicas of a large set that has not changed lately. */
static struct kit *cluster(uint8_t protocol, bool blocking)
{
    struct quorum_rule rule = {.n = NODES, .r = 2, .w = 2, .blocking_repair = blocking};
    struct kit *k = kit_new(NODES, 1, rule, views, 64);

    for (uint32_t i = 0; i < NODES; i++) {
        k->view.members[i].protocol = protocol;
        coord_delta_cache(replica(k, i)->coord)->conf =
            (struct delta_conf){.memory_bytes = 1 << 20, .least_bytes = DELTA_LEAST_BYTES};
    }
    kit_views(k, views);
    token = 0;
    start_add(k, 0, MEMBERS);
    finish(k);
    empty_caches(k);
    return k;
}

static void end_equal(struct kit *k)
{
    for (uint32_t i = 1; i < NODES; i++)
        assert_true(slice_equal(replica(k, 0)->records[0].disk, replica(k, i)->records[0].disk));
    empty_caches(k);
    kit_free(k);
}

static void a_write_sends_its_change_once_all_nodes_know_deltas(void **state)
{
    struct kit *k = cluster(PROTOCOL_DELTAS, false);

    (void)state;
    for (int i = 0; i < 5; i++)
        assert_in_range(add_member(k), 1, SMALL);
    end_equal(k);
    k = cluster(PROTOCOL_DELTAS - 1, false);
    assert_true(add_member(k) > 2 * WHOLE);
    end_equal(k);
}

static void a_replica_without_the_base_gets_the_whole_object(void **state)
{
    struct kit *k = cluster(PROTOCOL_DELTAS, false);

    (void)state;
    add_without_last_replica(k);
    empty_caches(k);
    assert_in_range(add_member(k), WHOLE, 2 * WHOLE);
    assert_in_range(add_member(k), 1, SMALL);
    end_equal(k);
}

static void reads_fetch_and_repair_by_deltas(void **state)
{
    (void)state;
    for (uint32_t i = 0; i < 2 * NODES; i++) {
        struct kit *k = cluster(PROTOCOL_DELTAS, i >= NODES);

        add_member(k);
        add_without_last_replica(k);
        assert_in_range(read_all(k, i % NODES), 1, SMALL);
        end_equal(k);
    }
}

static void reads_fetch_and_repair_without_a_base(void **state)
{
    (void)state;
    for (uint32_t i = 0; i < 2 * NODES; i++) {
        struct kit *k = cluster(PROTOCOL_DELTAS, i >= NODES);

        add_without_last_replica(k);
        empty_caches(k);
        add_without_last_replica(k);
        assert_true(read_all(k, i % NODES) > WHOLE);
        end_equal(k);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_delta_is_as_large_as_the_edits),
        cmocka_unit_test(the_format_is_pinned_and_checked),
        cmocka_unit_test(a_write_sends_its_change_once_all_nodes_know_deltas),
        cmocka_unit_test(a_replica_without_the_base_gets_the_whole_object),
        cmocka_unit_test(reads_fetch_and_repair_by_deltas),
        cmocka_unit_test(reads_fetch_and_repair_without_a_base),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
