/* Membership (chapter 4). The leader moves the group toward the wanted nodes by single-server
 * changes. It takes the first step of these that is possible:
 *
 *   1. Remove a member whose node has a new voter id, or an unwanted learner that has a successor.
 *   2. Promote a learner that has caught up.
 *   3. Add a wanted node as a learner. It names its voter id in answer to a heartbeat.
 *   4. Remove a voter that is not wanted, once all wanted nodes vote.
 *
 * A non-voting replica is a learner that step 2 leaves out. A voter that is to become one is removed and added again:
 * a replica that held its own uncommitted demotion could not stand in an election that needs it.
 *
 * If the wanted voters are in several data centres, none of those must collect a majority on the way. So the leader
 * removes a voter as soon as there is one too many, from the data centre that has the most.
 *
 * A majority protects only the data centres that have voters. So a removed replica is released only when its successor
 * is complete, and an unwanted learner follows the log until then.
 *
 * A leader never removes itself: it hands over first (raft_transfer.c). Releasing a removed replica
 * and forced recovery are here too. */
#include "core/linearizable/raft/raft_impl.h"

static bool is_among(const struct node_id *nodes, uint32_t count, const struct node_id *node)
{
    for (uint32_t i = 0; i < count; i++)
        if (node_id_equal(&nodes[i], node))
            return true;
    return false;
}

static bool are_distinct(const struct node_id *nodes, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        if (node_id_is_zero(&nodes[i]) || is_among(nodes, i, &nodes[i]))
            return false;
    return true;
}

int raft_want(struct raft *r, const struct node_id *nodes, uint32_t count)
{
    raft_check(r);
    if (count > LIMIT_REPLICAS || !are_distinct(nodes, count))
        return -ERR_INVAL;
    uint64_t home = count > 0 ? raft_datacenter(r, &nodes[0]) : 0;

    r->wanted_count = count;
    r->wanted_learners = r->wanted_at_home = 0;
    for (uint32_t i = 0; i < count; i++) {
        r->wanted[i] = nodes[i];
        r->wanted_at_home += r->wanted_at_home == i && raft_datacenter(r, &nodes[i]) == home;
    }
    raft_lead_locate_peers(r);
    return 0;
}

int raft_want_learners(struct raft *r, const struct node_id *nodes, uint32_t count)
{
    raft_check(r);
    if (count > LIMIT_DATACENTERS || !are_distinct(nodes, count))
        return -ERR_INVAL;
    for (uint32_t i = 0; i < count; i++)
        if (raft_change_wanted(r, &nodes[i]))
            return -ERR_INVAL;
    for (uint32_t i = 0; i < count; i++)
        r->wanted[r->wanted_count + i] = nodes[i];
    r->wanted_learners = count;
    return 0;
}

bool raft_change_wanted(const struct raft *r, const struct node_id *node)
{
    ASSERT(r->wanted_count <= LIMIT_REPLICAS);
    return is_among(r->wanted, r->wanted_count, node);
}

bool raft_change_invited(const struct raft *r, const struct node_id *node)
{
    return is_among(r->wanted, r->wanted_count + r->wanted_learners, node);
}

bool raft_change_is_non_voting(const struct raft *r, const struct raft_peer *p)
{
    return p->member.learner && r->wanted_count > 0 && !raft_change_wanted(r, &p->member.node);
}

/* The node should have no replica at all. */
static bool is_unwanted(const struct raft *r, const struct node_id *node)
{
    return r->wanted_count > 0 && !raft_change_invited(r, node);
}

static bool should_not_vote(const struct raft *r, const struct raft_member *m)
{
    return !m->learner && !raft_change_wanted(r, &m->node);
}

/* Before an entry of this term commits, another leader's uncommitted change can still win. Two
 * changes from one configuration can have disjoint majorities. */
static bool config_settled(const struct raft *r)
{
    ASSERT(r->role == RAFT_LEADER);
    return (r->commit >= r->leader.first_index || RAFT_BUG(CHANGE_BEFORE_EMPTY_ENTRY)) &&
           (r->commit >= r->config.index || RAFT_BUG(CHANGES_OVERLAP));
}

static int append_config(struct raft *r, struct raft_config *next)
{
    uint8_t encoded[RAFT_CONFIG_BYTES];

    next->index = r->last.index + 1;
    int err = raft_log_append_own(r, RAFT_ENTRY_CONFIG,
                                  slice_of(encoded, raft_config_encode(next, encoded)));

    ASSERT(err != 0 || r->config.index == r->last.index);
    return err;
}

/* Refuses a configuration whose majority is not reachable now: it would stop the group. */
static bool propose_config(struct raft *r, struct raft_config *next)
{
    uint32_t before = raft_config_voters(&r->config), after = raft_config_voters(next), active = 1;

    ASSERT(config_settled(r));
    ASSERT(after + 1 >= before && after <= before + 1);
    for (uint32_t i = 0; i < next->count; i++) {
        const struct raft_peer *p = raft_lead_peer(r, &next->members[i]);

        active += p != NULL && !next->members[i].learner && raft_lead_peer_active(r, p);
    }
    if (active <= after / 2 || append_config(r, next) != 0)
        return false;
    raft_lead_match_peers(r);
    return true;
}

static uint32_t position_of(const struct raft *r, const struct raft_peer *p)
{
    const struct raft_member *m = raft_config_find(&r->config, &p->member.node);

    ASSERT(m != NULL && m->voter == p->member.voter);
    return (uint32_t)(m - r->config.members);
}

static bool remove_member(struct raft *r, const struct raft_peer *p)
{
    struct raft_config next = r->config;
    uint32_t at = position_of(r, p);

    ASSERT(next.count > 1);
    next.members[at] = next.members[--next.count];
    return propose_config(r, &next);
}

/* A learner has caught up when it receives, within raft_timing_catch_up_ms(), all that the log held at the start of
 * that time (4.2.1). */
static bool promote(struct raft *r, struct raft_peer *p)
{
    ASSERT(p->member.learner && p->goal >= r->leader.first_index);
    if (p->match >= p->goal && r->now_ms - p->goal_started_ms > raft_timing_catch_up_ms(r, p)) {
        p->goal = r->last.index;
        p->goal_started_ms = r->now_ms;
    }
    if (p->match < p->goal || (p->condition & (RAFT_DAMAGED | RAFT_REPLAYING)) ||
        !raft_lead_peer_active(r, p))
        return false;
    struct raft_config next = r->config;

    next.members[position_of(r, p)].learner = false;
    return propose_config(r, &next);
}

static bool add_joiner(struct raft *r)
{
    struct raft_member joiner = r->leader.joiner;

    if (joiner.voter == 0 || r->config.count == LIMIT_RAFT_MEMBERS)
        return false;
    struct raft_config next = r->config;

    r->leader.joiner.voter = 0;
    joiner.learner = true;
    next.members[next.count++] = joiner;
    return raft_change_invited(r, &joiner.node) && raft_config_valid(&next) &&
           propose_config(r, &next);
}

static bool all_wanted_vote(const struct raft *r)
{
    for (uint32_t i = 0; i < r->wanted_count; i++) {
        const struct raft_member *m = raft_config_find(&r->config, &r->wanted[i]);

        if (m == NULL || m->learner)
            return false;
    }
    return true;
}

/* The voters in this node's data centre. */
static uint32_t voters_beside(const struct raft *r, const struct node_id *node)
{
    uint64_t datacenter = raft_datacenter(r, node);
    uint32_t voters = 0;

    for (const struct raft_member *m = r->config.members; m < r->config.members + r->config.count;
         m++)
        voters += !m->learner && raft_datacenter(r, &m->node) == datacenter;
    return voters;
}

/* Is the group to span data centres, and has it more voters than it should end with? */
static bool has_spare_voter(const struct raft *r)
{
    return r->wanted_at_home < r->wanted_count &&
           raft_config_voters(&r->config) > r->wanted_count && !COORD_BUG(GROUP_DC_GAINS_MAJORITY);
}

/* Remove a voter that is not wanted, an unreachable one first. If `crowd` is not 0, only from a data centre with so many
 * voters. While the leader's state is damaged, such a voter may hold the only good copy. */
static bool remove_voter(struct raft *r, uint32_t crowd)
{
    struct raft_leader *l = &r->leader;

    for (int active = 0; active <= 1 && !r->damaged; active++)
        for (struct raft_peer *p = l->peers; p < l->peers + l->peer_count; p++)
            if (should_not_vote(r, &p->member) && raft_lead_peer_active(r, p) == active &&
                (crowd == 0 || voters_beside(r, &p->member.node) == crowd) && remove_member(r, p))
                return true;
    return false;
}

/* If the leader itself is the one to go, this waits for its successor. */
static bool remove_spare_voter(struct raft *r)
{
    uint32_t crowd = 0;

    for (const struct raft_member *m = r->config.members; m < r->config.members + r->config.count;
         m++)
        if (should_not_vote(r, m))
            crowd = (uint32_t)max_u64(crowd, voters_beside(r, &m->node));
    ASSERT(crowd > 0);
    return remove_voter(r, crowd);
}

/* Has the leader other voters to remove that need not wait for its own removal? */
bool raft_change_removes_others_first(const struct raft *r)
{
    for (uint32_t i = 0; r->wanted_count > 0 && i < r->leader.peer_count; i++)
        if (should_not_vote(r, &r->leader.peers[i].member))
            return !has_spare_voter(r);
    return false;
}

static bool may_promote(const struct raft *r, const struct raft_peer *p)
{
    return p->member.learner &&
           (!raft_change_is_non_voting(r, p) || COORD_BUG(GROUP_DC_LEARNER_PROMOTED)) &&
           !(has_spare_voter(r) &&
             2 * voters_beside(r, &p->member.node) >= raft_config_voters(&r->config));
}

/* A removed replica has no entry after its removal. So a member that has synced the configuration has all that it has,
 * however far it lags behind the writers. A learner that still follows the log needs a successor that is `current`. */
static bool has_complete_copy(const struct raft *r, const struct node_id *node, bool current)
{
    int at = raft_lead_peer_at(r, node);

    if (at < 0)
        return node_id_equal(node, &r->options.node) && raft_state_usable(r);
    const struct raft_peer *p = &r->leader.peers[at];

    return raft_lead_peer_active(r, p) && !(p->condition & (RAFT_DAMAGED | RAFT_REPLAYING)) &&
           p->match >= r->config.index && (!current || p->next > r->commit);
}

enum dc_copy { COPY_NOT_WANTED, COPY_INCOMPLETE, COPY_COMPLETE };

/* The best among the wanted replicas of a data centre. */
static enum dc_copy copy_in(const struct raft *r, uint64_t datacenter, bool current)
{
    enum dc_copy best = COPY_NOT_WANTED;

    for (uint32_t i = 0; i < r->wanted_count + r->wanted_learners && best != COPY_COMPLETE; i++)
        if (raft_datacenter(r, &r->wanted[i]) == datacenter)
            best = has_complete_copy(r, &r->wanted[i], current) ? COPY_COMPLETE : COPY_INCOMPLETE;
    return best;
}

/* A replica's successor is in its own data centre. If that is to have no replica, any other may be taking its place. */
static bool has_successor(const struct raft *r, const struct node_id *node)
{
    uint64_t datacenter = raft_datacenter(r, node);

    if (datacenter == 0 || COORD_BUG(GROUP_DC_COPY_DROPPED_FIRST))
        return true;
    bool follows = raft_lead_peer_at(r, node) >= 0;
    enum dc_copy beside = copy_in(r, datacenter, follows);

    if (beside != COPY_NOT_WANTED)
        return beside == COPY_COMPLETE;
    for (uint32_t i = 0; i < r->wanted_count + r->wanted_learners; i++)
        if (copy_in(r, raft_datacenter(r, &r->wanted[i]), follows) != COPY_COMPLETE)
            return false;
    return r->wanted_count > 0;
}

/* It must not take the place or the bandwidth that its successor needs. It keeps its rows until it is released. */
static bool is_spare_learner(const struct raft *r, const struct raft_peer *p)
{
    return p->member.learner && is_unwanted(r, &p->member.node) &&
           (p->behind || r->config.count == LIMIT_RAFT_MEMBERS ||
            has_successor(r, &p->member.node));
}

void raft_change_flush(struct raft *r)
{
    struct raft_leader *l = &r->leader;
    struct raft_peer *end = l->peers + l->peer_count;

    if (!config_settled(r) || l->successor != 0 || r->wanted_count == 0)
        return;
    for (struct raft_peer *p = l->peers; p < end; p++)
        if ((p->replaced || is_spare_learner(r, p)) && remove_member(r, p))
            return;
    if (has_spare_voter(r) && remove_spare_voter(r))
        return;
    for (struct raft_peer *p = l->peers; p < end; p++)
        if (may_promote(r, p) && promote(r, p))
            return;
    if (add_joiner(r))
        return;
    if (r->config.count == LIMIT_RAFT_MEMBERS || (all_wanted_vote(r) && !has_spare_voter(r)))
        remove_voter(r, 0);
}

void raft_change_on_outsider_heartbeat(struct raft *r, const struct raft_member *leader,
                                       bool invited)
{
    if (invited)
        raft_send(r, leader, &(struct raft_msg){.kind = RAFT_MSG_IDENTITY});
    else if (is_unwanted(r, &r->options.node))
        raft_send(r, leader, &(struct raft_msg){.kind = RAFT_MSG_LEAVE});
}

/* A voter id never returns, so a refusal proves for good that the addressed member is gone. The
 * sender's own id may be outdated: then the new learner is refused, and replaced in turn. */
void raft_change_on_identity(struct raft *r, const struct raft_member *from, uint64_t addressed)
{
    ASSERT(addressed != from->voter);
    if (r->role != RAFT_LEADER)
        return;
    int at = raft_lead_peer_at(r, &from->node);

    if (at < 0)
        r->leader.joiner = *from;
    else if (r->leader.peers[at].member.voter == addressed)
        r->leader.peers[at].replaced = true;
}

void raft_change_on_leave(struct raft *r, const struct raft_member *from)
{
    if (r->role != RAFT_LEADER || !(config_settled(r) || RAFT_BUG(RELEASED_EARLY)) ||
        raft_lead_peer(r, from) != NULL || !has_successor(r, &from->node))
        return;
    ASSERT(r->last.term == r->vote.term);
    raft_send(r, from, &(struct raft_msg){RAFT_MSG_RELEASE, .u.RELEASE.last_index = r->last.index});
}

/* A replica becomes a voter again only after it has stored a later entry. So a delayed release cannot
 * end a voter. */
void raft_change_on_release(struct raft *r, const struct raft_msg_RELEASE *m)
{
    if (is_unwanted(r, &r->options.node) && raft_log_compare(r, m->last_index, m->term) <= 0)
        raft_end(r, RAFT_RELEASED);
}

/* A state that mixes moments is repaired only by the committed entries that it was made from. After an
 * interrupted flush the log has them, although the restart has forgotten that they are committed. */
bool raft_change_recoverable(const struct raft *r)
{
    uint64_t trusted = r->complete_flushed ? r->last.index : r->commit;

    return r->end == RAFT_RUNNING && !r->damaged && trusted >= r->complete &&
           r->vote.term + 2 < RAFT_NUMBER_LIMIT;
}

void raft_pledge(struct raft *r, uint64_t pledge)
{
    raft_check(r);
    if (r->vote.pledge != 0 || r->vote.era == 0 || r->end != RAFT_RUNNING)
        return;
    r->vote.pledge = pledge;
    raft_log_save_vote(r);
}

uint64_t raft_synced_pledge(const struct raft *r)
{
    return raft_log_vote_synced(r) ? r->vote.pledge : 0;
}

/* The configuration entry carries the era, so that one write changes members and era together. */
int raft_force_recover(struct raft *r, uint32_t rank)
{
    raft_check(r);
    if (!raft_change_recoverable(r))
        return -ERR_CORRUPT;
    bool steps = rank == raft_era_rank(r->vote.era) && r->config.count == 1 &&
                 (r->config.members[0].voter != r->vote.voter ||
                  !node_id_equal(&r->config.members[0].node, &r->options.node));

    if (rank <= raft_era_rank(r->vote.era) && !steps)
        return -ERR_INVAL;
    struct raft_config next = {.era = (uint64_t)rank << 32 | (uint32_t)rand_next(&r->rand),
                               .count = 1,
                               .members = {{.node = r->options.node, .voter = r->vote.voter}}};

    if (steps)
        next.era = raft_era_step(r->vote.era);
    if (r->base.index == 0) {
        r->vote.era = next.era;
        next.index = 1;
    }
    r->vote.pledge = 0;
    raft_elect_enter_term(r, r->vote.term + 1);
    int err = 0;

    if (r->base.index == 0)
        raft_log_install(r, &(struct raft_base){{.index = 1, .term = 1}, next}, 1);
    else if ((err = append_config(r, &next)) != 0)
        return err;
    r->vote.era = next.era;
    r->era_write = r->writes;
    r->staged_index = 0;
    raft_elect_reset_timer(r);
    raft_check(r);
    return 0;
}
