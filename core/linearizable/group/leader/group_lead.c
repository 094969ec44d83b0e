/* A leader's sessions, which put each forwarder's requests in order, and the replies that it holds until
 * Raft has settled their tickets. All of it ends with the term. */
#include "core/linearizable/group/leader/group_batch.h"

#include "core/linearizable/data/data_evict.h"

#include <stdlib.h>

/* A correct forwarder never has more bytes of requests without a reply. */
#define SESSION_BYTES (LIMIT_GROUP_WINDOW + LIMIT_GROUP_REQUEST + 16)

/* What a message for subscribers counts toward a slice, besides its bytes. */
#define MESSAGE_WORK 128

static void send_refusal(struct group_replica *r, struct group_peer to, uint64_t session_id,
                         uint64_t attempt, bool gap)
{
    group_link_send(r->set, to, r->group,
                    &(struct group_msg){
                        GROUP_MSG_REFUSED,
                        .u.REFUSED = {.session_id = session_id, .attempt = attempt, .gap = gap}});
}

static void end_transfers(struct group_set *s, struct group_session *session)
{
    group_upload_end(s, session);
    for (struct group_held *held; (held = session->first_unsent) != NULL;) {
        session->first_unsent = held->next;
        group_lead_drop_held(held);
    }
}

static void cancel_oldest(struct group_replica *r, struct group_session *session)
{
    if (r->lead->data.guarded)
        r->set->hooks.gate.cancel(r->lead, session);
}

static void refuse(struct group_replica *r, struct group_session *session, bool gap)
{
    ASSERT(!session->broken);
    session->broken = true;
    session->first = session->end;
    group_leases_on_dropped(r, group_bytes(&session->items));
    buf_free(&session->items);
    group_block_drop(r->lead, session);
    group_track_stop(r->lead, session);
    cancel_oldest(r, session);
    end_transfers(r->set, session);
    send_refusal(r, session->peer, session->id, session->attempt, gap);
}

void group_lead_refuse_session(struct group_replica *r, struct group_session *session, bool gap)
{
    refuse(r, session, gap);
}

/* A forwarder that has given up its request sends nothing more, so its transfer would keep its memory. */
static void refuse_abandoned(struct group_replica *r)
{
    const struct group_set *s = r->set;
    struct group_lead *l = r->lead;

    if (!l->has_transfers || s->now_ms < l->transfers_due_ms)
        return;
    l->transfers_due_ms = s->now_ms + s->options.election_ms;
    l->has_transfers = false;
    GROUP_FOR_SESSIONS (l, session) {
        if (session->upload.total == 0 && session->first_unsent == NULL)
            continue;
        if (s->now_ms > session->used_ms + group_timeout_ms(s, r->database) + group_pause_ms(s))
            refuse(r, session, false);
        else
            l->has_transfers = true;
    }
}

void group_lead_refuse(struct group_replica *r, const struct group_peer *peer)
{
    ASSERT(r->lead->serving || r->lead->sessions.count == 0);
    GROUP_FOR_SESSIONS (r->lead, session)
        if (!session->broken && (peer == NULL || group_peer_equal(*peer, session->peer)))
            refuse(r, session, false);
}

void group_lead_refuse_silent(struct group_replica *r)
{
    const struct group_set *s = r->set;

    ASSERT(r->lead->sessions.count > 0 || r->lead->waiters.links == 0);
    if (r->lead->waiters.links == 0 || s->now_ms < r->lead->silence_due_ms)
        return;
    r->lead->silence_due_ms = s->now_ms + group_retry_ms(s);
    GROUP_FOR_SESSIONS (r->lead, session)
        if (session->waiter_count > 0 &&
            s->now_ms > session->used_ms + 2 * (uint64_t)s->options.election_ms +
                            2 * (uint64_t)group_path_round_trip_ms(s, session->peer.member))
            refuse(r, session, false);
}

void group_lead_drop_held(struct group_held *held)
{
    ASSERT(held->session == NULL || held->session->held > 0);
    if (held->session != NULL) {
        held->session->held--;
        *held->link = held->older;
        if (held->older != NULL)
            held->older->link = held->link;
    }
    if (held->early)
        buf_free(&held->report);
    buf_free(&held->replies);
    free(held);
}

void group_lead_drop_unlogged(struct group_set *s, struct group_session *session)
{
    ASSERT(s->unlogged_bytes >= buf_len(&session->unlogged));
    s->unlogged_bytes -= buf_len(&session->unlogged);
    buf_free(&session->unlogged);
}

static void free_session(struct group_replica *r, struct group_session *session)
{
    struct group_lead *l = r->lead;

    ASSERT(session->held == 0);
    ASSERT(l->sessions.count > 0);
    hashmap_remove(&l->sessions, &session->node);
    group_block_drop(l, session);
    group_track_stop(l, session);
    cancel_oldest(r, session);
    buf_free(&session->items);
    buf_free(&session->speculations.all);
    group_lead_drop_unlogged(r->set, session);
    buf_free(&session->early_runs);
    buf_free(&session->stall.absent);
    group_defer_reset(&session->deferrals);
    free(session);
}

static void wake_growers(struct group_set *s)
{
    s->grower = NULL;
    GROUP_FOR_DUE (g, &s->pinging, 0, 0)
        if (s->replicas[g.number].lead != NULL && s->replicas[g.number].lead->wants_to_grow)
            group_replica_touch(&s->replicas[g.number]);
}

void group_lead_end_growth(struct group_replica *r)
{
    if (r->set->grower == r && !group_batch_is_open(r) && r->rows.bytes < GROUP_LARGE_ROWS_BYTES)
        wake_growers(r->set);
}

void group_lead_end(struct group_replica *r, bool notify)
{
    struct group_lead *l = r->lead;

    group_batch_cancel(l->batch);
    if (r->set->hooks.observer.stepped_down != NULL)
        r->set->hooks.observer.stepped_down(l);
    ASSERT(l->row_observers == 0);
    free(l->utilization);
    group_block_forget_parked(l);
    if (r->set->grower == r)
        wake_growers(r->set);
    GROUP_FOR_SESSIONS (l, session)
        end_transfers(r->set, session);
    data_evict_close(&l->data);
    free(l->data.slots);
    free(l->data.watched);
    if (notify)
        group_lead_refuse(r, NULL);
    for (struct group_held *held = l->first_held, *next; held != NULL; held = next) {
        next = held->next;
        group_lead_drop_held(held);
    }
    for (struct group_session *session = hashmap_next(&l->sessions, NULL), *next; session != NULL;
         session = next) {
        next = hashmap_next(&l->sessions, &session->node);
        free_session(r, session);
    }
    ASSERT(l->sessions.count == 0);
    hashmap_free(&l->sessions);
    data_renewals_close(&l->leases.renewals);
    group_waiters_free(&l->waiters);
    if (notify && l->serving)
        r->set->host.event(r->set->host.context, r->group, GROUP_EVENT_STEPS_DOWN);
    if (!GROUP_BUG(SPECULATION_KEPT) || !notify)
        group_rows_start_undo(&r->rows, NULL);
    buf_free(&l->changes);
    buf_free(&l->accesses);
    buf_free(&l->effects);
    buf_free(&l->run);
    buf_free(&l->dedup_plan.waiters);
    buf_free(&l->messages);
    buf_free(&l->script);
    resp_free(&l->reply);
    free(l);
    r->lead = NULL;
    r->time_agreed = false;
    group_budget_leave(r);
    group_budget_count(r);
}

/* The first test spares the requests of most databases a call. */
static bool is_fenced(const struct group_replica *r)
{
    return r->set->failover[r->database] != 0 && group_failover_is_fenced(r) &&
           !GROUP_BUG(DC_FAILOVER_FENCED_LEADS);
}

void group_lead_follow_role(struct group_replica *r)
{
    uint64_t term = is_fenced(r) || group_failover_is_held(r) ? 0 : raft_leading_term(r->raft);

    if (r->lead != NULL && r->lead->term != term)
        group_lead_end(r, true);
    /* Without memory it serves nothing, and tries again in its next turn. */
    if (r->lead != NULL || term == 0 ||
        (r->lead = calloc(1, sizeof *r->lead + group_batch_size() + r->set->hooks.lead_bytes)) ==
            NULL)
        return;
    struct raft_status status;

    raft_status(r->raft, &status);
    ASSERT(status.role == RAFT_LEADER && status.vote.term == term);
    r->lead->batch = (struct group_batch *)(r->lead + 1);
    r->lead->shard = (void *)((char *)r->lead->batch + group_batch_size());
    r->lead->era = status.vote.era;
    r->lead->term = term;
    resp_init(&r->lead->reply);
    r->lead->config_index = raft_members(r->raft)->index;
    r->elected_ms = r->set->now_ms;
    r->lead->latest_time_ms = GROUP_NEVER;
    group_leases_open(r);
    group_time_update(r);
    group_link_follow_role(r);
    /* The clocks then arrive before the first entry of the term is committed. */
    if (!r->time_agreed)
        r->set->ping_due_ms = 0;
    group_replica_touch(r);
}

bool group_lead_serves(const struct group_replica *r)
{
    ASSERT(r->lead == NULL || r->life == LIFE_RUNNING);
    return r->lead != NULL && r->lead->serving && r->lead->term == raft_leading_term(r->raft) &&
           !r->damaged && r->founding == r->set->founding && !is_fenced(r);
}

void group_lead_on_find(struct group_replica *r, struct group_peer from)
{
    if (group_lead_serves(r))
        group_link_send(r->set, from, r->group,
                        &(struct group_msg){GROUP_MSG_LEADER, .u.LEADER = {.era = r->lead->era,
                                                                           .term = r->lead->term}});
    else if (r->lead != NULL && !r->lead->serving) /* it may have a large batch to apply first */
        group_progress_report(r, from, false);
}

/* A worker that waits for the leader asks every node, so it has a link. Connecting to all others would hold up the
 * new leader. But every worker names the leader of database 0 in its slot map. */
static bool wants_announcement(const struct group_replica *r, uint16_t member, uint16_t worker)
{
    const struct group_set_host *host = &r->set->host;

    return r->database == 0 || host->connected == NULL ||
           host->connected(host->context, member, worker);
}

void group_lead_announce(struct group_replica *r)
{
    struct group_set *s = r->set;

    ASSERT(!r->lead->serving && r->time_agreed);
    ASSERT(r->lead->term == raft_leading_term(r->raft) && r->lead->sessions.count == 0);
    r->lead->serving = true;
    /* The waiters of all sessions get a moment to resume, so that the oldest is served first. A round trip that was
     * measured only once may be that of a frozen node. */
    r->lead->wake_ms = s->now_ms + group_retry_ms(s) +
                       group_min(group_path_farthest_ms(s), 2 * (uint64_t)s->options.election_ms);
    r->lead->resume_end_ms = r->lead->wake_ms + group_timeout_ms(s, group_database(r->group));
    s->host.event(s->host.context, r->group, GROUP_EVENT_LEADS);
    for (uint16_t member = 0; member < ring_node_count(s->view); member++)
        for (uint16_t w = 0; group_link_present(s, member) && w < s->view->members[member].workers;
             w++)
            if (wants_announcement(r, member, w))
                group_lead_on_find(r, (struct group_peer){member, w});
}

static struct group_session *find_session(const struct group_lead *l, uint64_t session_id)
{
    struct group_session *session = hashmap_find(&l->sessions, (uint32_t)session_id);

    while (session != NULL && session->id != session_id)
        session = hashmap_find_next(&session->node);
    return session;
}

bool group_lead_has_session(const struct group_lead *l, uint64_t session_id)
{
    return find_session(l, session_id) != nullptr;
}

struct group_session *group_lead_find_session(struct group_replica *r, uint64_t session_id,
                                              uint64_t attempt)
{
    struct group_session *session = group_lead_serves(r) ? find_session(r->lead, session_id) : NULL;

    return session != NULL && session->attempt == attempt && !session->broken ? session : NULL;
}

static bool forget_idle_session(struct group_replica *r)
{
    struct group_lead *l = r->lead;
    struct group_session *oldest = NULL;

    ASSERT(l->sessions.count == LIMIT_GROUP_STREAMS);
    GROUP_FOR_SESSIONS (l, session)
        if (!session->waiting && !session->locked && !session->throttled && session->held == 0 &&
            session->upload.total == 0 && session->unlogged_done == 0 &&
            (oldest == NULL || session->used_ms < oldest->used_ms))
            oldest = session;
    if (oldest != NULL)
        free_session(r, oldest);
    return oldest != NULL;
}

/* NULL if there is no room. */
static struct group_session *session_of(struct group_replica *r, uint64_t session_id)
{
    struct group_lead *l = r->lead;
    struct group_session *session = find_session(l, session_id);

    ASSERT(l->sessions.count <= LIMIT_GROUP_STREAMS);
    if (session != NULL)
        return session;
    if (l->sessions.count == LIMIT_GROUP_STREAMS && !forget_idle_session(r))
        return NULL;
    if ((session = calloc(1, sizeof *session + r->set->hooks.session_bytes)) == NULL)
        return NULL;
    session->shard = (void *)(session + 1);
    session->id = session_id;
    hashmap_add(&l->sessions, &session->node, (uint32_t)session_id);
    return session;
}

void group_lead_wait(struct group_lead *l, struct group_session *session)
{
    ASSERT(session->first <= session->end);
    if (session->waiting || session->first == session->end || session->locked || session->halted ||
        session->throttled || session->produced >= session->received + LIMIT_GROUP_WINDOW ||
        group_cold_is_idle(session))
        return;
    ASSERT(!session->broken && (l->first_waiting == NULL || l->last_waiting->next_waiting == NULL));
    session->waiting = true;
    session->next_waiting = NULL;
    *(l->first_waiting != NULL ? &l->last_waiting->next_waiting : &l->first_waiting) = session;
    l->last_waiting = session;
}

static void start_attempt(struct group_replica *r, struct group_session *session,
                          struct group_peer from, const struct group_msg_FORWARD *m)
{
    struct group_lead *l = r->lead;

    ASSERT(m->attempt > session->attempt && m->floor > 0);
    session->broken = session->halted = session->throttled = false;
    session->peer = from;
    session->attempt = m->attempt;
    session->repeated = m->repeated;
    session->first_term = m->first_term;
    session->floor = session->released = session->first = session->end = m->floor;
    session->sent = session->produced = session->received = session->woken = 0;
    group_block_drop(l, session);
    group_track_stop(l, session);
    cancel_oldest(r, session);
    session->cursor = (struct group_dedup_cursor){0};
    buf_clear(&session->items);
    group_lead_drop_unlogged(r->set, session);
    buf_clear(&session->early_runs);
    session->stall.watched = session->stall.overdue = 0;
    group_defer_reset(&session->deferrals);
}

/* Requests that the forwarder has given up are not executed any more. */
static void raise_floor(struct group_replica *r, struct group_session *session, uint64_t floor)
{
    struct slice rest = group_bytes(&session->items);
    struct group_item item;

    ASSERT(!session->broken);
    session->floor = group_max(session->floor, floor);
    while (session->first < floor && group_msg_take_item(&rest, &item))
        group_defer_begin(&session->deferrals, session->first++);
    struct slice dropped = slice_of(buf_head(&session->items), buf_len(&session->items) - rest.len);

    group_leases_on_dropped(r, dropped);
    buf_consume(&session->items, dropped.len);
    session->first = group_max(session->first, floor);
    session->end = group_max(session->end, floor);
    ASSERT(session->floor <= session->first && session->first <= session->end);
}

/* The number of requests in a message, or -1 if no correct forwarder sends it. */
static int64_t count_requests(const struct group_msg_FORWARD *m)
{
    struct slice rest = m->requests;
    struct group_item item;
    uint64_t count = 0;

    for (; rest.len > 0; count++)
        if (!group_msg_take_item(&rest, &item) || item.bytes.len == 0 ||
            item.bytes.len > LIMIT_GROUP_REQUEST)
            return -1;
    bool valid = m->attempt > 0 && m->floor > 0 && m->floor <= m->first &&
                 m->first < RAFT_NUMBER_LIMIT && m->received < RAFT_NUMBER_LIMIT &&
                 m->first - m->floor + count <= GROUP_SPAN_REQUESTS &&
                 (m->labels.len == 0 || m->labels.len == count * GROUP_LABEL_BYTES);

    return valid ? (int64_t)count : -1;
}

static void send_answer(struct group_replica *r, const struct group_session *session,
                        uint64_t first, struct buf *replies)
{
    struct group_lead *l = r->lead;

    ASSERT(!session->broken);
    ASSERT(first <= session->end);
    if (l->shards.bits != l->committed_shards.bits && raft_committed(r->raft) >= l->shards_index)
        l->committed_shards = l->shards;
    group_link_send_replies(
        r->set, session->peer, r->group,
        &(struct group_msg){GROUP_MSG_ANSWER, .u.ANSWER = {.session_id = session->id,
                                                           .attempt = session->attempt,
                                                           .first = first,
                                                           .woken = session->woken,
                                                           .commit = raft_committed(r->raft),
                                                           .shard_bits = l->committed_shards.bits,
                                                           .ordered = l->committed_shards.ordered}},
        replies);
}

void group_lead_send_outcome(struct group_replica *r, struct group_session *session,
                             uint64_t waiter, struct slice outcome)
{
    ASSERT(outcome.len > 0);
    ASSERT(!session->broken);
    group_link_send(
        r->set, session->peer, r->group,
        &(struct group_msg){GROUP_MSG_WOKEN, .u.WOKEN = {.session_id = session->id,
                                                         .attempt = session->attempt,
                                                         .count = ++session->woken,
                                                         .waiter = waiter,
                                                         .outcome = outcome,
                                                         .commit = raft_committed(r->raft)}});
}

void group_lead_send_woken(struct group_replica *r, const struct group_held *held)
{
    struct slice rest = group_bytes(&held->replies);
    struct group_item outcome = {0, slice_of(&(const uint8_t){GROUP_OUTCOME_PIECES}, 1)};

    ASSERT(held->waiter != 0 && held->session != NULL);
    ASSERT(held->piece_total > 0 || group_msg_take_item(&rest, &outcome));
    group_lead_send_outcome(r, held->session, held->waiter, outcome.bytes);
}

static void send_early(struct group_replica *r, struct group_held *held)
{
    ASSERT(held->early && held->attempt == held->session->attempt);
    group_link_send_replies(
        r->set, held->session->peer, r->group,
        &(struct group_msg){GROUP_MSG_EARLY, .u.EARLY = {.session_id = held->session->id,
                                                         .attempt = held->attempt,
                                                         .first = held->first,
                                                         .commit = raft_committed(r->raft),
                                                         .in_window = held->in_window}},
        &held->replies);
}

static void send_replies(struct group_replica *r, struct group_held *held)
{
    struct group_session *session = held->session;

    ASSERT(held->attempt == session->attempt && held->waiter == 0);
    if (held->early) {
        session->sent += held->in_window ? buf_len(&held->replies) : 0;
        send_early(r, held);
        return;
    }
    session->sent += buf_len(&held->replies);
    if (held->piece_total > 0) {
        group_piece_send(r, held);
        return;
    }
    ASSERT(session->released <= held->end && held->first <= held->end);
    session->released = held->end;
    send_answer(r, session, held->first, &held->replies);
    group_watch_report(r, session);
}

/* A link drops what exceeds its queue, so pieces wait until the forwarder has taken the earlier ones. */
static bool is_congested(const struct group_set *s, const struct group_held *held)
{
    return held->piece_total > 0 &&
           held->session->sent >= held->session->received + s->options.large_bytes;
}

/* The session's replies wait apart, so that a slow forwarder does not delay the others. */
static void add_unsent(struct group_lead *l, struct group_held *held)
{
    struct group_session *session = held->session;

    held->next = NULL;
    *(session->first_unsent != NULL ? &session->last_unsent->next : &session->first_unsent) = held;
    session->last_unsent = held;
    l->has_transfers = true;
}

/* One piece leaves in any case. It shows the forwarder whether those before it are lost. */
static void send_unsent(struct group_replica *r, struct group_session *session)
{
    for (struct group_held *held = session->first_unsent; held != NULL;) {
        if (held->waiter == 0 || group_piece_send_outcome(r, held)) {
            session->first_unsent = held->next;
            if (held->waiter != 0)
                group_lead_send_woken(r, held);
            else
                send_replies(r, held);
            if (held->ends_attempt)
                refuse(r, session, true);
            group_lead_drop_held(held);
        }
        if ((held = session->first_unsent) != NULL && is_congested(r->set, held))
            return;
    }
}

/* Does the forwarder wait for the leader's work, and not for the network or a read that hangs? */
static bool awaits_work(const struct group_set *s, struct group_session *session)
{
    if (session->first_unsent != NULL || session->held > 0)
        return session->first_unsent == NULL;
    return session->waiting ||
           (group_cold_waits(session) && s->now_ms < session->fetched_ms + s->options.election_ms);
}

int group_lead_on_forward(struct group_replica *r, struct group_peer from,
                          const struct group_msg_FORWARD *m)
{
    int64_t count = count_requests(m);
    struct group_session *session = NULL;

    if (count < 0)
        return -ERR_FORMAT;
    /* A request that was sent to an earlier term may have been given up, and overtaken since. */
    if (group_lead_serves(r) && m->era == r->lead->era &&
        (m->term == r->lead->term || GROUP_BUG(OLD_FORWARD)))
        session = session_of(r, m->session_id);
    /* An attempt that has had answers is new only if its session was forgotten, with its waiters. */
    if (session != NULL && m->attempt > session->attempt) {
        end_transfers(r->set, session);
        group_leases_on_dropped(r, group_bytes(&session->items));
        start_attempt(r, session, from, m);
        session->broken = m->received > 0;
    }
    if (session == NULL || session->broken || m->attempt < session->attempt) {
        send_refusal(r, from, m->session_id, m->attempt, false);
        return 0;
    }
    session->peer = from; /* a new ring may number the members differently */
    session->used_ms = r->set->now_ms;
    group_leases_on_forward(r, session, m->backlog_ms);
    session->received = group_max(session->received, m->received);
    if (m->floor > session->first)
        cancel_oldest(r, session);
    raise_floor(r, session,
                GROUP_BUG(GAP_ACCEPTED) && m->first > session->end ? m->first : m->floor);
    if (session->upload.total > 0 && session->floor > session->upload.number)
        group_upload_end(r->set, session);
    if (m->first > session->end) {
        /* A later command must not overtake one that was lost. */
        refuse(r, session, true);
    } else if (count == 0) {
        if (awaits_work(r->set, session))
            group_progress_report(r, from, false);
        else if (session->locked || session->throttled)
            group_progress_report(r, from, true);
        send_answer(r, session, session->released, &(struct buf){0});
        group_watch_report(r, session);
    } else if (m->first == session->end) {
        if (buf_len(&session->items) + m->requests.len > SESSION_BYTES)
            return -ERR_FORMAT;
        buf_pool_expect(&session->items, m->requests.len);
        if (group_defer_add_labels(&session->deferrals, session->first, m->first, m->labels) == 0 &&
            buf_append(&session->items, m->requests.data, m->requests.len) == 0)
            session->end += (uint64_t)count;
        else
            refuse(r, session, false);
    }
    ASSERT((session->first == session->end) == (buf_len(&session->items) == 0));
    send_unsent(r, session);
    group_lead_wait(r->lead, session);
    group_replica_touch(r);
    return 0;
}

void group_lead_emit(const struct group_set *s, uint32_t database, struct buf *messages,
                     size_t *work)
{
    struct slice rest = group_bytes(messages);
    struct group_item subject, body;

    ASSERT(s->host.emit != NULL);
    while (rest.len > 0 && *work < s->options.slice_bytes) {
        ASSERT(group_msg_take_item(&rest, &subject) && group_msg_take_item(&rest, &body));
        s->host.emit(s->host.context, database, subject.tag, body.tag, subject.bytes, body.bytes);
        *work += MESSAGE_WORK + subject.bytes.len + body.bytes.len;
    }
    buf_consume(messages, buf_len(messages) - rest.len);
}

void group_lead_dequeue(struct group_lead *l, struct group_held *held)
{
    struct group_held *previous = held != l->first_held ? held->previous : NULL;
    uint64_t *revision = previous != NULL ? &previous->quiet_revision : &l->progress;

    *(previous != NULL ? &previous->next : &l->first_held) = held->next;
    *(held->next != NULL ? &held->next->previous : &l->last_held) = previous;
    if (l->first_unchecked == held)
        l->first_unchecked = held->next;
    l->held_bytes -= held->bytes;
    l->held_outcome_bytes -= held->waiter != 0 ? buf_len(&held->replies) : 0;
    *revision = group_max(*revision, held->quiet_revision);
}

void group_lead_deliver(struct group_replica *r, struct group_held *held)
{
    struct group_session *session = held->session;
    bool current = group_held_is_current(held);

    /* Like the reports of later changes, it does not wait behind pieces. */
    if (current && buf_len(&held->report) > 0 && !GROUP_BUG(EARLY_READ_UNTRACKED))
        group_lead_send_outcome(r, session, GROUP_TRACK_WAITER, group_bytes(&held->report));
    if (current && held->waiter != 0 && held->piece_total == 0) {
        group_lead_send_woken(r, held);
    } else if (current &&
               (held->waiter != 0 || session->first_unsent != NULL || is_congested(r->set, held))) {
        add_unsent(r->lead, held);
        if (session->first_unsent == held && !is_congested(r->set, held))
            send_unsent(r, session);
        return;
    } else if (current) {
        send_replies(r, held);
        if (held->ends_attempt)
            refuse(r, session, true);
    }
    group_lead_drop_held(held);
}

bool group_lead_release(struct group_replica *r)
{
    struct group_lead *l = r->lead;
    size_t work = 0;

    ASSERT(l->first_held == NULL || l->last_held->next == NULL);
    refuse_abandoned(r);
    for (struct group_held *held; (held = l->first_held) != NULL;) {
        struct group_session *session = held->session;

        ASSERT(session == NULL || (session->held > 0 && held->attempt <= session->attempt));
        if (raft_ticket_state(r->raft, &held->ticket) != 0)
            break;
        if (!held->early)
            group_progress_note(r);
        if (work >= r->set->options.slice_bytes)
            return true;
        if (session == NULL) {
            group_lead_emit(r->set, r->database, &held->replies, &work);
            if (buf_len(&held->replies) > 0)
                return true;
        }
        work += held->piece_total > 0 ? buf_len(&held->replies) : 0;
        group_lead_dequeue(l, held);
        group_lead_deliver(r, held);
    }
    if (l->first_unchecked != NULL || l->recheck_index != 0)
        group_early_release(r);
    return false;
}
