/* Defers the requests that wait long for the disk. See group_stall.h. */
#include "core/linearizable/group/leader/group_batch.h"

/* About the time of a lookup on a network disk. */
#define CHECK_MS 3

/* For each session. A request without a record loses its read-ahead, and its worker's timer replaces the WAKE. */
#define ABSENT_MOST 64

struct absent {
    uint64_t number; /* under which its fetch has begun */
    uint32_t client;
    uint16_t cost;
    struct group_reach reach;
    bool fetched;
};

static struct absent *first_absent(const struct group_session *session)
{
    return (struct absent *)(void *)buf_head(&session->stall.absent);
}

static size_t absent_count(const struct group_session *session)
{
    return buf_len(&session->stall.absent) / sizeof(struct absent);
}

static struct group_label label_at(const struct group_session *session, uint64_t number)
{
    return group_defer_label(&session->deferrals, number);
}

void group_stall_watch(struct group_batch *b, struct group_session *session)
{
    struct group_label label = label_at(session, session->first);

    if (label.client == 0)
        return;
    if (label.age_ms != 0)
        session->stall.watched = group_max(session->stall.watched, session->first);
    if (b->lead->stall_check_ms == 0)
        b->lead->stall_check_ms = b->set->now_ms + CHECK_MS;
}

bool group_stall_must_defer(const struct group_session *session)
{
    struct group_label label = label_at(session, session->first);

    return label.client != 0 &&
           (session->first <= session->stall.overdue ||
            (label.behind != 0 &&
             group_defer_is_marked(&session->deferrals, session->first - label.behind)));
}

uint16_t group_stall_return(struct group_session *session)
{
    struct group_label label = label_at(session, session->first);

    for (size_t i = 0; label.age_ms != 0 && i < absent_count(session); i++) {
        struct absent *a = &first_absent(session)[i];
        uint16_t cost = a->cost;

        if (a->client != label.client)
            continue;
        session->speculations.reach = a->reach;
        *a = *first_absent(session);
        buf_consume(&session->stall.absent, sizeof *a);
        return cost;
    }
    return 0;
}

void group_stall_leave(struct group_batch *b, struct group_session *session, uint16_t cost)
{
    struct group_label label = label_at(session, session->first);

    ASSERT(label.client != 0);
    if (b->lead->data.guarded)
        b->set->hooks.gate.cancel(b->lead, session);
    /* The later requests of its connection only follow it. */
    if (session->first > session->stall.overdue)
        return;
    session->stall.overdue = session->stall.watched = 0;
    if (label.client == GROUP_UNNAMED_CLIENT)
        return;
    uint16_t earlier_cost = group_stall_return(session);
    const struct absent a = {session->first, label.client, (uint16_t)group_max(cost, earlier_cost),
                             session->speculations.reach, false};

    if (absent_count(session) == ABSENT_MOST)
        buf_consume(&session->stall.absent, sizeof a);
    (void)buf_append(&session->stall.absent, &a, sizeof a);
}

void group_stall_on_fetched(struct group_replica *r, struct group_session *session, uint64_t number,
                            uint64_t mask)
{
    for (size_t i = 0; i < absent_count(session); i++) {
        struct absent *a = &first_absent(session)[i];

        if (((a->number ^ number) & mask) != 0)
            continue;
        a->fetched = true;
        if (!session->broken)
            group_link_send(
                r->set, session->peer, r->group,
                &(struct group_msg){GROUP_MSG_WAKE,
                                    .u.WAKE = {.coordinator = session->id, .serial = a->client}});
    }
}

uint32_t group_stall_fetches(const struct group_session *session)
{
    uint32_t count = 0;

    for (size_t i = 0; i < absent_count(session); i++)
        count += !first_absent(session)[i].fetched;
    return count;
}

/* The other steps of a blocking command would come back at once. */
static bool can_be_deferred(const struct group_session *session)
{
    struct slice items = group_bytes(&session->items);
    struct group_item oldest;

    return label_at(session, session->first).client != 0 && group_msg_take_item(&items, &oldest) &&
           (!(oldest.tag & GROUP_BLOCKS) || oldest.bytes.data[0] == GROUP_STEP_BLOCK);
}

void group_stall_check(struct group_replica *r)
{
    r->lead->stall_check_ms = 0;
    GROUP_FOR_SESSIONS (r->lead, session) {
        struct group_stall *stall = &session->stall;

        if (session->broken || !group_cold_has_missed(session) || !can_be_deferred(session))
            continue;
        if (session->first > stall->watched) {
            stall->watched = session->first;
            while (label_at(session, stall->watched + 1).behind == 1)
                stall->watched++;
        } else if (group_cold_holds_up_others(session)) {
            stall->overdue = stall->watched;
            group_lead_wait(r->lead, session);
        }
        if (group_cold_waits(session))
            r->lead->stall_check_ms = r->set->now_ms + CHECK_MS;
    }
}
