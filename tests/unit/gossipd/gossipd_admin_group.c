/* How the members' reports become the state of a group. */
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <setjmp.h>

#include <cmocka.h>

#include "core/linearizable/raft/raft_msg.h"
#include "gossipd/health/admin_group.h"

#include <string.h>

enum { GROUP = 1, NODES = 4, VOTERS = 3, COMMIT = 100 };

static struct ring_view view;
static struct ring_index ring_index;
static struct report reports[NODES];
static const struct report *arrived[NODES];
static struct group_health health;
static uint64_t target;
static uint8_t contact[NODES];

static struct group_status *replica(unsigned node)
{
    return &reports[node].replicas[GROUP];
}

/* Nodes 0 to 2 are caught-up voters, and node 0 leads. Node 3 has no replica. */
static int healthy_group(void **state)
{
    (void)state;
    memset(reports, 0, sizeof reports);
    memset(contact, 0, sizeof contact);
    target = 0;
    view.member_count = NODES;
    ring_index.partitions = 1;
    ring_index.walk[0] = (struct ring_walk){.count = 3, .primaries = 3, .member = {0, 1, 2}};
    for (unsigned i = 0; i < NODES; i++) {
        view.members[i] = (struct member){.id = {{(uint8_t)(i + 1)}}, .state = MEMBER_ALIVE};
        arrived[i] = &reports[i];
    }
    for (unsigned i = 0; i < VOTERS; i++) {
        *replica(i) = (struct group_status){.state = i == 0 ? GROUP_LEADER : GROUP_FOLLOWER,
                                            .serving = i == 0,
                                            .era = 1,
                                            .voter = 10 + i,
                                            .term = 2,
                                            .leader = view.members[0].id,
                                            .last_index = COMMIT,
                                            .last_term = 2,
                                            .commit = COMMIT,
                                            .member_count = VOTERS};
        for (unsigned k = 0; k < VOTERS; k++)
            replica(i)->members[k] = (struct group_member_status){
                .node = view.members[k].id, .voter = 10 + k, .synced = i == 0 ? COMMIT : 0};
    }
    return 0;
}

static enum group_service assess(void)
{
    const struct group_reports r = {
        .view = &view, .index = &ring_index, .report = arrived, .contact = contact};

    admin_group_assess(&r, group_of(GROUP), &target, &health);
    return health.service;
}

static enum seat_state seat(unsigned node)
{
    assess();
    for (uint32_t i = 0; i < health.seat_count; i++)
        if (health.seats[i].member == node)
            return health.seats[i].state;
    return SEAT_COUNT;
}

static void take_down(unsigned node)
{
    view.members[node].state = MEMBER_FAULTY;
    arrived[node] = NULL;
}

static void a_follower_under_load_must_reach_the_first_commit_index_seen(void **state)
{
    (void)state;
    replica(0)->members[2].synced = COMMIT - 1;
    assert_int_equal(seat(2), SEAT_LAGGING);
    replica(0)->commit = replica(0)->last_index = COMMIT + 50;
    assert_int_equal(seat(2), SEAT_LAGGING);
    replica(0)->members[2].synced = COMMIT;
    assert_int_equal(seat(2), SEAT_OK);
}

static void a_follower_that_reported_later_does_not_hide_the_leader(void **state)
{
    (void)state;
    replica(1)->last_index = COMMIT + 5;
    assert_int_equal(assess(), SERVICE_OK);
    assert_int_equal(health.leader, 0);
}

static void a_leader_of_an_earlier_term_or_era_does_not_count(void **state)
{
    (void)state;
    replica(1)->last_term = replica(1)->term = 3;
    replica(1)->leader = (struct node_id){0};
    assert_int_equal(assess(), SERVICE_ELECTING);
    replica(1)->last_term = 1;
    replica(1)->era = 2;
    assert_int_equal(assess(), SERVICE_ELECTING);
}

static void a_leader_whose_followers_are_down_has_no_majority(void **state)
{
    (void)state;
    take_down(1);
    assert_int_equal(assess(), SERVICE_OK);
    take_down(2);
    assert_int_equal(assess(), SERVICE_NO_MAJORITY);
    assert_false(health.stuck);
}

static void a_replica_with_another_voter_id_has_no_vote(void **state)
{
    (void)state;
    replica(1)->voter = 99;
    assert_int_equal(seat(1), SEAT_RESTORED);
    *replica(2) = (struct group_status){.state = GROUP_FOLLOWER, .voter = 98};
    assert_int_equal(seat(2), SEAT_LOST);
    assert_int_equal(health.service, SERVICE_NO_MAJORITY);
    assert_true(health.stuck);
}

static void a_group_moves_until_its_voters_are_the_wanted_nodes(void **state)
{
    (void)state;
    ring_index.walk[0].member[2] = 3;
    assert_int_equal(seat(3), SEAT_JOINING);
    *replica(3) = (struct group_status){.state = GROUP_FOLLOWER, .voter = 13};
    replica(0)->members[replica(0)->member_count++] = (struct group_member_status){
        .node = view.members[3].id, .voter = 13, .synced = COMMIT, .learner = 1};
    assert_int_equal(seat(3), SEAT_JOINING);
    replica(0)->members[3].learner = 0;
    assert_int_equal(seat(3), SEAT_OK);
    assert_int_equal(seat(2), SEAT_LEAVING);
}

static void a_majority_needs_links_and_usable_rows(void **state)
{
    (void)state;
    take_down(0);
    assert_int_equal(assess(), SERVICE_ELECTING);
    reports[1].unreachable[0] = 1 << 2;
    reports[2].unreachable[0] = 1 << 1;
    assert_int_equal(assess(), SERVICE_CUT);
    replica(1)->condition = replica(2)->condition = RAFT_DAMAGED;
    assert_int_equal(assess(), SERVICE_DAMAGED);
    assert_int_equal(seat(1), SEAT_DAMAGED);
}

static void a_leader_that_sends_no_report_is_known_through_its_followers(void **state)
{
    (void)state;
    view.members[0].state = MEMBER_LEFT;
    arrived[0] = NULL;
    take_down(2);
    assert_int_equal(assess(), SERVICE_OK);
    assert_int_equal(seat(0), SEAT_REMOVED);
}

static void a_link_in_one_direction_elects_nobody(void **state)
{
    (void)state;
    take_down(0);
    reports[1].unreachable[0] = 1 << 2;
    assert_int_equal(assess(), SERVICE_CUT);
}

static bool is_cut_off(uint16_t self)
{
    view.self = self;
    assess();
    view.self = 0;
    return health.cut_off;
}

static void a_node_is_cut_off_only_from_a_leader_that_will_stay(void **state)
{
    (void)state;
    reports[0].unreachable[0] = 1 << 1;
    reports[3].unreachable[0] = 1 << 0;
    assert_true(is_cut_off(1) && is_cut_off(3));
    assert_false(is_cut_off(0) || is_cut_off(2));
    reports[0].problems = REPORT_STALLED;
    assert_false(is_cut_off(1));
    reports[0].problems = 0;
    reports[2].unreachable[0] = 1 << 0;
    assert_false(is_cut_off(1));
    reports[2].unreachable[0] = 0;
    arrived[0] = NULL;
    assert_false(is_cut_off(3));
}

static void a_broken_link_hides_the_report_of_the_leader_but_not_the_cut(void **state)
{
    (void)state;
    arrived[0] = NULL;
    replica(1)->leader = (struct node_id){0};
    assert_false(is_cut_off(1));
    contact[0] = WORKER_PEER_SILENT;
    assert_true(is_cut_off(1));
    replica(2)->leader = (struct node_id){0};
    assert_false(is_cut_off(1));
    assert_int_equal(health.service, SERVICE_ELECTING);
}

static void databases_are_listed_as_ranges(void **state)
{
    char text[GROUP_LIST_TEXT];

    (void)state;
    assert_string_equal(admin_group_list(0x0002, text), "database 1");
    assert_string_equal(admin_group_list(0xfffe, text), "databases 1-15");
    assert_string_equal(admin_group_list(0xdb6d, text), "databases 0,2-3,5-6,8-9,11-12,14-15");
}

#define TEST(name) cmocka_unit_test_setup(name, healthy_group)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_follower_under_load_must_reach_the_first_commit_index_seen),
        TEST(a_follower_that_reported_later_does_not_hide_the_leader),
        TEST(a_leader_of_an_earlier_term_or_era_does_not_count),
        TEST(a_leader_whose_followers_are_down_has_no_majority),
        TEST(a_replica_with_another_voter_id_has_no_vote),
        TEST(a_group_moves_until_its_voters_are_the_wanted_nodes),
        TEST(a_majority_needs_links_and_usable_rows),
        TEST(a_leader_that_sends_no_report_is_known_through_its_followers),
        TEST(a_link_in_one_direction_elects_nobody),
        TEST(a_node_is_cut_off_only_from_a_leader_that_will_stay),
        TEST(a_broken_link_hides_the_report_of_the_leader_but_not_the_cut),
        TEST(databases_are_listed_as_ranges),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
