/* A replica that has been closed may have missed a forced recovery. Such replicas could elect a leader among themselves, serve the
 * old era, and acknowledge writes that the new era then discards. So a replica asks for a later era when it is opened.
 *
 *   1. It asks all nodes of the cluster, because the new era may have no member in common with the old one.
 *   2. A replica of a later era says so with a Raft message, which ends the asking replica. A node that is still opening its
 *      replica stays silent. Any other node answers.
 *   3. The replica is held while it waits for a node: it starts no election and no era. It waits only briefly for a node that
 *      seems down, because a majority must be enough to serve.
 *   4. The check ends when all have answered, when the replica knows a leader, or when a replica whose own check has ended vouches
 *      for the era. So a node that restarts beside running ones waits for no other.
 *
 * A failover fences the old replicas instead (group_failover.h). */
#include "core/linearizable/group/replica/group_replica.h"

#include "core/linearizable/group/link/group_link.h"
#include "core/protocol.h"

#include <stdlib.h>

static constexpr uint64_t ASK_MS = 50; /* between two queries to a node */

/* Until then, only the group's members are asked. One of them usually vouches, which spares the links to all other nodes. */
static constexpr uint64_t MEMBERS_FIRST_MS = 200;

/* The view of a node that has just started may be wrong about who is down. */
static constexpr uint64_t DOWN_WAIT_MS = 1000;

/* A node can be up while its worker or its disk hangs. */
static constexpr uint64_t UP_WAIT_MS = 30000;

struct group_era_check {
    uint64_t question, began_ms, ask_ms;
    uint64_t held_since_ms;       /* GROUP_NEVER while it is not held */
    bool answered[LIMIT_MEMBERS]; /* by the indices of the current view */
};

int group_era_check_begin(struct group_replica *r)
{
    const struct group_set *s = r->set;

    ASSERT(r->era_check == nullptr);
    if (raft_era(r->raft) == 0 || ring_node_count(s->view) == 1)
        return 0;
    if ((r->era_check = malloc(sizeof *r->era_check)) == nullptr)
        return -ERR_NOMEM;
    *r->era_check = (struct group_era_check){.question = s->host.random_bits(s->host.context),
                                             .began_ms = s->now_ms,
                                             .held_since_ms = s->now_ms};
    raft_set_held(r->raft, true);
    return 0;
}

void group_era_check_end(struct group_replica *r)
{
    if (r->era_check == nullptr)
        return;
    free(r->era_check);
    r->era_check = nullptr;
    raft_set_held(r->raft, false);
}

/* The indices may have changed. */
void group_era_check_follow_view(struct group_replica *r)
{
    memset(r->era_check->answered, 0, sizeof r->era_check->answered);
    r->era_check->ask_ms = 0;
}

/* A protocol of 0 is not known yet. */
static bool is_too_old(const struct member *m)
{
    return m->protocol != 0 && m->protocol < PROTOCOL_ERA_CHECK;
}

static bool lacks_answer(const struct group_replica *r, uint16_t member)
{
    const struct ring_view *view = r->set->view;
    const struct member *m = &view->members[member];

    return member != view->self && !r->era_check->answered[member] &&
           (m->state != MEMBER_LEFT || m->lingers) && !is_too_old(m) &&
           !is_too_old(&view->members[view->self]);
}

static bool is_in_group(const struct group_replica *r, uint16_t member)
{
    return raft_config_find(raft_members(r->raft), &r->set->view->members[member].id) != nullptr;
}

static void ask(struct group_replica *r, const struct raft_vote *vote)
{
    struct group_set *s = r->set;
    struct group_msg query = {GROUP_MSG_ERA_QUERY,
                              .u.ERA_QUERY = {.question = r->era_check->question,
                                              .era = vote->era,
                                              .voter = vote->voter}};
    bool only_members = false;

    for (uint16_t i = 0; i < ring_node_count(s->view); i++)
        only_members |= s->now_ms < r->era_check->began_ms + MEMBERS_FIRST_MS &&
                        lacks_answer(r, i) && is_in_group(r, i);
    for (uint16_t i = 0; i < ring_node_count(s->view); i++)
        if (lacks_answer(r, i) && s->view->members[i].protocol != 0 && group_link_present(s, i) &&
            (!only_members || is_in_group(r, i)))
            group_link_send(s, group_link_owner(s, i, r->group), r->group, &query);
    r->era_check->ask_ms = s->now_ms + ASK_MS;
}

bool group_era_check_turn(struct group_replica *r)
{
    const struct group_set *s = r->set;
    struct group_era_check *check = r->era_check;
    bool is_complete = true, waits = false;
    struct raft_status status;

    raft_status(r->raft, &status);
    for (uint16_t i = 0; i < ring_node_count(s->view); i++) {
        if (!lacks_answer(r, i))
            continue;
        is_complete = false;
        waits |=
            s->view->members[i].state == MEMBER_ALIVE || s->now_ms < check->began_ms + DOWN_WAIT_MS;
    }
    if (is_complete || !node_id_is_zero(&status.leader)) {
        group_era_check_end(r);
        return false;
    }
    if (s->now_ms >= check->ask_ms)
        ask(r, &status.vote);
    /* A node that returns while the group has no leader is waited for again. */
    check->held_since_ms = waits ? group_min(check->held_since_ms, s->now_ms) : GROUP_NEVER;
    bool is_held = waits && s->now_ms < check->held_since_ms + UP_WAIT_MS;

    raft_set_held(r->raft, is_held);
    return is_held;
}

uint64_t group_era_check_due_ms(const struct group_replica *r)
{
    return r->era_check != nullptr ? r->era_check->ask_ms : GROUP_NEVER;
}

/* Could the node have a replica that this worker has not opened? */
static bool may_have_closed_replica(const struct group_set *s, struct group_id group)
{
    if (group_link_owner(s, s->view->self, group).worker != s->options.worker)
        return true;
    if (!group_is_known(s, group) || !group_is_announced(s->view, group))
        return false;
    const struct group_replica *r = &s->replicas[group.number];

    return r->life != LIFE_RUNNING && r->life != LIFE_ABSENT && !r->broken;
}

void group_era_check_on_query(struct group_set *s, struct group_replica *r, struct group_peer from,
                              const struct group_msg_ERA_QUERY *m)
{
    uint64_t era = r != nullptr ? raft_era(r->raft) : 0;
    struct group_msg answer = {
        GROUP_MSG_ERA_ANSWER,
        .u.ERA_ANSWER = {.question = m->question,
                         .ring_epoch = s->view->epoch,
                         .vouches = r != nullptr && era == m->era && r->era_check == nullptr}};

    if (from.member == s->view->self || m->voter == 0 ||
        may_have_closed_replica(s, group_id(m->group)))
        return;
    if (era > m->era && raft_era_failover(era) == raft_era_failover(m->era) &&
        !group_failover_is_fenced(r))
        raft_announce_era(r->raft, &(struct raft_member){.node = s->view->members[from.member].id,
                                                         .voter = m->voter});
    else
        group_link_send(s, from, group_id(m->group), &answer);
}

void group_era_check_on_answer(struct group_replica *r, uint16_t member,
                               const struct group_msg_ERA_ANSWER *m)
{
    const struct ring_view *view = r->set->view;

    if (r->era_check == nullptr || m->question != r->era_check->question)
        return;
    group_replica_touch(r);
    if (m->vouches)
        group_era_check_end(r);
    /* A newer ring may have a node that this view lacks, and the new era may have moved there. */
    else if (member >= view->member_count || m->ring_epoch <= view->epoch)
        r->era_check->answered[member] = true;
}
