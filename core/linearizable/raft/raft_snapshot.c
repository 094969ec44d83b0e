/* Snapshots (5.1), sent piece by piece to a member that is behind the log or has a damaged state.
 * The host produces and stages the pieces. Replication continues beside the stream. */
#include "core/linearizable/raft/raft_impl.h"

#define MOST_DOUBLINGS 4 /* of the wait for an answer from another data centre */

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

static bool open_stream(struct raft *r, struct raft_peer *p)
{
    struct raft_point start;
    uint64_t least = least_start(r, p);

    ASSERT(p->stream.id == 0 && !r->damaged);
    if (r->applied < least ||
        r->host.snapshot_open(r->host.context, &p->member.node, least, &start) != 0)
        return false;
    ASSERT(start.index >= least && start.index <= r->applied);
    ASSERT(start.term == raft_log_term(r, start.index));
    p->stream = (struct raft_stream){.id = ++r->leader.streams, .start = start};
    if (p->remote && r->host.snapshot_enlarge != NULL)
        r->host.snapshot_enlarge(r->host.context, &p->member.node);
    return true;
}

static void send_piece(struct raft *r, struct raft_peer *p)
{
    struct raft_stream *s = &p->stream;
    struct raft_msg m = {RAFT_MSG_SNAPSHOT, .u.SNAPSHOT = {.stream = s->id,
                                                           .piece = s->piece,
                                                           .index = s->start.index,
                                                           .index_term = s->start.term,
                                                           .time_ms = s->start.time_ms}};
    uint8_t config[RAFT_CONFIG_BYTES];
    bool last = false;

    ASSERT(s->id != 0 && s->start.index <= r->applied);
    int err = r->host.snapshot_read(r->host.context, &p->member.node, s->piece, &m.u.SNAPSHOT.data,
                                    &last);

    if (err != 0) {
        if (err != -ERR_AGAIN)
            raft_snapshot_close(r, p);
        return;
    }
    if (last) {
        m.u.SNAPSHOT.end_index = max_u64(r->applied, r->complete);
        m.u.SNAPSHOT.config = slice_of(config, raft_config_encode(&r->committed_config, config));
    }
    raft_send(r, &p->member, &m);
    /* Copies of a piece would pile up before a slow link between data centres. */
    s->due_ms = r->now_ms + (raft_timing_election_ms(r, p->round_trip_ms)
                             << (p->remote ? min_u64(s->repeats++, MOST_DOUBLINGS) : 0));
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
    if (r->now_ms >= s->due_ms && (s->id != 0 || open_stream(r, p)))
        send_piece(r, p);
    return s->due_ms > r->now_ms ? s->due_ms : r->now_ms + r->options.retry_ms;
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
    } else if (m->next_piece == s->piece + 1) {
        s->piece++;
        s->repeats = 0;
        s->due_ms = 0;
    } else if (m->next_piece > s->piece) {
        return -ERR_FORMAT;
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
    /* A gap means that this replica has restarted and lost the staged pieces. */
    if (!is_useful(r, m) || (m->piece > f->next_piece && !RAFT_BUG(SNAPSHOT_WITH_GAP)))
        f->receiving = false;
    if (f->receiving && m->piece >= f->next_piece) {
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
