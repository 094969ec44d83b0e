/* Which part of the log the other members still need. The host decides how much of it to keep.
 *
 * The leader's heartbeats carry the oldest index that any member needs. Every replica keeps the log from there, so a member that
 * returns after an election needs no snapshot either. Safety never depends on any of this. */
#include "core/linearizable/raft/raft_impl.h"

/* In election timeouts. */
#define SILENT_ELECTIONS  10  /* without an answer make a member absent */
#define STALLED_ELECTIONS 100 /* without progress end a member's catch-up */

void raft_retain_set_upgraded(struct raft *r, bool upgraded)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    r->announces_retention = upgraded;
}

/* A network partition does not always close the link. */
static bool is_silent(const struct raft *r, const struct raft_peer *p)
{
    return r->now_ms - p->heard_ms >
           SILENT_ELECTIONS * raft_timing_election_ms(r, p->round_trip_ms);
}

uint64_t raft_log_needed(const struct raft *r)
{
    uint64_t needed = r->last.index;

    raft_check(r);
    for (uint32_t i = 0; i < r->leader.peer_count; i++) {
        const struct raft_peer *p = &r->leader.peers[i];

        if (raft_change_is_non_voting(r, p) && is_silent(r, p))
            continue;
        if (p->stream.id != 0)
            needed = min_u64(needed, p->stream.start.index);
        else if (!p->down && !p->replaced)
            needed = min_u64(needed, p->match);
    }
    return max_u64(needed, r->base.index);
}

static bool needs_snapshot(const struct raft_peer *p)
{
    return p->behind || (p->condition & RAFT_DAMAGED);
}

/* The peer needs the entries after this index. */
static uint64_t needed_by(const struct raft *r, const struct raft_peer *p)
{
    return needs_snapshot(p) || p->match < r->base.index ? p->retention.index : p->match;
}

struct raft_retention raft_log_retention(const struct raft *r)
{
    struct raft_retention out = {.any = r->role == RAFT_LEADER ? RAFT_NEVER : r->retained,
                                 .advancing = RAFT_NEVER};

    CHECK_MAGIC(r, RAFT_MAGIC);
    for (uint32_t i = 0; i < r->leader.peer_count; i++) {
        const struct raft_peer *p = &r->leader.peers[i];
        uint64_t index = needed_by(r, p);
        /* The rest of the log is useless to a member that lacks discarded entries. */
        bool is_too_late = index < r->base.index && !RAFT_BUG(LOG_KEPT_IN_VAIN);

        if (p->replaced ||
            ((p->down || is_silent(r, p)) && (is_too_late || RAFT_BUG(ABSENT_MEMBER_FORGOTTEN))))
            continue;
        out.any = min_u64(out.any, index);
        if (!is_too_late && r->now_ms < p->retention.advancing_until_ms &&
            (!p->down || needs_snapshot(p)))
            out.advancing = min_u64(out.advancing, index);
    }
    out.any = max_u64(out.any, r->base.index);
    return out;
}

/* The leader may itself be the next absent member. */
uint64_t raft_retain_index(const struct raft *r)
{
    ASSERT(r->role == RAFT_LEADER);
    return max_u64(min_u64(raft_log_retention(r).any, min_u64(r->commit, r->synced)),
                   r->base.index);
}

uint64_t raft_retain_inherited(const struct raft *r)
{
    if (RAFT_BUG(ELECTION_ENDS_RETENTION))
        return r->commit;
    return r->retained == RAFT_NEVER ? r->base.index : max_u64(r->retained, r->base.index);
}

void raft_retain_follow_peer(const struct raft *r, struct raft_peer *p)
{
    uint64_t progress = p->stream.id != 0 ? p->stream.acked : p->match;

    ASSERT(r->role == RAFT_LEADER);
    if (p->stream.id != 0)
        p->retention.index = p->stream.start.index;
    if (progress > p->retention.progress && (p->stream.id != 0 || p->next <= r->commit))
        p->retention.advancing_until_ms =
            r->now_ms + STALLED_ELECTIONS * raft_timing_election_ms(r, p->round_trip_ms);
    p->retention.progress = progress;
}
