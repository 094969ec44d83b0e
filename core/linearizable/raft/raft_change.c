/* Membership (chapter 4). The leader moves the group toward the wanted nodes by single-server
 * changes. It takes the first step of these that is possible:
 *
 *   1. Remove a member whose node has a new voter id, or a learner that is not wanted.
 *   2. Promote a learner that has caught up.
 *   3. Add a wanted node as a learner. It names its voter id in answer to a claim.
 *   4. Remove a voter that is not wanted, once all wanted nodes vote.
 *
 * A leader never removes itself: it hands over first (raft_transfer.c). Releasing a removed replica
 * and forced recovery are here too. */
#include "core/linearizable/raft/raft_impl.h"

int raft_want(struct raft *r, const struct node_id *nodes, uint32_t count)
{
    raft_check(r);
    if (count > LIMIT_REPLICAS)
        return -ERR_INVAL;
    for (uint32_t i = 0; i < count; i++) {
        if (node_id_is_zero(&nodes[i]))
            return -ERR_INVAL;
        for (uint32_t k = 0; k < i; k++)
            if (node_id_equal(&nodes[i], &nodes[k]))
                return -ERR_INVAL;
    }
    for (uint32_t i = 0; i < count; i++)
        r->wanted[i] = nodes[i];
    r->wanted_count = count;
    return 0;
}

bool raft_change_wanted(const struct raft *r, const struct node_id *node)
{
    ASSERT(r->wanted_count <= LIMIT_REPLICAS);
    for (uint32_t i = 0; i < r->wanted_count; i++)
        if (node_id_equal(&r->wanted[i], node))
            return true;
    return false;
}

static bool is_unwanted(const struct raft *r, const struct node_id *node)
{
    return r->wanted_count > 0 && !raft_change_wanted(r, node);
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
    return raft_change_wanted(r, &joiner.node) && raft_config_valid(&next) &&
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

void raft_change_flush(struct raft *r)
{
    struct raft_leader *l = &r->leader;
    struct raft_peer *end = l->peers + l->peer_count;

    if (!config_settled(r) || l->successor != 0 || r->wanted_count == 0)
        return;
    for (struct raft_peer *p = l->peers; p < end; p++)
        if ((p->replaced || (p->member.learner && is_unwanted(r, &p->member.node))) &&
            remove_member(r, p))
            return;
    for (struct raft_peer *p = l->peers; p < end; p++)
        if (p->member.learner && promote(r, p))
            return;
    if (add_joiner(r))
        return;
    /* While the leader's state is damaged, an unwanted voter may hold the only good copy. */
    if (r->damaged || (!all_wanted_vote(r) && r->config.count < LIMIT_RAFT_MEMBERS))
        return;
    for (int active = 0; active <= 1; active++)
        for (struct raft_peer *p = l->peers; p < end; p++)
            if (is_unwanted(r, &p->member.node) && raft_lead_peer_active(r, p) == active &&
                remove_member(r, p))
                return;
}

void raft_change_on_outsider_claim(struct raft *r, const struct raft_member *leader, bool invited)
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
        raft_lead_peer(r, from) != NULL)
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

/* The configuration entry carries the era, so that one write changes members and era together. */
int raft_force_recover(struct raft *r, uint32_t era_number)
{
    raft_check(r);
    if (!raft_change_recoverable(r))
        return -ERR_CORRUPT;
    if (era_number <= raft_era_number(r->vote.era))
        return -ERR_INVAL;
    struct raft_config next = {.era = (uint64_t)era_number << 32 | (uint32_t)rand_next(&r->rand),
                               .count = 1,
                               .members = {{.node = r->options.node, .voter = r->vote.voter}}};

    if (r->base.index == 0) {
        r->vote.era = next.era;
        next.index = 1;
    }
    raft_elect_enter_term(r, r->vote.term + 1);
    int err = 0;

    if (r->base.index == 0)
        raft_log_install(r, &(struct raft_base){{.index = 1, .term = 1}, next}, 1);
    else if ((err = append_config(r, &next)) != 0)
        return err;
    r->vote.era = next.era;
    r->era_write = r->writes;
    raft_elect_reset_timer(r);
    raft_check(r);
    return 0;
}
