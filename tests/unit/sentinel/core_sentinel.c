/* Sentinel: the choice of the master, and the master names. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/err.h"
#include "core/sentinel/sentinel_names.h"
#include "core/sentinel/sentinel_replicas.h"

#include <stdio.h>
#include <string.h>

#define NONE RING_NO_OWNER

static struct ring_view view;

/* All is well, and member 2 leads a group on the members 2, 0 and 1. */
static struct sentinel_facts healthy(uint16_t members, uint16_t self)
{
    struct sentinel_facts f = {.view = &view,
                               .replicas = {2, 0, 1},
                               .replica_count = 3,
                               .has_group = true,
                               .leader = 2,
                               .leader_active = true};

    memset(&view, 0, sizeof view);
    view.member_count = members;
    view.self = self;
    memset(f.reach, SENTINEL_ACTIVE, members);
    return f;
}

static void expect(const struct sentinel_facts *f, enum sentinel_verdict verdict, uint16_t master)
{
    struct sentinel_choice choice = sentinel_choice_make(f);

    assert_int_equal(choice.verdict, verdict);
    assert_int_equal(choice.master, master);
}

static void every_node_names_the_leader(void **state)
{
    (void)state;
    for (uint16_t self = 0; self < LIMIT_MEMBERS; self++) {
        struct sentinel_facts f = healthy(LIMIT_MEMBERS, self);

        expect(&f, SENTINEL_CONFIRMED, 2);
        f.leader = 1;
        expect(&f, SENTINEL_CONFIRMED, 1);
    }
}

/* The members 3 to 5 are in another data centre. */
static void expect_local(uint16_t home, uint16_t leader, enum sentinel_reach remote,
                         uint16_t master)
{
    for (uint16_t self = 0; self < 3; self++) {
        struct sentinel_facts f = healthy(3, self);

        view.remote_datacenters = 1;
        view.remote_count = 3;
        memset(f.reach + 3, remote, 3);
        memcpy(f.replicas, (uint16_t[]){home, 0, 4}, sizeof(uint16_t[3]));
        f.leader = leader;
        f.leader_active = remote != SENTINEL_DOWN;
        sentinel_choice_keep_local(&f, (uint16_t[]){1, 2, 0}, 3);
        expect(&f, SENTINEL_CONFIRMED, master);
    }
}

static void all_nodes_of_a_data_centre_name_the_same_one_of_them(void **state)
{
    (void)state;
    expect_local(2, 2, SENTINEL_ACTIVE, 2);
    expect_local(2, 4, SENTINEL_ACTIVE, 1);
    expect_local(3, 3, SENTINEL_ACTIVE, 1);
    expect_local(3, 3, SENTINEL_DOWN, 1);
    expect_local(3, NONE, SENTINEL_DOWN, 1);
}

static void an_election_causes_one_switch(void **state)
{
    struct sentinel_facts f = healthy(3, 0);

    (void)state;
    f.leader_active = false;
    expect(&f, SENTINEL_PENDING, NONE);
    f.reach[2] = SENTINEL_DOWN;
    f.leader = NONE;
    expect(&f, SENTINEL_PENDING, NONE);
    f.leader = 1;
    f.leader_active = true;
    expect(&f, SENTINEL_CONFIRMED, 1);
}

static void a_slow_leader_stays_the_master(void **state)
{
    struct sentinel_facts f = healthy(3, 0);

    (void)state;
    f.leader = 1;
    f.leader_active = false;
    f.unconfirmed_ms = SENTINEL_PENDING_MS;
    expect(&f, SENTINEL_PRESUMED, 1);
}

static void without_a_leader_all_nodes_name_the_same_one(void **state)
{
    (void)state;
    for (uint16_t self = 3; self < 7; self++) {
        struct sentinel_facts f = healthy(7, self);

        f.leader = NONE;
        f.leader_active = false;
        f.unconfirmed_ms = SENTINEL_PENDING_MS;
        f.reach[2] = f.reach[0] = SENTINEL_DOWN;
        expect(&f, SENTINEL_PRESUMED, 1);
        f.reach[1] = SENTINEL_DOWN;
        expect(&f, SENTINEL_PRESUMED, 3);
    }
}

static void a_leader_that_hears_nobody_does_not_name_itself(void **state)
{
    struct sentinel_facts f = healthy(3, 2);

    (void)state;
    f.reach[0] = SENTINEL_UP;
    expect(&f, SENTINEL_CONFIRMED, 2);
    f.reach[1] = SENTINEL_UP;
    expect(&f, SENTINEL_PENDING, NONE);
    f.reach[0] = f.reach[1] = SENTINEL_DOWN;
    expect(&f, SENTINEL_NO_MASTER, NONE);
}

static void a_minority_of_the_nodes_serves_only_with_its_group(void **state)
{
    struct sentinel_facts f = healthy(7, 0);

    (void)state;
    memset(f.reach + 3, SENTINEL_DOWN, 4);
    expect(&f, SENTINEL_CONFIRMED, 2);
    f.has_group = false;
    expect(&f, SENTINEL_NO_MASTER, NONE);
    for (int member = 3; member < 7; member++)
        view.members[member].state = MEMBER_LEFT;
    expect(&f, SENTINEL_CONFIRMED, 2);
}

static void without_a_group_the_first_node_that_answers_is_the_master(void **state)
{
    struct sentinel_facts f = healthy(3, 1);

    (void)state;
    f.has_group = false;
    f.reach[2] = SENTINEL_UP;
    expect(&f, SENTINEL_PENDING, NONE);
    f.reach[2] = SENTINEL_DOWN;
    expect(&f, SENTINEL_CONFIRMED, 0);
}

static void a_node_alone_names_itself_until_it_stops(void **state)
{
    struct sentinel_facts f = healthy(1, 0);

    (void)state;
    f.replica_count = 1;
    f.leader = f.replicas[0] = 0;
    expect(&f, SENTINEL_CONFIRMED, 0);
    f.stopping = true;
    expect(&f, SENTINEL_NO_MASTER, NONE);
}

static void no_state_names_a_node_that_is_down_stopping_or_alone(void **state)
{
    (void)state;
    for (unsigned n = 0; n < 3 * 4 * 27 * 16; n++) {
        struct sentinel_facts f = healthy(3, n % 3);
        unsigned rest = n / 12, others_up = 0;

        f.leader = n / 3 % 4 < 3 ? n / 3 % 4 : NONE;
        for (int member = 0; member < 3; member++, rest /= 3) {
            f.reach[member] = rest % 3;
            others_up += member != view.self && f.reach[member] != SENTINEL_DOWN;
        }
        f.stopping = rest & 1;
        f.has_group = rest & 2;
        f.leader_active = rest & 4;
        f.unconfirmed_ms = rest & 8 ? SENTINEL_PENDING_MS : 0;
        struct sentinel_choice choice = sentinel_choice_make(&f);

        assert_int_equal(choice.verdict == SENTINEL_NO_MASTER, others_up == 0);
        assert_false(choice.verdict == SENTINEL_PENDING && f.unconfirmed_ms > 0);
        if (choice.master == view.self)
            assert_false(f.stopping);
        else if (choice.master != NONE)
            assert_int_not_equal(f.reach[choice.master], SENTINEL_DOWN);
    }
}

static void names_are_listed_once_and_may_name_a_database(void **state)
{
    struct sentinel_names names;

    (void)state;
    assert_null(sentinel_names_parse("mymaster", "", 16, &names));
    assert_int_equal(names.count, 1);
    assert_null(sentinel_names_parse("shop", " a,b:15 ,\tshop:0 a,", 16, &names));
    assert_int_equal(names.count, 4);
    assert_int_equal(sentinel_names_find(&names, slice_str("a"))->database, SENTINEL_NO_DATABASE);
    assert_int_equal(sentinel_names_find(&names, slice_str("b"))->database, 15);
    assert_int_equal(sentinel_names_find(&names, slice_str("shop"))->database, 0);
    assert_null(sentinel_names_find(&names, slice_str("MyMaster")));
}

static void bad_names_are_refused(void **state)
{
    static const char *const lists[] = {"a:", "a:4", "a:-1", "a:b", ":1", "a:1:1", "\xc3\xa4"};
    struct sentinel_names names;
    char list[1024] = "";
    int len = 0;

    (void)state;
    for (size_t i = 0; i < sizeof lists / sizeof *lists; i++)
        assert_non_null(sentinel_names_parse("shop", lists[i], 4, &names));
    memset(list, 'x', LIMIT_NAME);
    assert_non_null(sentinel_names_parse("shop", list, 4, &names));
    for (int i = 2; i <= SENTINEL_NAMES_MAX; i++) {
        len += snprintf(list + len, sizeof list - (size_t)len, "n%d,", i);
        assert_int_equal(sentinel_names_parse("shop", list, 4, &names) == NULL,
                         i < SENTINEL_NAMES_MAX);
    }
}

static void replicas_are_the_other_local_nodes_of_the_group_once_all_have_the_port(void **state)
{
    (void)state;
    struct sentinel_facts f = healthy(5, 0);

    view.remote_count = 1;
    f.replicas[f.replica_count++] = 5;
    f.reach[1] = SENTINEL_DOWN;
    for (uint16_t member = 0; member < 3; member++) {
        assert_int_equal(sentinel_replicas_list(&f, 2).count, 0);
        view.members[member].client.replica_port = 7378;
    }
    struct sentinel_replicas list = sentinel_replicas_list(&f, 2);

    assert_int_equal(list.count, 2);
    assert_true(sentinel_replicas_find(&list, 0)->up);
    assert_false(sentinel_replicas_find(&list, 1)->up);
}

static void a_failover_promotes_the_next_replica_that_is_up(void **state)
{
    (void)state;
    struct sentinel_facts f = healthy(5, 4);

    assert_int_equal(sentinel_replicas_promote(&f, 2), 1);
    assert_int_equal(sentinel_replicas_promote(&f, 0), 2);
    f.reach[0] = SENTINEL_DOWN;
    assert_int_equal(sentinel_replicas_promote(&f, 2), 2);
    assert_int_equal(sentinel_replicas_promote(&f, 1), -ERR_BUSY);
    f.reach[1] = SENTINEL_DOWN;
    assert_int_equal(sentinel_replicas_promote(&f, 2), -ERR_NOTFOUND);
}

static void a_degraded_replica_is_not_promoted_and_is_down_unless_only_a_link_is_bad(void **state)
{
    (void)state;
    struct sentinel_facts f = healthy(5, 4);

    for (uint16_t member = 0; member < 3; member++)
        view.members[member].client.replica_port = 7378;
    view.members[0].degraded = DEGRADED_LINK;
    assert_int_equal(sentinel_replicas_promote(&f, 2), 2);
    view.members[1].degraded = DEGRADED_DISK;
    assert_int_equal(sentinel_replicas_promote(&f, 2), -ERR_NOTFOUND);
    struct sentinel_replicas list = sentinel_replicas_list(&f, 2);

    assert_true(sentinel_replicas_find(&list, 0)->up);
    assert_false(sentinel_replicas_find(&list, 1)->up);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_node_names_the_leader),
        cmocka_unit_test(all_nodes_of_a_data_centre_name_the_same_one_of_them),
        cmocka_unit_test(an_election_causes_one_switch),
        cmocka_unit_test(a_slow_leader_stays_the_master),
        cmocka_unit_test(without_a_leader_all_nodes_name_the_same_one),
        cmocka_unit_test(a_leader_that_hears_nobody_does_not_name_itself),
        cmocka_unit_test(a_minority_of_the_nodes_serves_only_with_its_group),
        cmocka_unit_test(without_a_group_the_first_node_that_answers_is_the_master),
        cmocka_unit_test(a_node_alone_names_itself_until_it_stops),
        cmocka_unit_test(no_state_names_a_node_that_is_down_stopping_or_alone),
        cmocka_unit_test(replicas_are_the_other_local_nodes_of_the_group_once_all_have_the_port),
        cmocka_unit_test(a_failover_promotes_the_next_replica_that_is_up),
        cmocka_unit_test(a_degraded_replica_is_not_promoted_and_is_down_unless_only_a_link_is_bad),
        cmocka_unit_test(names_are_listed_once_and_may_name_a_database),
        cmocka_unit_test(bad_names_are_refused),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
