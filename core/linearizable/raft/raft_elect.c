/* Elections (3.4) with pre-vote (9.6): terms, votes and the election timer.
 *
 * A replica grants votes whatever its own configuration says, because the candidate may know of a
 * promotion that the replica has not received. A candidate counts only its own voters.
 *
 * An election takes two syncs in a row, and nobody can know in advance how long those of another node will take. So
 * no timeout ends an election that only waits for disks: a replica refuses pre-votes while it syncs its vote, and a
 * candidate counts votes for as long as the term lasts, also after it has timed out. */
#include "core/linearizable/raft/raft_impl.h"

/* A candidate waits at most this many election timeouts, plus a random part, before it asks for pre-votes again. */
#define LONGEST_ELECTION 4

bool raft_elect_is_voter(const struct raft *r)
{
    const struct raft_member *self = raft_config_find(&r->config, &r->options.node);

    return self != NULL && self->voter == r->vote.voter && !self->learner;
}

/* A log that ends before its configuration's entry lacks committed entries, and cannot win. */
static bool may_stand(const struct raft *r)
{
    return raft_elect_is_voter(r) && r->config.index <= r->last.index &&
           r->vote.term + 1 < RAFT_NUMBER_LIMIT;
}

static void set_timer(struct raft *r, uint64_t least_ms, uint64_t spread_ms)
{
    ASSERT(spread_ms > 0);
    r->election_due_ms = r->now_ms + least_ms + 1 + rand_below(&r->rand, spread_ms);
}

static void postpone(struct raft *r, uint64_t least_ms)
{
    r->election_due_ms = max_u64(r->election_due_ms, r->now_ms + least_ms);
}

/* A member that should not lead gives the others a head start. */
static uint64_t handicap_ms(const struct raft *r)
{
    return r->damaged || r->unfit || r->degraded == RAFT_DEGRADED ? r->options.election_ms : 0;
}

uint64_t raft_elect_reset_timer(struct raft *r)
{
    const struct raft_member *leader = &r->follower.leader;
    uint64_t election_ms =
        raft_timing_election_ms(r, leader->voter != 0 ? raft_timing_round_trip_ms(r, &leader->node)
                                                      : raft_timing_farthest_ms(r));
    uint64_t wait_ms = max_u64(election_ms, r->options.election_ms +
                                                (leader->voter != 0 ? r->options.grace_ms : 0));

    ASSERT(r->role == RAFT_FOLLOWER);
    r->attempts = 0;
    if (raft_elect_is_voter(r) && raft_config_voters(&r->config) == 1)
        set_timer(r, 0, 1);
    else
        set_timer(r, wait_ms + handicap_ms(r), election_ms);
    return wait_ms;
}

void raft_await_preferred(struct raft *r)
{
    raft_check(r);
    ASSERT(r->role == RAFT_FOLLOWER);
    if (r->wanted_count == 0 || node_id_equal(&r->wanted[0], &r->options.node))
        return;
    const struct raft_member *preferred = raft_config_find(&r->config, &r->wanted[0]);

    if (preferred != NULL && !preferred->learner)
        r->election_due_ms += r->options.grace_ms;
}

void raft_set_held(struct raft *r, bool held)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    r->held = held && !RAFT_BUG(HELD_STANDS);
}

void raft_elect_step_down(struct raft *r)
{
    bool led = r->role == RAFT_LEADER;

    if (led)
        raft_lead_stop(r);
    r->role = RAFT_FOLLOWER;
    r->grants = 0;
    r->requests_due = false;
    if (led)
        raft_elect_reset_timer(r);
    ASSERT(r->leader.peer_count == 0);
}

static void change_term(struct raft *r, uint64_t term, uint64_t voted_for)
{
    ASSERT(term > r->vote.term);
    raft_elect_step_down(r);
    r->follower = (struct raft_follower){0};
    r->vote.term = term;
    r->vote.voted_for = voted_for;
    raft_log_save_vote(r);
}

void raft_elect_enter_term(struct raft *r, uint64_t term)
{
    change_term(r, term, 0);
}

void raft_elect_leader_lost(struct raft *r)
{
    ASSERT(r->role != RAFT_LEADER);
    if (r->follower.alive_until_ms == 0)
        return;
    r->follower.alive_until_ms = 0;
    set_timer(r, handicap_ms(r), r->options.retry_ms);
}

/* The member's bit in `grants` and `votes`, or 0 if it is no voter. */
static uint32_t voter_bit(const struct raft *r, const struct raft_member *from)
{
    const struct raft_member *m = raft_config_find(&r->config, &from->node);

    return m != NULL && m->voter == from->voter && !m->learner ? 1u << (m - r->config.members) : 0;
}

static bool is_majority(const struct raft *r, uint32_t voters)
{
    uint32_t count = (uint32_t)__builtin_popcount(voters);

    ASSERT(count <= raft_config_voters(&r->config));
    return count > raft_config_voters(&r->config) / 2;
}

bool raft_is_standing(const struct raft *r)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    return r->role == RAFT_PRE_CANDIDATE || r->role == RAFT_CANDIDATE;
}

/* The first retries come quickly, so that a split vote does not cost a whole election timeout. */
static void stand(struct raft *r, enum raft_role role)
{
    uint64_t round_trip_ms = raft_timing_farthest_ms(r);
    uint64_t longest_ms = raft_timing_election_ms(r, round_trip_ms);
    uint32_t own =
        voter_bit(r, &(struct raft_member){.node = r->options.node, .voter = r->vote.voter});

    ASSERT(r->role != RAFT_LEADER);
    ASSERT(may_stand(r) && own != 0);
    if (role == RAFT_CANDIDATE) {
        change_term(r, r->vote.term + 1, r->vote.voter);
        r->follower.votes = own;
        longest_ms *= LONGEST_ELECTION;
    } else {
        r->grants = own;
    }
    r->role = role;
    r->requests_due = true;
    r->follower.alive_until_ms = 0;
    uint64_t wait_ms = max_u64(min_u64((uint64_t)r->options.retry_ms << r->attempts, longest_ms),
                               raft_timing_retry_ms(r, round_trip_ms));

    set_timer(r, wait_ms, wait_ms);
}

static void start_election(struct raft *r)
{
    r->attempts = (uint32_t)min_u64(r->attempts + 1, 16);
    stand(r, RAFT_BUG(NO_PRE_VOTE) ? RAFT_CANDIDATE : RAFT_PRE_CANDIDATE);
}

void raft_elect_take_over(struct raft *r)
{
    ASSERT(r->role == RAFT_FOLLOWER);
    if (!may_stand(r))
        return;
    r->attempts = 1;
    stand(r, RAFT_CANDIDATE);
}

static void answer(struct raft *r, const struct raft_member *to, bool pre, uint64_t requested_term,
                   bool granted)
{
    ASSERT(pre || requested_term == r->vote.term);
    ASSERT(pre || !granted || r->vote.voted_for == to->voter);
    raft_send(
        r, to,
        &(struct raft_msg){
            RAFT_MSG_VOTE_DONE,
            .u.VOTE_DONE = {.pre = pre, .granted = granted, .requested_term = requested_term}});
}

/* After a link-down notice all followers stand at almost the same time. A replica that grants a
 * pre-vote therefore waits until the candidate can have synced its vote, and of two equal pre-candidates the lower voter id goes on. */
static void give_way(struct raft *r, const struct raft_member *to, bool equal_logs)
{
    ASSERT(r->role != RAFT_LEADER);
    if (r->role == RAFT_PRE_CANDIDATE && (!equal_logs || to->voter < r->vote.voter))
        raft_elect_step_down(r);
    postpone(r, raft_timing_retry_ms(r, raft_timing_round_trip_ms(r, &to->node)) +
                    2 * r->sync.last_ms);
}

void raft_elect_on_vote(struct raft *r, const struct raft_member *from,
                        const struct raft_msg_VOTE *m)
{
    int order = raft_log_compare(r, m->last_index, m->last_term);
    bool longer = order > 0, available;

    ASSERT(m->pre || m->term == r->vote.term);
    if (m->pre) {
        /* A leader that asks for votes has restarted or stepped down. */
        if (from->voter == r->follower.leader.voter && m->term >= r->vote.term)
            raft_elect_leader_lost(r);
        available = r->role != RAFT_LEADER && r->now_ms >= r->follower.alive_until_ms &&
                    ((raft_log_vote_synced(r) && r->follower.grant_due.voter == 0) ||
                     RAFT_BUG(PRE_VOTE_WHILE_VOTING));
    } else {
        available = r->vote.voted_for == 0 || r->vote.voted_for == from->voter ||
                    (RAFT_BUG(VOTES_TWICE) && r->role == RAFT_FOLLOWER);
    }
    bool granted = available && !longer && m->term >= r->vote.term;

    if (m->pre || !granted) {
        answer(r, from, m->pre, m->term, granted);
        if (granted)
            give_way(r, from, order == 0);
        /* The candidate has noticed that there is no leader, and this log is the better one. */
        if (available && longer && r->role == RAFT_FOLLOWER && may_stand(r) && !r->held)
            start_election(r);
        return;
    }
    ASSERT(r->role == RAFT_FOLLOWER || r->role == RAFT_PRE_CANDIDATE);
    raft_elect_step_down(r);
    if (r->vote.voted_for != from->voter) {
        r->vote.voted_for = from->voter;
        raft_log_save_vote(r);
    }
    r->follower.grant_due = *from;
    set_timer(r, r->options.election_ms, r->options.election_ms);
}

void raft_elect_on_vote_done(struct raft *r, const struct raft_member *from,
                             const struct raft_msg_VOTE_DONE *m)
{
    ASSERT(m->term <= r->vote.term);
    ASSERT(m->pre || m->term == r->vote.term);
    if (!m->granted || m->requested_term != r->vote.term)
        return;
    if (m->pre && r->role == RAFT_PRE_CANDIDATE)
        r->grants |= voter_bit(r, from);
    if (!m->pre && r->follower.votes != 0 &&
        (r->role == RAFT_CANDIDATE || !RAFT_BUG(LATE_VOTE_IGNORED)))
        r->follower.votes |= voter_bit(r, from);
}

static void request_votes(struct raft *r)
{
    struct raft_msg m = {RAFT_MSG_VOTE, .u.VOTE = {.pre = r->role == RAFT_PRE_CANDIDATE,
                                                   .last_index = r->last.index,
                                                   .last_term = r->last.term}};

    ASSERT(r->role == RAFT_PRE_CANDIDATE || r->role == RAFT_CANDIDATE);
    ASSERT(raft_log_vote_synced(r));
    r->requests_due = false;
    for (uint32_t i = 0; i < r->config.count; i++)
        if (!r->config.members[i].learner && r->config.members[i].voter != r->vote.voter)
            raft_send(r, &r->config.members[i], &m);
    /* This replica has just synced its own vote. The voters' disks are probably alike. */
    if (r->role == RAFT_CANDIDATE)
        postpone(r, raft_timing_retry_ms(r, raft_timing_farthest_ms(r)) + 2 * r->sync.last_ms);
}

/* The candidate's first message as the leader takes a round trip. Until then, a pre-vote would depose it. */
static void send_vote(struct raft *r)
{
    struct raft_follower *f = &r->follower;
    uint64_t round_trip_ms = raft_timing_round_trip_ms(r, &f->grant_due.node);

    answer(r, &f->grant_due, false, r->vote.term, true);
    f->grant_due.voter = 0;
    f->alive_until_ms =
        max_u64(f->alive_until_ms, r->now_ms + raft_timing_retry_ms(r, round_trip_ms));
    postpone(r, raft_timing_election_ms(r, round_trip_ms));
}

void raft_elect_flush(struct raft *r)
{
    struct raft_follower *f = &r->follower;
    bool elected = is_majority(r, f->votes);

    ASSERT(r->role != RAFT_LEADER);
    if (f->grant_due.voter != 0 && (raft_log_vote_synced(r) || RAFT_BUG(VOTE_BEFORE_SYNC)))
        send_vote(r);
    /* What has stalled this replica may have stalled its leader too, or the leader's messages may be unread. */
    if (f->may_extend_timer && f->alive_until_ms != 0 &&
        raft_timing_stalled_past(r, r->election_due_ms)) {
        f->may_extend_timer = false;
        postpone(r, r->options.grace_ms);
    }
    if (r->now_ms >= r->election_due_ms && !elected) {
        if (!may_stand(r) || r->now_ms < r->abstain_until_ms)
            set_timer(r, r->options.election_ms, r->options.election_ms);
        else if (!raft_log_vote_synced(r) || r->requests_due || r->held)
            set_timer(r, r->options.retry_ms, r->options.retry_ms);
        else
            start_election(r);
    }
    if (!elected && r->role == RAFT_PRE_CANDIDATE && is_majority(r, r->grants))
        stand(r, RAFT_CANDIDATE);
    /* A candidate's own vote and log are on disk before it asks for votes or counts them. */
    if (!raft_log_vote_synced(r)) {
        postpone(r, r->options.retry_ms);
        return;
    }
    if (r->requests_due)
        request_votes(r);
    if (!is_majority(r, f->votes))
        return;
    /* It leads a term only once, so the votes are used up. */
    f->votes = r->grants = 0;
    r->role = RAFT_CANDIDATE;
    raft_lead_start(r);
}
