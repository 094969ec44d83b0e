/* Starts a new era without an operator, when power cuts have taken the voter IDs of a group's majority (group_everysec.h).
 *
 *   1. A replica that has lost power and knows no leader asks the voters for their state. So does each that is asked.
 *   2. If at least half of them have lost their voter IDs that way, the era can never commit again. The replica with the best log
 *      then pledges itself. It waits a while for absent voters, which may have a better one.
 *   3. The others pledge themselves to it. With the pledges of a majority, it forces the recovery.
 *
 * A pledge is on disk, and binds a node for the rest of the era. So only one replica starts the next era, even if it then
 * falls silent: the others cannot know whether it has accepted writes. */
#include "core/linearizable/group/replica/group_replica.h"

#include "base/hash.h"
#include "core/linearizable/group/group_era.h"
#include "core/linearizable/group/link/group_link.h"

#include <stdlib.h>

#define ABSENT_WAIT_MS   30000
#define UNSYNCED_MS      1000
#define REPORT_ELECTIONS 25 /* a report counts for this many times election_ms */

struct group_inquiry {
    uint64_t config_index;
    /* Random. An answer from before the configuration could name an older voter ID, and the voter would seem lost. */
    uint64_t question;
    uint64_t due_ms;
    uint64_t dead_since_ms; /* 0: the reports do not show that the era has ended */
    struct {
        uint64_t until_ms;
        struct group_msg_POWER_CUT state;
    } reports[LIMIT_RAFT_MEMBERS]; /* in the order of the configuration */
};

/* Counts of voters. */
struct tally {
    uint32_t answered, lost, witnesses, pledged;
    bool is_settled; /* the previous configuration can elect no leader */
    bool yields;     /* this replica must not pledge itself */
};

static const struct node_id *own_node(const struct group_replica *r)
{
    return &r->set->view->members[r->set->view->self].id;
}

/* It names the node, because another power cut changes the voter ID. */
static uint64_t pledge_to(const struct node_id *node)
{
    return hash64(node->b, NODE_ID_BYTES) | 1;
}

static struct group_msg_POWER_CUT own_state(const struct group_replica *r)
{
    struct raft_status status;

    raft_status(r->raft, &status);
    return (struct group_msg_POWER_CUT){.era = status.vote.era,
                                        .voter = status.vote.voter,
                                        .pledge = raft_synced_pledge(r->raft),
                                        .last_term = status.last_term,
                                        .last_index = status.last_index,
                                        .last_time_ms = status.last_time_ms,
                                        .commit = status.commit,
                                        .config_index = raft_members(r->raft)->index,
                                        .lost_power = r->disk->lost_power,
                                        .recoverable = status.recoverable,
                                        .has_leader = !node_id_is_zero(&status.leader)};
}

/* A disk that was rolled back looks like a power cut until the node has checked it. A pledge that is not synced yet can be
 * neither shown nor denied. */
static bool must_be_silent(const struct group_replica *r)
{
    struct raft_status status;

    raft_status(r->raft, &status);
    return status.vote.pledge != raft_synced_pledge(r->raft) || group_failover_is_fenced(r) ||
           (r->set->view->disk & RING_DISK_HOLDS_VOTES);
}

static void send_state(struct group_replica *r, uint16_t member, struct group_msg_POWER_CUT state)
{
    if (member != RING_NO_OWNER && member != r->set->view->self)
        group_link_send(r->set, group_link_owner(r->set, member, r->group), r->group,
                        &(struct group_msg){GROUP_MSG_POWER_CUT, .u.POWER_CUT = state});
}

/* Begin, continue or end the inquiry. Returns whether there is one. */
static bool inquire(struct group_replica *r, const struct group_msg_POWER_CUT *own)
{
    const struct raft_member *self = raft_config_find(raft_members(r->raft), own_node(r));

    if (own->has_leader || self == NULL || self->learner) {
        free(r->inquiry);
        r->inquiry = NULL;
        return false;
    }
    if (r->inquiry == NULL && (r->inquiry = calloc(1, sizeof *r->inquiry)) == NULL)
        return false;
    if (r->inquiry->config_index != own->config_index)
        *r->inquiry =
            (struct group_inquiry){.config_index = own->config_index,
                                   .question = r->set->host.random_bits(r->set->host.context) | 1};
    return true;
}

void group_power_cut_receive(struct group_replica *r, uint16_t member,
                             const struct group_msg_POWER_CUT *m)
{
    if (must_be_silent(r))
        return;
    const struct node_id *from = &r->set->view->members[member].id;
    const struct raft_config *config = raft_members(r->raft);
    const struct raft_member *sender = raft_config_find(config, from);
    struct group_msg_POWER_CUT own = own_state(r);

    own.answered = m->question;
    if (m->question != 0)
        send_state(r, member, own);
    if (m->question != 0 ? m->era != own.era : r->inquiry == NULL)
        return;
    group_replica_touch(r);
    if (m->era == own.era && m->pledge == pledge_to(from))
        raft_pledge(r->raft, m->pledge);
    if (!inquire(r, &own) || m->answered != r->inquiry->question || sender == NULL)
        return;
    r->inquiry->reports[sender - config->members].state = *m;
    r->inquiry->reports[sender - config->members].until_ms =
        r->set->now_ms + REPORT_ELECTIONS * (uint64_t)r->set->options.election_ms;
}

/* A replica without usable rows cannot start the era. But it may know of later voters, which can still commit. A tie must
 * be decided alike after any restart, or two replicas would pledge themselves. */
static bool is_ahead(const struct group_msg_POWER_CUT *a, const struct group_msg_POWER_CUT *own,
                     bool wins_tie)
{
    if (!a->recoverable && a->config_index == own->config_index)
        return false;
    if (a->last_term != own->last_term)
        return a->last_term > own->last_term;
    if (a->last_index != own->last_index && !GROUP_BUG(EVERYSEC_ANY_SURVIVOR))
        return a->last_index > own->last_index;
    return wins_tie;
}

/* Does this replica lack no more of the other's log than a power cut may lose? */
static bool covers(const struct group_msg_POWER_CUT *own, const struct group_msg_POWER_CUT *other)
{
    if (other->last_term != own->last_term)
        return other->last_term < own->last_term;
    return other->last_index <= own->last_index ||
           other->last_time_ms <= own->last_time_ms + UNSYNCED_MS;
}

static struct tally count_reports(const struct group_replica *r,
                                  const struct group_msg_POWER_CUT *own)
{
    const struct raft_config *config = raft_members(r->raft);
    const uint64_t mine = pledge_to(own_node(r));
    struct tally t = {0};

    ASSERT(config->index == r->inquiry->config_index);
    for (uint32_t i = 0; i < config->count; i++) {
        bool is_own = node_id_equal(&config->members[i].node, own_node(r));
        const struct group_msg_POWER_CUT *s = is_own ? own : &r->inquiry->reports[i].state;

        if (config->members[i].learner ||
            (!is_own && r->set->now_ms >= r->inquiry->reports[i].until_ms))
            continue;
        t.answered++;
        t.yields |= s->era > own->era;
        if (s->era != own->era)
            continue;
        bool is_intact = s->voter == config->members[i].voter;

        t.lost += s->lost_power && !is_intact;
        /* Rows are unusable between a snapshot and their next flush, but the log still shows what the voter has had. */
        t.witnesses += s->recoverable || ((is_intact || s->lost_power) && covers(own, s));
        t.pledged += s->pledge == mine;
        /* That would need the votes of all intact voters for a log that lacks this configuration. */
        t.is_settled |=
            s->config_index == config->index &&
            (s->commit >= config->index || (is_intact && s->last_term == own->last_term));
        t.yields |= s->has_leader || (s->pledge != 0 && s->pledge != mine) ||
                    is_ahead(s, own, pledge_to(&config->members[i].node) > mine);
    }
    ASSERT(t.answered > 0 && t.lost <= t.answered);
    return t;
}

/* A lost majority also ends the configurations before and after this one, which differ by one voter. A lost half does not. So all
 * must then have answered, and the previous configuration gets time for an election if it could hold one. */
static bool should_pledge(struct group_replica *r, const struct tally *t, uint32_t voters)
{
    uint64_t *since_ms = &r->inquiry->dead_since_ms, now_ms = r->set->now_ms;

    if (2 * t->lost < voters && !(GROUP_BUG(EVERYSEC_MINORITY_RECOVERS) && t->lost > 0)) {
        *since_ms = 0;
        return false;
    }
    if (*since_ms == 0)
        *since_ms = now_ms;
    bool has_waited = now_ms >= *since_ms + ABSENT_WAIT_MS, has_all = t->answered == voters;

    /* Each entry was committed by a majority, so one of half of the voters has had it. */
    if (t->yields || 2 * t->witnesses < voters)
        return false;
    return 2 * t->lost == voters ? has_all && (t->is_settled || has_waited) : has_all || has_waited;
}

void group_power_cut_turn(struct group_replica *r)
{
    struct group_set *s = r->set;
    struct group_msg_POWER_CUT own = own_state(r);

    ASSERT(r->life == LIFE_RUNNING);
    if (!inquire(r, &own) || must_be_silent(r))
        return;
    const struct raft_config *config = raft_members(r->raft);
    const struct tally t = count_reports(r, &own);
    uint32_t voters = raft_config_voters(config), last = group_era_last(r->group);
    bool steps = raft_era_number(own.era) >= last &&
                 group_era_may_step(s->view, r->group, config->count, true);
    uint32_t era = raft_era_number(own.era) + !steps;
    bool may_start = own.recoverable && (steps || era <= last + GROUP_SPARE_ERAS);
    bool is_chosen = GROUP_BUG(EVERYSEC_NO_PLEDGES)
                         ? should_pledge(r, &t, voters)
                         : own.pledge == pledge_to(own_node(r)) && 2 * t.pledged > voters;

    if (may_start && is_chosen && group_set_force_recover(s, r->group, era) == 0) {
        ASSERT(raft_era(r->raft) > own.era && raft_synced_pledge(r->raft) == 0);
        s->host.event(s->host.context, r->group, GROUP_EVENT_REVIVED);
        return;
    }
    /* An attempt that a crash or a full disk has interrupted has cleared only this replica's pledge. */
    if (may_start && !GROUP_BUG(EVERYSEC_NO_PLEDGES) &&
        (should_pledge(r, &t, voters) || t.pledged > 0))
        raft_pledge(r->raft, pledge_to(own_node(r)));
    if (s->now_ms < r->inquiry->due_ms)
        return;
    r->inquiry->due_ms = s->now_ms + group_retry_ms(s);
    own.question = r->inquiry->question;
    for (uint32_t i = 0; i < config->count; i++)
        if (!config->members[i].learner)
            send_state(r, ring_find_anywhere(s->view, &config->members[i].node), own);
}
