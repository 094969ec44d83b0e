/* Snapshots (5.1), sent piece by piece to a member that is behind the log or has a damaged state.
 * The host produces and stages the pieces. Replication continues beside the stream.
 *
 * The pieces have a window (go-back-N): the receiver (raft_stage.c) takes them only in order, and after a loss the leader
 * continues from the oldest without an answer.
 *
 *   leader                                   receiver
 *   SNAPSHOT_PROBE  ---------------------->
 *                   <----------------------  SNAPSHOT_OFFER   the checkpoint of its staged rows, if it has any
 *   SNAPSHOT ...    ---------------------->                   from there or from the start, each with its checkpoint
 *                   <----------------------  SNAPSHOT_DONE    when it can take more
 *
 * A lost link, a restart and an election all end the stream, and the next stream resumes. */
#include "core/linearizable/raft/raft_impl.h"

#define FLUSH_PIECES   4 /* sent in one flush; more than the batches that the host logs meanwhile */
#define MOST_DOUBLINGS 4 /* of the wait for an answer from another data centre */

void raft_snapshot_close(struct raft *r, struct raft_peer *p)
{
    ASSERT(r->role == RAFT_LEADER);
    p->stream.probed_id = 0;
    if (p->stream.id == 0)
        return;
    r->host.snapshot_close(r->host.context, &p->member.node);
    p->stream = (struct raft_stream){.due_ms = r->now_ms + r->options.retry_ms};
}

/* The receiver replays its log from the snapshot's start, so neither log may begin after it. */
static uint64_t least_start(const struct raft *r, const struct raft_peer *p)
{
    return max_u64(raft_lag_base(r, p), p->base_index);
}

/* The other replicas may have discarded any entry that was applied before the probe, and could not resume from there. So a
 * large snapshot is worth waiting for a flush. */
static uint64_t least_new_start(const struct raft *r, const struct raft_peer *p)
{
    bool is_large = r->leader.throttle.snapshot_bytes > r->options.window_bytes;

    return max_u64(least_start(r, p), is_large && r->room == 0 ? p->stream.probed_index : 0);
}

static bool can_resume(const struct raft *r, const struct raft_peer *p,
                       const struct raft_checkpoint *c)
{
    return c->era == r->vote.era && c->start.index >= least_start(r, p) &&
           c->start.index <= c->complete && c->complete <= r->last.index &&
           raft_log_term(r, c->start.index) == c->start.term && !RAFT_BUG(NEVER_RESUMED);
}

/* Does the state have all effects that any replica could show with this commit index? The index may lie within a batch whose
 * commit needs the receiver, so the leader must not wait until it has applied that entry. */
static bool has_effects_of(const struct raft *r, uint64_t commit)
{
    return r->applied >= commit || (r->exhausted >= commit && !RAFT_BUG(REFILL_AWAITS_BATCH));
}

/* `staged` is all zero if the receiver has no rows to continue. */
static void open_stream(struct raft *r, struct raft_peer *p, uint64_t nonce,
                        const struct raft_checkpoint *staged)
{
    const struct node_id *node = &p->member.node;
    /* The snapshot may replace its data centre's only copy, so it must be usable without this leader's log. A released
     * member might never replay that log, and would have no usable rows meanwhile. */
    bool exact = (p->remote || p->lag.released) && r->host.snapshot_point != NULL;
    bool resumed = can_resume(r, p, staged);

    if (RAFT_BUG(REFILL_RESUMES_INEXACT) && resumed && r->applied < staged->complete)
        exact = false;
    uint64_t least = !resumed ? least_new_start(r, p)
                     : exact  ? max_u64(staged->start.index, min_u64(staged->complete, r->applied))
                              : staged->start.index;
    struct raft_point start;

    ASSERT(p->stream.id == 0 && !r->damaged);
    /* An earlier leader has committed all that the staged rows show. This one may need the receiver to commit anything. */
    if (resumed && !RAFT_BUG(RESUMED_BY_LAGGING_LEADER))
        raft_log_commit(r, staged->complete);
    /* An exact snapshot ends at an applied entry, which neither the staged rows nor the leader's own may be ahead of. */
    if (exact)
        raft_log_commit(r, r->complete);
    if (exact && !has_effects_of(r, max_u64(r->complete, resumed ? staged->complete : 0)))
        return;
    if (r->applied < least || r->host.snapshot_open(r->host.context, node, least, &start) != 0)
        return;
    ASSERT(start.index >= least && start.index <= r->applied);
    ASSERT(start.term == raft_log_term(r, start.index));
    if ((p->remote || exact) && r->host.snapshot_enlarge != NULL)
        r->host.snapshot_enlarge(r->host.context, node, exact);
    resumed = resumed && r->host.snapshot_seek(r->host.context, node, staged->cursor) == 0;
    p->stream = (struct raft_stream){
        .id = p->stream.probed_id,
        .nonce = nonce,
        .resumed = resumed,
        .exact = exact,
        .start = resumed && !RAFT_BUG(RESUMED_AT_NEW_START) ? staged->start : start,
        .window = 1,
        .quickest_ms = RAFT_NEVER};
    p->copy.restarts = (uint32_t)max_u64(p->copy.restarts, staged->restarts) +
                       (!resumed && (p->copy.bytes > 0 || staged->bytes > 0));
    p->copy.bytes = resumed ? staged->bytes : 0;
}

static void send_probe(struct raft *r, struct raft_peer *p, uint64_t stream)
{
    struct raft_msg_SNAPSHOT_PROBE m = {.stream = stream, .sent = p->stream.next};

    raft_send(r, &p->member, &(struct raft_msg){RAFT_MSG_SNAPSHOT_PROBE, .u.SNAPSHOT_PROBE = m});
    p->stream.probed = true;
    p->stream.due_ms = r->now_ms + raft_timing_retry_ms(r, p->round_trip_ms);
}

/* The probe is repeated until an offer finds the host ready. */
static void begin_stream(struct raft *r, struct raft_peer *p)
{
    struct raft_stream *s = &p->stream;

    ASSERT(s->id == 0 && s->next == 0);
    if (s->probed_id == 0) {
        s->probed_id = ++r->leader.streams;
        s->probed_index = r->applied;
    }
    send_probe(r, p, s->probed_id);
}

int raft_snapshot_on_offer(struct raft *r, struct raft_peer *p,
                           const struct raft_msg_SNAPSHOT_OFFER *m)
{
    struct raft_checkpoint staged = {0};

    ASSERT(m->term == r->vote.term && m->from == p->member.voter && m->stream != 0);
    if (m->checkpoint.len > 0 && raft_checkpoint_decode(m->checkpoint, &staged) != 0)
        return -ERR_FORMAT;
    if (m->stream == p->stream.probed_id && !r->damaged)
        open_stream(r, p, m->nonce, &staged);
    return 0;
}

/* Copies of a piece would pile up before a slow link between data centres. */
static void restart_timer(const struct raft *r, struct raft_peer *p)
{
    p->stream.due_ms =
        r->now_ms + (raft_timing_election_ms(r, p->round_trip_ms)
                     << (p->remote ? min_u64(p->stream.repeats, MOST_DOUBLINGS) : 0));
}

static bool may_send(const struct raft_stream *s)
{
    ASSERT(s->acked <= s->next && s->next <= s->fresh);
    return s->id != 0 && s->next - s->acked < (s->repeats > 0 ? 1 : s->window) &&
           !(s->ended && s->next == s->fresh);
}

static void go_back(struct raft_stream *s)
{
    s->next = s->acked;
    s->repeats++;
    s->probed = false;
    s->window = (s->window + 1) / 2;
    s->ack.goal = 0;
}

/* No piece so far holds the effect of a later entry. Those of an earlier leader can be ahead of this one's state. */
static uint64_t newest_shown(const struct raft *r)
{
    return max_u64(r->commit, r->complete);
}

/* The bytes of the snapshot before this piece, including those of earlier streams. */
static uint64_t bytes_before(const struct raft_peer *p, uint64_t piece)
{
    const struct raft_stream *s = &p->stream;

    ASSERT(piece >= s->acked && piece - s->acked <= RAFT_SNAPSHOT_WINDOW);
    return piece == s->acked ? p->copy.bytes : s->ends[(piece - 1) % RAFT_SNAPSHOT_WINDOW];
}

static struct slice encode_checkpoint(const struct raft *r, const struct raft_peer *p,
                                      uint8_t out[RAFT_CHECKPOINT_BYTES])
{
    const struct raft_stream *s = &p->stream;
    const struct raft_checkpoint c = {
        .era = r->vote.era,
        .voter = p->member.voter,
        .start = s->start,
        .complete = newest_shown(r),
        .bytes = bytes_before(p, s->next + 1),
        .restarts = p->copy.restarts,
        .cursor = r->host.snapshot_cursor(r->host.context, &p->member.node, s->next)};

    return slice_of(out, raft_checkpoint_encode(&c, out));
}

static bool send_piece(struct raft *r, struct raft_peer *p)
{
    struct raft_stream *s = &p->stream;
    struct raft_msg_SNAPSHOT m = {
        .stream = s->id, .piece = s->next, .nonce = s->nonce, .resumed = s->resumed};
    uint8_t config[RAFT_CONFIG_BYTES], checkpoint[RAFT_CHECKPOINT_BYTES];
    bool last = false;
    int err = r->host.snapshot_read(r->host.context, &p->member.node, s->next, &m.data, &last);

    if (err != 0) {
        if (err != -ERR_AGAIN)
            raft_snapshot_close(r, p);
        return false;
    }
    struct raft_point point =
        last && s->exact ? r->host.snapshot_point(r->host.context, &p->member.node) : s->start;

    ASSERT(s->start.index <= point.index && point.index <= r->applied);
    m.index = point.index;
    m.index_term = point.term;
    m.time_ms = point.time_ms;
    s->ends[s->next % RAFT_SNAPSHOT_WINDOW] = bytes_before(p, s->next) + m.data.len;
    m.checkpoint = encode_checkpoint(r, p, checkpoint);
    if (last) {
        m.end_index = s->exact ? point.index : newest_shown(r);
        m.config = slice_of(config, raft_config_encode(&r->committed_config, config));
    }
    raft_send(r, &p->member, &(struct raft_msg){RAFT_MSG_SNAPSHOT, .u.SNAPSHOT = m});
    if (s->next == s->acked)
        restart_timer(r, p);
    if (s->next++ == s->fresh)
        raft_timing_start(r, &s->ack, ++s->fresh);
    s->ended |= last;
    return true;
}

uint64_t raft_snapshot_flush(struct raft *r, struct raft_peer *p)
{
    struct raft_stream *s = &p->stream;

    ASSERT(r->role == RAFT_LEADER);
    raft_copy_update_phase(r, p);
    p->lag.is_starved = false;
    if (p->copy.phase != RAFT_COPY_ROWS || p->down || p->replaced || r->damaged) {
        raft_snapshot_close(r, p);
        return RAFT_NEVER;
    }
    if (s->id != 0 && s->start.index < least_start(r, p))
        raft_snapshot_close(r, p);
    if (s->id == 0 && r->now_ms >= s->due_ms)
        begin_stream(r, p);
    /* The receiver may only be busy, so a probe asks whether pieces are lost. */
    if (s->next > s->acked && r->now_ms >= s->due_ms)
        send_probe(r, p, s->id);
    for (unsigned left = FLUSH_PIECES; may_send(s) && send_piece(r, p);)
        if (--left == 0 && may_send(s))
            return r->now_ms + 1;
    p->lag.is_starved = may_send(s) && s->next == s->acked;
    if (may_send(s))
        return r->now_ms + r->options.retry_ms;
    return s->due_ms > r->now_ms ? s->due_ms : r->now_ms + r->options.retry_ms;
}

/* Slower answers mean that pieces queue before the link, where they delay pings and requests. */
static void resize_window(const struct raft *r, struct raft_stream *s)
{
    s->quickest_ms = min_u64(s->quickest_ms, s->ack.last_ms);
    s->window = s->ack.last_ms <= 2 * s->quickest_ms + r->options.retry_ms
                    ? (uint32_t)min_u64(2 * (uint64_t)s->window, RAFT_SNAPSHOT_WINDOW)
                    : (s->window + 1) / 2;
}

static void acknowledge(struct raft *r, struct raft_peer *p, uint64_t piece)
{
    struct raft_stream *s = &p->stream;
    bool measured = s->ack.goal != 0 && piece >= s->ack.goal;

    ASSERT(s->acked < piece && piece <= s->fresh);
    raft_copy_count_received(r, p, bytes_before(p, piece) - p->copy.bytes);
    p->lag.received += bytes_before(p, piece) - p->copy.bytes;
    p->copy.bytes = bytes_before(p, piece);
    s->acked = piece;
    s->next = max_u64(s->next, piece);
    s->repeats = 0;
    restart_timer(r, p);
    raft_timing_stop(r, &s->ack, piece);
    r->host.snapshot_release(r->host.context, &p->member.node, piece);
    if (measured)
        resize_window(r, s);
}

int raft_snapshot_on_done(struct raft *r, struct raft_peer *p,
                          const struct raft_msg_SNAPSHOT_DONE *m)
{
    struct raft_stream *s = &p->stream;

    ASSERT(m->term == r->vote.term && m->from == p->member.voter);
    if (m->over && m->stream == s->probed_id)
        s->probed_id = 0;
    if (s->id == 0 || m->stream != s->id)
        return 0;
    if (m->over) {
        /* The answer to the next probe shows whether the peer needs another snapshot. */
        raft_snapshot_close(r, p);
        p->behind = false;
        p->condition &= (uint8_t)~RAFT_DAMAGED;
        p->condition |= RAFT_REPLAYING;
        p->retry_due_ms = 0;
    } else if (m->next_piece > s->fresh - s->ended) {
        return -ERR_FORMAT;
    } else {
        if (m->next_piece > s->acked)
            acknowledge(r, p, m->next_piece);
        /* Each piece behind a gap reports it. The repeated piece travels alone, and only a probe tells of its loss.
         * A receiver that has restarted can miss acknowledged pieces. The nonce of the repeated piece then ends the stream. */
        if (m->missing && (s->probed || (m->next_piece == s->acked && s->repeats == 0)))
            go_back(s);
    }
    return 0;
}
