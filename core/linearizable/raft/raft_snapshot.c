/* Snapshots (5.1), sent piece by piece to a member that is behind the log or has a damaged state.
 * The host produces and stages the pieces. Replication continues beside the stream.
 *
 * Within a data centre one piece is in flight. To another one there is a window (go-back-N): the receiver takes pieces
 * only in order, and after a gap or a timeout the leader continues from the oldest without an answer. */
#include "core/linearizable/raft/raft_impl.h"

#define MOST_DOUBLINGS 4 /* of the wait for an answer from another data centre */

void raft_snapshot_set_upgraded(struct raft *r, bool upgraded)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    r->snapshots_upgraded = upgraded;
}

void raft_snapshot_close(struct raft *r, struct raft_peer *p)
{
    ASSERT(r->role == RAFT_LEADER);
    if (p->stream.id == 0)
        return;
    r->host.snapshot_close(r->host.context, &p->member.node);
    p->stream = (struct raft_stream){.due_ms = r->now_ms + r->options.retry_ms};
}

/* The receiver replays its log from the snapshot's start, so neither log may begin after it. */
static uint64_t least_start(const struct raft *r, const struct raft_peer *p)
{
    return max_u64(r->base.index, p->base_index);
}

static void open_stream(struct raft *r, struct raft_peer *p)
{
    struct raft_point start;
    uint64_t least = least_start(r, p);

    ASSERT(p->stream.id == 0 && !r->damaged);
    if (r->applied < least ||
        r->host.snapshot_open(r->host.context, &p->member.node, least, &start) != 0)
        return;
    ASSERT(start.index >= least && start.index <= r->applied);
    ASSERT(start.term == raft_log_term(r, start.index));
    p->stream = (struct raft_stream){
        .id = ++r->leader.streams, .start = start, .window = 1, .quickest_ms = RAFT_NEVER};
    /* The snapshot may replace its data centre's only copy, so it must be usable without this leader's log. */
    p->stream.exact =
        p->remote && r->snapshots_upgraded && p->member.learner && r->host.snapshot_point != NULL;
    if (p->remote && r->host.snapshot_enlarge != NULL)
        r->host.snapshot_enlarge(r->host.context, &p->member.node, p->stream.exact);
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
    s->window = (s->window + 1) / 2;
    s->ack.goal = 0;
}

static bool send_piece(struct raft *r, struct raft_peer *p)
{
    struct raft_stream *s = &p->stream;
    struct raft_msg_SNAPSHOT m = {.stream = s->id, .piece = s->next};
    uint8_t config[RAFT_CONFIG_BYTES];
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
    if (last) {
        m.end_index = s->exact ? point.index : max_u64(r->applied, r->complete);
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
    bool needed = p->behind || (p->condition & RAFT_DAMAGED);

    ASSERT(r->role == RAFT_LEADER);
    if (!needed || p->down || p->replaced || r->damaged) {
        raft_snapshot_close(r, p);
        return RAFT_NEVER;
    }
    if (s->id != 0 && s->start.index < least_start(r, p))
        raft_snapshot_close(r, p);
    if (s->id == 0 && r->now_ms >= s->due_ms)
        open_stream(r, p);
    if (s->next > s->acked && r->now_ms >= s->due_ms)
        go_back(s);
    if (may_send(s) && send_piece(r, p) && may_send(s))
        return r->now_ms + 1;
    if (may_send(s))
        return r->now_ms + r->options.retry_ms;
    return s->due_ms > r->now_ms ? s->due_ms : r->now_ms + r->options.retry_ms;
}

/* Slower answers mean that pieces queue before the link, where they delay pings and requests. */
static void resize_window(struct raft_stream *s)
{
    s->quickest_ms = min_u64(s->quickest_ms, s->ack.last_ms);
    s->window = s->ack.last_ms <= 2 * s->quickest_ms
                    ? (uint32_t)min_u64(2 * (uint64_t)s->window, RAFT_SNAPSHOT_WINDOW)
                    : (s->window + 1) / 2;
}

static void acknowledge(struct raft *r, struct raft_peer *p, uint64_t piece)
{
    struct raft_stream *s = &p->stream;
    bool measured = s->ack.goal != 0 && piece >= s->ack.goal;

    ASSERT(s->acked < piece && piece <= s->fresh);
    s->acked = piece;
    s->next = max_u64(s->next, piece);
    s->repeats = 0;
    restart_timer(r, p);
    raft_timing_stop(r, &s->ack, piece);
    if (r->host.snapshot_release == NULL)
        return;
    r->host.snapshot_release(r->host.context, &p->member.node, piece);
    if (measured && p->remote && r->snapshots_upgraded)
        resize_window(s);
}

int raft_snapshot_on_done(struct raft *r, struct raft_peer *p,
                          const struct raft_msg_SNAPSHOT_DONE *m)
{
    struct raft_stream *s = &p->stream;

    ASSERT(m->term == r->vote.term && m->from == p->member.voter);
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
    } else if (m->next_piece > s->acked) {
        acknowledge(r, p, m->next_piece);
    } else if (m->next_piece == s->acked && s->next > s->acked + 1) {
        go_back(s); /* a later piece has met a gap */
    } else if (m->next_piece < s->acked && p->remote && s->repeats > 1) {
        /* The peer has restarted, and has begun again with a delayed copy of the first piece. */
        raft_snapshot_close(r, p);
    }
    return 0;
}

static bool is_useful(const struct raft *r, const struct raft_msg_SNAPSHOT *m)
{
    return r->damaged ? m->index >= r->base.index : m->index > r->commit;
}

static void install(struct raft *r, const struct raft_msg_SNAPSHOT *m)
{
    struct raft_follower *f = &r->follower;
    struct raft_base base = {.point = {m->index, m->index_term, m->time_ms}};
    int err = raft_config_decode(m->config, &base.config);

    ASSERT(err == 0);
    ASSERT(f->receiving && f->next_piece == m->piece + 1);
    raft_log_install(r, &base, m->end_index);
    f->received = max_u64(f->received, m->index);
    f->rejected = 0;
    f->receiving = false;
    f->answer_due = true;
}

/* Otherwise a gap means that this replica has restarted and lost the staged pieces. The first piece travels alone. */
static bool has_window(const struct raft *r)
{
    return r->snapshots_upgraded && r->follower.next_piece > 0 &&
           raft_datacenter(r, &r->follower.leader.node) != raft_datacenter(r, &r->options.node);
}

int raft_snapshot_on_piece(struct raft *r, const struct raft_msg_SNAPSHOT *m)
{
    struct raft_follower *f = &r->follower;

    ASSERT(m->term == r->vote.term && m->from == f->leader.voter);
    if (m->index >= r->base.index && m->index <= max_u64(r->commit, f->received) &&
        raft_log_term(r, m->index) != m->index_term)
        return -ERR_FORMAT;
    if (m->stream < f->stream)
        return 0;
    if (m->stream > f->stream) {
        f->stream = m->stream;
        f->next_piece = 0;
        f->receiving = true;
    }
    bool gap = m->piece > f->next_piece && !RAFT_BUG(SNAPSHOT_WITH_GAP);

    if (!is_useful(r, m) || (gap && !has_window(r)))
        f->receiving = false;
    if (f->receiving && !gap && m->piece >= f->next_piece) {
        int err = r->host.snapshot_write(r->host.context, m->piece, m->data);

        if (err != 0)
            return err == -ERR_FORMAT ? err : 0;
        f->next_piece = m->piece + 1;
        if (m->end_index != 0)
            install(r, m);
    }
    raft_send(r, &f->leader,
              &(struct raft_msg){RAFT_MSG_SNAPSHOT_DONE, .u.SNAPSHOT_DONE = {
                                                             .stream = m->stream,
                                                             .next_piece = f->next_piece,
                                                             .over = !f->receiving,
                                                         }});
    return 0;
}
