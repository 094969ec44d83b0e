/* Admission of messages. Each passes these checks in order: its form, the group and founding id, the
 * era, the receiver's voter id, the term. Then it goes to its handler. */
#include "core/linearizable/raft/raft_impl.h"

/* Only requests are answered with a refusal, so that two replicas never refuse each other forever. */
static bool is_request(enum raft_msg_kind kind)
{
    return kind == RAFT_MSG_HEARTBEAT || kind == RAFT_MSG_VOTE || kind == RAFT_MSG_APPEND ||
           kind == RAFT_MSG_SNAPSHOT || kind == RAFT_MSG_SNAPSHOT_PROBE;
}

static void answer_stale(struct raft *r, const struct raft_member *from, enum raft_msg_kind kind)
{
    if (is_request(kind))
        raft_send(r, from, &(struct raft_msg){.kind = RAFT_MSG_STALE});
}

void raft_announce_era(struct raft *r, const struct raft_member *to)
{
    raft_check(r);
    if (r->end == RAFT_RUNNING && to->voter != r->vote.voter)
        raft_send(r, to, &(struct raft_msg){.kind = RAFT_MSG_STALE});
}

static int from_leader(struct raft *r, const struct raft_member *from, const struct raft_msg *m)
{
    int err = raft_follow_leader(r, from);

    if (err != 0)
        return err;
    ASSERT(r->role == RAFT_FOLLOWER);
    switch (m->kind) {
    case RAFT_MSG_HEARTBEAT:
        return raft_follow_on_heartbeat(r, &m->u.HEARTBEAT);
    case RAFT_MSG_APPEND:
        return raft_follow_on_append(r, &m->u.APPEND);
    case RAFT_MSG_SNAPSHOT:
        return raft_stage_on_piece(r, &m->u.SNAPSHOT);
    case RAFT_MSG_SNAPSHOT_PROBE:
        return raft_stage_on_probe(r, &m->u.SNAPSHOT_PROBE);
    case RAFT_MSG_TAKE_OVER:
        raft_elect_take_over(r);
        return 0;
    default:
        UNREACHABLE();
    }
}

static int from_follower(struct raft *r, const struct raft_member *from, const struct raft_msg *m)
{
    struct raft_peer *p = raft_lead_peer(r, from);

    if (p == NULL)
        return 0;
    ASSERT(r->role == RAFT_LEADER);
    if (m->kind == RAFT_MSG_APPEND_DONE)
        return raft_replicate_on_done(r, p, &m->u.APPEND_DONE);
    if (m->kind == RAFT_MSG_SNAPSHOT_OFFER)
        return raft_snapshot_on_offer(r, p, &m->u.SNAPSHOT_OFFER);
    ASSERT(m->kind == RAFT_MSG_SNAPSHOT_DONE);
    return raft_snapshot_on_done(r, p, &m->u.SNAPSHOT_DONE);
}

/* Pre-votes and messages about replicas outside the group must not depose a leader by their term. */
static bool handle_without_term(struct raft *r, const struct raft_member *from,
                                const struct raft_msg *m)
{
    switch (m->kind) {
    case RAFT_MSG_IDENTITY:
        raft_change_on_identity(r, from, m->u.IDENTITY.addressed);
        return true;
    case RAFT_MSG_LEAVE:
        raft_change_on_leave(r, from);
        return true;
    case RAFT_MSG_RELEASE:
        raft_change_on_release(r, &m->u.RELEASE);
        return true;
    case RAFT_MSG_VOTE:
        if (m->u.VOTE.pre)
            raft_elect_on_vote(r, from, &m->u.VOTE);
        return m->u.VOTE.pre;
    case RAFT_MSG_VOTE_DONE:
        /* A replica grants a pre-vote without leaving its own, possibly earlier, term. */
        if (!m->u.VOTE_DONE.pre || m->u.VOTE_DONE.term > r->vote.term)
            return false;
        raft_elect_on_vote_done(r, from, &m->u.VOTE_DONE);
        return true;
    case RAFT_MSG_HEARTBEAT:
        if (m->u.HEARTBEAT.to != 0)
            return false;
        raft_change_on_outsider_heartbeat(r, from, m->u.HEARTBEAT.invited);
        return m->u.HEARTBEAT.term < r->vote.term;
    default:
        return false;
    }
}

static int dispatch(struct raft *r, const struct raft_member *from, uint64_t term,
                    const struct raft_msg *m)
{
    if (handle_without_term(r, from, m))
        return 0;
    if (term < r->vote.term) {
        answer_stale(r, from, m->kind);
        return 0;
    }
    if (term > r->vote.term)
        raft_elect_enter_term(r, term);
    ASSERT(term == r->vote.term);
    switch (m->kind) {
    case RAFT_MSG_VOTE:
        raft_elect_on_vote(r, from, &m->u.VOTE);
        return 0;
    case RAFT_MSG_VOTE_DONE:
        raft_elect_on_vote_done(r, from, &m->u.VOTE_DONE);
        return 0;
    case RAFT_MSG_APPEND_DONE:
    case RAFT_MSG_SNAPSHOT_DONE:
    case RAFT_MSG_SNAPSHOT_OFFER:
        return from_follower(r, from, m);
    case RAFT_MSG_STALE:
        return 0;
    default:
        return from_leader(r, from, m);
    }
}

static int admit(struct raft *r, const struct raft_member *from, const struct raft_header *h,
                 const struct raft_msg *m)
{
    if (r->vote.era == 0) {
        ASSERT(r->last.index == 0);
        r->vote.era = h->era;
        raft_log_save_vote(r);
        r->era_write = r->writes;
    }
    if (h->era > r->vote.era) {
        raft_end(r, RAFT_SUPERSEDED);
        return 0;
    }
    if (h->era < r->vote.era && !RAFT_BUG(OLD_ERA_ACCEPTED)) {
        answer_stale(r, from, m->kind);
        return -ERR_STALE;
    }
    if (h->to != 0 && h->to != r->vote.voter) {
        if (is_request(m->kind))
            raft_send(r, from,
                      &(struct raft_msg){RAFT_MSG_IDENTITY, .u.IDENTITY.addressed = h->to});
        return -ERR_STALE;
    }
    return dispatch(r, from, h->term, m);
}

int raft_receive(struct raft *r, const struct node_id *from, const struct raft_msg *m)
{
    raft_check(r);
    if (raft_msg_check(m) != 0)
        return -ERR_FORMAT;
    struct raft_header h = raft_msg_header(m);

    if (h.group != r->options.group || h.database != r->options.database ||
        h.founding != r->options.founding)
        return -ERR_DENIED;
    if (node_id_is_zero(from) || node_id_equal(from, &r->options.node) || h.from == r->vote.voter)
        return -ERR_FORMAT;
    if (r->end != RAFT_RUNNING)
        return 0;
    int err = admit(r, &(struct raft_member){.node = *from, .voter = h.from}, &h, m);

    raft_check(r);
    return err;
}
