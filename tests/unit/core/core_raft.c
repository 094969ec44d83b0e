/* The promises of core/linearizable/raft/raft.h that build/raft-sim does not check: bounds, batching and errors. */
#include "tests/unit/kit/raft_kit.h"

#define A (&kit.nodes[0])
#define B (&kit.nodes[1])
#define C (&kit.nodes[2])

static const uint8_t zeros[KIT_ENTRY + 1];

static struct raft_ticket propose(struct kit_node *n, size_t bytes)
{
    struct raft_ticket ticket;

    assert_int_equal(raft_propose(n->raft, slice_of(zeros, bytes), &ticket), 0);
    return ticket;
}

static void proposals_of_one_iteration_share_a_message(void **state)
{
    (void)state;
    for (int i = 0; i < 10; i++)
        propose(A, 10);
    raft_flush(A->raft);
    assert_int_equal(kit.letters, 2);
    kit_exchange(1);
    assert_int_equal(kit_status(B).last_index, 12);
}

static int start_with_commit_delay(void **state)
{
    kit.commit_delay_ms = 2;
    int rc = kit_start(state);

    kit.commit_delay_ms = 0;
    return rc;
}

static void a_commit_travels_with_the_next_entries_or_after_a_delay(void **state)
{
    (void)state;
    for (uint64_t index = 3; index <= 4; index++) {
        propose(A, 10);
        kit_exchange(5);
        assert_int_equal(raft_committed(A->raft), index);
        assert_int_equal(raft_committed(B->raft), index - 1);
    }
    assert_int_equal(raft_flush(A->raft), kit.now_ms + 2);
    kit.now_ms += 2;
    kit_exchange(1);
    assert_int_equal(raft_committed(B->raft), 4);
    assert_int_equal(raft_committed(C->raft), 4);
}

static void a_step_back_in_time_begins_a_new_message(void **state)
{
    struct raft_ticket ticket;

    (void)state;
    raft_set_clock(A->raft, kit.now_ms, 5000000);
    propose(A, 10);
    raft_set_clock(A->raft, kit.now_ms, 1000);
    assert_int_equal(raft_entry_time(A->raft), 5000000);
    raft_rewind_time(A->raft);
    ticket = propose(A, 10);
    raft_flush(A->raft);
    assert_int_equal(kit.letters, 4);
    kit_exchange(3);
    assert_int_equal(raft_ticket_state(A->raft, &ticket), 0);
    assert_int_equal(B->log[ticket.index].time_ms, 1000);
}

static void reads_of_one_iteration_share_a_round(void **state)
{
    struct raft_ticket first, second, later;

    (void)state;
    assert_int_equal(raft_read(A->raft, &first), 0);
    assert_int_equal(raft_read(A->raft, &second), 0);
    raft_flush(A->raft);
    assert_int_equal(kit.letters, 2);
    kit_exchange(1);
    assert_int_equal(raft_ticket_state(A->raft, &first), -ERR_AGAIN);
    assert_int_equal(raft_read(A->raft, &later), 0);
    kit_exchange(1);
    assert_int_equal(raft_ticket_state(A->raft, &first), 0);
    assert_int_equal(raft_ticket_state(A->raft, &second), 0);
    assert_int_equal(raft_ticket_state(A->raft, &later), -ERR_AGAIN);
    assert_int_equal(kit_status(A).last_index, 2);
}

static void two_followers_commit_without_the_disk_of_the_leader(void **state)
{
    (void)state;
    A->disk_stalled = C->disk_stalled = true;
    struct raft_ticket ticket = propose(A, 10);

    kit_exchange(5);
    assert_int_equal(raft_ticket_state(A->raft, &ticket), -ERR_AGAIN);
    C->disk_stalled = false;
    kit_exchange(1);
    assert_int_equal(raft_ticket_state(A->raft, &ticket), 0);
    assert_int_equal(kit_status(A).synced, 2);
}

static void a_slow_follower_gets_one_window_and_holds_up_nobody(void **state)
{
    (void)state;
    C->disk_stalled = true;
    for (int i = 0; i < 100; i++) {
        propose(A, 100);
        kit_exchange(2);
    }
    assert_int_equal(raft_committed(A->raft), 102);
    assert_in_range(kit_status(C).last_index - 2, 5, KIT_WINDOW / 100 + 1);
    assert_int_equal(raft_log_needed(A->raft), 2);
    C->disk_stalled = false;
    kit_exchange(30);
    assert_int_equal(raft_member_synced(A->raft, &C->id), 102);
}

static void a_full_backlog_refuses_writes_but_not_reads(void **state)
{
    struct raft_ticket ticket;
    int accepted = 0;

    (void)state;
    assert_int_equal(raft_propose(A->raft, slice_of(zeros, sizeof zeros), &ticket), -ERR_LIMIT);
    assert_int_equal(raft_propose(B->raft, slice_of(zeros, 1), &ticket), -ERR_UNAVAILABLE);
    while (accepted < 100 && raft_propose(A->raft, slice_of(zeros, 100), &ticket) == 0)
        accepted++;
    assert_in_range(accepted, KIT_BACKLOG / 200, KIT_BACKLOG / 100);
    assert_int_equal(raft_ready(A->raft), -ERR_BUSY);
    assert_int_equal(raft_read(A->raft, &ticket), 0);
    kit_exchange(20);
    assert_int_equal(raft_ready(A->raft), 0);
}

static void a_member_with_a_longer_log_stands_when_it_refuses(void **state)
{
    (void)state;
    B->cut_off = true;
    propose(A, 10);
    kit_exchange(3);
    B->cut_off = false;
    A->cut_off = true;
    /* Being unfit delays the timer of C by a whole election timeout. */
    raft_set_unfit(C->raft, true);
    raft_link_down(B->raft, &A->id);
    raft_link_down(C->raft, &A->id);
    kit.now_ms += KIT_RETRY_MS;
    kit_exchange(6);
    assert_int_not_equal(raft_leading_term(C->raft), 0);
}

static void a_transfer_settles_held_replies_first(void **state)
{
    struct raft_ticket ticket = propose(A, 10);

    (void)state;
    assert_int_equal(raft_transfer(B->raft, &C->id), -ERR_UNAVAILABLE);
    assert_int_equal(raft_transfer(A->raft, &A->id), -ERR_NOTFOUND);
    assert_int_equal(raft_transfer(A->raft, &C->id), 0);
    assert_int_equal(raft_transfer(A->raft, &B->id), -ERR_BUSY);
    assert_int_equal(raft_ready(A->raft), -ERR_AGAIN);
    kit_exchange(2);
    assert_int_equal(raft_ticket_state(A->raft, &ticket), 0);
    kit_exchange(8);
    assert_int_equal(raft_ready(C->raft), 0);
    assert_int_equal(raft_ticket_state(A->raft, &ticket), -ERR_UNKNOWN);
}

static void a_damaged_leader_hands_over_and_is_reloaded(void **state)
{
    (void)state;
    raft_state_damaged(A->raft);
    assert_int_equal(raft_ready(A->raft), -ERR_AGAIN);
    assert_int_equal(raft_force_recover(A->raft, 2), -ERR_CORRUPT);
    kit_exchange(20);
    assert_int_equal(raft_ready(B->raft), 0);
    assert_true(raft_state_usable(A->raft));
    assert_int_equal(kit_status(A).vote.voter, 101);
}

static void a_new_era_is_announced_only_after_its_sync(void **state)
{
    (void)state;
    assert_int_equal(raft_force_recover(B->raft, 1), -ERR_INVAL);
    B->disk_stalled = true;
    assert_int_equal(raft_force_recover(B->raft, 2), 0);
    propose(A, 10);
    kit_exchange(3);
    assert_int_equal(raft_ended(A->raft), RAFT_RUNNING);
    B->disk_stalled = false;
    kit.now_ms += KIT_ELECTION_MS;
    kit_exchange(5);
    assert_int_equal(raft_ended(A->raft), RAFT_SUPERSEDED);
    assert_int_equal(raft_ready(B->raft), 0);
    assert_int_equal(raft_members(B->raft)->count, 1);
}

static void contradictory_files_and_bad_options_are_refused(void **state)
{
    struct raft_options options = kit_options(A);
    struct raft_host host = kit_host(A);
    struct raft_stored stored = kit_bootstrapped(0);
    struct raft_entry entry = {.index = 3, .term = 1, .kind = RAFT_ENTRY_DATA};

    (void)state;
    assert_int_equal(raft_want(A->raft, (struct node_id[]){A->id, A->id}, 2), -ERR_INVAL);
    options.retry_ms = 0;
    assert_int_equal(raft_open(A->raft, &options, &host, &stored, 0), -ERR_INVAL);
    options = kit_options(A);
    stored.vote.term = 0;
    assert_int_equal(raft_open(A->raft, &options, &host, &stored, 0), -ERR_CORRUPT);
    stored.vote.term = 1;
    stored.applied = 2;
    assert_int_equal(raft_open(A->raft, &options, &host, &stored, 0), 0);
    assert_int_equal(raft_replay(A->raft, &entry), -ERR_CORRUPT);
    assert_int_equal(raft_replay_end(A->raft), -ERR_CORRUPT);
}

/* Reopen A with a state that mixes entries 1 to 3, and a log that ends at `last`. */
static bool recoverable_with_mixed_state(bool flushed, uint64_t last)
{
    struct raft_options options = kit_options(A);
    struct raft_host host = kit_host(A);
    struct raft_stored stored = kit_bootstrapped(0);

    stored.complete = 3;
    stored.complete_flushed = flushed;
    assert_int_equal(raft_open(A->raft, &options, &host, &stored, 0), 0);
    for (uint64_t index = 2; index <= last; index++) {
        struct raft_entry entry = {.index = index, .term = 1, .kind = RAFT_ENTRY_DATA};

        assert_int_equal(raft_replay(A->raft, &entry), 0);
    }
    assert_int_equal(raft_replay_end(A->raft), 0);
    return kit_status(A).recoverable;
}

static void a_replica_is_recoverable_after_an_interrupted_flush(void **state)
{
    (void)state;
    assert_true(recoverable_with_mixed_state(true, 3));
    assert_false(recoverable_with_mixed_state(true, 2));
    assert_false(recoverable_with_mixed_state(false, 3));
}

/* The leader gets these wishes, and C ends as its non-voting replica. */
static void make_c_non_voting(void)
{
    struct raft_msg heartbeat;

    assert_int_equal(raft_want(A->raft, (struct node_id[]){A->id, B->id}, 2), 0);
    assert_int_equal(raft_want_learners(A->raft, &B->id, 1), -ERR_INVAL);
    assert_int_equal(raft_want_learners(A->raft, &C->id, 1), 0);
    kit_exchange(5);
    assert_null(raft_config_find(raft_members(A->raft), &C->id));
    assert_true(raft_heartbeat(A->raft, &C->id, &heartbeat));
    assert_int_equal(raft_receive(C->raft, &A->id, &heartbeat), 0);
    kit_exchange(20);
    assert_true(raft_config_find(raft_members(C->raft), &C->id)->learner);
    assert_int_equal(raft_committed(C->raft), raft_committed(A->raft));
}

static void a_non_voting_replica_holds_back_no_commit_and_at_last_no_log(void **state)
{
    (void)state;
    make_c_non_voting();
    C->cut_off = true;
    struct raft_ticket ticket = propose(A, 10);

    kit_exchange(5);
    assert_int_equal(raft_ticket_state(A->raft, &ticket), 0);
    assert_int_equal(raft_log_needed(A->raft), ticket.index - 1);
    raft_set_clock(A->raft, kit.now_ms + 11 * (uint64_t)KIT_ELECTION_MS, 0);
    assert_int_equal(raft_log_needed(A->raft), ticket.index);
}

static void the_disk_of_a_non_voting_replica_does_not_limit_the_leader(void **state)
{
    (void)state;
    make_c_non_voting();
    raft_room_set_short(C->raft, true);
    raft_set_unfit(C->raft, true);
    kit_exchange(2);
    assert_false(raft_room_is_short(A->raft));
    assert_false(raft_room_lacks_majority(A->raft));
    assert_false(raft_room_can_reload(A->raft, &C->id));
}

static void a_lagging_voter_does_not_make_up_for_a_full_one(void **state)
{
    (void)state;
    raft_room_set_short(B->raft, true);
    raft_set_unfit(B->raft, true);
    propose(A, 10);
    kit_exchange(5);
    assert_true(raft_room_is_short(A->raft));
    assert_false(raft_room_lacks_majority(A->raft));
    C->disk_stalled = true;
    for (int i = 0; i < 2 * LIMIT_RAFT_IN_FLIGHT; i++) {
        propose(A, 10);
        kit_exchange(3);
    }
    assert_true(raft_room_lacks_majority(A->raft));
    assert_true(raft_room_awaits_majority(A->raft));
    C->disk_stalled = false;
    kit_exchange(30);
    assert_false(raft_room_awaits_majority(A->raft));
    assert_false(raft_room_lacks_majority(A->raft));
}

static void a_lagging_voter_makes_up_for_one_that_only_awaits_its_flush(void **state)
{
    (void)state;
    raft_room_set_full(B->raft, true);
    raft_set_unfit(B->raft, true);
    C->disk_stalled = true;
    for (int i = 0; i < 2 * LIMIT_RAFT_IN_FLIGHT; i++) {
        propose(A, 10);
        kit_exchange(3);
    }
    assert_false(raft_room_lacks_majority(A->raft));
    assert_false(raft_room_can_reload(A->raft, &B->id));
    C->disk_stalled = false;
    raft_room_set_full(C->raft, true);
    kit_exchange(30);
    assert_true(raft_room_lacks_majority(A->raft));
    assert_true(raft_room_awaits_majority(A->raft));
    raft_set_unfit(C->raft, true);
    kit_exchange(30);
    assert_false(raft_room_awaits_majority(A->raft));
}

static void a_remote_voter_gets_larger_windows(void **state)
{
    struct raft_ticket ticket;
    uint64_t accepted = 0;

    (void)state;
    kit.remote = C;
    assert_int_equal(raft_want(A->raft, NULL, 0), 0);
    B->disk_stalled = C->disk_stalled = true;
    while (raft_propose(A->raft, slice_of(zeros, 200), &ticket) == 0)
        accepted++;
    kit_exchange(20);
    assert_true(accepted * (200 + RAFT_ENTRY_OVERHEAD) >=
                (uint64_t)RAFT_REMOTE_WINDOWS * KIT_BACKLOG);
    assert_in_range(kit_status(B).last_index - 2, 1, KIT_WINDOW / 200 + 1);
    assert_true(kit_status(C).last_index - 2 > 3 * KIT_WINDOW / 200);
}

static void lose_one_piece(struct kit_letter *letter)
{
    if (letter->msg.kind != RAFT_MSG_SNAPSHOT || letter->msg.u.SNAPSHOT.piece != 30)
        return;
    letter->msg.u.SNAPSHOT.data.len = 0;
    kit.intercept = NULL;
}

/* The clock stands still, so no timeout helps. */
static void a_remote_snapshot_has_a_window_and_survives_a_loss(void **state)
{
    (void)state;
    kit.remote = C;
    kit.last_piece = 100;
    kit.intercept = lose_one_piece;
    assert_int_equal(raft_want(A->raft, NULL, 0), 0);
    raft_state_damaged(C->raft);
    for (int round_trip = 0; round_trip < 25; round_trip++) {
        for (int turn = 0; turn < 2 * RAFT_SNAPSHOT_WINDOW; turn++)
            kit_step(A);
        kit_exchange(1);
    }
    assert_null(kit.intercept);
    assert_int_equal(kit_status(C).condition, 0);
}

/* The receiver sees a stream that it has not offered, as a leader of protocol 9 may send it. */
static void hide_offer(struct kit_letter *letter)
{
    struct raft_msg_SNAPSHOT *piece = &letter->msg.u.SNAPSHOT;

    if (letter->msg.kind == RAFT_MSG_SNAPSHOT) {
        piece->stream += 1000;
        piece->nonce = 0;
        piece->checkpoint = slice_of(NULL, 0);
    } else if (letter->msg.kind == RAFT_MSG_SNAPSHOT_DONE) {
        letter->msg.u.SNAPSHOT_DONE.stream -= 1000;
    }
}

static void a_snapshot_without_an_offer_is_installed(void **state)
{
    (void)state;
    kit.last_piece = 5;
    kit.intercept = hide_offer;
    raft_state_damaged(C->raft);
    assert_int_equal(kit_status(C).condition, RAFT_DAMAGED);
    kit_exchange(30);
    assert_int_equal(kit_status(C).condition, 0);
    assert_int_equal(C->checkpoint_len, 0);
}

static void await_offer(struct kit_letter *letter)
{
    if (letter->msg.kind == RAFT_MSG_SNAPSHOT_OFFER)
        kit.intercept = NULL;
}

/* As raft_log_needed() asks, the host keeps the log once a stream is open. */
static void a_follower_gets_a_snapshot_although_the_base_moves_during_each_probe(void **state)
{
    (void)state;
    kit.intercept = await_offer;
    for (int round = 0; round < 20; round++) {
        C->cut_off = round < 10;
        kit.last_piece = 0;
        kit.now_ms += KIT_RETRY_MS;
        if (round == 0)
            raft_link_down(A->raft, &C->id);
        if (round == 10)
            raft_link_up(A->raft, &C->id);
        propose(A, 10);
        kit_exchange(1);
        struct raft_status s = kit_status(A);

        if (kit.intercept != NULL)
            raft_compact(A->raft, &(struct raft_point){.index = s.applied, .term = s.vote.term});
    }
    assert_true(kit_status(C).base_index > 2);
}

/* C receives a snapshot without an end, in pieces of four bytes. */
static void begin_endless_snapshot(void)
{
    kit.last_piece = UINT64_MAX;
    raft_state_damaged(C->raft);
}

/* A writer proposes an entry every 10 ms, unless it is throttled. Returns the entries of the last second. */
static int write_for(int seconds, size_t bytes)
{
    int entries = 0;

    for (int step = 1; step <= 100 * seconds; step++) {
        kit.now_ms += 10;
        raft_link_up(A->raft, &B->id);
        kit_exchange(3);
        if (raft_copy_writes_due_ms(A->raft) == 0) {
            propose(A, bytes);
            entries += step > 100 * (seconds - 1);
        }
    }
    return entries;
}

static bool is_slow(const struct kit_node *n)
{
    struct raft_copy_status status;

    assert_true(raft_copy_status(A->raft, &n->id, &status));
    assert_true(status.done_bytes > 0 && status.restarts == 0);
    return status.slow;
}

static void writers_slow_down_to_the_pace_of_a_snapshot(void **state)
{
    (void)state;
    begin_endless_snapshot();
    assert_int_equal(write_for(20, 1), 100);
    /* 48 bytes arrive in each step, and pay for 36. */
    assert_in_range(write_for(20, 72 - RAFT_ENTRY_OVERHEAD), 45, 55);
    assert_false(is_slow(C));
}

static void a_crawling_receiver_leaves_the_writers_a_third_and_a_hung_one_all(void **state)
{
    (void)state;
    begin_endless_snapshot();
    assert_in_range(write_for(10, 300), 30, 36);
    assert_true(is_slow(C));
    C->cut_off = true;
    assert_in_range(write_for(3, 300), 99, 100);
    assert_true(is_slow(C));
}

static void a_lasting_debt_slows_the_writers_below_the_pace_of_the_receiver(void **state)
{
    (void)state;
    begin_endless_snapshot();
    write_for(12, 300);
    /* 4,800 bytes arrive in a second, and pay for 11 entries. */
    for (int second = 0; second < 30; second++) {
        assert_in_range(write_for(1, 300), 9, 13);
        assert_true(is_slow(C));
    }
    C->cut_off = true;
    assert_in_range(write_for(3, 300), 99, 100);
}

static void a_slow_snapshot_lowers_the_floor_only_if_the_log_would_not_fit(void **state)
{
    (void)state;
    begin_endless_snapshot();
    write_for(1, 300);
    raft_copy_set_sizes(A->raft, 1 << 30, UINT64_MAX);
    assert_in_range(write_for(20, 300), 30, 36);
    raft_copy_set_sizes(A->raft, 1 << 30, 1 << 29);
    assert_in_range(write_for(3, 300), 6, 8);
    raft_copy_set_sizes(A->raft, 1 << 30, 0);
    assert_in_range(write_for(3, 300), 3, 5);
}

static void a_configured_floor_limits_the_throttle_or_turns_it_off(void **state)
{
    (void)state;
    begin_endless_snapshot();
    raft_copy_set_floor(A->raft, 60);
    assert_in_range(write_for(20, 300), 57, 63);
    raft_copy_set_floor(A->raft, 100);
    assert_int_equal(write_for(2, 300), 100);
}

/* Returns the entries of the last second. */
static int write_beside_reader(int seconds, bool is_behind)
{
    int entries = 0;

    for (int step = 1; step <= 100 * seconds; step++) {
        kit.now_ms += 10;
        raft_link_up(A->raft, &B->id);
        kit_exchange(3);
        assert_int_equal(raft_copy_writes_due_ms(A->raft), 0);
        if (raft_copy_reader_due_ms(A->raft) == 0) {
            if (is_behind)
                raft_copy_set_reader_behind(A->raft, true);
            propose(A, 10);
            entries += step > 100 * (seconds - 1);
        }
    }
    return entries;
}

static void a_reader_that_is_behind_leaves_the_writers_a_ninth(void **state)
{
    (void)state;
    assert_int_equal(write_beside_reader(3, false), 100);
    assert_in_range(write_beside_reader(3, true), 9, 13);
    raft_copy_set_reader_behind(A->raft, false);
    assert_int_equal(raft_copy_reader_due_ms(A->raft), 0);
    assert_in_range(write_beside_reader(3, true), 9, 13);
    assert_int_equal(write_beside_reader(2, false), 100); /* it has vanished */
    raft_copy_set_floor(A->raft, 100);
    assert_int_equal(write_beside_reader(2, true), 100);
}

static void only_a_long_catch_up_from_the_log_is_reported(void **state)
{
    struct raft_copy_status status;

    (void)state;
    C->cut_off = true;
    raft_link_down(A->raft, &C->id);
    write_for(2, 300);
    assert_false(raft_copy_status(A->raft, &C->id, &status));
    C->cut_off = false;
    for (int step = 1; step <= 60; step++) {
        kit.now_ms += 100;
        C->disk_stalled = step % 5 != 0;
        raft_link_up(A->raft, &B->id);
        raft_link_up(A->raft, &C->id);
        kit_exchange(3);
        assert_true(step >= 50 || !raft_copy_status(A->raft, &C->id, &status));
    }
    assert_false(is_slow(C));
    kit_exchange(300);
    assert_false(raft_copy_status(A->raft, &C->id, &status));
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, kit_start, kit_stop)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(proposals_of_one_iteration_share_a_message),
        cmocka_unit_test_setup_teardown(a_commit_travels_with_the_next_entries_or_after_a_delay,
                                        start_with_commit_delay, kit_stop),
        TEST(a_remote_snapshot_has_a_window_and_survives_a_loss),
        TEST(a_snapshot_without_an_offer_is_installed),
        TEST(a_follower_gets_a_snapshot_although_the_base_moves_during_each_probe),
        TEST(writers_slow_down_to_the_pace_of_a_snapshot),
        TEST(a_crawling_receiver_leaves_the_writers_a_third_and_a_hung_one_all),
        TEST(a_lasting_debt_slows_the_writers_below_the_pace_of_the_receiver),
        TEST(a_slow_snapshot_lowers_the_floor_only_if_the_log_would_not_fit),
        TEST(a_configured_floor_limits_the_throttle_or_turns_it_off),
        TEST(a_reader_that_is_behind_leaves_the_writers_a_ninth),
        TEST(only_a_long_catch_up_from_the_log_is_reported),
        TEST(a_step_back_in_time_begins_a_new_message),
        TEST(reads_of_one_iteration_share_a_round),
        TEST(two_followers_commit_without_the_disk_of_the_leader),
        TEST(a_slow_follower_gets_one_window_and_holds_up_nobody),
        TEST(a_full_backlog_refuses_writes_but_not_reads),
        TEST(a_member_with_a_longer_log_stands_when_it_refuses),
        TEST(a_transfer_settles_held_replies_first),
        TEST(a_damaged_leader_hands_over_and_is_reloaded),
        TEST(a_new_era_is_announced_only_after_its_sync),
        TEST(a_replica_is_recoverable_after_an_interrupted_flush),
        TEST(a_non_voting_replica_holds_back_no_commit_and_at_last_no_log),
        TEST(the_disk_of_a_non_voting_replica_does_not_limit_the_leader),
        TEST(a_lagging_voter_does_not_make_up_for_a_full_one),
        TEST(a_lagging_voter_makes_up_for_one_that_only_awaits_its_flush),
        TEST(a_remote_voter_gets_larger_windows),
        TEST(contradictory_files_and_bad_options_are_refused),
    };

    return cmocka_run_group_tests_name("a Raft replica", tests, NULL, NULL);
}
