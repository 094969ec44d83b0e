/* Which part of the log the other members still need. The host decides how much of it to keep.
 *
 * The leader's heartbeats carry the oldest index that any member needs. Every replica keeps the log from there, so a member that
 * returns after an election needs no snapshot either. Safety never depends on any of this. */
#include "core/linearizable/raft/raft_impl.h"

/* In election timeouts. */
#define SILENT_ELECTIONS  10  /* without an answer make a member absent */
#define STALLED_ELECTIONS 100 /* without progress end a member's catch-up */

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
            needed = min_u64(needed, max_u64(p->match, p->lag.base));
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
    return needs_snapshot(p) || p->match < raft_lag_base(r, p) ? p->retention.index : p->match;
}

struct raft_retention raft_log_retention(const struct raft *r)
{
    struct raft_retention out =
        r->role == RAFT_LEADER ? (struct raft_retention){RAFT_NEVER, RAFT_NEVER} : r->retained;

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
struct raft_retention raft_retain_for_all(const struct raft *r)
{
    struct raft_retention out = raft_log_retention(r);

    ASSERT(r->role == RAFT_LEADER);
    out.any = max_u64(min_u64(out.any, min_u64(r->commit, r->synced)), r->base.index);
    return out;
}

void raft_retain_announce(const struct raft *r, struct raft_msg_HEARTBEAT *m)
{
    struct raft_retention retention = raft_retain_for_all(r);

    m->retained = retention.any;
    m->advancing = retention.advancing != RAFT_NEVER ? retention.advancing : 0;
}

void raft_retain_on_heartbeat(struct raft *r, const struct raft_msg_HEARTBEAT *m)
{
    r->retained.any = m->retained != 0 && !RAFT_BUG(ONLY_LEADER_RETAINS) ? m->retained : RAFT_NEVER;
    r->retained.advancing = m->advancing != 0 ? m->advancing : RAFT_NEVER;
}

static void note_progress(const struct raft *r, struct raft_peer *p)
{
    p->retention.advancing_until_ms =
        r->now_ms + STALLED_ELECTIONS * raft_timing_election_ms(r, p->round_trip_ms);
}

void raft_retain_add_peer(const struct raft *r, struct raft_peer *p)
{
    p->retention.index =
        max_u64(r->retained.any != RAFT_NEVER ? r->retained.any : 0, r->base.index);
    if (RAFT_BUG(ELECTION_ENDS_RETENTION))
        p->retention.index = r->commit;
    if (r->retained.advancing != 0 && r->retained.advancing != RAFT_NEVER)
        note_progress(r, p);
}

void raft_retain_follow_peer(const struct raft *r, struct raft_peer *p)
{
    uint64_t progress = p->stream.id != 0 ? p->stream.acked : p->match;

    ASSERT(r->role == RAFT_LEADER);
    if (p->stream.id != 0)
        p->retention.index = p->stream.start.index;
    if (progress > p->retention.progress && (p->stream.id != 0 || p->next <= r->commit))
        note_progress(r, p);
    else if (p->match >= r->commit && !needs_snapshot(p))
        p->retention.advancing_until_ms = 0;
    p->retention.progress = progress;
}
