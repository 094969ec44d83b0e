/* Leadership transfer (3.10). The leader stops serving, waits until its successor has the whole log
 * and all held replies are settled, and then tells the successor to stand.
 *
 * A damaged or unfit leader hands over as soon as it can. A healthy one hands over to the preferred
 * leader, to any voter in that one's data centre if it is elsewhere, or to any wanted voter if it is not wanted itself.
 * It tries seldom, because every attempt
 * pauses clients. A member with a slow disk would pause them for three syncs, so it succeeds only a leader that
 * is damaged or not wanted.
 *
 * A degraded leader hands over like an unfit one, but only to a voter that is better off. Each member reports its own
 * condition, so nodes with different views cannot pass leadership back and forth. */
#include "core/linearizable/raft/raft_impl.h"

/* The pauses between attempts, in multiples of election_ms. */
#define HANDOVER_PAUSE 1
#define DRIFT_PAUSE    9

void raft_set_unfit(struct raft *r, bool unfit)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    r->unfit = unfit;
}

void raft_set_degraded(struct raft *r, enum degraded_cause cause)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    r->degraded = cause == DEGRADED_NO ? 0 : cause == DEGRADED_LINK ? RAFT_BAD_LINK : RAFT_DEGRADED;
}

/* The last entries must commit first, which can need a slow voter. Only a leader that has to leave waits for that. */
static uint64_t attempt_duration_ms(const struct raft *r, const struct raft_peer *successor)
{
    const struct raft_leader *l = &r->leader;
    uint64_t duration_ms = raft_timing_catch_up_ms(r, successor);

    if (raft_change_wanted(r, &r->options.node) || RAFT_BUG(HANDOVER_IGNORES_SLOW_VOTER))
        return duration_ms;
    for (const struct raft_peer *p = l->peers; p < l->peers + l->peer_count; p++)
        if (!p->member.learner && (p->condition & RAFT_SLOW))
            duration_ms = max_u64(duration_ms, raft_timing_catch_up_ms(r, p));
    return duration_ms;
}

static void begin(struct raft *r, const struct raft_peer *p)
{
    struct raft_leader *l = &r->leader;
    uint64_t attempt_ms = attempt_duration_ms(r, p);
    uint64_t election_ms = r->options.election_ms;

    ASSERT(r->role == RAFT_LEADER && l->successor == 0);
    ASSERT(!p->member.learner);
    l->successor = p->member.voter;
    l->take_over_due_ms = 0;
    l->transfer_until_ms = r->now_ms + attempt_ms;
    l->handover_after_ms = l->transfer_until_ms + HANDOVER_PAUSE * election_ms;
    l->drift_after_ms = l->transfer_until_ms + DRIFT_PAUSE * election_ms;
}

int raft_transfer(struct raft *r, const struct node_id *to)
{
    raft_check(r);
    if (r->role != RAFT_LEADER)
        return -ERR_UNAVAILABLE;
    int at = raft_lead_peer_at(r, to);

    if (at < 0 || r->leader.peers[at].member.learner)
        return -ERR_NOTFOUND;
    if (r->leader.successor != 0)
        return -ERR_BUSY;
    begin(r, &r->leader.peers[at]);
    return 0;
}

/* An unfit successor is still better than a damaged leader, which serves nothing. */
static bool can_succeed(const struct raft *r, const struct raft_peer *p, uint8_t tolerated)
{
    uint8_t obstacles = r->damaged ? RAFT_DAMAGED : RAFT_CONDITIONS & ~(RAFT_SHORT | tolerated);

    return !p->member.learner && !(p->condition & obstacles) && !p->probing &&
           p->next > r->commit && p->match >= r->leader.first_index && raft_lead_peer_active(r, p);
}

static bool is_at_home(const struct raft *r)
{
    for (uint32_t i = 0; i < r->wanted_at_home; i++)
        if (node_id_equal(&r->wanted[i], &r->options.node))
            return true;
    return COORD_BUG(GROUP_DC_ONLY_PREFERRED_SUCCEEDS);
}

static const struct raft_peer *choose_successor(const struct raft *r, uint8_t tolerated)
{
    const struct raft_leader *l = &r->leader;
    bool ailing = r->damaged || r->unfit || (r->degraded != 0 && !COORD_BUG(GROUP_DEGRADED_LEADS));
    uint32_t choices = r->wanted_count;

    ASSERT(l->successor == 0);
    if (!ailing && raft_change_wanted(r, &r->options.node))
        choices = is_at_home(r) ? 1 : r->wanted_at_home;
    /* Nodes that disagree about the wanted list must not pass leadership back and forth at once. */
    if (r->now_ms < (ailing ? l->handover_after_ms : l->drift_after_ms))
        return NULL;
    for (uint32_t i = 0; i < choices; i++) {
        int at = raft_lead_peer_at(r, &r->wanted[i]);

        if (at >= 0 && can_succeed(r, &l->peers[at], tolerated))
            return &l->peers[at];
    }
    for (uint32_t i = 0; ailing && i < l->peer_count; i++)
        if (can_succeed(r, &l->peers[i], tolerated))
            return &l->peers[i];
    return NULL;
}

static const struct raft_peer *best_successor(const struct raft *r)
{
    uint8_t tolerated = RAFT_BUG(SLOW_SUCCESSOR)             ? RAFT_SLOW
                        : COORD_BUG(GROUP_DEGRADED_SUCCEEDS) ? RAFT_BAD_LINK | RAFT_DEGRADED
                                                             : 0;
    const struct raft_peer *p = choose_successor(r, tolerated);

    if (p == NULL && (r->unfit || r->degraded == RAFT_DEGRADED))
        p = choose_successor(r, RAFT_BAD_LINK);
    if (p != NULL || raft_change_wanted(r, &r->options.node))
        return p;
    /* Another unwanted voter would win the election before a slow successor has synced its vote, and then hand over in turn. */
    bool defers = !r->unfit && raft_change_removes_others_first(r) && !RAFT_BUG(LEAVERS_ALTERNATE);

    return choose_successor(r, (defers ? 0 : RAFT_SLOW) | RAFT_BAD_LINK | RAFT_DEGRADED);
}

bool raft_transfer_is_due(const struct raft *r)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    return r->role == RAFT_LEADER && r->leader.successor == 0 && best_successor(r) != nullptr;
}

void raft_transfer_postpone(struct raft *r, uint64_t until_ms)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    ASSERT(r->role == RAFT_LEADER);
    r->leader.handover_after_ms = r->leader.drift_after_ms = until_ms;
}

/* A damaged leader sends no snapshot, so its last entries may commit only under its successor. */
static bool owes_snapshot(const struct raft *r)
{
    for (uint32_t i = 0; r->damaged && i < r->leader.peer_count; i++)
        if (r->leader.peers[i].behind)
            return true;
    return false;
}

uint64_t raft_transfer_flush(struct raft *r)
{
    struct raft_leader *l = &r->leader;
    const struct raft_peer *p;

    ASSERT(r->role == RAFT_LEADER);
    if (r->now_ms >= l->transfer_until_ms)
        l->successor = 0;
    if (l->successor == 0) {
        p = best_successor(r);
        if (p == NULL)
            return RAFT_NEVER;
        begin(r, p);
    }
    /* Membership does not change during a transfer. */
    for (p = l->peers; p->member.voter != l->successor; p++)
        ASSERT(p + 1 < l->peers + l->peer_count);
    /* The time for syncs is not granted to a successor that has fallen silent, or has no more to sync. */
    uint64_t election_ms = raft_timing_election_ms(r, p->round_trip_ms);

    if (r->now_ms - p->heard_ms > election_ms) {
        l->successor = 0;
        return r->now_ms + 1;
    }
    if (p->match < r->last.index || (r->commit < r->last.index && !owes_snapshot(r)) ||
        l->confirmed_round < l->round)
        return l->transfer_until_ms;
    l->transfer_until_ms = min_u64(l->transfer_until_ms, r->now_ms + election_ms);
    if (r->now_ms >= l->take_over_due_ms) {
        raft_send(r, &p->member, &(struct raft_msg){.kind = RAFT_MSG_TAKE_OVER});
        l->take_over_due_ms = r->now_ms + r->options.retry_ms;
        /* With a faster disk, this replica would win every election before the successor has synced its vote. */
        if ((p->condition & RAFT_SLOW) && !RAFT_BUG(LEAVER_STANDS_AGAIN))
            r->abstain_until_ms = r->now_ms + 2 * raft_timing_catch_up_ms(r, p);
    }
    return min_u64(l->take_over_due_ms, l->transfer_until_ms);
}
