/* Members that stay slow. Such a member should cost no more than one that is down, so the leader does two things.
 *
 * It releases a member that the throttle does not help: writes no longer wait for that member. The release lasts across
 * snapshots, until the member has caught up or has become faster relative to the load.
 *
 * It skips a member's backlog if a new snapshot is much cheaper. The member is then treated as if the log began at the
 * applied entry, so the replicas can discard the backlog. Safety depends on neither. */
#include "core/linearizable/raft/raft_impl.h"

#define REVIEW_MS  5000 /* between two comparisons of a backlog with a snapshot */
#define BLOCKED_MS 2000 /* the same while nothing commits, and the time without a commit for that */
#define TRIAL_MS   10000 /* in which the throttle must help */

#define MOST_DOUBLINGS 4  /* of the time for which a released member is measured */
#define RETRY_TRIALS   30 /* a refill must end, so it is throttled again after so many of those */
#define GAIN_PERCENT   90 /* of what a member takes: it gains if the log grows by less */
#define NEAR_PERCENT   75 /* of the load: the throttle can help any member that takes so much */

static void add_span(struct raft_span *sum, const struct raft_span *s)
{
    sum->ms += s->ms;
    sum->starved_ms += s->starved_ms;
    sum->logged += s->logged;
    sum->received += s->received;
}

static uint64_t per_second(uint64_t bytes, const struct raft_span *s)
{
    return bytes * 1000 / max_u64(s->ms, 1);
}

static bool is_losing(const struct raft_span *s)
{
    return s->logged * 100 > s->received * GAIN_PERCENT;
}

/* Then the snapshot's speed says nothing about the member. */
static bool is_limited_by_host(const struct raft_span *s)
{
    return s->starved_ms > s->ms / 2;
}

/* The part of the writers' unthrottled rate that the member has taken. */
static uint64_t load_percent(const struct raft *r, const struct raft_span *s)
{
    return per_second(s->received, s) * 100 /
           (max_u64(r->leader.throttle.demand, per_second(s->logged, s)) + 1);
}

/* The group lacks a vote or a copy until such a member has caught up once. */
static bool is_refill(const struct raft *r, const struct raft_peer *p)
{
    return !raft_change_is_non_voting(r, p) && (p->member.learner || (p->condition & RAFT_DAMAGED));
}

/* What the leader has yet to send of the running snapshot and of the log. */
static uint64_t backlog_bytes(const struct raft *r, const struct raft_peer *p)
{
    uint64_t sent = p->stream.id != 0 && p->behind ? p->stream.start.index : p->next - 1;
    uint64_t bytes = sent < r->last.index
                         ? r->host.log_bytes(r->host.context, max_u64(sent, r->base.index) + 1)
                         : 0;

    if (p->stream.id == 0)
        return bytes;
    bytes += r->leader.throttle.snapshot_bytes;
    return bytes - min_u64(bytes, p->copy.bytes);
}

static void release(const struct raft *r, struct raft_peer *p, const struct raft_span *s)
{
    struct raft_lag *lag = &p->lag;

    if (lag->released || RAFT_BUG(LAG_NEVER_RELEASED))
        return;
    lag->released = true;
    lag->released_ms = r->now_ms;
    lag->releases++;
    lag->retry_percent = clamp_u64(load_percent(r, s) * 3 / 2 + 1,
                                   is_refill(r, p) ? 1 : RAFT_FLOOR_PERCENT, NEAR_PERCENT);
    lag->trial = (struct raft_span){0};
}

static bool throttle_has_failed(const struct raft *r, const struct raft_peer *p)
{
    const struct raft_span *s = &p->lag.trial;

    if (is_limited_by_host(s))
        return false;
    /* A voter or a standby that needs more than the floor would fall behind again as soon as it had caught up. */
    if (!is_refill(r, p))
        return (is_losing(s) || load_percent(r, s) < RAFT_FLOOR_PERCENT) &&
               backlog_bytes(r, p) > s->received / 2 + raft_copy_allowance(r);
    /* A snapshot ends without gaining. But the log after it cannot if the writers exceed the throttle's rate. */
    return (is_losing(s) || RAFT_BUG(LAG_REFILL_RELEASED)) &&
           (p->copy.phase != RAFT_COPY_ROWS ||
            per_second(s->logged, s) / 5 * 4 > raft_copy_throttled_rate(r, p));
}

/* Does the member get all the help from the throttle that it may have? */
static bool is_on_trial(const struct raft *r, const struct raft_peer *p)
{
    return p->copy.phase == RAFT_COPY_NONE ||
           (p->copy.debt > raft_copy_allowance(r) &&
            (!is_refill(r, p) || raft_copy_has_lasting_debt(r, &p->copy)));
}

static void judge_throttled(const struct raft *r, struct raft_peer *p)
{
    struct raft_lag *lag = &p->lag;

    if (is_on_trial(r, p) && lag->trial.ms < TRIAL_MS)
        return;
    if (is_on_trial(r, p) && throttle_has_failed(r, p))
        release(r, p, &lag->trial);
    lag->trial = (struct raft_span){0};
}

/* Each release doubles the time, so that the writers rarely pay for a mistake. */
static void judge_released(const struct raft *r, struct raft_peer *p)
{
    struct raft_lag *lag = &p->lag;

    ASSERT(lag->released && lag->releases > 0);
    uint64_t trial_ms = (uint64_t)TRIAL_MS << min_u64(lag->releases - 1, MOST_DOUBLINGS);

    if (lag->trial.ms < trial_ms || RAFT_BUG(LAG_RELEASED_FOR_GOOD))
        return;
    if (load_percent(r, &lag->trial) >= lag->retry_percent ||
        (is_refill(r, p) && r->now_ms >= lag->released_ms + RETRY_TRIALS * trial_ms)) {
        lag->released = false;
        p->copy.low_debt_ms = r->now_ms;
    }
    lag->trial = (struct raft_span){0};
}

/* How many times as long as the same bytes of log a snapshot has taken, at least 1. */
static uint64_t snapshot_slowness(const struct raft_lag *lag)
{
    if (lag->rows.ms < REVIEW_MS || lag->rows.received == 0)
        return 1;
    return max_u64(1, per_second(lag->recent.received, &lag->recent) /
                          (per_second(lag->rows.received, &lag->rows) + 1));
}

/* The host only estimates the size. A refill that took one too large snapshot after another would never end. */
static uint64_t snapshot_bytes(const struct raft *r, const struct raft_peer *p)
{
    bool has_measured = is_refill(r, p) && !RAFT_BUG(LAG_ESTIMATE_TRUSTED);

    return max_u64(r->leader.throttle.snapshot_bytes, has_measured ? p->copy.bytes : 0);
}

/* A standby finishes its snapshot while it loses ground, because its data centre would otherwise never get newer rows. Nothing
 * shows yet that any other member is too slow for the log, unless it is released. A slow disk may take long to
 * install a snapshot whose pieces are all sent. */
static bool may_restart_snapshot(const struct raft *r, const struct raft_peer *p, bool is_awaited)
{
    const struct raft_lag *lag = &p->lag;
    bool finishes =
        p->stream.ended || (raft_change_is_non_voting(r, p) && !RAFT_BUG(LAG_STANDBY_RESTARTS));

    return p->stream.id != 0 && !is_limited_by_host(&lag->recent) &&
           (is_awaited || lag->gained > snapshot_bytes(r, p) || (lag->released && !finishes));
}

/* `is_awaited`: it is a voter, and the others have stopped committing. */
static void review_backlog(const struct raft *r, struct raft_peer *p, bool is_awaited)
{
    struct raft_lag *lag = &p->lag;
    const struct raft_span *s = &lag->recent;
    uint64_t cost = snapshot_bytes(r, p) * (is_awaited ? 1 : 2);
    bool is_outrun = false;

    /* A snapshot needs room beside the member's rows. */
    if (p->next > r->applied || (p->condition & (RAFT_SHORT | RAFT_FULL)))
        return;
    if (p->copy.phase == RAFT_COPY_ROWS) {
        if (!may_restart_snapshot(r, p, is_awaited))
            return;
    } else if (is_awaited || 2 * s->logged * snapshot_slowness(lag) <= s->received) {
        cost *= snapshot_slowness(lag);
    } else {
        /* Under load, a member that gains or is being helped would only have a new backlog after the snapshot. */
        is_outrun =
            is_losing(s) && (lag->released || !(is_refill(r, p) || raft_copy_throttles(r, p)));
        if (!is_outrun)
            return;
    }
    if (backlog_bytes(r, p) <= cost + s->received + r->options.window_bytes ||
        RAFT_BUG(LAG_REPLAYS_ALL))
        return;
    if (is_outrun)
        release(r, p, s);
    lag->base = p->retention.index = r->applied;
    lag->gained = 0;
}

void raft_lag_begin_phase(struct raft_peer *p)
{
    struct raft_lag *lag = &p->lag;

    lag->released &= !RAFT_BUG(LAG_SNAPSHOT_ENDS_RELEASE);
    lag->recent = (struct raft_span){0};
    lag->gained = 0;
    if (!lag->released)
        lag->trial = (struct raft_span){0};
    if (p->copy.phase != RAFT_COPY_LOG)
        lag->rows = (struct raft_span){0};
}

/* A leader that depends on a very slow voter loses its quorum before it has measured anything, term after term. */
void raft_lag_on_rejection(const struct raft *r, struct raft_peer *p)
{
    if (p->member.voter == r->slow_voter && r->commit < r->leader.first_index &&
        !(p->condition & (RAFT_SHORT | RAFT_FULL)) && !RAFT_BUG(LAG_REPLAYS_ALL) &&
        backlog_bytes(r, p) > r->leader.throttle.snapshot_bytes + r->options.window_bytes)
        p->lag.base = p->retention.index = r->applied;
}

void raft_lag_measure(struct raft *r, struct raft_peer *p, uint64_t elapsed_ms)
{
    const struct raft_throttle *t = &r->leader.throttle;
    struct raft_lag *lag = &p->lag;
    const struct raft_span span = {elapsed_ms, lag->is_starved ? elapsed_ms : 0, t->logged,
                                   lag->received};

    lag->received = 0;
    if (r->host.log_bytes == NULL || !p->answered || p->down || p->replaced)
        return;
    if (p->copy.phase == RAFT_COPY_NONE && p->next > r->commit) {
        lag->recent = lag->trial = (struct raft_span){0};
        return;
    }
    add_span(&lag->recent, &span);
    add_span(&lag->trial, &span);
    if (p->stream.id != 0)
        add_span(&lag->rows, &span);
    lag->gained = max_u64(lag->gained + span.received, span.logged) - span.logged;
    (lag->released ? judge_released : judge_throttled)(r, p);
    if (lag->released && !p->member.learner)
        r->slow_voter = p->member.voter;
    bool is_awaited = !p->member.learner && r->now_ms >= t->committing_ms + BLOCKED_MS;

    if (lag->recent.ms < (is_awaited ? BLOCKED_MS : REVIEW_MS))
        return;
    review_backlog(r, p, is_awaited);
    lag->recent = (struct raft_span){0};
}
