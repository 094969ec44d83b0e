/* A replica's life: opening, the event loop's entry points, and inspection. */
#include "core/linearizable/raft/raft_impl.h"

size_t raft_size(void)
{
    return sizeof(struct raft);
}

/* The log of a group starts after index 1. So an empty replica always begins with a snapshot, which
 * gives it a configuration. */
int raft_bootstrap(const struct raft_member *members, uint32_t count, uint64_t voter,
                   struct raft_stored *out)
{
    const uint64_t era = UINT64_C(1) << 32;
    bool listed = false;

    if (count > LIMIT_REPLICAS)
        return -ERR_INVAL;
    *out = (struct raft_stored){
        .vote = {.voter = voter, .era = era, .term = 1},
        .base = {.point = {.index = 1, .term = 1},
                 .config = {.era = era, .index = 1, .count = count}},
        .applied = 1,
        .complete = 1,
    };
    for (uint32_t i = 0; i < count; i++) {
        out->base.config.members[i] = members[i];
        listed |= members[i].voter == voter;
    }
    return listed && raft_config_valid(&out->base.config) ? 0 : -ERR_INVAL;
}

static bool options_valid(const struct raft_options *o)
{
    return !node_id_is_zero(&o->node) && o->founding != 0 && o->retry_ms > 0 &&
           o->retry_ms <= o->election_ms && o->batch_bytes > 0 && o->window_bytes > 0 &&
           o->backlog_bytes > 0 && o->entry_bytes >= RAFT_CONFIG_BYTES &&
           o->entry_bytes <= LIMIT_RAFT_ENTRY && o->scratch != NULL;
}

static bool stored_valid(const struct raft_stored *s)
{
    const struct raft_point *base = &s->base.point;

    if (s->vote.voter == 0 || s->vote.term >= RAFT_NUMBER_LIMIT || base->term > s->vote.term ||
        base->index >= RAFT_NUMBER_LIMIT || (!s->damaged && s->applied < base->index))
        return false;
    if (base->index == 0)
        return base->term == 0 && s->base.config.count == 0 && s->base.config.era == 0;
    return base->term > 0 && s->vote.era != 0 && raft_config_valid(&s->base.config);
}

int raft_open(struct raft *r, const struct raft_options *options, const struct raft_host *host,
              const struct raft_stored *stored, uint64_t now_ms)
{
    ASSERT(host->send && host->save_vote && host->append && host->truncate && host->compact);
    ASSERT(host->term_at && host->entry_at && host->snapshot_stage && host->install);
    ASSERT(host->snapshot_open && host->snapshot_read && host->snapshot_close);
    if (!options_valid(options))
        return -ERR_INVAL;
    if (!stored_valid(stored))
        return -ERR_CORRUPT;
    memset(r, 0, sizeof *r);
    r->magic = RAFT_MAGIC;
    r->options = *options;
    r->host = *host;
    rand_seed(&r->rand, options->seed);
    r->now_ms = now_ms;
    r->replaying = true;
    r->vote = stored->vote;
    r->base = r->last = stored->base.point;
    r->config = r->committed_config = stored->base.config;
    r->damaged = stored->damaged;
    r->applied = r->damaged ? r->base.index : stored->applied;
    r->complete = r->damaged ? 0 : stored->complete;
    r->complete_flushed = stored->complete_flushed;
    r->commit = r->base.index;
    r->writes = r->era_write = r->vote_write = 1;
    return 0;
}

int raft_replay_end(struct raft *r)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    ASSERT(r->replaying);
    if (r->applied > r->last.index)
        return -ERR_CORRUPT;
    r->replaying = false;
    /* A forced recovery takes effect through its configuration entry alone. */
    r->vote.era = max_u64(r->vote.era, r->config.era);
    raft_log_commit(r, r->applied);
    raft_stage_open(r);
    if (RAFT_BUG(REPLAY_NOT_SYNCED)) {
        r->synced = r->last.index;
        r->marked_writes = r->synced_writes = r->writes;
    }
    raft_elect_reset_timer(r);
    raft_check(r);
    return 0;
}

void raft_check(const struct raft *r)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    ASSERT(!r->replaying);
    INVARIANT(r->base.index <= r->applied && r->applied <= r->commit);
    INVARIANT(r->commit <= r->last.index && r->synced <= r->last.index);
    INVARIANT(r->base.term <= r->last.term && r->last.term <= r->vote.term);
    INVARIANT(r->synced_writes <= r->marked_writes && r->marked_writes <= r->writes);
    INVARIANT(r->follower.received <= r->last.index);
    INVARIANT(r->config.era <= r->vote.era);
    INVARIANT(r->role == RAFT_FOLLOWER || (r->end == RAFT_RUNNING && raft_elect_is_voter(r)));
    INVARIANT(r->follower.votes == 0 ||
              (r->role != RAFT_LEADER && r->vote.voted_for == r->vote.voter));
    INVARIANT(r->role < RAFT_CANDIDATE || r->vote.voted_for == r->vote.voter);
    INVARIANT(r->role == RAFT_LEADER ? r->last.term == r->vote.term : r->leader.peer_count == 0);
}

void raft_address(const struct raft *r, uint64_t to, struct raft_msg *m)
{
    const struct raft_options *o = &r->options;

    ASSERT(r->vote.era != 0);
    ASSERT(r->end == RAFT_RUNNING);
    raft_msg_set_header(m, &(struct raft_header){o->group, o->database, o->founding, r->vote.era,
                                                 r->vote.voter, to, r->vote.term});
}

/* A voter id or era that a power cut could still undo must not become known. */
void raft_send(struct raft *r, const struct raft_member *to, struct raft_msg *m)
{
    ASSERT(to->voter != 0);
    ASSERT(!node_id_equal(&to->node, &r->options.node));
    if (r->synced_writes < r->era_write)
        return;
    raft_address(r, to->voter, m);
    r->host.send(raft_send_context(r), &to->node, m);
}

void raft_end(struct raft *r, enum raft_end end)
{
    ASSERT(r->end == RAFT_RUNNING);
    ASSERT(end != RAFT_RUNNING);
    raft_elect_step_down(r);
    r->follower = (struct raft_follower){0};
    r->end = end;
}

uint64_t raft_era(const struct raft *r)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    return r->vote.era;
}

enum raft_end raft_ended(const struct raft *r)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    return r->end;
}

void raft_set_clock(struct raft *r, uint64_t now_ms, uint64_t wall_ms)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    ASSERT(now_ms >= r->now_ms);
    r->now_ms = now_ms;
    r->wall_ms = wall_ms;
}

uint64_t raft_flush(struct raft *r)
{
    uint64_t due_ms = RAFT_NEVER;

    raft_check(r);
    if (r->end != RAFT_RUNNING)
        return RAFT_NEVER;
    if (r->role != RAFT_LEADER) {
        raft_elect_flush(r);
        raft_follow_flush(r);
        raft_stage_flush(r);
    }
    if (r->role == RAFT_LEADER)
        due_ms = raft_lead_flush(r);
    if (r->role != RAFT_LEADER)
        due_ms = min_u64(r->election_due_ms, raft_timing_probe_disk(r));
    raft_check(r);
    ASSERT(due_ms > r->now_ms);
    return due_ms;
}

bool raft_link_up(struct raft *r, const struct node_id *node)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    int at = raft_lead_peer_at(r, node);

    if (at < 0)
        return true;
    struct raft_peer *p = &r->leader.peers[at];
    bool is_news =
        p->down || p->match < r->last.index || r->now_ms >= p->heard_ms + r->options.election_ms;

    p->down = false;
    p->round_trip_ms = raft_timing_round_trip_ms(r, node);
    /* A live link does not excuse a replica that owes an answer. */
    if (!p->replaced && !raft_replicate_waiting(r, p))
        p->heard_ms = r->now_ms;
    return is_news;
}

void raft_link_down(struct raft *r, const struct node_id *node)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    int at = raft_lead_peer_at(r, node);

    if (at >= 0)
        r->leader.peers[at].down = true;
    else if (r->follower.leader.voter != 0 && node_id_equal(node, &r->follower.leader.node) &&
             !RAFT_BUG(LINK_DOWN_IGNORED))
        raft_elect_leader_lost(r);
}

uint8_t raft_condition(const struct raft *r)
{
    bool replaying = !r->damaged && !raft_state_usable(r);

    return (r->damaged ? RAFT_DAMAGED : 0) | (replaying ? RAFT_REPLAYING : 0) |
           (r->unfit ? RAFT_UNFIT : 0) | (raft_timing_disk_is_slow(r) ? RAFT_SLOW : 0) | r->room |
           r->degraded;
}

void raft_status(const struct raft *r, struct raft_status *out)
{
    raft_check(r);
    *out = (struct raft_status){
        .role = r->role,
        .vote = r->vote,
        .base_index = r->base.index,
        .last_index = r->last.index,
        .last_term = r->last.term,
        .last_time_ms = r->last.time_ms,
        .synced = r->synced,
        .commit = r->commit,
        .applied = r->applied,
        .condition = raft_condition(r) & (RAFT_DAMAGED | RAFT_REPLAYING | RAFT_UNFIT),
        .recoverable = raft_change_recoverable(r),
        .receiving = raft_stage_is_needed(r),
    };
    if (r->role == RAFT_LEADER)
        out->leader = r->options.node;
    else if (r->now_ms < r->follower.alive_until_ms)
        out->leader = r->follower.leader.node;
}

const struct raft_config *raft_members(const struct raft *r)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    return &r->config;
}

uint64_t raft_member_synced(const struct raft *r, const struct node_id *node)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    int at = raft_lead_peer_at(r, node);

    if (at >= 0)
        return r->leader.peers[at].match;
    return r->role == RAFT_LEADER && node_id_equal(node, &r->options.node) ? r->synced : 0;
}
