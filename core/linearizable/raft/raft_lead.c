/* The leader: its table of peers, what it decides by majority (commit index, read rounds,
 * check-quorum), and the calls that serve clients. */
#include "core/linearizable/raft/raft_impl.h"

/* Leadership returns to the preferred leader no sooner than this many times election_ms. */
#define FIRST_DRIFT 4

int raft_lead_peer_at(const struct raft *r, const struct node_id *node)
{
    ASSERT(r->role == RAFT_LEADER || r->leader.peer_count == 0);
    for (uint32_t i = 0; i < r->leader.peer_count; i++)
        if (node_id_equal(&r->leader.peers[i].member.node, node))
            return (int)i;
    return -1;
}

struct raft_peer *raft_lead_peer(struct raft *r, const struct raft_member *member)
{
    int at = raft_lead_peer_at(r, &member->node);

    if (at < 0 || r->leader.peers[at].member.voter != member->voter)
        return NULL;
    return &r->leader.peers[at];
}

bool raft_lead_peer_active(const struct raft *r, const struct raft_peer *p)
{
    ASSERT(p->heard_ms <= r->now_ms);
    return p->answered && !p->down && !p->replaced &&
           r->now_ms - p->heard_ms <= raft_timing_election_ms(r, p->round_trip_ms);
}

void raft_lead_locate_peers(struct raft *r)
{
    struct raft_leader *l = &r->leader;
    uint64_t own = l->peer_count > 0 ? raft_datacenter(r, &r->options.node) : 0;

    l->has_remote_voter = false;
    for (struct raft_peer *p = l->peers; p < l->peers + l->peer_count; p++) {
        uint64_t datacenter = raft_datacenter(r, &p->member.node);

        p->remote = datacenter != 0 && datacenter != own;
        l->has_remote_voter |= p->remote && !p->member.learner;
    }
}

/* A removed member gets no more entries. So no replica ever holds its own uncommitted removal, and
 * every replica that an election may need is a voter in its own configuration. */
void raft_lead_match_peers(struct raft *r)
{
    struct raft_leader *l = &r->leader;

    ASSERT(r->role == RAFT_LEADER && raft_elect_is_voter(r));
    for (uint32_t i = l->peer_count; i-- > 0;) {
        if (raft_config_find(&r->config, &l->peers[i].member.node) != NULL)
            continue;
        raft_snapshot_close(r, &l->peers[i]);
        if (i != --l->peer_count)
            l->peers[i] = l->peers[l->peer_count];
    }
    for (uint32_t i = 0; i < r->config.count; i++) {
        const struct raft_member *m = &r->config.members[i];
        struct raft_peer *p = raft_lead_peer(r, m);

        if (p != NULL) {
            p->member = *m;
        } else if (m->voter != r->vote.voter) {
            ASSERT(l->peer_count < LIMIT_RAFT_MEMBERS - 1);
            l->peers[l->peer_count++] =
                (struct raft_peer){.member = *m,
                                   .next = r->last.index,
                                   .heard_ms = r->now_ms,
                                   .round_trip_ms = raft_timing_round_trip_ms(r, &m->node),
                                   .goal = r->last.index,
                                   .goal_started_ms = r->now_ms};
            raft_retain_add_peer(r, &l->peers[l->peer_count - 1]);
        }
    }
    ASSERT(l->peer_count == r->config.count - 1);
    raft_lead_locate_peers(r);
}

void raft_lead_start(struct raft *r)
{
    ASSERT(r->role == RAFT_CANDIDATE && raft_log_vote_synced(r));
    ASSERT(r->leader.first_index == 0);
    if (raft_log_append_own(r, RAFT_ENTRY_EMPTY, slice_of(NULL, 0)) != 0) {
        raft_elect_step_down(r);
        r->election_due_ms = r->now_ms + 2 * (uint64_t)r->options.election_ms;
        return;
    }
    r->role = RAFT_LEADER;
    r->leader.first_index = r->last.index;
    r->leader.drift_after_ms = r->now_ms + FIRST_DRIFT * (uint64_t)r->options.election_ms;
    raft_lead_match_peers(r);
}

void raft_lead_stop(struct raft *r)
{
    ASSERT(r->role == RAFT_LEADER);
    r->retained = raft_retain_for_all(r);
    for (uint32_t i = 0; i < r->leader.peer_count; i++)
        raft_snapshot_close(r, &r->leader.peers[i]);
    memset(&r->leader, 0, sizeof r->leader);
}

/* The greatest value that a majority of the voters has reached. `field` is the offset of a uint64_t
 * in struct raft_peer. */
static uint64_t majority_value(const struct raft *r, uint64_t own, size_t field)
{
    uint64_t sorted[LIMIT_RAFT_MEMBERS] = {own};
    uint32_t count = 1;

    ASSERT(r->role == RAFT_LEADER);
    for (uint32_t i = 0; i < r->leader.peer_count; i++) {
        const struct raft_peer *p = &r->leader.peers[i];
        uint64_t value;

        if (p->member.learner && !RAFT_BUG(LEARNER_COUNTS))
            continue;
        memcpy(&value, (const char *)p + field, sizeof value);
        uint32_t at = count++;

        for (; at > 0 && sorted[at - 1] < value; at--)
            sorted[at] = sorted[at - 1];
        sorted[at] = value;
    }
    ASSERT(count <= r->config.count);
    return sorted[raft_config_voters(&r->config) / 2];
}

void raft_lead_advance(struct raft *r)
{
    struct raft_leader *l = &r->leader;
    uint64_t own = RAFT_BUG(LEADER_COUNTS_UNSYNCED) ? r->last.index : r->synced;
    uint64_t stored = majority_value(r, own, offsetof(struct raft_peer, match));

    /* A majority commits only an entry of this term; earlier ones commit with it (3.6.2). */
    if (stored >= l->first_index || RAFT_BUG(OLD_TERM_COMMITTED))
        raft_log_commit(r, stored);
    raft_window_release(&l->backlog, min_u64(r->commit, r->synced));
    if (l->confirmed_round < l->round)
        l->confirmed_round = max_u64(
            l->confirmed_round, majority_value(r, l->round, offsetof(struct raft_peer, round)));
    ASSERT(l->confirmed_round <= l->round);
}

static uint64_t quorum_ms(const struct raft *r)
{
    uint64_t farthest_ms = 0;

    for (uint32_t i = 0; i < r->leader.peer_count; i++)
        if (!raft_change_is_non_voting(r, &r->leader.peers[i]))
            farthest_ms = max_u64(farthest_ms, r->leader.peers[i].round_trip_ms);
    return max_u64(r->options.quorum_ms, 2 * raft_timing_election_ms(r, farthest_ms));
}

uint64_t raft_majority_heard_ms(const struct raft *r)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    return majority_value(r, r->now_ms, offsetof(struct raft_peer, heard_ms));
}

void raft_defer_quorum_check(struct raft *r, uint64_t until_ms)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    if (r->role == RAFT_LEADER)
        r->leader.quorum_deferred_ms = until_ms;
}

uint64_t raft_lead_flush(struct raft *r)
{
    struct raft_leader *l = &r->leader;
    uint64_t silent_at_ms = raft_majority_heard_ms(r) + quorum_ms(r);

    /* A stalled leader has sent no pings, so its followers had nothing to answer. They get one more chance. */
    if (l->quorum_deferred_ms <= silent_at_ms && raft_timing_stalled_past(r, silent_at_ms))
        l->quorum_deferred_ms = r->now_ms + r->options.grace_ms;
    uint64_t quorum_until_ms = max_u64(silent_at_ms, l->quorum_deferred_ms);

    /* Check-quorum (6.2). A leader that cannot hear would keep its followers from replacing it. */
    if (r->now_ms >= quorum_until_ms && !RAFT_BUG(NO_CHECK_QUORUM)) {
        raft_elect_step_down(r);
        return RAFT_NEVER;
    }
    l->round += l->round_wanted;
    l->round_wanted = false;
    raft_copy_measure_rates(r);
    raft_change_flush(r);
    raft_lead_advance(r);
    uint64_t due_ms = min_u64(raft_transfer_flush(r), r->now_ms + r->options.election_ms);

    for (uint32_t i = 0; i < l->peer_count; i++) {
        due_ms = min_u64(due_ms, raft_replicate_flush(r, &l->peers[i]));
        due_ms = min_u64(due_ms, raft_snapshot_flush(r, &l->peers[i]));
        raft_retain_follow_peer(r, &l->peers[i]);
    }
    ASSERT(r->role == RAFT_LEADER);
    return quorum_until_ms > r->now_ms ? min_u64(due_ms, quorum_until_ms) : due_ms;
}

bool raft_heartbeat(const struct raft *r, const struct node_id *to, struct raft_msg *out)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    ASSERT(!node_id_equal(to, &r->options.node));
    if (r->role != RAFT_LEADER)
        return false;
    int at = raft_lead_peer_at(r, to);

    *out = (struct raft_msg){.kind = RAFT_MSG_HEARTBEAT};
    if (at < 0) {
        out->u.HEARTBEAT.invited = raft_change_invited(r, to);
        raft_address(r, 0, out);
        return true;
    }
    const struct raft_peer *p = &r->leader.peers[at];

    out->u.HEARTBEAT.commit = min_u64(r->commit, p->match);
    out->u.HEARTBEAT.condition = p->condition;
    raft_retain_announce(r, &out->u.HEARTBEAT);
    raft_address(r, p->member.voter, out);
    return true;
}

uint64_t raft_leading_term(const struct raft *r)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    return r->role == RAFT_LEADER ? r->vote.term : 0;
}

int raft_ready(const struct raft *r)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    if (r->role != RAFT_LEADER)
        return -ERR_UNAVAILABLE;
    if (r->applied < r->leader.first_index && !RAFT_BUG(SERVES_BEFORE_EMPTY_ENTRY))
        return -ERR_AGAIN;
    if (r->leader.successor != 0 || (!raft_state_usable(r) && !RAFT_BUG(DAMAGED_SERVES)))
        return -ERR_AGAIN;
    uint64_t windows = r->leader.has_remote_voter ? RAFT_REMOTE_WINDOWS : 1;

    return r->leader.backlog.bytes >= windows * r->options.backlog_bytes ? -ERR_BUSY : 0;
}

int raft_propose(struct raft *r, struct slice data, struct raft_ticket *out)
{
    int err = raft_ready(r);

    if (err != 0)
        return err;
    if (data.len > r->options.entry_bytes)
        return -ERR_LIMIT;
    err = raft_log_append_own(r, RAFT_ENTRY_DATA, data);
    if (err != 0)
        return err;
    raft_window_add(&r->leader.backlog, r->last.index, data.len + RAFT_ENTRY_OVERHEAD);
    raft_copy_count_logged(r, data.len + RAFT_ENTRY_OVERHEAD);
    *out = (struct raft_ticket){r->vote.era, r->vote.term, r->last.index, 0};
    ASSERT(out->index > r->commit && out->index > r->leader.first_index);
    return 0;
}

int raft_read(struct raft *r, struct raft_ticket *out)
{
    int err = raft_ready(r);

    if (err != 0 && err != -ERR_BUSY)
        return err;
    ASSERT(r->last.term == r->vote.term);
    r->leader.round_wanted = true;
    *out = (struct raft_ticket){r->vote.era, r->vote.term, r->last.index, r->leader.round + 1};
    if (RAFT_BUG(READ_BY_EARLIER_ROUND))
        out->round--;
    if (RAFT_BUG(READ_SHOWS_UNCOMMITTED))
        out->index = r->commit;
    return 0;
}

int raft_ticket_state(const struct raft *r, const struct raft_ticket *ticket)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    if (RAFT_BUG(TICKET_OUTLIVES_TERM) && ticket->round == 0 && ticket->era == r->vote.era)
        return r->commit >= ticket->index ? 0 : -ERR_AGAIN;
    if (r->role != RAFT_LEADER || ticket->term != r->vote.term || ticket->era != r->vote.era)
        return -ERR_UNKNOWN;
    ASSERT(ticket->index <= r->last.index);
    ASSERT(ticket->round <= r->leader.round + 1);
    if (r->commit < ticket->index || r->leader.confirmed_round < ticket->round)
        return -ERR_AGAIN;
    return 0;
}
