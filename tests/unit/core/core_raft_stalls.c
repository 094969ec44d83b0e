/* Elections on a busy host: see grace_ms in core/linearizable/raft/raft_host.h. */
#include "tests/unit/kit/raft_kit.h"

#define A (&kit.nodes[0])
#define B (&kit.nodes[1])
#define C (&kit.nodes[2])

enum { GRACE_MS = 2 * KIT_ELECTION_MS, LONG_STALL_MS = 20 * KIT_ELECTION_MS };

/* The kit sends no pings, so a leader is silent meanwhile. */
static void run_for(int duration_ms)
{
    for (; duration_ms > 0; duration_ms--) {
        kit.now_ms++;
        kit_exchange(1);
    }
}

static void stall_all(void)
{
    kit.now_ms += LONG_STALL_MS;
    kit_exchange(10);
}

static bool has_new_leader(void)
{
    return raft_leading_term(B->raft) != 0 || raft_leading_term(C->raft) != 0;
}

static void a_silent_leader_is_replaced_only_after_the_grace(void **state)
{
    (void)state;
    A->cut_off = true;
    run_for(KIT_ELECTION_MS + GRACE_MS);
    assert_false(has_new_leader());
    run_for(KIT_ELECTION_MS + KIT_RETRY_MS);
    assert_true(has_new_leader());
}

static void a_broken_link_gets_no_grace(void **state)
{
    (void)state;
    A->cut_off = true;
    raft_link_down(B->raft, &A->id);
    raft_link_down(C->raft, &A->id);
    kit.now_ms += KIT_ELECTION_MS;
    kit_exchange(10);
    assert_true(has_new_leader());
}

static void a_stall_of_all_replicas_causes_no_election(void **state)
{
    uint64_t term = raft_leading_term(A->raft);
    struct raft_ticket ticket;

    (void)state;
    for (int i = 0; i < 3; i++) {
        stall_all();
        run_for(GRACE_MS - 1);
        assert_int_equal(raft_read(A->raft, &ticket), 0);
        kit_exchange(3);
        assert_int_equal(raft_ticket_state(A->raft, &ticket), 0);
        assert_int_equal(raft_leading_term(A->raft), term);
    }
}

static void repeated_stalls_extend_a_timeout_only_once(void **state)
{
    (void)state;
    A->cut_off = true;
    stall_all();
    stall_all();
    assert_int_equal(raft_leading_term(A->raft), 0);
    assert_true(has_new_leader());
}

static void the_preferred_leader_stands_first(void **state)
{
    (void)state;
    for (struct kit_node *preferred = A; preferred <= C; preferred++) {
        for (int i = 0; i < KIT_NODES; i++) {
            struct kit_node *n = &kit.nodes[i];
            const struct raft_stored stored = kit_bootstrapped(i);
            const struct raft_options options = kit_options(n);
            const struct raft_host host = kit_host(n);

            assert_int_equal(raft_open(n->raft, &options, &host, &stored, kit.now_ms), 0);
            assert_int_equal(raft_replay_end(n->raft), 0);
            assert_int_equal(raft_want(n->raft, &preferred->id, 1), 0);
            raft_await_preferred(n->raft);
        }
        run_for(2 * KIT_ELECTION_MS + KIT_RETRY_MS);
        assert_int_equal(raft_leading_term(preferred->raft), 2);
    }
}

static void a_busy_follower_pauses_the_copies_of_its_leader(void **state)
{
    (void)state;
    raft_copy_pause(B->raft, kit.now_ms + 100);
    raft_copy_pause(C->raft, kit.now_ms + 40);
    kit_exchange(3);
    assert_int_equal(raft_copy_paused_until_ms(A->raft), kit.now_ms + 100);
    assert_int_equal(raft_copy_writes_due_ms(A->raft), 0);

    raft_copy_pause(C->raft, kit.now_ms + LONG_STALL_MS);
    kit_exchange(3);
    assert_int_equal(raft_copy_paused_until_ms(A->raft), kit.now_ms + 250);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, kit_start, kit_stop)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_silent_leader_is_replaced_only_after_the_grace),
        TEST(a_broken_link_gets_no_grace),
        TEST(a_stall_of_all_replicas_causes_no_election),
        TEST(repeated_stalls_extend_a_timeout_only_once),
        TEST(the_preferred_leader_stands_first),
        TEST(a_busy_follower_pauses_the_copies_of_its_leader),
    };

    kit.grace_ms = GRACE_MS;
    return cmocka_run_group_tests_name("Raft on a busy host", tests, NULL, NULL);
}
