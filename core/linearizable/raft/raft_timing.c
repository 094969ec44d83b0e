/* Timeouts that follow the measured round trips and syncs. The configured values are their minimums.
 *
 * Only the latest sync counts, and the host reports only a lasting round trip. So the timeouts are short
 * again as soon as a slow spell has ended. */
#include "core/linearizable/raft/raft_impl.h"

/* A timeout outlasts a lost packet and its retransmission. */
#define ELECTION_ROUND_TRIPS 3

/* A slow disk is measured again after this many times the duration of its last sync. That sync may have hung for hours. */
#define SYNC_PROBE_PAUSE        4
#define SYNC_PROBE_PAUSE_MAX_MS 5000

uint64_t raft_timing_round_trip_ms(const struct raft *r, const struct node_id *node)
{
    if (r->options.round_trip_ms == NULL || RAFT_BUG(ROUND_TRIP_IGNORED))
        return 0;
    return r->options.round_trip_ms(raft_send_context(r), node);
}

uint64_t raft_timing_farthest_ms(const struct raft *r)
{
    uint64_t farthest_ms = 0;

    for (uint32_t i = 0; i < r->config.count; i++) {
        const struct raft_member *m = &r->config.members[i];

        if (!m->learner && m->voter != r->vote.voter)
            farthest_ms = max_u64(farthest_ms, raft_timing_round_trip_ms(r, &m->node));
    }
    return farthest_ms;
}

uint64_t raft_timing_election_ms(const struct raft *r, uint64_t round_trip_ms)
{
    return max_u64(r->options.election_ms, ELECTION_ROUND_TRIPS * round_trip_ms);
}

uint64_t raft_timing_retry_ms(const struct raft *r, uint64_t round_trip_ms)
{
    return max_u64(r->options.retry_ms, round_trip_ms + round_trip_ms / 2);
}

bool raft_timing_stalled_past(const struct raft *r, uint64_t due_ms)
{
    return r->now_ms > due_ms + r->options.retry_ms;
}

/* An entry may have to wait for a sync that has just begun, and then for its own. */
uint64_t raft_timing_catch_up_ms(const struct raft *r, const struct raft_peer *p)
{
    uint64_t slowest_ms = RAFT_BUG(ACK_TIME_IGNORED) ? 0 : max_u64(p->ack.last_ms, r->sync.last_ms);

    return raft_timing_election_ms(r, p->round_trip_ms) + 2 * slowest_ms;
}

void raft_timing_start(const struct raft *r, struct raft_stopwatch *w, uint64_t goal)
{
    ASSERT(goal > 0);
    if (w->goal != 0)
        return;
    w->goal = goal;
    w->started_ms = r->now_ms;
}

void raft_timing_stop(const struct raft *r, struct raft_stopwatch *w, uint64_t reached)
{
    ASSERT(w->started_ms <= r->now_ms);
    if (w->goal == 0 || reached < w->goal)
        return;
    w->goal = 0;
    w->last_ms = r->now_ms - w->started_ms;
}

bool raft_timing_disk_is_slow(const struct raft *r)
{
    return r->sync.last_ms > r->options.election_ms;
}

/* An idle replica makes no sync, so it would count as slow for good. It writes its unchanged vote again. No message
 * waits for that write. */
uint64_t raft_timing_probe_disk(struct raft *r)
{
    if (!raft_timing_disk_is_slow(r) || r->synced_writes < r->writes || r->vote.era == 0 ||
        RAFT_BUG(SLOW_FOR_GOOD))
        return RAFT_NEVER;
    uint64_t due_ms = r->sync.started_ms + r->sync.last_ms +
                      min_u64(SYNC_PROBE_PAUSE * r->sync.last_ms, SYNC_PROBE_PAUSE_MAX_MS);

    if (r->now_ms < due_ms)
        return due_ms;
    r->host.save_vote(r->host.context, &r->vote);
    r->writes++;
    return RAFT_NEVER;
}
