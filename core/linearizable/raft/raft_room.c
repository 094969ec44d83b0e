/* What a leader knows of its members' disk space. They report it in their conditions. */
#include "core/linearizable/raft/raft_impl.h"

#define LAG_BYTES   (1u << 20)
#define LAG_ENTRIES 8

static bool is_short_and_full(const struct raft_peer *p)
{
    return (p->condition & RAFT_SHORT) && (p->condition & (RAFT_UNFIT | RAFT_FULL));
}

static bool is_full(const struct raft_peer *p)
{
    return (p->condition & RAFT_FULL) || is_short_and_full(p);
}

static bool is_reachable(const struct raft_peer *p)
{
    return !p->down && !p->replaced;
}

/* Does it lack much of the committed log? The window has the sizes of the entries that were sent. */
static bool lags(const struct raft *r, const struct raft_peer *p)
{
    const struct raft_window *w = &p->window;
    uint64_t bytes = 0;

    for (uint32_t i = 0; i < w->count; i++) {
        uint32_t at = (w->first + i) % LIMIT_RAFT_IN_FLIGHT;

        bytes += w->runs[at].last_index <= r->commit ? w->runs[at].bytes : 0;
    }
    return bytes >= LAG_BYTES || p->next + LAG_ENTRIES <= r->commit;
}

void raft_room_set_short(struct raft *r, bool is_short)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    r->room = (r->room & RAFT_FULL) | (is_short ? RAFT_SHORT : 0);
}

void raft_room_set_full(struct raft *r, bool full)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    r->room = (r->room & RAFT_SHORT) | (full ? RAFT_FULL : 0);
}

bool raft_room_is_short(const struct raft *r)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    for (const struct raft_peer *p = r->leader.peers; p < r->leader.peers + r->leader.peer_count;
         p++)
        if ((p->condition & RAFT_SHORT) && is_reachable(p) && !raft_change_is_non_voting(r, p))
            return true;
    return r->room & RAFT_SHORT;
}

static bool any_voter(const struct raft *r, bool (*matches)(const struct raft_peer *))
{
    for (const struct raft_peer *p = r->leader.peers; p < r->leader.peers + r->leader.peer_count;
         p++)
        if (matches(p) && !p->member.learner && is_reachable(p))
            return true;
    return false;
}

bool raft_room_lacks_majority(const struct raft *r)
{
    uint32_t with_room = 1;

    CHECK_MAGIC(r, RAFT_MAGIC);
    if (!any_voter(r, is_full))
        return false;
    /* A lagging voter may be full once it has caught up. Meanwhile those that are also short of space would use up their
     * last bytes. Otherwise lag is no reason to refuse writes, because a healthy voter often lags under load. */
    bool lag_counts = any_voter(r, is_short_and_full);

    for (uint32_t i = 0; i < r->leader.peer_count; i++) {
        const struct raft_peer *p = &r->leader.peers[i];

        with_room +=
            !p->member.learner && is_reachable(p) && !is_full(p) && !(lag_counts && lags(r, p));
    }
    return with_room <= raft_config_voters(&r->config) / 2;
}

bool raft_room_awaits_majority(const struct raft *r)
{
    uint32_t now = 1, soon = 1;

    if (!any_voter(r, is_full))
        return false;
    for (uint32_t i = 0; i < r->leader.peer_count; i++) {
        const struct raft_peer *p = &r->leader.peers[i];

        if (p->member.learner || !is_reachable(p))
            continue;
        now += !is_full(p) && !lags(r, p);
        soon += !is_full(p) || !(p->condition & RAFT_UNFIT);
    }
    uint32_t half = raft_config_voters(&r->config) / 2;

    return now <= half && soon > half;
}

bool raft_room_can_reload(const struct raft *r, const struct node_id *node)
{
    int at = raft_lead_peer_at(r, node);
    uint32_t intact = 1;

    if (at < 0 || !is_short_and_full(&r->leader.peers[at]) || r->damaged ||
        raft_change_is_non_voting(r, &r->leader.peers[at]))
        return false;
    for (uint32_t i = 0; i < r->leader.peer_count; i++) {
        const struct raft_peer *p = &r->leader.peers[i];

        intact += i != (uint32_t)at && !p->member.learner && raft_lead_peer_active(r, p) &&
                  !(p->condition & (RAFT_DAMAGED | RAFT_REPLAYING));
    }
    return intact > raft_config_voters(&r->config) / 2;
}

void raft_room_state_dropped(struct raft *r)
{
    ASSERT(r->role != RAFT_LEADER);
    raft_state_damaged(r);
    r->follower.receiving = false;
    r->staged_index = 0;
}
