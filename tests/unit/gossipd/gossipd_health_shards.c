/* What health and the overviews say about sharded databases. Each shard has one voter, on node shard % 2. */
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <setjmp.h>

#include <cmocka.h>

#include "core/linearizable/raft/raft_msg.h"
#include "gossipd/health/admin_database.h"
#include "gossipd/health/admin_health_groups.h"
#include "gossipd/health/shard_summary.h"
#include "gossipd/health/split_summary.h"

#include <string.h>

enum { NODES = 2 };

static struct health h;
static struct report_poll poll;
static struct report reports[NODES];
static struct admin_shard_report shard_reports[NODES];
static struct report_replica replicas[NODES][SHARD_BLOCKS][BLOCK_SHARDS];

static struct group_status *replica(uint32_t db, uint32_t shard)
{
    uint32_t block = (db * LIMIT_SHARDS + shard) / BLOCK_SHARDS;

    return shard == 0 ? &reports[0].replicas[db]
                      : &replicas[shard % NODES][block][shard % BLOCK_SHARDS].status;
}

static void shard_database(uint32_t db, uint8_t bits)
{
    h.view.shards[db] = (struct ring_shards){.bits = bits, .announced_bits = bits};
    for (uint32_t shard = 0; shard < 1u << bits; shard++) {
        const struct node_id *node = &h.view.members[shard % NODES].id;

        *replica(db, shard) = (struct group_status){.state = GROUP_LEADER,
                                                    .serving = true,
                                                    .era = 1,
                                                    .voter = 1,
                                                    .leader = *node,
                                                    .keys = 10,
                                                    .member_count = 1,
                                                    .members = {{.node = *node, .voter = 1}}};
    }
}

static int one_database_of_four_shards(void **state)
{
    (void)state;
    memset(&h, 0, sizeof h);
    poll.names_keys = false;
    h.view =
        (struct ring_view){.epoch = 1,
                           .member_count = NODES,
                           .groups = {.founding = 1, .databases = 1, .db0_linearizable = true}};
    h.index.partitions = NODES;
    for (unsigned i = 0; i < NODES; i++) {
        h.view.members[i] = (struct member){.id = {{(uint8_t)(i + 1)}}, .state = MEMBER_ALIVE};
        h.index.walk[i] = (struct ring_walk){.count = 1, .primaries = 1, .member = {(uint16_t)i}};
        reports[i] = (struct report){.sharded = UINT32_MAX, .shards = &shard_reports[i]};
        h.report[i] = h.group_report[i] = &reports[i];
        for (uint32_t b = 0; b < SHARD_BLOCKS; b++)
            shard_reports[i].blocks[b] =
                (struct shard_block){.held = UINT32_MAX, .replicas = replicas[i][b]};
    }
    shard_database(0, 2);
    return 0;
}

static void assert_health(enum health_verdict verdict, const char *words)
{
    char text[STATUS_TEXT] = "";
    FILE *out = fmemopen(text, sizeof text - 1, "w");

    admin_health_groups_prepare(&h);
    admin_health_groups_check(NULL, &poll, &h);
    admin_health_print(&h, out);
    fclose(out);
    if (h.verdict != verdict || strstr(text, words) == NULL)
        fail_msg("wanted '%s' in: %s", words, text);
}

static void one_shard_without_a_majority_fails_the_database(void **state)
{
    struct status_database sizes[LIMIT_DATABASES];

    (void)state;
    replica(0, 3)->state = GROUP_BROKEN;
    assert_health(HEALTH_UNAVAILABLE, "UNAVAILABLE: shard 3 of database 0 has no majority");
    assert_int_equal(h.groups_failing, 1);
    admin_database_sizes(&h, sizes);
    assert_false(sizes[0].knows_keys);
}

static void transactions_in_doubt_get_a_note(void **state)
{
    (void)state;
    replica(0, 1)->in_doubt = 2;
    replica(0, 2)->in_doubt = 1;
    assert_health(HEALTH_OK,
                  "note: shards 1-2 of database 0 have 3 prepared transactions in doubt");
}

static void assert_no_note(void)
{
    h.count = 0;
    h.safe_to_stop = true;
    assert_health(HEALTH_OK, "");
    for (unsigned i = 0; i < h.count; i++)
        assert_non_null(strstr(h.finding[i].text, "fewer than 3 voters"));
    assert_true(h.safe_to_stop);
}

static void shards_that_are_only_announced_do_not_count(void **state)
{
    struct status_database sizes[LIMIT_DATABASES];

    (void)state;
    h.view.shards[0].announced_bits = 5;
    replica(0, 0)->split.failure = DATA_SPLIT_CANCELLED;
    assert_no_note();
    admin_database_sizes(&h, sizes);
    assert_int_equal(sizes[0].keys, 40);
}

static void a_split_gets_a_note_at_each_step(void **state)
{
    struct group_split_status *split = &replica(0, 0)->split;

    (void)state;
    for (uint32_t shard = 0; shard < 4; shard++)
        replica(0, shard)->data_bytes = 440;
    *split =
        (struct group_split_status){.goal_bits = 4, .phase = GROUP_SPLIT_BOOTSTRAPPING, .bits = 3};
    assert_health(HEALTH_OK, "note: database 0 is being split into 16 shards: starting the new");
    split->phase = GROUP_SPLIT_COPYING;
    split->read_bytes = 1000;
    assert_health(HEALTH_OK, "copying from 4 to 8 shards, 25% done");
    split->read_bytes = 9000;
    assert_health(HEALTH_OK, "copying from 4 to 8 shards, 98% done");
    split->read_bytes = 0;
    replica(0, 1)->split =
        (struct group_split_status){.splitting = DATA_SPLIT_TRIMS, .foreign_keys = 5};
    assert_health(HEALTH_OK, "into 16 shards: 1 old shard is deleting 5 keys that have moved");
    *split = (struct group_split_status){.failure = DATA_SPLIT_NO_SPACE};
    assert_health(HEALTH_OK, "keeps 4 shards: its split has stopped, because a node was short of");
}

static void busy_leaders_get_a_count_that_fits_the_workers(void **state)
{
    (void)state;
    replica(0, 1)->utilization.busy_percent = 70;
    replica(0, 2)->utilization.busy_percent = 90;
    h.view.members[0].workers = h.view.members[1].workers = 2;
    assert_health(HEALTH_OK, "shards 1-2 of database 0 keep using up to 90% of a core; to use more "
                             "cores, add nodes or workers, and run clockwise database shard 0 8\n");
    h.view.members[0].workers = 12;
    assert_health(HEALTH_OK, "cores, run clockwise database shard 0 8\n");
    h.view.members[0].workers = 200;
    h.view.shards[0].ordered = true;
    assert_health(HEALTH_OK, "cores, run clockwise database shard 0 16 --ordered\n");
    reports[1].crossing[0] = (struct crossing_utilization){.requests = 10, .across_shards = 6};
    assert_health(HEALTH_OK, "most requests cross shards");
}

static void only_an_administrator_at_the_leader_learns_a_hot_key(void **state)
{
    (void)state;
    replica(0, 2)->utilization = (struct group_utilization){80, GROUP_HOT_KEY, 95, .slot = 7,
                                                            .name = {4, true, "a\"\033\377"}};
    assert_health(HEALTH_OK, "95% of its requests use one key in slot 7, which shards cannot help");
    poll.names_keys = true;
    assert_health(HEALTH_OK,
                  "the leader of shard 2 of database 0 keeps using 80% of a core; 95% of "
                  "its requests use the key \"a\\x22\\x1b\\xff\"..., which");
    h.count = 0;
    h.view.self = 1;
    assert_health(HEALTH_OK, "use one key in slot 7");
}

static void a_full_disk_gets_a_split_only_if_that_helps(void **state)
{
    (void)state;
    shard_database(0, 0);
    reports[0].disk.bytes = reports[1].disk.bytes = 1000;
    replica(0, 0)->bytes = 500;
    assert_no_note();
    replica(0, 0)->bytes = 700;
    assert_health(HEALTH_OK, "database 0 fills 70% of the disk of ");
    assert_health(HEALTH_OK, "to spread it over more nodes, run clockwise database shard 0 2\n");
    reports[1].disk.bytes = 400;
    assert_health(HEALTH_OK, "more shards alone would not help");
}

static void a_group_that_takes_over_an_hour_to_copy_gets_a_split(void **state)
{
    (void)state;
    shard_database(0, 0);
    h.snapshot_rate = 256 << 20;
    replica(0, 0)->bytes = 200ull << 30;
    assert_no_note();
    replica(0, 0)->bytes = 1ull << 40;
    assert_health(HEALTH_OK, "to copy: run clockwise database shard 0 16\n");
}

static void an_overview_of_many_shards_shows_the_worst_first(void **state)
{
    uint8_t shards[LIMIT_SHARDS];

    (void)state;
    shard_database(0, LIMIT_SHARD_BITS);
    assert_health(HEALTH_OK, "");
    assert_int_equal(shard_summary_choose(&h, 0, shards), 0);
    for (uint32_t shard = 0; shard < 100; shard++)
        replica(0, shard)->condition = RAFT_UNFIT;
    replica(0, 250)->state = GROUP_BROKEN;
    assert_health(HEALTH_UNAVAILABLE, "shards 0-99 of database 0 are unfit");
    assert_int_equal(shard_summary_choose(&h, 0, shards), 16);
    assert_int_equal(shards[15], 250);
}

static void sets_of_groups_have_short_names(void **state)
{
    struct group_mask m = {0};
    char text[GROUP_MASK_TEXT];

    (void)state;
    for (uint32_t db = 1; db < 6; db++)
        h.view.shards[db].bits = LIMIT_SHARD_BITS;
    for (uint32_t shard = 0; shard < 4; shard++)
        group_mask_add(&m, group_of_shard(0, shard));
    assert_string_equal(group_mask_text(&m, &h.view, text), "all 4 shards of database 0");
    for (uint32_t db = 1; db < LIMIT_DATABASES; db++)
        for (uint32_t shard = 0; shard < group_shards(&h.view, db); shard += db == 2 ? 200 : 2)
            group_mask_add(&m, group_of_shard(db, shard));
    assert_string_equal(group_mask_text(&m, &h.view, text),
                        "all 4 shards of database 0, 128 shards of database 1 "
                        "(0,2,4,6,8,10,12,14,16,18,20,22,...), shards 0,200 of database 2, "
                        "384 shards of databases 3-5 and databases 6-15");
}

static void the_copy_of_a_split_is_as_dense_as_its_source(void **state)
{
    struct group_status source = {.keys = 100, .data_bytes = 54400, .bytes = 60000};

    (void)state;
    assert_int_equal(split_summary_size(&source).copied_bytes, 30000);
    assert_int_equal(split_summary_size(&source).file_bytes, 40000);
    source.bytes = 120000;
    assert_int_equal(split_summary_size(&source).file_bytes, 60000);
    source.split.has_large_values = true;
    assert_int_equal(split_summary_size(&source).read_bytes, 120000);
}

#define TEST(name) cmocka_unit_test_setup(name, one_database_of_four_shards)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(one_shard_without_a_majority_fails_the_database),
        TEST(transactions_in_doubt_get_a_note),
        TEST(shards_that_are_only_announced_do_not_count),
        TEST(a_split_gets_a_note_at_each_step),
        TEST(the_copy_of_a_split_is_as_dense_as_its_source),
        TEST(busy_leaders_get_a_count_that_fits_the_workers),
        TEST(only_an_administrator_at_the_leader_learns_a_hot_key),
        TEST(a_full_disk_gets_a_split_only_if_that_helps),
        TEST(a_group_that_takes_over_an_hour_to_copy_gets_a_split),
        TEST(an_overview_of_many_shards_shows_the_worst_first),
        TEST(sets_of_groups_have_short_names),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
