/* The follower's side of replication (3.5): it checks and stores entries, and reports its progress in
 * at most one answer for each raft_flush(). */
#include "core/linearizable/raft/raft_impl.h"

int raft_follow_leader(struct raft *r, const struct raft_member *leader)
{
    struct raft_follower *f = &r->follower;

    ASSERT(leader->voter != 0 && leader->voter != r->vote.voter);
    if (r->role == RAFT_LEADER || (f->leader.voter != 0 && f->leader.voter != leader->voter))
        return -ERR_FORMAT;
    raft_elect_step_down(r);
    f->leader = *leader;
    f->votes = 0;
    f->may_extend_timer = true;
    f->alive_until_ms = r->now_ms + raft_elect_reset_timer(r);
    return 0;
}

int raft_follow_on_heartbeat(struct raft *r, const struct raft_msg_HEARTBEAT *m)
{
    struct raft_follower *f = &r->follower;

    ASSERT(m->term == r->vote.term && m->from == f->leader.voter);
    if (m->to == 0)
        return 0;
    if (m->commit > r->last.index)
        return -ERR_FORMAT;
    f->received = max_u64(f->received, m->commit);
    raft_log_commit(r, m->commit);
    raft_retain_on_heartbeat(r, m);
    f->answer_due |= m->condition != raft_condition(r);
    return 0;
}

bool raft_is_idle_heartbeat(const struct raft *r, const struct raft_msg *m)
{
    const struct raft_follower *f = &r->follower;
    const struct raft_msg_HEARTBEAT *heartbeat = &m->u.HEARTBEAT;

    CHECK_MAGIC(r, RAFT_MAGIC);
    return m->kind == RAFT_MSG_HEARTBEAT && r->role == RAFT_FOLLOWER && r->vote.era != 0 &&
           heartbeat->era == r->vote.era && heartbeat->term == r->vote.term &&
           heartbeat->to == r->vote.voter && heartbeat->from == f->leader.voter &&
           heartbeat->commit <= min_u64(r->commit, f->received) &&
           heartbeat->condition == raft_condition(r);
}

uint64_t raft_election_due_ms(const struct raft *r)
{
    ASSERT(r->role != RAFT_LEADER);
    return r->election_due_ms;
}

/* Discarded entries are committed, so they equal the leader's. */
static bool has_entry(const struct raft *r, uint64_t index, uint64_t term)
{
    return index < r->base.index || (index <= r->last.index && raft_log_term(r, index) == term);
}

static bool is_settled(const struct raft *r, uint64_t index)
{
    return index <= max_u64(r->commit, r->follower.received);
}

/* The hint skips all entries with a term above prev_term: the leader has none before prev_index. */
static void reject(struct raft *r, const struct raft_msg_APPEND *m)
{
    struct raft_follower *f = &r->follower;

    ASSERT(m->prev_index > r->base.index);
    f->rejected = m->prev_index;
    f->hint_index = max_u64(raft_log_search(r, m->prev_index - 1, m->prev_term), r->base.index);
    f->hint_term = raft_log_term(r, f->hint_index);
    f->answer_due = true;
    ASSERT(f->hint_index < f->rejected);
}

/* Returns 0, -ERR_FORMAT, or -ERR_AGAIN if the host has no room. */
static int store(struct raft *r, const struct raft_entry *entry)
{
    ASSERT(entry->index <= r->last.index + 1);
    if (has_entry(r, entry->index, entry->term))
        return 0;
    if (is_settled(r, entry->index) || entry->data.len > r->options.entry_bytes ||
        entry->term < raft_log_term(r, entry->index - 1))
        return -ERR_FORMAT;
    if (entry->index <= r->last.index)
        raft_log_truncate(r, entry->index);
    return raft_log_append(r, entry) == 0 ? 0 : -ERR_AGAIN;
}

int raft_follow_on_append(struct raft *r, const struct raft_msg_APPEND *m)
{
    struct raft_follower *f = &r->follower;
    uint64_t index = m->prev_index;
    struct raft_entry entry;

    ASSERT(m->term == r->vote.term && m->from == f->leader.voter);
    /* A round only asks whether the term has ended, so its answer waits for no sync of entries. */
    f->answer_due |= (m->urgent || m->round > f->round) &&
                     !(COORD_BUG(GROUP_ROUND_AWAITS_SYNC) && r->synced < r->last.index);
    f->round = max_u64(f->round, m->round);
    if (!has_entry(r, index, m->prev_term) &&
        !(RAFT_BUG(PREVIOUS_TERM_UNCHECKED) && index <= r->last.index)) {
        if (is_settled(r, index))
            return -ERR_FORMAT;
        reject(r, m);
        return 0;
    }
    for (struct slice rest = m->entries; rest.len > 0; index++) {
        int err = raft_entry_decode(&rest, index + 1, &entry);

        ASSERT(err == 0);
        err = store(r, &entry);
        if (err == -ERR_FORMAT)
            return err;
        if (err != 0) {
            f->full = f->answer_due = true;
            break;
        }
    }
    f->received = max_u64(f->received, max_u64(index, r->base.index));
    if (f->rejected <= f->received)
        f->rejected = 0;
    /* Entries after `received` may be left over from another leader. */
    raft_log_commit(r,
                    min_u64(m->commit, RAFT_BUG(COMMITS_UNCHECKED) ? r->last.index : f->received));
    return 0;
}

void raft_follow_flush(struct raft *r)
{
    struct raft_follower *f = &r->follower;
    uint64_t synced = RAFT_BUG(ACK_BEFORE_SYNC) ? f->received : min_u64(f->received, r->synced);

    if (f->leader.voter == 0 || !raft_log_vote_synced(r))
        return;
    ASSERT(r->role != RAFT_LEADER);
    uint8_t condition = raft_condition(r);
    uint32_t pause_ms = (uint32_t)(max_u64(r->copy_paused_until_ms, r->now_ms) - r->now_ms);

    if (!f->answer_due && synced <= f->reported_synced && condition == f->reported_condition)
        return;
    raft_send(r, &f->leader,
              &(struct raft_msg){RAFT_MSG_APPEND_DONE, .u.APPEND_DONE = {
                                                           .received = f->received,
                                                           .synced = synced,
                                                           .round = f->round,
                                                           .rejected = f->rejected,
                                                           .hint_index = f->hint_index,
                                                           .hint_term = f->hint_term,
                                                           .base_index = r->base.index,
                                                           .condition = condition,
                                                           .full = f->full,
                                                           .pause_ms = pause_ms,
                                                       }});
    f->reported_synced = synced;
    f->reported_condition = condition;
    f->rejected = 0;
    f->answer_due = f->full = false;
}
