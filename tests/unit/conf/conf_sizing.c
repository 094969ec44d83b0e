/* Vnodes and preferred leaders per worker, and the warning about too few partitions. */
#include "core/linearizable/group/group_place.h"
#include "core/protocol.h"
#include "core/ring/claim.h"
#include "core/ring/ring_balance.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

static struct ring_view v;
static struct ring_index walks;

static void settle(void)
{
    memcpy(v.next, v.owner, sizeof v.next);
    ring_index_build(&v, v.n, &walks);
}

/* The members after the last are ready to join. */
static void found(uint16_t nodes, uint16_t workers, uint32_t partitions)
{
    memset(&v, 0, sizeof v);
    v.epoch = 1;
    v.q_bits = (uint8_t)__builtin_ctz(partitions);
    v.n = 3;
    v.member_count = nodes;
    v.groups.databases = 16;
    for (uint16_t m = 0; m < LIMIT_MEMBERS; m++)
        v.members[m] = (struct member){.id.b = {(uint8_t)m, 1},
                                       .workers = workers,
                                       .weight = 100,
                                       .protocol = PROTOCOL_NEWEST};
    assert_int_equal(claim_found(&v), 0);
    settle();
}

static struct ring_balance judge(void)
{
    struct ring_balance b;

    ring_balance_judge(&v, &b);
    return b;
}

/* Every worker is within a quarter of its node's mean, rounded outward. */
static void assert_even(void)
{
    for (uint16_t m = 0; m < v.member_count; m++) {
        uint32_t count[LIMIT_WORKERS] = {0}, sum = 0, workers = v.members[m].workers;

        for (uint32_t p = 0; p < walks.partitions; p++)
            if (ring_keeps(&walks, p, m)) {
                count[ring_worker_of(p, (uint16_t)workers)]++;
                sum++;
            }
        for (uint32_t w = 0; w < workers; w++)
            assert_in_range(count[w], 3 * sum / (4 * workers), (5 * sum - 1) / (4 * workers) + 1);
    }
}

static void change(void)
{
    uint16_t owner[LIMIT_PARTITIONS];
    struct claim_quality quality;

    assert_int_equal(claim_plan(&v, owner), 0);
    claim_judge(&v, owner, &quality);
    assert_int_equal(quality.repeats, 0);
    assert_in_range(quality.moved, 1, walks.partitions * 125 / 100 / v.member_count);
    memcpy(v.owner, owner, sizeof owner[0] << v.q_bits);
    settle();
}

static void the_recommended_count_gives_every_worker_its_share(void **state)
{
    static const uint32_t shapes[][3] = {{1, 64, 512},   {3, 48, 512},   {3, 64, 512},
                                         {4, 64, 1024},  {5, 32, 512},   {8, 64, 2048},
                                         {10, 32, 1024}, {20, 16, 1024}, {20, 64, 4096}};

    (void)state;
    for (size_t i = 0; i < sizeof shapes / sizeof shapes[0]; i++) {
        found((uint16_t)shapes[i][0], (uint16_t)shapes[i][1], 128);
        assert_true(judge().uneven);
        assert_int_equal(judge().recommended, shapes[i][2]);
        found((uint16_t)shapes[i][0], (uint16_t)shapes[i][1], shapes[i][2]);
        assert_false(judge().uneven);
        assert_int_equal(judge().recommended, shapes[i][2]);
        assert_even();
    }
}

/* Without a member of more than 1.4 times the mean of replicas, or a worker of more than 1.5 times that of leaders. */
static void assert_shards_even(uint32_t database, uint32_t shards)
{
    uint32_t replicas[LIMIT_MEMBERS] = {0}, leaders[LIMIT_MEMBERS][2] = {{0}};

    for (uint32_t shard = 0; shard < shards; shard++) {
        struct group_id group = group_of_shard(database, shard);
        uint16_t members[LIMIT_REPLICAS];

        for (uint32_t i = group_place_leader_first(&v, &walks, group, members); i > 0; i--)
            replicas[members[i - 1]]++;
        leaders[members[0]][group_worker_of(group, 2)]++;
    }
    for (uint16_t m = 0; m < v.member_count; m++) {
        assert_in_range(replicas[m], 1, 14 * 3 * shards / (10u * v.member_count));
        for (int w = 0; w < 2; w++)
            assert_in_range(leaders[m][w], 1, 3 * shards / (4u * v.member_count) + 1);
    }
}

static void the_shards_of_a_database_use_every_node_and_worker(void **state)
{
    (void)state;
    for (uint16_t nodes = 3; nodes <= 8; nodes++) {
        found(nodes, 2, 128);
        for (uint32_t database = 1; database < LIMIT_DATABASES; database++)
            for (uint32_t shards = 64; shards <= LIMIT_SHARDS; shards *= 4)
                assert_shards_even(database, shards);
    }
}

static void no_recommendation_for_one_node_is_uneven_itself(void **state)
{
    (void)state;
    for (uint16_t workers = 1; workers <= LIMIT_WORKERS; workers++) {
        found(1, workers, 128);
        assert_true(workers > 16 || !judge().uneven);
        found(1, workers, judge().recommended);
        assert_false(judge().uneven);
    }
}

static void workers_without_vnodes_are_counted(void **state)
{
    (void)state;
    found(1, 16, 8);
    assert_int_equal(judge().workers, 16);
    assert_int_equal(judge().idle_workers, 8);
    assert_int_equal(judge().recommended, 128);
    v.groups.db0_linearizable = true;
    assert_false(judge().uneven);

    found(20, 1, 8); /* twelve nodes own nothing */
    assert_int_equal(judge().idle_workers, 12);
    found(250, 64, LIMIT_PARTITIONS);
    assert_true(judge().uneven);
    assert_int_equal(judge().recommended, LIMIT_PARTITIONS);
}

static void a_ring_stays_even_while_it_grows_and_shrinks(void **state)
{
    (void)state;
    found(5, 12, 1024);
    assert_even();
    while (v.member_count < 16) {
        v.members[v.member_count].workers = v.member_count % 2 == 0 ? 8 : 16;
        v.member_count++;
        change();
        assert_even();
    }
    v.members[3].going = MEMBER_LEAVES;
    change();
    assert_false(judge().uneven);
    assert_int_equal(judge().workers, 4 * 12 + 6 * 16 + 5 * 8);
}

/* Of so many groups, whose numbers are `step` apart. */
static uint32_t most_leaders_among(uint32_t first, uint32_t step, uint32_t groups)
{
    static uint8_t count[LIMIT_MEMBERS][LIMIT_WORKERS];
    uint32_t most = 0;

    memset(count, 0, sizeof count);
    for (uint32_t group = first; group < first + step * groups; group += step) {
        uint16_t ring[LIMIT_REPLICAS], members[LIMIT_REPLICAS];
        uint32_t n = group_place(&v, &walks, group_id(group), ring), seen = 0;

        assert_int_equal(group_place_leader_first(&v, &walks, group_id(group), members), n);
        for (uint32_t i = 0; i < n * n; i++)
            seen |= (uint32_t)(members[i / n] == ring[i % n]) << i % n;
        assert_int_equal(seen, (1u << n) - 1);
        uint32_t led =
            ++count[members[0]][group_worker_of(group_id(group), v.members[members[0]].workers)];

        most = led > most ? led : most;
    }
    return most;
}

static uint32_t most_leaders_of_a_worker(void)
{
    return most_leaders_among(1, 1, LIMIT_DATABASES - 1);
}

static void leaders_are_spread_over_workers(void **state)
{
    (void)state;
    for (uint16_t nodes = 1; nodes <= 20; nodes += nodes < 8 ? 1 : 6)
        for (uint16_t workers = 1; workers <= 64; workers += workers < 16 ? 1 : 16) {
            uint32_t all = (uint32_t)nodes * workers, least = (15 + all - 1) / all;

            found(nodes, workers, 128);
            assert_in_range(most_leaders_of_a_worker(), least, all >= 30 ? 1 : least + 1);
            assert_in_range(most_leaders_among(3, LIMIT_DATABASES, 15), least, least + 1);
        }
}

static void the_shards_of_a_database_are_spread_over_workers(void **state)
{
    uint32_t count[4][2] = {{0}};

    (void)state;
    found(4, 2, 128);
    for (struct group_id group = group_of(1); group.number < GROUP_NUMBERS;
         group.number += LIMIT_DATABASES) {
        uint16_t members[LIMIT_REPLICAS];

        assert_int_equal(group_database(group), 1);
        group_place_leader_first(&v, &walks, group, members);
        count[members[0]][group_worker_of(group, 2)]++;
    }
    for (uint32_t i = 0; i < 8; i++)
        assert_in_range(count[i / 2][i % 2], 256 / 8 / 2, 256 / 8 * 2);
}

static void a_faulty_member_does_not_move_the_preferred_leaders(void **state)
{
    (void)state;
    found(3, 4, 128);
    assert_int_equal(most_leaders_of_a_worker(), 2);
    v.members[2].state = MEMBER_FAULTY;
    assert_int_equal(most_leaders_of_a_worker(), 2);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_recommended_count_gives_every_worker_its_share),
        cmocka_unit_test(the_shards_of_a_database_use_every_node_and_worker),
        cmocka_unit_test(no_recommendation_for_one_node_is_uneven_itself),
        cmocka_unit_test(workers_without_vnodes_are_counted),
        cmocka_unit_test(a_ring_stays_even_while_it_grows_and_shrinks),
        cmocka_unit_test(leaders_are_spread_over_workers),
        cmocka_unit_test(the_shards_of_a_database_are_spread_over_workers),
        cmocka_unit_test(a_faulty_member_does_not_move_the_preferred_leaders),
    };

    return cmocka_run_group_tests_name("every worker gets work", tests, NULL, NULL);
}
