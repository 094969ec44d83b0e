/* When a restarted data centre serves again, and when the node of a standby counts as lost. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/err.h"
#include "core/member/failover_check.h"
#include "core/member/standby_watch.h"
#include "core/protocol.h"

#include <string.h>

/* Members 0 to 2 are local, and 3 to 5 are remote. */
enum { NONCE = 7, FOUNDING = 9, TIMEOUT_US = 1000, ALL = (1 << LIMIT_DATABASES) - 1 };

static struct ring_view view;
static struct failover_check check;
static struct standby_watch watch;
static struct failover_facts facts;
static uint8_t failovers[LIMIT_DATABASES];
static struct gossip_FAILOVER_ANSWER answer;

static int restart(void **state)
{
    (void)state;
    view = (struct ring_view){
        .member_count = 3, .remote_count = 3, .remote_datacenters = 1, .groups.founding = FOUNDING};
    view.groups.databases = 4;
    view.datacenters[1] = (struct ring_datacenter){.first = 3, .count = 3, .epoch = 1};
    for (uint8_t i = 0; i < 6; i++)
        view.members[i] =
            (struct member){.id.b = {i + 1}, .site = i / 3, .protocol = PROTOCOL_NEWEST};
    facts = (struct failover_facts){.view = &view, .catalog_era = 1, .timeout_us = TIMEOUT_US};
    memset(failovers, 0, sizeof failovers);
    memset(&watch, 0, sizeof watch);
    answer = (struct gossip_FAILOVER_ANSWER){.nonce = NONCE,
                                             .founding = FOUNDING,
                                             .failovers = slice_of(failovers, sizeof failovers),
                                             .catalog_era = 1};
    failover_check_init(&check, FAILOVER_CHECK_ASKING, NONCE, 0);
    return 0;
}

static void hear(uint16_t member)
{
    assert_int_equal(failover_check_receive(&check, &view, &view.members[member].id, &answer), 0);
}

static void assert_holds(uint32_t databases, bool catalog)
{
    view.hold = failover_check_update(&check, &facts);
    assert_int_equal(view.hold.databases, databases);
    assert_int_equal(ring_holds_catalog(&view), catalog);
}

static void most_nodes_of_the_other_data_centre_must_answer(void **state)
{
    (void)state;
    hear(1);
    hear(3);
    hear(3);
    assert_holds(ALL, true);
    assert_true(failover_check_asks(&check, &view, 1));
    assert_false(failover_check_asks(&check, &view, 3));
    hear(4);
    assert_holds(0, false);
}

static void a_settled_neighbour_ends_the_wait(void **state)
{
    (void)state;
    answer.settled = true;
    hear(3);
    assert_holds(ALL, true);
    hear(1);
    assert_holds(0, false);
}

static void answers_to_another_start_or_about_other_groups_do_not_count(void **state)
{
    (void)state;
    answer.settled = true;
    answer.nonce++;
    hear(1);
    answer.nonce--;
    answer.founding++;
    hear(1);
    assert_holds(ALL, true);
    answer.failovers.len--;
    assert_int_equal(failover_check_receive(&check, &view, &view.members[1].id, &answer),
                     -ERR_FORMAT);
}

static void what_is_superseded_is_held_until_the_node_has_its_successor(void **state)
{
    (void)state;
    failovers[2] = 5;
    answer.catalog_era = 2;
    hear(3);
    hear(4);
    assert_holds(1 << 2, true);
    view.shards[2].failover = 5;
    assert_holds(0, true);
    facts.catalog_era = 2;
    assert_holds(0, false);
    assert_int_equal(check.state, FAILOVER_CHECK_SETTLED);
}

static void a_failover_during_the_wait_serves_at_once(void **state)
{
    (void)state;
    assert_holds(ALL, true);
    view.shards[0].failover = 4;
    facts.catalog_era = 2;
    assert_holds(ALL - 1, false);
}

static void the_timeout_releases_a_database_without_a_standby(void **state)
{
    (void)state;
    facts.now_us = TIMEOUT_US - 1;
    assert_holds(ALL, true);
    facts.now_us++;
    assert_holds(0, false);
    assert_true(check.timed_out);
}

static bool answers(const struct node_id *sender)
{
    return failover_check_answer(&check, &facts, sender, &(struct gossip_FAILOVER_QUERY){1},
                                 failovers, &answer);
}

static void a_silent_standby_holds_its_database_until_an_operator_ends_the_wait(void **state)
{
    (void)state;
    view.placement[1].replicas_in = 1 << 1;
    view.placement[2].home = 1; /* it was moving there */
    view.placement[3] =
        (struct ring_placement){.survive = RING_SURVIVE_DATACENTER, .replicas_in = 1 << 1};
    facts.now_us = UINT64_MAX;
    assert_holds(1 << 1 | 1 << 2, true);
    assert_true(answers(&view.members[1].id));
    assert_true(answer.timed_out && !answer.settled && answer.checked == 0);
    failover_check_end(&check);
    assert_holds(0, false);
    assert_true(answers(&view.members[1].id) && answer.settled);
}

static void a_timeout_of_zero_ends_every_wait(void **state)
{
    (void)state;
    view.placement[1].replicas_in = 1 << 1;
    facts.timeout_us = 0;
    assert_holds(0, false);
}

static void only_the_data_centres_with_a_standby_must_answer(void **state)
{
    (void)state;
    view.remote_datacenters = 2; /* the ring of the third is unknown */
    view.placement[1].replicas_in = 1 << 1;
    view.placement[2].replicas_in = 1 << 1 | 1 << 2;
    hear(3);
    hear(4);
    assert_holds(ALL, true);
    facts.now_us = TIMEOUT_US;
    assert_holds(1 << 2, false);
    assert_true(answers(&view.members[1].id));
    assert_int_equal(answer.checked, 1 << 1);
    view.members[1].protocol = PROTOCOL_CHECKED_DATABASES - 1;
    assert_true(answers(&view.members[1].id));
    assert_true(!answer.timed_out && answer.checked == 0);
}

static void a_node_with_the_standby_speaks_for_its_data_centre(void **state)
{
    (void)state;
    view.placement[1].replicas_in = view.placement[2].replicas_in = 1 << 1;
    hear(3);
    facts.now_us = TIMEOUT_US;
    assert_holds(1 << 1 | 1 << 2, true);
    assert_true(failover_check_asks(&check, &view, 3));
    answer.copies = 1 << 1;
    hear(3);
    assert_holds(1 << 2, false);
}

static void the_timeout_of_a_neighbour_is_no_answer(void **state)
{
    (void)state;
    view.placement[1].replicas_in = view.placement[2].replicas_in = 1 << 1;
    answer.timed_out = true;
    hear(1);
    assert_holds(1 << 1 | 1 << 2, true);
    answer.checked = 1 << 2;
    hear(1);
    assert_holds(1 << 1, true);
}

static void the_timeout_never_releases_what_is_known_to_be_superseded(void **state)
{
    (void)state;
    failovers[2] = 5;
    hear(3);
    facts.now_us = TIMEOUT_US;
    assert_holds(1 << 2, false);
    hear(4);
    assert_holds(1 << 2, false);
}

static void an_empty_node_does_not_vouch_after_its_timeout(void **state)
{
    (void)state;
    failover_check_init(&check, FAILOVER_CHECK_EMPTY, NONCE, 0);
    view.placement[1].replicas_in = 1 << 1;
    facts.now_us = TIMEOUT_US;
    assert_holds(0, false);
    assert_true(answers(&view.members[1].id));
    assert_true(!answer.settled && answer.checked == 0);
}

static void no_node_waits_without_another_data_centre(void **state)
{
    (void)state;
    view.remote_datacenters = 0;
    view.remote_count = 0;
    assert_holds(0, false);
    assert_int_equal(check.state, FAILOVER_CHECK_SETTLED);
}

static void an_empty_node_does_not_vouch_and_an_outsider_gets_no_answer(void **state)
{
    (void)state;
    failover_check_init(&check, FAILOVER_CHECK_EMPTY, NONCE, 0);
    view.groups.founding = 0;
    facts.now_us = TIMEOUT_US;
    assert_holds(0, false);
    assert_false(answers(&view.members[1].id));
    view.groups.founding = FOUNDING;
    assert_holds(0, false);
    assert_true(answers(&view.members[1].id));
    assert_false(answer.settled);
    assert_false(answers(&(struct node_id){{99}}));
}

static bool is_lost_at(uint64_t now_us, uint64_t heard_us)
{
    (void)standby_watch_update(&watch, &view, (uint64_t[LIMIT_DATACENTERS]){now_us, heard_us},
                               TIMEOUT_US, now_us);
    view.members[3].lost = false;
    standby_watch_fill_view(&watch, &view);
    return view.members[3].lost;
}

static void set_neighbours(enum member_state state)
{
    view.members[4].state = view.members[5].state = (uint8_t)state;
}

static void a_node_is_lost_only_beside_a_neighbour_that_answers(void **state)
{
    (void)state;
    view.members[3].state = MEMBER_FAULTY;
    assert_false(is_lost_at(0, 0));
    assert_false(is_lost_at(2000, 0)); /* gossip has yet to notice the cut */
    set_neighbours(MEMBER_FAULTY);
    assert_false(is_lost_at(3000, 0));
    set_neighbours(MEMBER_ALIVE);
    assert_false(is_lost_at(9000, 9000));
    assert_true(is_lost_at(10000, 10000));
    set_neighbours(MEMBER_FAULTY);
    assert_true(is_lost_at(11000, 10000));
    view.members[3].state = MEMBER_ALIVE;
    assert_false(is_lost_at(12000, 12000));
}

#define TEST(name) cmocka_unit_test_setup(name, restart)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(most_nodes_of_the_other_data_centre_must_answer),
        TEST(a_settled_neighbour_ends_the_wait),
        TEST(answers_to_another_start_or_about_other_groups_do_not_count),
        TEST(what_is_superseded_is_held_until_the_node_has_its_successor),
        TEST(a_failover_during_the_wait_serves_at_once),
        TEST(the_timeout_releases_a_database_without_a_standby),
        TEST(a_silent_standby_holds_its_database_until_an_operator_ends_the_wait),
        TEST(a_timeout_of_zero_ends_every_wait),
        TEST(only_the_data_centres_with_a_standby_must_answer),
        TEST(a_node_with_the_standby_speaks_for_its_data_centre),
        TEST(the_timeout_of_a_neighbour_is_no_answer),
        TEST(the_timeout_never_releases_what_is_known_to_be_superseded),
        TEST(an_empty_node_does_not_vouch_after_its_timeout),
        TEST(no_node_waits_without_another_data_centre),
        TEST(an_empty_node_does_not_vouch_and_an_outsider_gets_no_answer),
        TEST(a_node_is_lost_only_beside_a_neighbour_that_answers),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
