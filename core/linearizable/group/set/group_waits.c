/* Counts the waiting requests of a leader and of a forwarder. See group_waits.h. */
#include "core/linearizable/group/set/group_waits.h"

/* The followers sync while the leader does. Only what they take longer counts as a wait for them. */
static enum wait_cause cause_of_ticket(const struct group_replica *r,
                                       const struct raft_ticket *ticket)
{
    const struct ring_view *view = r->set->view;
    uint64_t synced = raft_member_synced(r->raft, &view->members[view->self].id);

    if (raft_ticket_state(r->raft, ticket) == 0)
        return WAIT_ON_QUEUE;
    return ticket->index > group_max(synced, raft_committed(r->raft)) ? WAIT_ON_SYNC
                                                                      : WAIT_ON_REPLICAS;
}

/* An item with a tag only stands in for a request that was answered early or deferred. A large reply counts with its last piece. */
static uint64_t replies_in(const struct group_held *held)
{
    struct slice rest = group_bytes(&held->replies);
    struct group_item item;
    uint64_t count = 0;

    if (held->piece_total > 0)
        return held->waiter != 0 || held->piece_offset + rest.len == held->piece_total;
    while (held->session != NULL && group_msg_take_item(&rest, &item))
        count += item.tag == 0;
    return count;
}

static void count_held(const struct group_replica *r, const struct group_held *held,
                       struct waits *waits)
{
    for (; held != NULL; held = held->next) {
        bool passes = held->early && held->early_ticket.term != 0;

        waits->on[cause_of_ticket(r, passes ? &held->early_ticket : &held->ticket)] +=
            replies_in(held);
    }
}

/* A session's requests run in order, so all wait for what the oldest does. */
static enum wait_cause cause_of_session(const struct group_replica *r,
                                        const struct group_session *session)
{
    if (session->locked)
        return WAIT_ON_LOCK;
    if (session->speculations.reading > 0 || r->lead->await.until_ms > r->set->now_ms)
        return WAIT_ON_DISK_READ;
    return WAIT_ON_QUEUE;
}

void group_waits_count_leader(const struct group_replica *r, struct waits *waits)
{
    const struct group_lead *l = r->lead;

    count_held(r, l->first_held, waits);
    waits->on[WAIT_ON_DISK_READ] += l->await.until_ms > r->set->now_ms;
    GROUP_FOR_SESSIONS (l, session) {
        waits->on[cause_of_session(r, session)] += group_cold_unanswered(session);
        waits->on[WAIT_ON_DISK_READ] += group_stall_fetches(session);
        count_held(r, session->first_unsent, waits);
    }
}

bool group_waits_count_sent(const struct group_set *s, const struct group_forwarder *f,
                            struct waits *waits)
{
    if (f->peer.member == s->view->self)
        return false;
    waits->on[f->peer.member == RING_NO_OWNER ? WAIT_ON_REPLICAS : WAIT_ON_FORWARDED]++;
    return true;
}

void group_waits_count_forwarder(const struct group_set *s, const struct group_forwarder *f,
                                 struct waits *waits)
{
    for (uint64_t number = f->floor; number < f->end; number++) {
        const struct group_pending *p = group_forwarder_pending(f, number);

        if (p->answered || p->token == GROUP_NO_TOKEN)
            continue;
        if (number >= f->unsent && f->peer.member != RING_NO_OWNER)
            waits->on[WAIT_ON_QUEUE]++;
        else
            group_waits_count_sent(s, f, waits);
    }
}
