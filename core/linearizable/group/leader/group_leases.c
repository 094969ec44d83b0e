/* A leader's lease clock, and the barrier that precedes the end of a lease. */
#include "core/linearizable/group/leader/group_batch.h"

/* A turn that is this late shows a pause of the process. Of each pause, so much counts, so the clock never stops for good. */
#define PAUSE_MS 200

/* Besides the network's delay, a worker needs this long to report a backlog. Leases that end within this time share an entry. */
#define COLLECT_MS (2 * (uint64_t)GROUP_BACKLOG_MS)

/* Between two looks at all sessions. */
#define CHECK_MS 5

void group_leases_open(struct group_replica *r)
{
    struct group_leases *leases = &r->lead->leases;

    *leases = (struct group_leases){.read_ms = r->set->now_ms, .deadline_ms = GROUP_NEVER};
    r->lead->data.renewals = &leases->renewals;
}

/* A paused leader cannot know which renewals have failed to reach it. The pause may have begun right after the last reading. */
static uint64_t read_clock(struct group_leases *leases, uint64_t now_ms)
{
    if (now_ms > leases->read_ms + PAUSE_MS && now_ms - PAUSE_MS > leases->next_turn_ms)
        leases->paused_ms += now_ms - leases->read_ms - PAUSE_MS;
    leases->read_ms = group_max(leases->read_ms, now_ms);
    ASSERT(leases->paused_ms <= leases->read_ms);
    return leases->read_ms - leases->paused_ms;
}

static uint64_t clock_ms(struct group_replica *r)
{
    return read_clock(&r->lead->leases, r->set->now_ms);
}

void group_leases_start_batch(struct group_replica *r)
{
    struct group_lead *l = r->lead;

    read_clock(&l->leases, l->data.now_ms);
    l->data.paused_ms = l->leases.paused_ms;
    l->leases.renewals.index = r->rows.index;
}

void group_leases_on_forward(struct group_replica *r, struct group_session *session,
                             uint64_t backlog_ms)
{
    session->leases.heard_ms = clock_ms(r);
    session->leases.backlog_ms = backlog_ms;
}

void group_leases_on_failed(struct group_replica *r, struct slice request)
{
    data_renewals_add_failed(&r->lead->leases.renewals, request, clock_ms(r));
}

void group_leases_on_dropped(struct group_replica *r, struct slice items)
{
    struct group_item request;

    while (group_msg_take_item(&items, &request))
        if ((request.tag & (GROUP_WRITE | GROUP_SCRIPT | GROUP_BLOCKS)) == GROUP_WRITE)
            group_leases_on_failed(r, request.bytes);
}

/* The barrier. */

/* A round trip that was measured only once may be that of a frozen node. */
static uint64_t network_delay_ms(const struct group_set *s)
{
    return group_min(group_path_farthest_ms(s), 2 * (uint64_t)s->options.election_ms);
}

/* A worker that is dead or cut off must not keep leases alive. Any other probes while it waits. */
static bool is_alive(const struct group_set *s, const struct group_session *session,
                     uint64_t now_ms)
{
    return now_ms <= session->leases.heard_ms + group_pause_ms(s);
}

static bool has_collected(const struct group_replica *r, uint64_t now_ms)
{
    uint64_t age_ms = now_ms - r->lead->leases.started_ms;
    uint64_t delay_ms = network_delay_ms(r->set);

    GROUP_FOR_SESSIONS (r->lead, session) {
        const struct group_leases_session *own = &session->leases;

        if (own->backlog_ms != 0 &&
            own->backlog_ms + delay_ms + (now_ms - own->heard_ms) >= age_ms &&
            is_alive(r->set, session, now_ms) && !GROUP_BUG(LEASE_IGNORES_BACKLOG))
            return false;
    }
    return true;
}

/* The numbers of requests outlast an attempt. So the barrier also waits for those that a worker has to send again. */
static bool has_drained(const struct group_replica *r, uint64_t now_ms)
{
    GROUP_FOR_SESSIONS (r->lead, session) {
        uint64_t barrier = GROUP_BUG(LEASE_AWAITS_IDLE) ? session->end : session->leases.barrier;
        bool waits_for_leader = session->first < session->end &&
                                session->produced < session->received + LIMIT_GROUP_WINDOW;

        if (group_max(session->released, session->floor) < barrier &&
            (waits_for_leader || is_alive(r->set, session, now_ms)) &&
            !GROUP_BUG(LEASE_IGNORES_QUEUE))
            return false;
    }
    return true;
}

static void advance_barrier(struct group_replica *r, uint64_t now_ms)
{
    struct group_leases *leases = &r->lead->leases;

    ASSERT(leases->cutoff_ms <= leases->started_ms && leases->started_ms <= now_ms);
    leases->check_ms = now_ms + CHECK_MS;
    switch (leases->barrier) {
    case GROUP_BARRIER_IDLE:
        leases->started_ms = now_ms;
        leases->check_ms = now_ms + COLLECT_MS + network_delay_ms(r->set);
        leases->barrier = GROUP_BARRIER_COLLECTING;
        break;
    case GROUP_BARRIER_COLLECTING:
        if (!has_collected(r, now_ms))
            break;
        GROUP_FOR_SESSIONS (r->lead, session)
            session->leases.barrier = session->end;
        leases->check_ms = now_ms;
        leases->barrier = GROUP_BARRIER_DRAINING;
        break;
    case GROUP_BARRIER_DRAINING:
        if (!has_drained(r, now_ms))
            break;
        leases->cutoff_ms = leases->started_ms;
        leases->deadline_ms = GROUP_NEVER; /* the sweep finds the next one */
        r->lead->sweep_due_ms = 0;
        leases->barrier = GROUP_BARRIER_IDLE;
        break;
    }
}

static uint64_t barrier_due_ms(const struct group_leases *leases)
{
    return leases->barrier == GROUP_BARRIER_IDLE ? leases->deadline_ms : leases->check_ms;
}

void group_leases_turn(struct group_replica *r)
{
    struct group_leases *leases = &r->lead->leases;
    uint64_t now_ms = clock_ms(r);
    /* Another entry can take the index of a batch that is still open. */
    uint64_t ended = leases->renewals.index - group_batch_is_open(r);

    data_renewals_answer(&leases->renewals, group_min(r->applied, ended), now_ms);
    if (now_ms >= barrier_due_ms(leases))
        advance_barrier(r, now_ms);
}

uint64_t group_leases_schedule(struct group_replica *r, uint64_t due_ms)
{
    struct group_leases *leases = &r->lead->leases;

    if (barrier_due_ms(leases) != GROUP_NEVER)
        due_ms = group_min(due_ms, barrier_due_ms(leases) + leases->paused_ms);
    leases->next_turn_ms = due_ms;
    return due_ms;
}
