/* The progress of a member that is being brought up to date, and the throttle that lets it overtake the writers.
 *
 *   RAFT_COPY_NONE --it needs a snapshot--> RAFT_COPY_ROWS --installed--> RAFT_COPY_LOG --all is sent--> RAFT_COPY_NONE
 *          '--------------------------it is new, or has been away--------------^
 *
 * Each byte that the leader logs adds to the member's debt, and each byte that reaches the member pays for a share of a byte.
 * While a debt exceeds the allowance, the writers slow down to a floor. The floor is a part of their own unthrottled rate, so no
 * member can stop them. If the debt lasts, the floor drops as far as the copy needs in order to end.
 * raft_lag.c releases the members that this does not help. A backup or a split that is far behind has a fixed floor. */
#include "core/linearizable/raft/raft_impl.h"

#define INTERVAL_MS  500   /* over which rates are measured */
#define STALLED_MS   2000  /* a member without progress for so long throttles nobody */
#define SLOW_MS      5000  /* it is reported after hanging or crawling for so long */
#define LASTING_MS   10000 /* a debt that stays high for so long lowers the floor */
#define PAUSE_MAX_MS 250   /* after one entry, however large */
#define BURST_MS     100   /* writers may make up for so much unused time */

#define ALLOWED_WINDOWS 16 /* of debt, so that short bursts are not throttled */
#define SHARE_MAX       75 /* per cent */
#define SHARE_MIN       5
#define FLOOR_PERCENT   45 /* of the share */
#define HOPELESS_FACTOR 64 /* the throttle cannot help a member that the writers outrun by this */
#define READER_FACTOR   9  /* by which a backup or a split slows the writers */

uint64_t raft_copy_allowance(const struct raft *r)
{
    return ALLOWED_WINDOWS * (uint64_t)r->options.window_bytes;
}

/* The log that is written during the rest of a snapshot must fit on the disk. */
static uint64_t fitting_percent(const struct raft *r, const struct raft_copy *c)
{
    const struct raft_throttle *t = &r->leader.throttle;

    if (c->phase != RAFT_COPY_ROWS || c->bytes >= t->snapshot_bytes)
        return SHARE_MAX;
    return t->log_room_bytes / ((t->snapshot_bytes - c->bytes) / 100 + 1);
}

static uint64_t share_percent(const struct raft *r, const struct raft_copy *c)
{
    return clamp_u64(fitting_percent(r, c), SHARE_MIN, SHARE_MAX);
}

static uint64_t floor_rate(const struct raft *r, const struct raft_copy *c)
{
    return r->leader.throttle.demand * share_percent(r, c) / 100 * FLOOR_PERCENT / 100 + 1;
}

bool raft_copy_has_lasting_debt(const struct raft *r, const struct raft_copy *c)
{
    return c->debt > raft_copy_allowance(r) / 2 && r->now_ms >= c->low_debt_ms + LASTING_MS;
}

/* A thin link to a standby, or a follower's slow disk, must not limit the group for good. */
static bool may_fall_behind(const struct raft *r, const struct raft_peer *p)
{
    return raft_change_is_non_voting(r, p) || (p->copy.bytes == 0 && !p->member.learner);
}

static uint64_t at_least_configured(const struct raft *r, uint64_t rate)
{
    const struct raft_throttle *t = &r->leader.throttle;

    return t->least_percent < 100 ? max_u64(rate, t->demand * t->least_percent / 100) : RAFT_NEVER;
}

/* A snapshot ends at any speed while the log fits on the disk. The entries after it must arrive faster than new ones. */
uint64_t raft_copy_throttled_rate(const struct raft *r, const struct raft_peer *p)
{
    const struct raft_copy *c = &p->copy;

    if (!raft_copy_has_lasting_debt(r, c) || may_fall_behind(r, p))
        return at_least_configured(r, floor_rate(r, c));
    uint64_t percent = min_u64(fitting_percent(r, c), UINT64_C(100) * HOPELESS_FACTOR);
    uint64_t least = r->leader.throttle.demand / HOPELESS_FACTOR + 1;

    return at_least_configured(r,
                               min_u64(floor_rate(r, c), max_u64(c->rate * percent / 100, least)));
}

static bool is_outrun(const struct raft *r, const struct raft_copy *c)
{
    return (c->debt > raft_copy_allowance(r) || raft_copy_has_lasting_debt(r, c)) &&
           c->rate < floor_rate(r, c);
}

bool raft_copy_throttles(const struct raft *r, const struct raft_peer *p)
{
    const struct raft_copy *c = &p->copy;

    if (c->debt <= raft_copy_allowance(r) || p->down || p->lag.released ||
        r->now_ms >= c->advanced_ms + STALLED_MS)
        return false;
    if (may_fall_behind(r, p))
        return !is_outrun(r, c);
    return c->rate >= r->leader.throttle.demand / HOPELESS_FACTOR;
}

/* In bytes per second, or RAFT_NEVER without a limit. */
static uint64_t allowed_rate(const struct raft *r)
{
    const struct raft_leader *l = &r->leader;
    uint64_t rate = RAFT_NEVER;

    for (const struct raft_peer *p = l->peers; p < l->peers + l->peer_count; p++)
        if (raft_copy_throttles(r, p))
            rate = min_u64(rate, raft_copy_throttled_rate(r, p));
    return rate;
}

static uint64_t reader_rate(const struct raft *r)
{
    const struct raft_throttle *t = &r->leader.throttle;

    return r->now_ms < t->reader_until_ms ? at_least_configured(r, t->demand / READER_FACTOR + 1)
                                          : RAFT_NEVER;
}

void raft_copy_set_reader_behind(struct raft *r, bool is_behind)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    if (r->role == RAFT_LEADER)
        r->leader.throttle.reader_until_ms = is_behind ? r->now_ms + PAUSE_MAX_MS + INTERVAL_MS : 0;
}

void raft_copy_pause(struct raft *r, uint64_t until_ms)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    if (until_ms <= max_u64(r->copy_paused_until_ms, r->now_ms))
        return;
    r->copy_paused_until_ms = min_u64(until_ms, r->now_ms + PAUSE_MAX_MS);
    r->follower.answer_due |= r->role != RAFT_LEADER;
}

uint64_t raft_copy_paused_until_ms(const struct raft *r)
{
    return r->copy_paused_until_ms;
}

void raft_copy_set_sizes(struct raft *r, uint64_t snapshot_bytes, uint64_t log_room_bytes)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    if (r->role != RAFT_LEADER)
        return;
    r->leader.throttle.snapshot_bytes = snapshot_bytes;
    r->leader.throttle.log_room_bytes = log_room_bytes;
}

void raft_copy_set_floor(struct raft *r, uint32_t percent)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    ASSERT(percent <= 100);
    if (r->role == RAFT_LEADER)
        r->leader.throttle.least_percent = percent;
}

void raft_copy_count_logged(struct raft *r, uint64_t bytes)
{
    struct raft_leader *l = &r->leader;
    struct raft_throttle *t = &l->throttle;

    ASSERT(r->role == RAFT_LEADER);
    t->logged += bytes;
    for (struct raft_peer *p = l->peers; p < l->peers + l->peer_count; p++)
        if (p->copy.phase != RAFT_COPY_NONE && !p->down)
            p->copy.debt = min_u64(p->copy.debt + bytes, 2 * raft_copy_allowance(r));
    uint64_t rate = min_u64(allowed_rate(r), reader_rate(r));

    if (rate == RAFT_NEVER)
        return;
    t->engaged = true;
    token_bucket_take(&t->writes, bytes, rate, BURST_MS * UINT64_C(1000), r->now_ms * 1000);
    token_bucket_cap(&t->writes, (r->now_ms + PAUSE_MAX_MS) * 1000);
}

void raft_copy_count_received(const struct raft *r, struct raft_peer *p, uint64_t bytes)
{
    struct raft_copy *c = &p->copy;

    ASSERT(c->phase != RAFT_COPY_NONE);
    c->debt -= min_u64(c->debt, bytes * share_percent(r, c) / 100);
    c->received += bytes;
    c->all_received += bytes;
    if (r->now_ms >= c->advanced_ms + SLOW_MS)
        c->advancing_since_ms = r->now_ms;
    c->advanced_ms = r->now_ms;
}

static uint64_t due_ms_at(const struct raft *r, uint64_t (*rate)(const struct raft *))
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    uint64_t due_ms = token_bucket_due_us(&r->leader.throttle.writes) / 1000;

    ASSERT(due_ms <= r->now_ms + PAUSE_MAX_MS);
    return due_ms > r->now_ms && rate(r) != RAFT_NEVER ? due_ms : 0;
}

uint64_t raft_copy_writes_due_ms(const struct raft *r)
{
    return due_ms_at(r, allowed_rate);
}

uint64_t raft_copy_reader_due_ms(const struct raft *r)
{
    return due_ms_at(r, reader_rate);
}

void raft_copy_measure_rates(struct raft *r)
{
    struct raft_leader *l = &r->leader;
    struct raft_throttle *t = &l->throttle;
    uint64_t elapsed_ms = r->now_ms - t->measured_ms;

    if (elapsed_ms < INTERVAL_MS)
        return;
    uint64_t rate = t->logged * 1000 / elapsed_ms;

    /* Throttled writers show only a lower bound of what they want. */
    if (t->engaged || rate > 2 * t->demand)
        t->demand = max_u64(t->demand, rate);
    else
        t->demand = (3 * t->demand + rate) / 4;
    if (r->commit != t->commit || r->commit == r->last.index)
        t->committing_ms = r->now_ms;
    t->commit = r->commit;
    t->engaged = false;
    t->measured_ms = r->now_ms;
    for (struct raft_peer *p = l->peers; p < l->peers + l->peer_count; p++) {
        struct raft_copy *c = &p->copy;

        c->rate = (c->rate + c->received * 1000 / elapsed_ms) / 2;
        c->received = 0;
        if (c->debt <= raft_copy_allowance(r) / 2)
            c->low_debt_ms = r->now_ms;
        if (!is_outrun(r, c))
            c->kept_pace_ms = r->now_ms;
        raft_lag_measure(r, p, elapsed_ms);
    }
    t->logged = 0;
}

static enum raft_copy_phase next_phase(const struct raft *r, const struct raft_peer *p)
{
    if (p->behind || (p->condition & RAFT_DAMAGED))
        return RAFT_COPY_ROWS;
    if (!p->answered || p->down || p->probing)
        return RAFT_COPY_LOG;
    bool must_catch_up = p->copy.phase != RAFT_COPY_NONE || p->lag.released ||
                         (p->member.learner && !raft_change_is_non_voting(r, p));

    return must_catch_up && (p->next <= r->commit || (p->condition & RAFT_REPLAYING))
               ? RAFT_COPY_LOG
               : RAFT_COPY_NONE;
}

void raft_copy_update_phase(const struct raft *r, struct raft_peer *p)
{
    struct raft_copy *c = &p->copy;
    enum raft_copy_phase phase = next_phase(r, p);

    ASSERT(c->phase != RAFT_COPY_NONE || c->debt == 0);
    if (p->down)
        c->advancing_since_ms = r->now_ms;
    p->lag.released &= phase != RAFT_COPY_NONE;
    if (phase == c->phase)
        return;
    if (phase == RAFT_COPY_NONE)
        *c = (struct raft_copy){0};
    c->phase = phase;
    c->advanced_ms = c->kept_pace_ms = c->low_debt_ms = c->advancing_since_ms = r->now_ms;
    raft_lag_begin_phase(p);
}

/* Neither a short lag nor a member that takes nothing counts. */
static bool is_in_long_catch_up(const struct raft *r, const struct raft_copy *c)
{
    return c->advanced_ms >= c->advancing_since_ms + SLOW_MS &&
           r->now_ms < c->advanced_ms + SLOW_MS;
}

bool raft_copy_status(const struct raft *r, const struct node_id *node,
                      struct raft_copy_status *out)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    int at = raft_lead_peer_at(r, node);

    if (at < 0 || r->leader.peers[at].replaced)
        return false;
    const struct raft_copy *c = &r->leader.peers[at].copy;
    bool released = r->leader.peers[at].lag.released && !r->leader.peers[at].down;
    bool replaying = c->phase == RAFT_COPY_LOG;
    uint64_t done = replaying && c->bytes == 0 ? c->all_received : c->bytes;

    *out = (struct raft_copy_status){
        .done_bytes = done,
        .total_bytes = max_u64(done, replaying ? 0 : r->leader.throttle.snapshot_bytes),
        .rate = c->rate,
        .restarts = c->restarts,
        .replaying = replaying,
        .released = released,
        .slow = released || r->now_ms >= min_u64(c->advanced_ms, c->kept_pace_ms) + SLOW_MS};
    return c->phase == RAFT_COPY_ROWS || c->bytes > 0 || released || is_in_long_catch_up(r, c);
}
