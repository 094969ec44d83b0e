/* How the shard map spreads, and whom a cluster with shards refuses. */
#include "base/err.h"
#include "core/member/shard_map.h"
#include "tests/unit/kit/member_kit.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#define NODES    12
#define FOUNDING 77
#define QUEUE    4096

/* The members know each other. SHARDS messages travel in a queue of their own. */
static struct fixture {
    struct kit kit;
    struct shard_gossip gossip[NODES];
    struct letter {
        unsigned from, to;
        struct gossip_SHARDS m;
        uint8_t map[SHARD_MAP_BYTES];
    } queue[QUEUE];
    unsigned queued, sent_to[NODES];
    uint32_t loss_percent;
} x;

static unsigned send_letter(void *arg, const char *address, uint16_t port,
                            const struct gossip *list, unsigned must, unsigned count)
{
    if (list->kind != GOSSIP_SHARDS)
        return kit_send(arg, address, port, list, must, count);
    struct letter *l = &x.queue[x.queued++];

    assert_true(x.queued < QUEUE && count == 1);
    *l = (struct letter){.from = (unsigned)((struct kit_node *)arg - x.kit.node),
                         .to = (unsigned)kit_find(&x.kit, address, port),
                         .m = list->u.SHARDS};
    memcpy(l->map, l->m.map.data, sizeof l->map);
    l->m.map.data = l->map;
    x.sent_to[l->to]++;
    return 1;
}

static void open_node(unsigned i, uint64_t founding)
{
    x.kit.node[i].m.host.send = send_letter;
    shard_map_init(&x.gossip[i], &x.kit.node[i].m, &(struct shard_map){0}, founding);
}

static int setup(void **state)
{
    (void)state;
    memset(&x, 0, sizeof x);
    kit_init(&x.kit, NODES, 1);
    kit_start_all(&x.kit, NODES);
    kit_run(&x.kit, 30 * SECOND, NULL, NULL);
    for (unsigned i = 0; i < NODES; i++) {
        assert_int_equal(x.kit.node[i].m.count, NODES);
        open_node(i, FOUNDING);
    }
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    kit_free(&x.kit);
    return 0;
}

/* Each round takes 100 ms. Returns the number of messages. */
static unsigned run(unsigned rounds)
{
    unsigned messages = 0;

    while (rounds-- > 0) {
        for (unsigned i = 0; i < NODES; i++) {
            if (x.gossip[i].founding != 0)
                shard_map_set_published(&x.gossip[i], &x.gossip[i].map);
            assert_true(shard_map_step(&x.gossip[i], x.kit.now_us) > x.kit.now_us);
        }
        for (const struct letter *l = x.queue; l < x.queue + x.queued; l++)
            if (rand_next(&x.kit.rand) % 100 >= x.loss_percent)
                assert_int_equal(
                    shard_map_receive(&x.gossip[l->to], &x.kit.node[l->from].self.id, &l->m), 0);
        messages += x.queued;
        x.queued = 0;
        kit_run(&x.kit, SECOND / 10, NULL, NULL);
    }
    return messages;
}

static void report(unsigned node, uint32_t database, struct ring_shards shards)
{
    struct shard_map map = {.founding = FOUNDING};

    map.databases[database] = shards;
    shard_map_report(&x.gossip[node], &map);
}

static bool knows(unsigned node, unsigned other)
{
    return shard_map_is_known_to(&x.gossip[node],
                                 member_find(&x.kit.node[node].m, &x.kit.node[other].self.id));
}

static void a_cluster_without_shards_sends_nothing(void **state)
{
    (void)state;
    report(0, 1, (struct ring_shards){0});
    assert_int_equal(run(20), 0);
}

static void a_report_reaches_everybody_in_one_step(void **state)
{
    (void)state;
    report(4, 1, (struct ring_shards){.announced_bits = 3});
    run(1);
    for (unsigned i = 0; i < NODES; i++)
        assert_int_equal(x.gossip[i].map.databases[1].announced_bits, 3);
    assert_false(knows(4, 5)); /* it has not published the map yet */
    run(20);
    assert_true(knows(4, 5));
    assert_int_equal(run(20), 0);
}

static void maps_converge_although_most_messages_are_lost(void **state)
{
    (void)state;
    x.loss_percent = 60;
    report(0, 1, (struct ring_shards){.bits = 2, .ordered = 1, .announced_bits = 2});
    report(1, 1, (struct ring_shards){.bits = 3, .announced_bits = 3});
    report(2, 1, (struct ring_shards){.announced_bits = 8});
    report(3, 15, (struct ring_shards){.bits = 1, .ordered = 1, .announced_bits = 1});
    run(400);
    for (unsigned i = 0; i < NODES; i++) {
        const struct ring_shards *got = x.gossip[i].map.databases;

        assert_true(got[1].bits == 3 && got[1].ordered == 0 && got[1].announced_bits == 8);
        assert_true(got[15].bits == 1 && got[15].ordered == 1 && got[15].announced_bits == 1);
    }
    assert_int_equal(run(20), 0);
}

static void a_node_that_restarts_without_a_map_keeps_it_until_it_has_the_founding(void **state)
{
    (void)state;
    report(0, 2, (struct ring_shards){.bits = 4, .announced_bits = 4});
    run(20);
    kit_boot(&x.kit, 7);
    open_node(7, 0);
    run(200);
    assert_false(knows(0, 7));
    shard_map_set_founding(&x.gossip[7], FOUNDING);
    assert_int_equal(x.gossip[7].map.databases[2].bits, 4);
    run(20);
    assert_true(knows(0, 7));
}

static void a_map_ends_with_its_founding(void **state)
{
    (void)state;
    open_node(5, FOUNDING + 2);
    report(5, 3, (struct ring_shards){.announced_bits = 1});
    report(0, 1, (struct ring_shards){.announced_bits = 1});
    run(20);
    assert_false(shard_map_is_sharded(&x.gossip[5].map));
    shard_map_set_founding(&x.gossip[0], 0);
    assert_false(shard_map_is_sharded(&x.gossip[0].map));
}

static void impossible_maps_are_rejected(void **state)
{
    static const uint8_t bad[][3] = {{2, 0, 1}, {0, 0, LIMIT_SHARD_BITS + 1}, {1, 2, 1}};
    uint8_t bytes[SHARD_MAP_SHORT_BYTES] = {0};
    struct shard_map map;

    (void)state;
    assert_int_equal(shard_map_decode(1, slice_of(bytes, sizeof bytes), &map), 0);
    assert_int_equal(shard_map_decode(0, slice_of(bytes, sizeof bytes), &map), -ERR_FORMAT);
    assert_int_equal(shard_map_decode(1, slice_of(bytes, sizeof bytes - 1), &map), -ERR_FORMAT);
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        memcpy(bytes + sizeof bytes - 3, bad[i], 3);
        assert_int_equal(shard_map_decode(1, slice_of(bytes, sizeof bytes), &map), -ERR_FORMAT);
    }
}

static void a_failover_replaces_the_map_and_adds_its_id_to_the_bytes(void **state)
{
    const uint8_t pinned[64] = {[3] = 1, [5] = 3, [49] = 5};
    struct shard_map old = {.founding = 1,
                            .databases = {[1] = {.bits = 3, .ordered = 1, .announced_bits = 3}}};
    struct shard_map next = {.founding = 1,
                             .databases = {[1] = {.bits = 1, .announced_bits = 1, .failover = 5}}};
    struct shard_map merged = old;
    uint8_t bytes[SHARD_MAP_BYTES];

    (void)state;
    assert_int_equal(shard_map_encode(&old, bytes).len, 48);
    assert_true(shard_map_merge(&merged, &next));
    assert_int_equal(shard_map_encode(&merged, bytes).len, sizeof pinned);
    assert_memory_equal(bytes, pinned, sizeof pinned);
    assert_true(shard_map_merge(&next, &old));
    assert_int_equal(shard_map_decode(1, slice_of(pinned, sizeof pinned), &merged), 0);
    assert_memory_equal(&merged, &next, sizeof next);
}

static void a_failover_counts_only_if_a_member_reports_it(void **state)
{
    (void)state;
    x.kit.node[0].m.ring =
        (struct member_ring){.epoch = 1, .count = 1, .id = {x.kit.node[1].self.id}};
    const uint8_t bytes[SHARD_MAP_BYTES] = {[SHARD_MAP_SHORT_BYTES] = 4};
    const struct gossip_SHARDS m = {.founding = FOUNDING, .map = {bytes, sizeof bytes}};

    assert_int_equal(shard_map_receive(&x.gossip[0], &x.kit.node[2].self.id, &m), 0);
    assert_int_equal(x.gossip[0].map.databases[0].failover, 0);
    assert_int_equal(shard_map_receive(&x.gossip[0], &x.kit.node[1].self.id, &m), 0);
    assert_int_equal(x.gossip[0].map.databases[0].failover, 4);
}

static void the_greatest_rotation_reaches_everybody_and_ends_the_bytes(void **state)
{
    const uint8_t pinned[128] = {[68] = 2, [69] = 1};
    uint8_t bytes[SHARD_MAP_BYTES];

    (void)state;
    shard_map_report(&x.gossip[0], &(struct shard_map){.founding = FOUNDING, .rotation[1] = 258});
    shard_map_report(&x.gossip[1], &(struct shard_map){.founding = FOUNDING, .rotation[1] = 257});
    run(20);
    for (unsigned i = 0; i < NODES; i++) {
        assert_int_equal(shard_map_encode(&x.gossip[i].map, bytes).len, sizeof pinned);
        assert_memory_equal(bytes, pinned, sizeof pinned);
    }
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_cluster_without_shards_sends_nothing),
        TEST(a_report_reaches_everybody_in_one_step),
        TEST(maps_converge_although_most_messages_are_lost),
        TEST(a_node_that_restarts_without_a_map_keeps_it_until_it_has_the_founding),
        TEST(a_failover_counts_only_if_a_member_reports_it),
        TEST(the_greatest_rotation_reaches_everybody_and_ends_the_bytes),
        TEST(a_map_ends_with_its_founding),
        cmocka_unit_test(a_failover_replaces_the_map_and_adds_its_id_to_the_bytes),
        cmocka_unit_test(impossible_maps_are_rejected),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
