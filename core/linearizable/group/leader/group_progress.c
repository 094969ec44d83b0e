/* A request times out only if its leader has stopped working. A leader works while it hears from a majority, and
 * executes, commits or applies something.
 *
 * A forwarder with unanswered requests probes its leader. If the leader has those requests, it answers with PROGRESS, and
 * the forwarder's timeouts start again from the moment that the message names. So the errors of a leader that is gone,
 * cut off or stuck come one timeout after its last work. */
#include "core/linearizable/group/leader/group_lead.h"

/* One transaction of a large flush can outlast request_timeout on a disk that works. */
#define FLUSH_STEP_MS 10000

void group_progress_note(struct group_replica *r)
{
    r->lead->progress_ms = r->set->now_ms;
    if (group_budget_is_holder(r))
        r->set->budget.progress_ms = r->set->now_ms;
}

/* Only a commit, an applied entry, an undo or a flush that moves counts. Otherwise requests would wait for ever while the
 * disks hang. */
void group_progress_update(struct group_replica *r, uint64_t flushed_rows)
{
    struct group_lead *l = r->lead;
    uint64_t position = raft_committed(r->raft) + r->applied + r->fragments.next + flushed_rows;

    if (position != l->position)
        l->moved_ms = r->set->now_ms;
    if (position != l->position || group_rows_busy(&r->rows) || GROUP_BUG(PROGRESS_WHILE_STUCK) ||
        (flushed_rows > 0 && r->set->now_ms < l->moved_ms + FLUSH_STEP_MS))
        group_progress_note(r);
    l->position = position;
}

static void send_progress(struct group_replica *r, struct group_peer to, uint64_t idle_ms)
{
    ASSERT(r->lead != NULL);
    group_link_send(r->set, to, r->group,
                    &(struct group_msg){GROUP_MSG_PROGRESS, .u.PROGRESS = {.era = r->lead->era,
                                                                           .term = r->lead->term,
                                                                           .idle_ms = idle_ms}});
}

void group_progress_report(struct group_replica *r, struct group_peer to, bool queued)
{
    const struct group_set *s = r->set;
    const struct group_lead *l = r->lead;

    if (l->term != raft_leading_term(r->raft))
        return;
    uint64_t worked_ms = queued ? s->now_ms : l->progress_ms;

    /* A leader that waits for memory reports the progress of its holders, or back-pressure would end in timeouts. */
    if (l->wants_to_grow && s->grower != NULL)
        worked_ms = group_max(worked_ms, s->grower->lead->progress_ms);
    if (r->share.queued)
        worked_ms = group_max(worked_ms, s->budget.progress_ms);
    /* A leader that is cut off must not delay its clients' errors. */
    if (!GROUP_BUG(PROGRESS_WITHOUT_MAJORITY))
        worked_ms = group_min(worked_ms, raft_majority_heard_ms(r->raft));
    ASSERT(worked_ms <= s->now_ms);
    send_progress(r, to, s->now_ms - worked_ms);
}

/* The leaders do not know whose requests wait in their sockets, so they tell every worker to which there is a link. */
void group_progress_announce(struct group_set *s)
{
    const struct group_set_host *host = &s->host;

    GROUP_FOR_DUE (g, &s->pinging, 0, 0) {
        struct group_replica *r = &s->replicas[g.number];

        /* Its followers' answers wait in the sockets too. It must not step down before it has read them. */
        if (r->lead != NULL)
            raft_defer_quorum_check(r->raft, s->announced_ms + group_pause_ms(s));
        for (uint16_t member = 0; group_lead_serves(r) && member < ring_node_count(s->view);
             member++)
            for (uint16_t w = 0;
                 group_link_present(s, member) && w < s->view->members[member].workers; w++)
                if (member == s->view->self || host->connected == NULL ||
                    host->connected(host->context, member, w))
                    send_progress(r, (struct group_peer){member, w}, 0);
    }
}
