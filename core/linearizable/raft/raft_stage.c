/* The receiver's side of a snapshot. raft_snapshot.c describes the protocol.
 *
 * A leader of protocol 9 sends pieces without an offer while it does not know a member's version. They have no nonce, no
 * checkpoint and no window. */
#include "core/linearizable/raft/raft_impl.h"

static bool is_useful(const struct raft *r, uint64_t start_index)
{
    return start_index > 0 && (r->damaged ? start_index >= r->base.index : start_index > r->commit);
}

/* A replica with a new voter id may have forgotten the term of the leader that sent the rows. */
static struct slice load_checkpoint(struct raft *r)
{
    struct slice encoded = r->host.snapshot_checkpoint(r->host.context);
    struct raft_checkpoint c;

    r->staged_index = 0;
    if (raft_checkpoint_decode(encoded, &c) == 0 && c.era == r->vote.era &&
        (c.voter == r->vote.voter || RAFT_BUG(FOREIGN_ROWS_RESUMED)))
        r->staged_index = c.start.index;
    return is_useful(r, r->staged_index) ? encoded : slice_of(NULL, 0);
}

void raft_stage_open(struct raft *r)
{
    load_checkpoint(r);
}

bool raft_stage_is_needed(const struct raft *r)
{
    return r->follower.receiving || is_useful(r, r->staged_index);
}

static void begin_stream(struct raft_follower *f, uint64_t stream, uint64_t nonce)
{
    ASSERT(stream > f->stream);
    f->stream = stream;
    f->nonce = nonce;
    f->next_piece = 0;
    f->receiving = true;
    f->piece_missing = f->piece_answer_due = false;
}

/* The answer waits until the host can take more, which is its flow control. */
void raft_stage_flush(struct raft *r)
{
    struct raft_follower *f = &r->follower;

    if (!f->piece_answer_due || (f->receiving && !r->host.snapshot_ready(r->host.context)))
        return;
    raft_send(r, &f->leader,
              &(struct raft_msg){RAFT_MSG_SNAPSHOT_DONE, .u.SNAPSHOT_DONE = {
                                                             .stream = f->stream,
                                                             .next_piece = f->next_piece,
                                                             .over = !f->receiving,
                                                             .missing = f->piece_missing,
                                                         }});
    f->piece_missing = f->piece_answer_due = false;
}

int raft_stage_on_probe(struct raft *r, const struct raft_msg_SNAPSHOT_PROBE *m)
{
    struct raft_follower *f = &r->follower;

    ASSERT(m->term == r->vote.term && m->from == f->leader.voter);
    /* If a power cut could undo this term, an earlier leader might continue rows that are ahead of its own. */
    if (m->stream < f->stream || !raft_log_vote_synced(r))
        return 0;
    if (m->stream > f->stream) {
        begin_stream(f, m->stream, rand_next(&r->rand) | 1);
        f->receiving = m->sent == 0;
    }
    if (f->receiving && m->sent == 0) {
        struct raft_msg_SNAPSHOT_OFFER offer = {
            .stream = f->stream, .nonce = f->nonce, .checkpoint = load_checkpoint(r)};

        raft_send(r, &f->leader,
                  &(struct raft_msg){RAFT_MSG_SNAPSHOT_OFFER, .u.SNAPSHOT_OFFER = offer});
        return 0;
    }
    f->piece_missing |= m->sent > f->next_piece;
    f->piece_answer_due = true;
    return 0;
}

static void install(struct raft *r, const struct raft_msg_SNAPSHOT *m)
{
    struct raft_follower *f = &r->follower;
    struct raft_base base = {.point = {m->index, m->index_term, m->time_ms}};
    int err = raft_config_decode(m->config, &base.config);

    ASSERT(err == 0);
    ASSERT(f->receiving && f->next_piece == m->piece + 1);
    raft_log_install(r, &base, m->end_index);
    r->staged_index = 0;
    f->received = max_u64(f->received, m->index);
    f->rejected = 0;
    f->receiving = false;
    f->answer_due = true;
}

static int stage_piece(struct raft *r, const struct raft_msg_SNAPSHOT *m)
{
    struct raft_follower *f = &r->follower;

    ASSERT(f->receiving);
    int err = r->host.snapshot_stage(r->host.context, m->piece, m->data, m->resumed, m->checkpoint);

    load_checkpoint(r);
    f->receiving = err != -ERR_STALE;
    f->piece_missing = err != 0;
    f->piece_answer_due |= err == -ERR_AGAIN || err == -ERR_STALE;
    return err;
}

int raft_stage_on_piece(struct raft *r, const struct raft_msg_SNAPSHOT *m)
{
    struct raft_follower *f = &r->follower;

    ASSERT(m->term == r->vote.term && m->from == f->leader.voter);
    if (m->index >= r->base.index && m->index <= max_u64(r->commit, f->received) &&
        raft_log_term(r, m->index) != m->index_term)
        return -ERR_FORMAT;
    if (m->stream < f->stream)
        return 0;
    if (m->stream > f->stream)
        begin_stream(f, m->stream, RAFT_BUG(RESUME_OUTLIVES_RESTART) ? m->nonce : 0);
    bool gap = m->piece > f->next_piece && !RAFT_BUG(SNAPSHOT_WITH_GAP);

    /* Another nonce answers an offer from before a restart, which may have lost some of the offered rows. */
    if (!is_useful(r, m->index) || m->nonce != f->nonce || (gap && f->nonce == 0))
        f->receiving = false;
    if (f->receiving && !gap && m->piece >= f->next_piece) {
        int err = stage_piece(r, m);

        if (err != 0)
            return err == -ERR_FORMAT ? err : 0;
        f->next_piece = m->piece + 1;
        if (m->end_index != 0)
            install(r, m);
    }
    f->piece_missing |= gap && f->nonce != 0;
    f->piece_answer_due = true;
    raft_stage_flush(r);
    return 0;
}
