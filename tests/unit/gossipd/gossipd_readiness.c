/* When a node is ready. Databases 1 and 2 are in use, and have their voters on nodes 1 to 3. This is node 0. */
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <setjmp.h>

#include <cmocka.h>

#include "gossipd/health/readiness.h"

#include <string.h>

static struct health h;
static struct readiness readiness;
static struct group_status best = {.leader = {{1}}};
static uint64_t now_us;

static bool is_ready_after(uint64_t us)
{
    readiness_update(&readiness, &h, now_us);
    readiness_update(&readiness, &h, now_us += us);
    return readiness.ready;
}

static int healthy_cluster(void **state)
{
    (void)state;
    memset(&h, 0, sizeof h);
    best.loading = best.selective = false;
    h.view = (struct ring_view){
        .epoch = 1, .member_count = 4, .groups = {.founding = 1, .databases = 4}};
    for (uint32_t db = 1; db <= 3; db++)
        h.groups[db] =
            (struct group_health){.service = SERVICE_OK,
                                  .written = db < 3,
                                  .best = &best,
                                  .leader = 1,
                                  .voters = 3,
                                  .seat_count = 3,
                                  .seats = {{.member = 1}, {.member = 2}, {.member = 3}}};
    assert_true(is_ready_after(1));
    return 0;
}

static struct group_health *fail_database(uint32_t db, enum group_service service)
{
    group_mask_add(&h.failing, group_of(db));
    h.groups_failing = h.failing.databases;
    h.groups[db].service = service;
    return &h.groups[db];
}

static void a_leader_with_a_full_disk_does_not_serve(void **state)
{
    static struct report full = {.problems = REPORT_DISK_FULL};

    (void)state;
    h.report[2] = &full;
    assert_true(is_ready_after(READINESS_GRACE_US));
    assert_int_equal(readiness.databases, 0xf);
    h.groups[1].leader = 2;
    is_ready_after(READINESS_GRACE_US);
    assert_int_equal(readiness.databases, 0xd);
    h.view.groups.db0_linearizable = true;
    h.groups[0] = h.groups[1];
    assert_false(is_ready_after(READINESS_GRACE_US));
}

static void a_data_centre_that_refuses_database_0_is_not_ready(void **state)
{
    (void)state;
    for (int s = DATACENTER_WAITING; s <= DATACENTER_REMOVED; s++) {
        h.view.datacenters[0].state = s;
        assert_int_equal(is_ready_after(1), s == DATACENTER_ACTIVE);
    }
}

static void only_a_long_election_takes_a_node_out(void **state)
{
    (void)state;
    fail_database(1, SERVICE_ELECTING);
    fail_database(2, SERVICE_ELECTING);
    assert_true(is_ready_after(READINESS_GRACE_US - 1));
    assert_int_equal(readiness.databases, 0xf);
    assert_false(is_ready_after(1));
    assert_int_equal(readiness.databases, 0x9);
}

static void a_starting_node_gets_no_grace_period(void **state)
{
    (void)state;
    readiness = (struct readiness){0};
    fail_database(1, SERVICE_OK)->cut_off = true;
    assert_false(is_ready_after(0));
}

static void a_node_that_misses_the_leader_of_a_used_database_is_not_ready(void **state)
{
    (void)state;
    fail_database(3, SERVICE_OK)->cut_off = true;
    assert_true(is_ready_after(READINESS_GRACE_US));
    fail_database(1, SERVICE_OK)->cut_off = true;
    assert_false(is_ready_after(READINESS_GRACE_US));
}

static void a_database_is_excused_only_if_it_is_known_to_be_down_everywhere(void **state)
{
    struct group_health *gh = fail_database(1, SERVICE_NO_MAJORITY);

    (void)state;
    gh->seats[0].state = gh->seats[1].state = SEAT_DOWN;
    h.contact[1] = h.contact[2] = WORKER_PEER_SILENT;
    assert_false(is_ready_after(READINESS_GRACE_US));
    h.contact[1] = WORKER_PEER_EXITED;
    assert_true(is_ready_after(0));
    assert_int_equal(readiness.databases, 0xd);
}

static void databases_beyond_a_cut_between_data_centres_are_excused(void **state)
{
    (void)state;
    fail_database(1, SERVICE_NO_MAJORITY)->isolated = true;
    fail_database(2, SERVICE_NO_MAJORITY)->remote = true;
    assert_true(is_ready_after(READINESS_GRACE_US));
    assert_int_equal(readiness.databases, 0x9);
}

static void a_remote_leader_that_other_local_nodes_reach_is_no_excuse(void **state)
{
    (void)state;
    h.view.member_count = 1;
    h.view.remote_count = 3;
    fail_database(1, SERVICE_OK)->cut_off = true;
    assert_true(is_ready_after(READINESS_GRACE_US));
    h.view.members[1].degraded = DEGRADED_LINK;
    assert_false(is_ready_after(0));
}

static void database_0_and_a_restore_are_never_excused(void **state)
{
    (void)state;
    h.availability.unwritable = 1;
    assert_false(is_ready_after(0));
    assert_int_equal(readiness.databases, 0xe);
    h.availability.unwritable = 0;
    best.loading = true;
    fail_database(1, SERVICE_OK);
    assert_false(is_ready_after(READINESS_GRACE_US));
}

static void a_restore_of_some_databases_leaves_the_node_ready_for_the_others(void **state)
{
    (void)state;
    best.loading = best.selective = true;
    fail_database(1, SERVICE_OK);
    assert_true(is_ready_after(READINESS_GRACE_US));
    assert_int_equal(readiness.databases, 0xd);
    h.view.groups.db0_linearizable = true;
    h.groups[0] = h.groups[1];
    fail_database(0, SERVICE_OK);
    assert_true(is_ready_after(READINESS_GRACE_US));
    fail_database(2, SERVICE_OK);
    assert_false(is_ready_after(READINESS_GRACE_US));
}

static void a_bad_disk_or_network_takes_a_node_out_but_one_bad_link_does_not(void **state)
{
    (void)state;
    for (enum degraded_cause cause = DEGRADED_LINK; cause <= DEGRADED_DISK; cause++) {
        h.view.members[0].degraded = (uint8_t)cause;
        assert_int_equal(is_ready_after(0), cause == DEGRADED_LINK);
    }
}

static void a_node_that_has_left_is_not_ready(void **state)
{
    (void)state;
    h.view.members[0].state = MEMBER_LEFT;
    assert_false(is_ready_after(0));
}

#define TEST(name) cmocka_unit_test_setup(name, healthy_cluster)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_leader_with_a_full_disk_does_not_serve),
        TEST(a_data_centre_that_refuses_database_0_is_not_ready),
        TEST(only_a_long_election_takes_a_node_out),
        TEST(a_node_that_has_left_is_not_ready),
        TEST(a_starting_node_gets_no_grace_period),
        TEST(a_node_that_misses_the_leader_of_a_used_database_is_not_ready),
        TEST(a_database_is_excused_only_if_it_is_known_to_be_down_everywhere),
        TEST(databases_beyond_a_cut_between_data_centres_are_excused),
        TEST(a_remote_leader_that_other_local_nodes_reach_is_no_excuse),
        TEST(database_0_and_a_restore_are_never_excused),
        TEST(a_restore_of_some_databases_leaves_the_node_ready_for_the_others),
        TEST(a_bad_disk_or_network_takes_a_node_out_but_one_bad_link_does_not),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
