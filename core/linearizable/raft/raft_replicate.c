/* The leader's side of replication to one peer (3.5, 10.2).
 *
 *   pipelining --a rejection--> probing --the logs meet--> pipelining
 *                                  '--they meet before the base--> behind (raft_snapshot.c)
 *
 * Entries are never resent on a timer. The leader sends an empty APPEND after the last entry in
 * flight instead, and a follower that has missed entries rejects it. */
#include "core/linearizable/raft/raft_impl.h"

/* One flush sends a follower at most this many batches, so that a full window does not hold up the host. */
#define FLUSH_BATCHES 2

/* A full window extends its newest run, which only delays the release of those bytes. */
void raft_window_add(struct raft_window *w, uint64_t last_index, uint64_t bytes)
{
    ASSERT(bytes > 0);
    ASSERT(w->count <= LIMIT_RAFT_IN_FLIGHT);
    if (w->count < LIMIT_RAFT_IN_FLIGHT) {
        uint32_t fresh = (w->first + w->count++) % LIMIT_RAFT_IN_FLIGHT;

        w->runs[fresh].last_index = w->runs[fresh].bytes = 0;
    }
    uint32_t at = (w->first + w->count - 1) % LIMIT_RAFT_IN_FLIGHT;

    ASSERT(last_index > w->runs[at].last_index);
    w->runs[at].last_index = last_index;
    w->runs[at].bytes += bytes;
    w->bytes += bytes;
}

void raft_window_release(struct raft_window *w, uint64_t index)
{
    while (w->count > 0 && w->runs[w->first].last_index <= index) {
        ASSERT(w->bytes >= w->runs[w->first].bytes);
        w->bytes -= w->runs[w->first].bytes;
        w->first = (w->first + 1) % LIMIT_RAFT_IN_FLIGHT;
        w->count--;
    }
    ASSERT((w->count == 0) == (w->bytes == 0));
}

static bool owes_round(const struct raft *r, const struct raft_peer *p)
{
    return !p->member.learner && p->round < r->leader.round;
}

bool raft_replicate_waiting(const struct raft *r, const struct raft_peer *p)
{
    return p->probing || p->match < r->last.index || owes_round(r, p);
}

/* Continue after this index with a probe, or after the base if the entry is discarded. */
static void probe_from(struct raft *r, struct raft_peer *p, uint64_t index)
{
    ASSERT(index >= p->match && index <= r->last.index);
    raft_window_release(&p->window, RAFT_NEVER);
    p->next = max_u64(index, raft_lag_base(r, p)) + 1;
    p->probing = true;
    p->ack.goal = 0;
}

static void on_rejection(struct raft *r, struct raft_peer *p, const struct raft_msg_APPEND_DONE *m)
{
    ASSERT(m->rejected > 0);
    /* If the base moves within every round trip, no answer is ever that to the latest probe. */
    p->behind |= p->probing && m->rejected > p->match && m->rejected <= raft_lag_base(r, p);
    if (m->rejected <= p->match || (p->probing && m->rejected != p->next - 1))
        return;
    uint64_t common = max_u64(raft_log_search(r, m->hint_index, m->hint_term), p->match);

    ASSERT(common < m->rejected);
    probe_from(r, p, common);
    raft_lag_on_rejection(r, p);
    p->behind = common < raft_lag_base(r, p);
    if (!p->behind)
        p->retry_due_ms = 0;
}

int raft_replicate_on_done(struct raft *r, struct raft_peer *p,
                           const struct raft_msg_APPEND_DONE *m)
{
    ASSERT(m->term == r->vote.term && m->from == p->member.voter);
    if (m->received > r->last.index || m->rejected > r->last.index || m->round > r->leader.round)
        return -ERR_FORMAT;
    p->answered = true;
    p->down = false;
    p->heard_ms = r->now_ms;
    p->condition = m->condition;
    p->base_index = m->base_index;
    raft_copy_pause(r, r->now_ms + m->pause_ms);
    p->round = max_u64(p->round, m->round);
    p->match = max_u64(p->match, m->synced);
    uint64_t in_flight = p->window.bytes;

    raft_window_release(&p->window, p->match);
    p->lag.received += in_flight - p->window.bytes;
    if (p->copy.phase == RAFT_COPY_LOG && p->window.bytes < in_flight)
        raft_copy_count_received(r, p, in_flight - p->window.bytes);
    raft_timing_stop(r, &p->ack, p->match);
    if (m->received + 1 >= p->next) {
        p->next = m->received + 1;
        p->probing = p->behind = false;
    }
    if (m->full) {
        probe_from(r, p, max_u64(p->match, m->received));
        p->paused_until_ms = p->retry_due_ms = r->now_ms + r->options.retry_ms;
    } else if (m->rejected != 0) {
        on_rejection(r, p, m);
    }
    ASSERT(p->match < p->next && p->next <= r->last.index + 1);
    raft_lead_advance(r);
    return 0;
}

static void send_append(struct raft *r, struct raft_peer *p, struct slice entries, bool urgent)
{
    ASSERT(p->next > r->base.index && p->next <= r->last.index + 1);
    ASSERT(!p->probing || entries.len == 0);
    raft_send(r, &p->member,
              &(struct raft_msg){RAFT_MSG_APPEND, .u.APPEND = {
                                                      .prev_index = p->next - 1,
                                                      .prev_term = raft_log_term(r, p->next - 1),
                                                      .commit = r->commit,
                                                      .round = r->leader.round,
                                                      .urgent = urgent,
                                                      .entries = entries,
                                                  }});
    p->round_sent = r->leader.round;
    p->commit_sent = r->commit;
    p->commit_due_ms = 0;
    if (urgent || entries.len > 0)
        p->retry_due_ms = r->now_ms + raft_timing_retry_ms(r, p->remote ? p->round_trip_ms : 0);
}

/* Until the leader's first entry is committed, a learner gets only committed entries. Otherwise it could survive with the
 * best log. It cannot stand, and would refuse its vote to a candidate that has its uncommitted promotion. */
static uint64_t last_to_send(const struct raft *r, const struct raft_peer *p)
{
    bool waits = p->member.learner && r->commit < r->leader.first_index;

    return waits && !RAFT_BUG(LEARNER_AHEAD_OF_VOTERS) ? r->commit : r->last.index;
}

/* Returns false if the host has none of the next entries in memory. */
static bool send_batch(struct raft *r, struct raft_peer *p)
{
    uint64_t index = p->next, time_ms = 0;
    size_t len = 0;
    struct raft_entry entry;

    ASSERT(index > r->base.index && index <= r->last.index);
    for (; index <= last_to_send(r, p) && len < r->options.batch_bytes; index++) {
        if (r->host.entry_at(r->host.context, index, &entry) != 0)
            break;
        INVARIANT(entry.index == index && entry.data.len <= r->options.entry_bytes);
        /* A step back in time begins a new message. */
        if (entry.time_ms < time_ms)
            break;
        time_ms = entry.time_ms;
        len += raft_entry_encode(&entry, r->options.scratch + len);
    }
    if (len == 0)
        return false;
    send_append(r, p, slice_of(r->options.scratch, len), false);
    raft_window_add(&p->window, index - 1, len);
    raft_timing_start(r, &p->ack, index - 1);
    p->next = index;
    return true;
}

/* A busy leader sends far more messages in a round trip to another data centre than a window has runs. */
static bool window_is_open(const struct raft *r, const struct raft_peer *p)
{
    if (p->remote)
        return p->window.bytes < (uint64_t)RAFT_REMOTE_WINDOWS * r->options.window_bytes;
    return p->window.count < LIMIT_RAFT_IN_FLIGHT && p->window.bytes < r->options.window_bytes;
}

static bool may_send_entries(const struct raft *r, const struct raft_peer *p)
{
    return !p->probing && p->next <= last_to_send(r, p) && r->now_ms >= p->paused_until_ms &&
           window_is_open(r, p);
}

/* No reply waits until a follower knows of a commit. So the leader gives the next entries a moment to carry it. */
static uint64_t announce_commit(struct raft *r, struct raft_peer *p)
{
    if (p->probing || p->commit_sent >= min_u64(r->commit, p->next - 1))
        return RAFT_NEVER;
    if (p->commit_due_ms == 0)
        p->commit_due_ms = r->now_ms + r->options.commit_delay_ms;
    if (r->now_ms < p->commit_due_ms)
        return p->commit_due_ms;
    send_append(r, p, slice_of(NULL, 0), false);
    return RAFT_NEVER;
}

uint64_t raft_replicate_flush(struct raft *r, struct raft_peer *p)
{
    ASSERT(r->role == RAFT_LEADER);
    if (p->down || p->replaced)
        return RAFT_NEVER;
    if (p->next <= raft_lag_base(r, p))
        probe_from(r, p, raft_lag_base(r, p));
    unsigned batches = 0;

    while (batches < FLUSH_BATCHES && may_send_entries(r, p) && send_batch(r, p))
        batches++;
    if (batches == FLUSH_BATCHES)
        return r->now_ms + 1;
    bool waiting = raft_replicate_waiting(r, p) || RAFT_BUG(IDLE_HEARTBEATS);

    if ((waiting && r->now_ms >= p->retry_due_ms) ||
        (owes_round(r, p) && p->round_sent < r->leader.round))
        send_append(r, p, slice_of(NULL, 0), true);
    uint64_t due_ms = announce_commit(r, p);

    return waiting ? min_u64(due_ms, p->retry_due_ms) : due_ms;
}
