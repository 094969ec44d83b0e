/* The client's side: one forwarder for each group sends this worker's requests to the leader, in order, as one session.
 *
 * An attempt sends the unanswered requests from the oldest on, to one leader in one term. Replies are
 * accepted only from the current attempt, and but for EARLY ones only in order.
 * After any loss a new attempt begins. */
#include "core/linearizable/group/forwarder/group_forwarder.h"

#include "core/linearizable/group/leader/group_lead.h"

/* Progress keeps a request alive for only so many attempts, because it may be what makes each of them fail. */
#define PATIENT_ATTEMPTS 8

/* A worker's sessions share one window. This much is open to each, so that a database without a leader stops no other. */
#define WINDOW_FLOOR (LIMIT_GROUP_WINDOW / 16)

/* Only requests that were answered early make the list of a session longer. */
#define PENDING_KEEP (sizeof(struct group_pending) * 2 * LIMIT_GROUP_PENDING)

/* A write must wait for the earlier reads of its connection that were sent without GROUP_KEEP. To another data centre
 * that costs a round trip. So this many reads after an unanswered write expect another write. */
#define READS_KEPT 32

static struct group_pending *pending_at(const struct group_forwarder *f, uint64_t number)
{
    ASSERT(number >= f->floor && number < f->end);
    return (struct group_pending *)(void *)buf_head(&f->pending) + (number - f->floor);
}

/* The position in f->items at which a request begins, or would. */
static size_t position_of(const struct group_forwarder *f, uint64_t number)
{
    return number == f->end ? buf_len(&f->items) : pending_at(f, number)->offset - f->items_offset;
}

static bool is_answered(const struct group_forwarder *f, uint64_t number)
{
    return number < f->floor || pending_at(f, number)->answered;
}

static struct group_forwarder *addressed(const struct group_set *s, uint32_t group,
                                         uint64_t session_id)
{
    return s->controls[group].id == session_id ? &s->controls[group] : &s->forwarders[group];
}

static bool knows_leader(const struct group_forwarder *f)
{
    return f->peer.member != RING_NO_OWNER;
}

static void note_progress(struct group_set *s, struct group_forwarder *f, uint64_t idle_ms)
{
    uint64_t now_ms = group_max(group_clock_ms(s), s->now_ms);

    if (f->floor_attempts <= PATIENT_ATTEMPTS && idle_ms < now_ms && !GROUP_BUG(PROGRESS_IGNORED))
        f->progress_ms = group_max(f->progress_ms, now_ms - idle_ms);
}

static uint64_t timeout_ms(const struct group_set *s, const struct group_forwarder *f)
{
    return group_timeout_ms(s, group_database(f->group));
}

static bool is_distant(const struct group_set *s, const struct group_forwarder *f)
{
    return s->view != NULL && group_is_distant(s->view, group_database(f->group));
}

/* A leader that works answers a probe within this time. */
static uint64_t silence_ms(const struct group_set *s, const struct group_forwarder *f)
{
    return (uint64_t)s->options.election_ms * (is_distant(s, f) ? 2 : 1);
}

/* A message of the current attempt has replies. */
static void note_commit(const struct group_set *s, struct group_forwarder *f, uint64_t commit)
{
    f->seen_ms = s->now_ms;
    group_position_raise(&f->seen, (struct group_position){f->era, commit});
}

/* Of the oldest request. */
static uint64_t deadline_ms(const struct group_set *s, const struct group_forwarder *f)
{
    uint64_t own_ms = pending_at(f, f->floor)->deadline_ms;

    return own_ms == 0 ? 0 : group_max(own_ms, f->progress_ms + timeout_ms(s, f));
}

void group_forwarder_wake(struct group_set *s, const struct group_forwarder *f)
{
    group_schedule_set(&s->forwarding, f->group, 0);
    s->due_ms = 0;
}

void group_forwarder_init(struct group_set *s, struct group_forwarder *f, struct group_id group)
{
    *f = (struct group_forwarder){.id = s->host.random_bits(s->host.context),
                                  .group = group,
                                  .is_control = f == &s->controls[group.number],
                                  .floor = 1,
                                  .unsent = 1,
                                  .fresh = 1,
                                  .end = 1,
                                  .peer.member = RING_NO_OWNER};
}

void group_forwarder_free(struct group_forwarder *f)
{
    ASSERT(f->end - f->floor - f->withdrawn <= LIMIT_GROUP_PENDING);
    buf_free(&f->pending);
    group_blocked_client_free(&f->blocked);
    buf_free(&f->items);
    buf_free(&f->pieces);
}

void group_forwarder_lose_leader(struct group_set *s, struct group_forwarder *f)
{
    f->backlog_due_ms = 0;
    f->peer.member = RING_NO_OWNER;
    group_forwarder_wake(s, f);
}

/* The new groups know nothing of what was sent, so those requests end at once. */
void group_forwarder_refound(struct group_set *s, struct group_forwarder *f)
{
    ASSERT(f->floor <= f->fresh && f->fresh <= f->end);
    group_forwarder_lose_leader(s, f);
    s->ended_eras[group_database(f->group)] += f->era != 0;
    f->era = f->term = 0;
    f->seen = (struct group_position){0};
    f->attempt++;
    for (uint64_t number = f->floor; number < f->fresh; number++)
        pending_at(f, number)->deadline_ms = 0;
}

static void start_attempt(struct group_set *s, struct group_forwarder *f)
{
    ASSERT(knows_leader(f));
    ASSERT(f->repeated <= f->fresh && f->floor <= f->fresh);
    f->attempt++;
    f->unsent = f->floor;
    f->repeated = f->fresh;
    f->received = f->reported = f->throttled_ms = f->woken = 0;
    f->restart = false;
    f->floor_attempts += f->floor < f->end;
    f->upload = (struct group_sending){0};
    buf_free(&f->pieces);
    group_blocked_client_resume_all(s, &f->blocked);
    group_track_on_attempt(f);
    group_forwarder_wake(s, f);
    if (f->floor < f->fresh)
        s->host.event(s->host.context, f->group, GROUP_EVENT_RESENT);
}

/* Before a write: have the replies of the connection's unanswered reads logged. That is too late for a
 * read that has been sent. */
static bool keep_reads(struct group_forwarder *f, const struct group_pipeline *pipeline)
{
    ASSERT(pipeline->first_read <= pipeline->last_read && pipeline->last_read < f->end);
    if (is_answered(f, pipeline->last_read) || GROUP_BUG(READ_NOT_KEPT))
        return true;
    if (pipeline->first_read < f->fresh)
        return false;
    for (uint64_t n = pipeline->last_read; n >= f->floor; n = pending_at(f, n)->previous_read)
        buf_head(&f->items)[position_of(f, n)] |= GROUP_KEEP;
    return true;
}

/* Adds GROUP_KEEP to such a read. Returns the request's `keeps`. */
static uint8_t keep_in_advance(const struct group_forwarder *f,
                               const struct group_pipeline *pipeline, uint32_t *flags)
{
    if (*flags & GROUP_BLOCKS || f->is_control)
        return 0;
    if (*flags & GROUP_WRITE)
        return READS_KEPT;
    if (is_answered(f, pipeline->last) || pending_at(f, pipeline->last)->keeps == 0)
        return 0;
    *flags |= GROUP_KEEP;
    return pending_at(f, pipeline->last)->keeps - 1;
}

static_assert(GROUP_SPAN_REQUESTS - 1 <= UINT16_MAX, "`behind` reaches every request");

static int admit_to_long_session(const struct group_set *s, const struct group_forwarder *f,
                                 const struct group_pipeline *pipeline)
{
    ASSERT(f->end - f->floor - f->withdrawn <= LIMIT_GROUP_PENDING);
    if (f->end - f->floor - f->withdrawn == LIMIT_GROUP_PENDING ||
        s->pending >= GROUP_SPAN_REQUESTS)
        return -ERR_BUSY;
    /* The leader would have forgotten whether it has deferred the connection's previous request. */
    return pipeline->group.number == f->group.number && !is_answered(f, pipeline->last) &&
                   f->end - pipeline->last >= LIMIT_GROUP_PENDING
               ? -ERR_AGAIN
               : 0;
}

int group_forwarder_submit(struct group_set *s, struct group_forwarder *f,
                           struct group_pipeline *pipeline, uint64_t token, uint32_t flags,
                           struct slice head, struct slice request)
{
    uint64_t offset = f->items_offset + buf_len(&f->items);
    int rc = f->end - f->floor >= LIMIT_GROUP_PENDING ? admit_to_long_session(s, f, pipeline) : 0;

    ASSERT(head.len > 0);
    if (rc != 0)
        return rc;
    if (s->pending_bytes >= LIMIT_GROUP_WINDOW && buf_len(&f->items) >= WINDOW_FLOOR)
        return -ERR_BUSY;
    if (pipeline->group.number != f->group.number)
        *pipeline = (struct group_pipeline){.group = f->group};
    if (is_answered(f, pipeline->last_read))
        pipeline->first_read = pipeline->last_read = 0;
    uint8_t keeps = is_distant(s, f) ? keep_in_advance(f, pipeline, &flags) : 0;

    if (flags == 0)
        flags = is_answered(f, pipeline->last) ? GROUP_FIRST
                : pipeline->last == f->end - 1 ? GROUP_NEXT
                                               : 0;
    if (flags & GROUP_WRITE && !keep_reads(f, pipeline))
        return -ERR_AGAIN;
    if (buf_reserve(&f->pending, sizeof(struct group_pending)) == NULL)
        return -ERR_NOMEM;
    buf_pool_expect(&f->items, head.len + request.len);
    uint8_t *to = group_msg_add_item(&f->items, (uint8_t)flags, head.len + request.len);

    if (to == NULL)
        return -ERR_NOMEM;
    memcpy(to, head.data, head.len);
    slice_copy(to + head.len, request);
    uint64_t number = f->end++;

    buf_filled(&f->pending, sizeof(struct group_pending));
    *pending_at(f, number) = (struct group_pending){
        token,
        s->now_ms + timeout_ms(s, f),
        offset,
        pipeline->last_read,
        .behind = pipeline->last >= f->floor ? (uint16_t)(number - pipeline->last) : 0,
        .keeps = keeps};
    if (flags & (GROUP_WRITE | GROUP_KEEP))
        *pipeline = (struct group_pipeline){.last = number, .group = f->group};
    else
        *pipeline =
            (struct group_pipeline){pipeline->first_read != 0 ? pipeline->first_read : number,
                                    number,
                                    number,
                                    f->group,
                                    0,
                                    0};
    s->pending++;
    s->pending_bytes += f->items_offset + buf_len(&f->items) - offset;
    ASSERT(s->pending >= f->end - f->floor);
    /* The time that this worker has spent copying the request is no silence of the leader. */
    if (head.len + request.len > LIMIT_GROUP_REQUEST)
        note_progress(s, f, 0);
    group_forwarder_wake(s, f);
    return 0;
}

struct group_item group_forwarder_item(const struct group_forwarder *f, uint64_t number)
{
    size_t position = position_of(f, number);
    struct slice rest =
        slice_of(buf_head(&f->items) + position, position_of(f, number + 1) - position);
    struct group_item item;
    bool taken = group_msg_take_item(&rest, &item);

    ASSERT(taken && rest.len == 0);
    return item;
}

uint8_t *group_forwarder_request(struct group_forwarder *f, uint64_t number)
{
    return number >= f->floor ? (uint8_t *)group_forwarder_item(f, number).bytes.data : NULL;
}

uint64_t group_forwarder_token(const struct group_forwarder *f, uint64_t number)
{
    if (number < f->floor || number >= f->end ||
        buf_head(&f->items)[position_of(f, number)] & GROUP_BLOCKS)
        return GROUP_NO_TOKEN;
    return pending_at(f, number)->token;
}

/* A leader that has forgotten the session must see that the attempt has had answers, so `reported` cannot stay 0. */
void group_set_throttle(struct group_set *s, struct group_id id)
{
    ASSERT(group_is_known(s, id));
    struct group_forwarder *f = &s->forwarders[id.number];

    if (f->throttled_ms == 0 && f->reported > 0)
        f->throttled_ms = s->now_ms + timeout_ms(s, f) / 4;
}

uint16_t group_set_leader(struct group_set *s, struct group_id id)
{
    ASSERT(group_is_known(s, id));
    struct group_forwarder *f = &s->forwarders[id.number];

    ASSERT(!knows_leader(f) || f->attempt > 0);
    if (!knows_leader(f) && !f->requested) {
        f->requested = true;
        group_forwarder_wake(s, f);
    }
    return f->peer.member;
}

struct group_leader group_set_probe_leader(struct group_set *s, struct group_id id)
{
    ASSERT(group_is_known(s, id));
    struct group_forwarder *f = &s->forwarders[id.number];
    bool active = knows_leader(f) && s->now_ms < f->heard_ms + silence_ms(s, f);

    f->requested = true;
    group_forwarder_wake(s, f);
    return (struct group_leader){f->peer.member, active, f->term};
}

struct group_pending *group_forwarder_pending(const struct group_forwarder *f, uint64_t number)
{
    return pending_at(f, number);
}

void group_forwarder_withdraw(struct group_forwarder *f, uint64_t number)
{
    f->withdrawn += !is_answered(f, number);
    pending_at(f, number)->answered = true;
    buf_head(&f->items)[position_of(f, number)] = 0;
    *group_forwarder_request(f, number) = 0;
}

/* The request must run at its turn, because an early reply would leave its place in the lock's queue behind. */
void group_forwarder_set_age(struct group_forwarder *f, uint64_t age_ms)
{
    ASSERT(f->fresh < f->end);
    if (age_ms == 0 || GROUP_BUG(SHARD_DEFERRED_LOSES_AGE))
        return;
    pending_at(f, f->end - 1)->age_ms = age_ms;
    buf_head(&f->items)[position_of(f, f->end - 1)] &= (uint8_t) ~(GROUP_FIRST | GROUP_NEXT);
}

static struct group_label label_of(const struct group_forwarder *f, uint64_t number)
{
    const struct group_pending *p = pending_at(f, number);

    if (buf_head(&f->items)[p->offset - f->items_offset] & GROUP_BLOCKS)
        return (struct group_label){GROUP_BLOCKED_CLIENT | p->token % LIMIT_GROUP_WAITERS, 0,
                                    p->age_ms};
    if (p->answered)
        return (struct group_label){0};
    return (struct group_label){p->pipeline_id != 0 ? p->pipeline_id : p->client,
                                is_answered(f, number - p->behind) ? 0 : p->behind, p->age_ms};
}

static bool may_be_deferred(const struct group_forwarder *f, uint64_t number)
{
    return f->has_labels && (is_answered(f, number) || label_of(f, number).client != 0);
}

bool group_forwarder_is_answered(const struct group_forwarder *f, uint64_t number)
{
    return is_answered(f, number);
}

bool group_forwarder_is_stalled(const struct group_set *s, const struct group_forwarder *f)
{
    if (f->floor == f->end)
        return f->timed_out;
    return f->timed_out || pending_at(f, f->floor)->deadline_ms + s->options.election_ms +
                                   2 * (uint64_t)group_path_farthest_ms(s) <
                               s->now_ms + timeout_ms(s, f);
}

void group_forwarder_reply(struct group_set *s, const struct group_forwarder *f, uint64_t token,
                           int status, struct slice reply)
{
    if (f->is_control)
        s->hooks.router.control_reply(s, f->group, token, status, reply);
    else
        s->host.reply(s->host.context, token, status, reply);
}

/* End the oldest request. Only a write can have an unknown outcome. */
static void finish(struct group_set *s, struct group_forwarder *f, int status, struct slice reply)
{
    if (pending_at(f, f->floor)->pipeline_id != 0 || status == -ERR_LOCKED ||
        (status == -ERR_REROUTE && !f->is_control))
        s->hooks.router.request_ending(s, f, f->floor, status, reply);
    uint64_t token = pending_at(f, f->floor)->token;
    bool answered = is_answered(f, f->floor);
    size_t len = position_of(f, f->floor + 1);
    bool blocks = buf_head(&f->items)[0] & GROUP_BLOCKS, repeated = f->floor < f->repeated;
    bool in_pieces = reply.len > 0 && reply.data == f->pieces.data;

    ASSERT(status <= 0 && len <= buf_len(&f->items));
    if (len > LIMIT_GROUP_WINDOW || reply.len > LIMIT_GROUP_WINDOW)
        group_set_expect_pause(s);
    if (status == -ERR_UNKNOWN && !(buf_head(&f->items)[0] & GROUP_WRITE))
        status = -ERR_UNAVAILABLE;
    buf_consume(&f->items, len);
    buf_pool_shrink(&f->items, GROUP_BUFFER_KEEP);
    f->items_offset += len;
    buf_consume(&f->pending, sizeof(struct group_pending));
    f->floor++;
    f->withdrawn -= answered;
    ASSERT(buf_len(&f->pending) == (f->end - f->floor) * sizeof(struct group_pending));
    s->pending--;
    s->pending_bytes -= len;
    f->floor_attempts = 0;
    f->upload = (struct group_sending){0};
    f->unsent = group_max(f->unsent, f->floor);
    f->fresh = group_max(f->fresh, f->floor);
    if (blocks)
        group_blocked_client_on_answer(s, f, token, status, reply, repeated);
    else if (f->is_control && !answered)
        s->hooks.router.control_reply(s, f->group, token, status, reply);
    else if (token == GROUP_NO_TOKEN && !answered)
        group_track_on_heartbeat(s, f, status == 0 && reply.data[0] == '+');
    else if (!answered && in_pieces && s->host.large_reply != NULL)
        s->host.large_reply(s->host.context, token, &f->pieces);
    else if (!answered)
        s->host.reply(s->host.context, token, status, reply);
    if (f->pieces.data != NULL)
        buf_free(&f->pieces);
}

void group_forwarder_on_leader(struct group_set *s, struct group_forwarder *f,
                               struct group_peer from, const struct group_msg_LEADER *m)
{
    bool same = m->era == f->era && m->term == f->term;

    ASSERT(from.member < ring_node_count(s->view));
    if (!group_failover_admits(s, f->group, m->era) && !GROUP_BUG(DC_FAILOVER_ANY_LEADER))
        return;
    if (same ? knows_leader(f) : m->era < f->era || (m->era == f->era && m->term < f->term))
        return;
    /* A new era may have lower terms. With the old term, the leader would rule out that it has evicted the request's outcome. */
    for (uint64_t number = f->floor; m->term < f->term && number < f->fresh; number++)
        pending_at(f, number)->first_term = group_min(pending_at(f, number)->first_term, m->term);
    uint64_t known_era =
        group_max(s->forwarders[f->group.number].era, s->controls[f->group.number].era);

    s->ended_eras[group_database(f->group)] += known_era != 0 && m->era > known_era;
    f->era = m->era;
    f->term = m->term;
    f->peer = from;
    f->leader = s->view->members[from.member].id;
    f->heard_ms = s->now_ms;
    f->requested = false;
    start_attempt(s, f);
}

int group_forwarder_on_answer(struct group_set *s, const struct group_msg_ANSWER *m)
{
    struct group_forwarder *f = addressed(s, m->group, m->session_id);
    struct slice rest = m->replies;
    struct group_item reply;

    ASSERT(f->reported <= f->received && f->fresh <= f->end);
    /* With replies of an earlier attempt, or out of order, a connection's reads could see time run backward. */
    if (m->session_id != f->id || (m->attempt != f->attempt && !GROUP_BUG(OLD_ANSWER)))
        return 0;
    if (m->first > f->floor) {
        if (knows_leader(f))
            start_attempt(s, f);
        return 0;
    }
    uint64_t floor = f->floor;

    if (m->shard_bits > LIMIT_SHARD_BITS || m->ordered > 1)
        return -ERR_FORMAT;
    if (m->shard_bits != 0 || m->ordered)
        s->up.learn_shards(s, group_database(f->group),
                           (struct ring_shards){.bits = m->shard_bits, .ordered = m->ordered});
    note_commit(s, f, m->commit);
    for (uint64_t number = m->first; group_msg_take_item(&rest, &reply); number++) {
        if (number >= f->fresh || !group_outcome_valid(reply) ||
            (reply.tag == ERR_LOCKED && !may_be_deferred(f, number)))
            return -ERR_FORMAT;
        if (number < f->floor)
            continue;
        if (reply.tag == ERR_COLD && !is_answered(f, number)) { /* its EARLY message is lost */
            if (knows_leader(f))
                start_attempt(s, f);
            return 0;
        }
        f->probe_due_ms = s->now_ms + 2 * (uint64_t)group_retry_ms(s);
        finish(s, f, -reply.tag, reply.bytes);
    }
    if (f->floor > floor && f->floor < f->end)
        note_progress(s, f, 0);
    if (f->pending.capacity > PENDING_KEEP)
        buf_shrink(&f->pending, PENDING_KEEP);
    f->timed_out &= f->floor == floor;
    f->received += m->replies.len;
    f->heard_ms = s->now_ms;
    f->probing = false;
    /* The count shows a lost WOKEN message, whose client would wait although it has been served. */
    f->restart |= m->woken > f->woken && !GROUP_BUG(WOKEN_NOT_COUNTED);
    group_forwarder_wake(s, f);
    return rest.len == 0 ? 0 : -ERR_FORMAT;
}

int group_forwarder_on_piece(struct group_set *s, const struct group_msg_PIECE *m)
{
    struct group_forwarder *f = addressed(s, m->group, m->session_id);
    size_t have = buf_len(&f->pieces);

    ASSERT(have == 0 || f->floor < f->fresh);
    if (m->session_id != f->id || m->attempt != f->attempt)
        return 0;
    if ((m->number >= f->fresh && m->number < GROUP_WAITER_PIECE) || m->offset >= m->total ||
        m->total > LIMIT_GROUP_LARGE || m->bytes.len > m->total - m->offset)
        return -ERR_FORMAT;
    note_commit(s, f, m->commit);
    f->received += m->bytes.len;
    f->heard_ms = s->now_ms;
    f->probing = false;
    group_forwarder_wake(s, f);
    if (m->number >= GROUP_WAITER_PIECE && group_blocked_client_on_piece(f, m))
        note_progress(s, f, 0);
    if (m->number < f->floor || m->number >= f->fresh ||
        (m->number == f->floor && m->offset < have))
        return 0;
    /* The whole reply's room is taken at once, so that no piece is copied again. */
    if (m->number > f->floor || (m->offset > have && !GROUP_BUG(PIECE_SKIPPED)) ||
        buf_reserve(&f->pieces, m->total - have) == NULL) {
        if (knows_leader(f))
            start_attempt(s, f);
        return 0;
    }
    (void)buf_append(&f->pieces, m->bytes.data, m->bytes.len);
    note_progress(s, f, 0);
    f->probe_due_ms = s->now_ms + 2 * (uint64_t)group_retry_ms(s);
    if (m->offset + m->bytes.len == m->total)
        finish(s, f, 0, group_bytes(&f->pieces));
    return 0;
}

static bool may_be_early(const struct group_forwarder *f, uint64_t number)
{
    uint8_t flags = buf_head(&f->items)[position_of(f, number)];

    return !(flags & GROUP_BLOCKS) && (flags & (GROUP_WRITE | GROUP_SCRIPT)) != GROUP_WRITE &&
           pending_at(f, number)->token != GROUP_NO_TOKEN;
}

int group_forwarder_on_early(struct group_set *s, const struct group_msg_EARLY *m)
{
    struct group_forwarder *f = addressed(s, m->group, m->session_id);
    struct slice rest = m->replies;
    struct group_item reply;

    ASSERT(f->floor <= f->fresh && f->fresh <= f->end);
    if (m->session_id != f->id || m->attempt != f->attempt)
        return 0;
    note_commit(s, f, m->commit);
    for (uint64_t number = m->first; group_msg_take_item(&rest, &reply); number++) {
        if (number >= f->fresh || reply.tag != 0 || !group_outcome_valid(reply))
            return -ERR_FORMAT;
        if (is_answered(f, number))
            continue;
        if (!may_be_early(f, number))
            return -ERR_FORMAT;
        /* The reply to its connection's previous request is lost. The placeholder will start a new attempt. */
        bool has_gap = label_of(f, number).behind != 0 && !GROUP_BUG(EARLY_OVERTAKES);

        if (has_gap && !GROUP_BUG(EARLY_GAP_ACCEPTED))
            continue;
        if (pending_at(f, number)->pipeline_id != 0)
            s->hooks.router.request_ending(s, f, number, 0, reply.bytes);
        /* In another attempt, a script might write after all, and a step would take its locks again. */
        group_forwarder_withdraw(f, number);
        group_forwarder_reply(s, f, pending_at(f, number)->token, 0, reply.bytes);
    }
    if (m->in_window) {
        f->received += m->replies.len;
        group_forwarder_wake(s, f);
    }
    return rest.len == 0 ? 0 : -ERR_FORMAT;
}

int group_forwarder_on_woken(struct group_set *s, const struct group_msg_WOKEN *m)
{
    struct group_forwarder *f = addressed(s, m->group, m->session_id);

    if (m->outcome.len == 0)
        return -ERR_FORMAT;
    if (m->session_id != f->id || m->attempt != f->attempt)
        return 0;
    bool is_next = m->count == f->woken + 1;

    note_commit(s, f, m->commit);
    f->woken += is_next;
    f->restart |= m->count > f->woken && !GROUP_BUG(WOKEN_NOT_COUNTED);
    group_forwarder_wake(s, f);
    if (m->waiter == GROUP_TRACK_WAITER)
        return is_next && !f->is_control ? group_track_on_report(s, group_id(m->group), m->outcome)
                                         : 0;
    if (m->waiter != 0)
        group_blocked_client_on_woken(s, f, m->waiter, m->outcome);
    else if (m->count == f->woken && m->outcome.len == 8)
        f->blocked.progress = load_le64(m->outcome.data);
    return 0;
}

/* A leader that does not serve yet is not known, but its term is the latest. */
void group_forwarder_on_progress(struct group_set *s, struct group_forwarder *f,
                                 const struct group_msg_PROGRESS *m)
{
    if (!group_failover_admits(s, f->group, m->era))
        return;
    if (m->era == f->era ? m->term > f->term || (m->term == f->term && knows_leader(f))
                         : m->era > f->era)
        note_progress(s, f, m->idle_ms);
}

int group_forwarder_on_uploaded(struct group_set *s, const struct group_msg_UPLOADED *m)
{
    struct group_forwarder *f = addressed(s, m->group, m->session_id);

    if (m->session_id != f->id || m->attempt != f->attempt || m->number != f->floor ||
        !f->upload.requested)
        return 0;
    if (m->received > f->upload.sent)
        return -ERR_FORMAT;
    if (m->received > f->upload.received || !f->upload.admitted)
        note_progress(s, f, 0);
    f->upload.admitted = true;
    f->upload.received = group_max(f->upload.received, m->received);
    group_forwarder_wake(s, f);
    return 0;
}

void group_forwarder_on_refused(struct group_set *s, const struct group_msg_REFUSED *m)
{
    struct group_forwarder *f = addressed(s, m->group, m->session_id);

    if (m->session_id != f->id || m->attempt != f->attempt || !knows_leader(f))
        return;
    if (m->gap)
        start_attempt(s, f);
    else
        group_forwarder_lose_leader(s, f);
}

/* The backlog_ms of a FORWARD after which `unsent` is the next request. Only shard 0 has leases. */
static uint32_t backlog_ms(const struct group_set *s, const struct group_forwarder *f,
                           uint64_t unsent)
{
    uint64_t since_ms = f->backlog_since_ms != 0 ? f->backlog_since_ms : GROUP_NEVER;

    if (f->deferred_since_ms != 0)
        since_ms = group_min(since_ms, f->deferred_since_ms);
    if (unsent < f->end && !f->is_control && group_shard(f->group) == 0) {
        uint64_t own_ms = pending_at(f, unsent)->deadline_ms;

        since_ms = group_min(since_ms, own_ms - group_min(own_ms, timeout_ms(s, f)));
    }
    if (since_ms == GROUP_NEVER)
        return 0;
    return (uint32_t)group_min(s->now_ms - group_min(since_ms, s->now_ms) + 1, UINT32_MAX);
}

/* Returns false without memory. A session that has had labels keeps them, because any leader may repeat a logged deferral. */
static bool add_labels(struct group_set *s, struct group_forwarder *f, uint64_t end,
                       struct slice *out)
{
    size_t len = (end - f->unsent) * GROUP_LABEL_BYTES;

    f->has_labels |= s->open_bits[group_database(f->group)] != 0 && !f->is_control &&
                     !GROUP_BUG(SHARD_LOCK_STOPS_SESSION);
    if (!f->has_labels || len == 0)
        return true;
    uint8_t *to = buf_reserve(&s->labels, len);

    if (to == NULL)
        return false;
    *out = slice_of(to, len);
    for (uint64_t number = f->unsent; number < end; number++, to += GROUP_LABEL_BYTES)
        group_defer_store_label(label_of(f, number), to);
    return true;
}

/* The leader only queues the requests, and calls nothing of the forwarder. They must not overtake a message. */
static void send_requests(struct group_set *s, struct group_peer to, struct group_id group,
                          struct group_msg *m)
{
    size_t len = m->u.FORWARD.requests.len;

    if (len > s->options.slice_bytes / GROUP_UNCOPIED_SHARE && group_link_is_self(s, to) &&
        buf_len(&s->to_self) == 0) {
        (void)group_lead_on_forward(&s->replicas[group.number], to, &m->u.FORWARD);
        return;
    }
    buf_pool_expect(group_link_is_self(s, to) ? &s->to_self : &s->out, len);
    group_link_send(s, to, group, m);
}

/* Send the requests from f->unsent up to `end`. */
static void forward(struct group_set *s, struct group_forwarder *f, uint64_t end)
{
    size_t from = position_of(f, f->unsent), to = position_of(f, end);

    ASSERT(knows_leader(f) && f->floor <= f->unsent && f->unsent <= end && end <= f->end);
    for (; f->fresh < end; f->fresh++)
        pending_at(f, f->fresh)->first_term = f->term;
    ASSERT(f->attempt > 0 && from <= to && to <= buf_len(&f->items));
    if (s->now_ms >= f->throttled_ms) {
        f->throttled_ms = 0;
        f->reported = f->received;
    }
    struct group_msg m = {
        GROUP_MSG_FORWARD,
        .u.FORWARD = {
            .era = f->era,
            .term = f->term,
            .session_id = f->id,
            .attempt = f->attempt,
            .floor = f->floor,
            .repeated = f->repeated,
            .first_term = f->floor < f->fresh ? pending_at(f, f->floor)->first_term : 0,
            .received = f->reported,
            .first = f->unsent,
            .requests = slice_of(to > from ? buf_head(&f->items) + from : NULL, to - from),
            .backlog_ms = backlog_ms(s, f, end),
        }};

    if (f->unsent == f->floor)
        f->probe_due_ms = s->now_ms + 2 * (uint64_t)group_retry_ms(s);
    f->backlog_due_ms = m.u.FORWARD.backlog_ms != 0 ? s->now_ms + group_retry_ms(s) : 0;
    bool complete = add_labels(s, f, end, &m.u.FORWARD.labels);

    f->unsent = end;
    if (complete) /* otherwise it counts as lost */
        send_requests(s, f->peer, f->group, &m);
}

static size_t item_bytes(const struct group_forwarder *f, uint64_t number)
{
    return position_of(f, number + 1) - position_of(f, number);
}

/* A blocking command is changed in place while it waits, and always fits a message. */
static bool is_large(const struct group_set *s, const struct group_forwarder *f, uint64_t number)
{
    return item_bytes(f, number) > s->options.large_bytes &&
           !(buf_head(&f->items)[position_of(f, number)] & GROUP_BLOCKS);
}

/* Send up to so many more bytes of the oldest request (group_upload.c). Only its last piece can make it take effect. */
static void upload(struct group_set *s, struct group_forwarder *f, size_t most)
{
    struct slice rest = group_bytes(&f->items);
    struct group_item request;

    ASSERT(f->unsent == f->floor && f->upload.requested);
    ASSERT(group_msg_take_item(&rest, &request));
    struct slice piece = slice_of(request.bytes.data + f->upload.sent,
                                  group_min(most, request.bytes.len - f->upload.sent));

    group_link_send(s, f->peer, f->group,
                    &(struct group_msg){GROUP_MSG_UPLOAD, .u.UPLOAD = {.session_id = f->id,
                                                                       .attempt = f->attempt,
                                                                       .number = f->floor,
                                                                       .flags = request.tag,
                                                                       .offset = f->upload.sent,
                                                                       .total = request.bytes.len,
                                                                       .bytes = piece,
                                                                       .control = f->is_control}});
    f->upload.sent += piece.len;
    if (f->upload.sent < request.bytes.len)
        return;
    if (f->fresh == f->unsent++)
        pending_at(f, f->fresh++)->first_term = f->term;
}

/* Returns false if the request must wait: for those before it, or for the leader's answer. */
static bool forward_large(struct group_set *s, struct group_forwarder *f)
{
    if (f->unsent > f->floor)
        return false;
    if (!f->upload.requested) {
        f->upload.requested = true;
        forward(s, f, f->unsent);
        upload(s, f, 0);
    }
    while (f->unsent == f->floor && f->upload.admitted &&
           f->upload.sent < f->upload.received + s->options.large_bytes)
        upload(s, f, s->options.slice_bytes);
    return f->unsent > f->floor;
}

static void forward_unsent(struct group_set *s, struct group_forwarder *f)
{
    ASSERT(f->unsent <= f->fresh);
    while (f->unsent < f->end) {
        size_t from = position_of(f, f->unsent), full = from + s->options.batch_bytes;
        uint64_t end = buf_len(&f->items) <= group_min(full, from + s->options.large_bytes)
                           ? f->end
                           : f->unsent + 1;

        while (end < f->end && position_of(f, end) < full && !is_large(s, f, end))
            end++;
        if (!is_large(s, f, f->unsent))
            forward(s, f, end);
        else if (!forward_large(s, f))
            return;
    }
}

/* Every node is asked, because a group can lag behind the ring by any number of changes. */
static uint64_t find_leader(struct group_set *s, struct group_forwarder *f)
{
    ASSERT(s->founding != 0);
    if (s->now_ms < f->find_due_ms)
        return f->find_due_ms;
    for (uint16_t member = 0; member < ring_node_count(s->view); member++)
        if (group_link_present(s, member))
            group_link_send(s, group_link_owner(s, member, f->group), f->group,
                            &(struct group_msg){.kind = GROUP_MSG_FIND});
    f->requested = false;
    return f->find_due_ms = s->now_ms + group_retry_ms(s);
}

/* A request that crosses to another data centre often outlasts a probe, and should not make all nodes be asked. */
static bool doubts_leader(const struct group_set *s, const struct group_forwarder *f)
{
    uint64_t since_ms = group_max(f->heard_ms, f->progress_ms);

    if (f->floor == f->end && !f->probing)
        return false;
    if (!is_distant(s, f))
        return true;
    return s->now_ms >= since_ms + silence_ms(s, f) &&
           (f->floor == f->end || s->now_ms + timeout_ms(s, f) >=
                                      pending_at(f, f->floor)->deadline_ms + silence_ms(s, f));
}

/* The leader learns at once that a backlog has begun. Its end can wait. Returns when to call it again. */
static uint64_t report_backlog(struct group_set *s, struct group_forwarder *f)
{
    uint64_t probe_due_ms = f->probe_due_ms;

    if (f->backlog_due_ms != 0 ? s->now_ms >= f->backlog_due_ms : backlog_ms(s, f, f->unsent) != 0)
        forward(s, f, f->unsent);
    /* A report does not replace the probe, which also asks about an upload and looks for another leader. */
    f->probe_due_ms = probe_due_ms;
    return f->backlog_due_ms != 0 ? f->backlog_due_ms : GROUP_NEVER;
}

uint64_t group_forwarder_turn(struct group_set *s, struct group_forwarder *f)
{
    ASSERT(f->floor <= f->unsent && f->unsent <= f->fresh && f->fresh <= f->end);
    ASSERT((f->floor == f->end) == (buf_len(&f->items) == 0));
    while (f->floor < f->end && deadline_ms(s, f) <= s->now_ms) {
        bool sent = f->floor < f->fresh && !GROUP_BUG(UNKNOWN_AS_REFUSED);

        f->timed_out = true;
        finish(s, f, sent ? -ERR_UNKNOWN : -ERR_UNAVAILABLE, slice_of(NULL, 0));
    }
    if (f->restart && knows_leader(f))
        start_attempt(s, f);
    uint64_t due_ms = f->blocked.first_due != NULL || f->blocked.retry_ms != 0
                          ? group_blocked_client_turn(s, f)
                          : GROUP_NEVER;

    if (f->tracking.mode != GROUP_TRACK_OFF)
        due_ms = group_min(due_ms, group_track_turn(s, f->group));
    if (f->floor < f->end)
        due_ms = group_min(due_ms, deadline_ms(s, f));
    if (s->founding == 0 || (f->floor == f->end && !f->requested && f->blocked.count == 0 &&
                             f->backlog_since_ms == 0 && f->backlog_due_ms == 0))
        return due_ms;
    if (!knows_leader(f))
        return group_min(due_ms, find_leader(s, f));
    f->requested = false;
    forward_unsent(s, f);
    if (s->now_ms >= f->probe_due_ms) {
        /* A message may be lost, or the announcement of another leader. */
        forward(s, f, f->unsent);
        if (f->upload.requested && f->unsent == f->floor)
            upload(s, f, 0);
        if (doubts_leader(s, f))
            find_leader(s, f);
        f->probing = true;
        f->probe_due_ms = s->now_ms + 2 * (uint64_t)group_retry_ms(s);
    } else if (f->received - f->reported >= s->options.large_bytes / 4 &&
               s->now_ms >= f->throttled_ms) {
        forward(s, f, f->unsent);
    }
    due_ms = group_min(due_ms, report_backlog(s, f));
    return group_min(due_ms, f->probe_due_ms);
}
