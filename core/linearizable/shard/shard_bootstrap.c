/* The Raft groups of new shards: one empty replica of each starts an era, and its leader adds the other voters.
 *
 * Two replicas that started the same era would give a shard two histories. So the era's number is an *attempt* that
 * shard 0 has logged. Only the driver that has logged it chooses replicas for it, and only one for each shard. A later
 * attempt supersedes an earlier one. */
#include "core/linearizable/shard/shard_split.h"

/* Any replica may bootstrap a shard if the preferred leader has not offered to within this many times election_timeout. A driver
 * waits as long for the shards of an earlier driver's attempt. */
#define PREFERENCE_ELECTIONS 10

/* A bootstrap takes several round trips, each of which the driver's next request starts. It asks this often at first. */
#define FIRST_RETRY_MS 20

/* A replica. */

/* A shard that opened before it had its voters would keep its keys on a single node. */
static bool has_voters(const struct group_replica *r)
{
    const struct ring_view *view = r->set->view;
    const struct raft_config *config = raft_members(r->raft);
    uint32_t voters = 0;

    for (uint32_t i = 0; i < r->wanted_count; i++) {
        const struct raft_member *m = raft_config_find(config, &r->wanted[i]);

        if (m != NULL && !m->learner)
            voters++;
        else if (view->members[ring_find_anywhere(view, &r->wanted[i])].state != MEMBER_FAULTY)
            return false;
    }
    return voters > r->wanted_count / 2 && config->index <= raft_committed(r->raft);
}

/* A new era would replace an open shard with an empty one. A forced recovery of shard 0 can forget the attempts,
 * and this node may not have the map yet. */
static bool has_opened(const struct group_replica *r)
{
    struct group_status status;

    group_set_status(r->set, r->group, &status);
    return status.shards.bits != 0 || group_shard(r->group) >> r->set->open_bits[r->database] == 0;
}

void shard_bootstrap_on_request(struct group_replica *r, struct group_peer from,
                                const struct group_msg_BOOTSTRAP *m)
{
    struct group_set *s = r->set;
    uint32_t attempt = raft_rank_number(m->attempt);
    struct group_msg_BOOTSTRAPPED answer = {.attempt = attempt};
    struct raft_status status;

    if (r->life != LIFE_RUNNING || r->founding != s->founding || attempt > SHARD_ATTEMPTS_MOST ||
        raft_rank_failover(m->attempt) != s->failover[r->database] || group_shard(r->group) == 0)
        return;
    raft_status(r->raft, &status);
    uint32_t era = raft_era_rank(status.vote.era);
    bool is_open = era < m->attempt && has_opened(r) && !GROUP_BUG(SHARD_BOOTSTRAPS_OPEN_SHARD);

    /* The request names a voter ID, so a node that has lost its disk does not start the same era again. */
    if (era < m->attempt && !is_open && status.recoverable && m->voter == status.vote.voter)
        (void)group_set_force_recover(s, r->group, attempt);
    else if (era < m->attempt && !is_open && status.recoverable)
        answer.voter = status.vote.voter;
    answer.ready = era >= m->attempt && group_lead_serves(r) && has_voters(r);
    /* Only a heartbeat invites a voter. */
    if (era >= m->attempt && r->lead != NULL && !answer.ready)
        s->ping_due_ms = s->due_ms = 0;
    if (answer.voter != 0 || answer.ready)
        group_link_send(s, from, r->group,
                        &(struct group_msg){GROUP_MSG_BOOTSTRAPPED, .u.BOOTSTRAPPED = answer});
}

/* The driver. */

static bool has_waited(const struct shard_split *split)
{
    const struct group_set *s = split->all->set;

    return s->now_ms >
           split->bootstrap.since_ms + PREFERENCE_ELECTIONS * (uint64_t)s->options.election_ms;
}

void shard_bootstrap_begin(struct shard_split *split)
{
    struct shard_bootstrap *f = &split->bootstrap;
    uint32_t end = 1u << split->goal.bits;

    f->first = (uint32_t)group_min(1u << split->open_bits, end);
    f->unready = end - f->first;
    f->needs_attempt = false;
    f->since_ms = split->all->set->now_ms;
    f->due_ms = 0;
    memset(f->shards, 0, sizeof f->shards);
}

void shard_bootstrap_on_reply(struct group_set *s, struct group_peer from,
                              const struct group_msg_BOOTSTRAPPED *m)
{
    struct group_id group = group_id(m->group);
    const struct group_replica *r = &s->replicas[group.number];
    struct shard_split *split = s->shards != NULL ? s->shards->splits[r->database] : NULL;
    uint32_t shard = group_shard(group);

    if (split == NULL || split->phase != GROUP_SPLIT_BOOTSTRAPPING)
        return;
    struct shard_bootstrap *f = &split->bootstrap;

    if (f->attempt != m->attempt || shard < f->first || shard >> split->goal.bits != 0 ||
        f->shards[shard].ready)
        return;
    bool is_preferred = node_id_equal(&s->view->members[from.member].id, &r->wanted[0]);

    if (m->ready) {
        f->shards[shard].ready = true;
        f->unready--;
    } else if (!f->owns_attempt) {
        f->needs_attempt = true;
    } else if (f->shards[shard].first_voter == 0 && (is_preferred || has_waited(split))) {
        f->shards[shard].first_voter = m->voter;
    } else {
        return;
    }
    split->progress_ms = s->now_ms;
    shard_split_wake(split);
}

uint64_t shard_bootstrap_turn(struct shard_split *split)
{
    struct shard_bootstrap *f = &split->bootstrap;
    struct group_set *s = split->all->set;

    ASSERT(f->unready > 0 && f->attempt > 0);
    if (s->now_ms < f->due_ms)
        return f->due_ms;
    f->needs_attempt |= !f->owns_attempt && has_waited(split);
    for (uint32_t shard = f->first; shard >> split->goal.bits == 0; shard++) {
        struct group_id group = group_of_shard(split->database, shard);
        const struct group_replica *r = &s->replicas[group.number];

        if (f->shards[shard].ready || !group_is_known(s, group))
            continue;
        for (uint32_t i = 0; i < r->wanted_count; i++)
            group_link_send(
                s, group_link_owner(s, ring_find_anywhere(s->view, &r->wanted[i]), group), group,
                &(struct group_msg){
                    GROUP_MSG_BOOTSTRAP,
                    .u.BOOTSTRAP = {.attempt = raft_rank(s->failover[split->database], f->attempt),
                                    .voter = f->shards[shard].first_voter}});
    }
    uint64_t wait_ms = group_max(FIRST_RETRY_MS, (s->now_ms - f->since_ms) / 4);

    return f->due_ms = s->now_ms + group_min(wait_ms, group_retry_ms(s));
}
