/* When a leader may start its next batch, and what that batch may run. */
#include "core/linearizable/group/leader/group_batch.h"

/* No batch starts while the held outcomes of waiters take this much memory. Those of watchers are not logged, so Raft
 * does not limit them. */
#define HELD_OUTCOME_BYTES ((size_t)2 << 20)

/* Must the first of a session's requests wait for a backup or a split? Only writes do, because the copy's pages are
 * requests too. */
bool group_schedule_is_throttled(const struct group_replica *r, struct slice items)
{
    return items.len > 0 && items.data[0] & GROUP_WRITE &&
           r->set->now_ms < raft_copy_reader_due_ms(r->raft);
}

/* When one of the waiting sessions may run. */
static uint64_t sessions_due_ms(const struct group_replica *r)
{
    for (const struct group_session *s = r->lead->first_waiting; s != NULL; s = s->next_waiting)
        if (!group_schedule_is_throttled(r, group_bytes(&s->items)))
            return 0;
    return r->lead->first_waiting != NULL ? raft_copy_reader_due_ms(r->raft) : GROUP_NEVER;
}

bool group_schedule_may_sweep(const struct group_replica *r)
{
    return r->applied >= r->lead->sweep_index;
}

/* Writes wait for disk space, for a member that must catch up, and for the throttle of a copy that fills this shard. */
uint64_t group_schedule_writes_ms(const struct group_replica *r)
{
    return group_max(group_max(r->lead->throttled_until_ms, r->lead->copy_due_ms),
                     raft_copy_writes_due_ms(r->raft));
}

uint64_t group_schedule_start_ms(const struct group_replica *r)
{
    const struct group_lead *l = r->lead;

    ASSERT(r->time_agreed || (!l->era_checked && l->first_waiting == NULL));
    if (!r->time_agreed || raft_ready(r->raft) != 0 || group_budget_exceeded(r) ||
        l->held_outcome_bytes >= HELD_OUTCOME_BYTES || group_rows_busy(&r->rows))
        return GROUP_NEVER;
    bool serves = !group_sweep_is_behind(r);
    uint64_t earliest_ms = group_max(l->retry_ms, l->await.until_ms);

    if (!l->started)
        return earliest_ms;
    uint64_t wake_ms = serves && l->waiters.first_ready != NULL ? l->wake_ms : GROUP_NEVER;

    /* Background steps are not throttled, because they free space. */
    wake_ms = group_max(serves ? group_min(sessions_due_ms(r), wake_ms) : wake_ms,
                        group_schedule_writes_ms(r));
    if (l->data.evictor != NULL)
        wake_ms = group_min(wake_ms, group_sweep_read_ahead_due_ms(l));
    return group_max(earliest_ms, group_min(wake_ms, group_schedule_may_sweep(r) ? l->sweep_due_ms
                                                                                 : GROUP_NEVER));
}

/* The limits on the log, the memory, the garbage and the disk space concern only writes. But a read must not pass the first batch of a
 * term, a step back of the time, or a waiter that is about to take an element. */
uint64_t group_schedule_reads_ms(const struct group_replica *r)
{
    const struct group_lead *l = r->lead;
    int rc = raft_ready(r->raft);

    if ((rc != 0 && rc != -ERR_BUSY) || !l->started || l->open_fragments ||
        l->waiters.first_ready != NULL ||
        l->latest_time_ms > group_time_ms(r) + GROUP_TIME_SLACK_MS || group_rows_busy(&r->rows) ||
        !group_budget_admits_reads(r))
        return GROUP_NEVER;
    for (struct group_session *s = l->first_waiting; s != NULL; s = s->next_waiting)
        if (group_cold_may_have_reads(s))
            return group_max(l->retry_ms, l->await.until_ms);
    return GROUP_NEVER;
}
