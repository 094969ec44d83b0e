/* The state machine of a leader's batch. Its replies wait for one ticket, but for those of group_early.h. A batch that
 * cannot be finished has no effect. */
#include "core/linearizable/group/leader/group_batch.h"

#include "core/linearizable/group/leader/group_emit.h"

#include <stdlib.h>

/* A batch ends after this many row accesses, so that the worker's other work goes on. */
#define BATCH_ROWS 8192
/* Likewise for bytes read and steps of pattern matching. */
#define BATCH_READ_BYTES ((uint64_t)1 << 20)
/* An entry that nobody waits for is synced after this long at the latest. */
#define LATE_SYNC_MS 20
/* A request calls pause_request() after about 30 row accesses. */
#define PAUSE_WORK (8u << 10)
/* Only one request of a worker at a time takes more than this share of request_memory. */
#define GROWTH_SHARE 16
/* A transfer waits so many election timeouts for the deletion of the mark. */
#define UNMARK_ELECTIONS 4

/*     ┌──► IDLE ──► EXECUTING ──► STORING ──► LOGGING ──┐
 *     │              ▲     ▲         │                  │
 *     │              ▼     ▼         │ error            │
 *     │         IN_HOST   ENDING     │                  │
 *     └──────────────────────────────┴──────────────────┘
 *
 * Most batches go from IDLE to IDLE in one turn. A batch can pause in any phase but EXECUTING, so that the worker's
 * other work goes on. resume() continues it in a later turn. A request that has paused is the last of its batch.
 * A leader that steps down takes a paused batch to IDLE, and undoes it.
 *
 * A request that waits for the disk does not pause the batch. It is undone, and stays in its session (group_cold.h).
 * Only one that would cost too much to repeat waits IN_HOST (group_await.h). */
enum batch_phase {
    BATCH_IDLE,      /* it holds no savepoint and no reply */
    BATCH_EXECUTING, /* background steps, waiters and requests run */
    BATCH_IN_HOST,   /* the host executes a script or a long request, and may use the keyspace */
    BATCH_ENDING,    /* a request has ended, but group_execute_has_rest() */
    BATCH_STORING, /* all requests have ended, and lead->changes become rows of the change stream */
    BATCH_LOGGING  /* the rows are final, and become an entry or its fragments */
};

static const uint8_t may_follow[] = {
    [BATCH_IDLE] = 1 << BATCH_EXECUTING,
    [BATCH_EXECUTING] = 1 << BATCH_IN_HOST | 1 << BATCH_ENDING | 1 << BATCH_STORING,
    [BATCH_IN_HOST] = 1 << BATCH_EXECUTING | 1 << BATCH_IDLE,
    [BATCH_ENDING] = 1 << BATCH_EXECUTING | 1 << BATCH_IDLE,
    [BATCH_STORING] = 1 << BATCH_LOGGING | 1 << BATCH_IDLE,
    [BATCH_LOGGING] = 1 << BATCH_IDLE,
};

struct machine {
    struct group_batch batch; /* first, for machine_of() */
    enum batch_phase phase;
    const struct group_change *after_sweep; /* the savepoint after the background steps */
    size_t changes_stored;                  /* BATCH_STORING: bytes of lead->changes */
    struct group_proposal proposal;         /* BATCH_LOGGING */

    /* BATCH_IN_HOST. Between its slices, a request that can be repeated stays the oldest of its session. */
    size_t item_bytes; /* there; 0 if it has left */
    uint64_t resumed_ms;

    /* Only this outlasts a batch (group_emit.h). */
    struct {
        bool has_mark;            /* this term's entries, or the open batch, have put it */
        uint64_t unmark_until_ms; /* not 0: a transfer waits for the deletion of the mark */
    } emit;
};

static struct machine *machine_of(struct group_batch *b)
{
    return (struct machine *)b;
}

static void enter(struct machine *m, enum batch_phase next)
{
    const struct group_batch *b = &m->batch;

    ASSERT(may_follow[m->phase] & 1 << next);
    ASSERT(next == BATCH_ENDING || next == BATCH_IDLE ||
           (!b->rows->undoing && b->unnoted.len == 0));
    ASSERT(next != BATCH_IDLE || b->first_held == NULL);
    ASSERT(next != BATCH_LOGGING ||
           (b->shared.phase != DATA_STATE_CHANGED && !data_shared_has_changed_nodes(&b->shared)));
    m->phase = next;
}

bool group_batch_has_room(const struct group_batch *b)
{
    return b->error == 0 && !b->overtime && b->accesses < BATCH_ROWS &&
           b->lead->data.bytes_read < BATCH_READ_BYTES &&
           (b->lead->disk_batch_bytes == 0 || b->logged < b->lead->disk_batch_bytes) &&
           b->logged - b->carried + b->woken_bytes + buf_len(&b->lead->messages) <
               b->set->options.batch_bytes;
}

struct group_held *group_batch_hold(struct group_batch *b, struct group_session *session)
{
    struct group_held *held = malloc(sizeof *held);

    ASSERT(machine_of(b)->phase != BATCH_IDLE && machine_of(b)->phase != BATCH_LOGGING);
    if (held == NULL) {
        group_note_error(b, -ERR_NOMEM);
        return NULL;
    }
    *held = (struct group_held){.session = session};
    if (session != NULL) {
        held->attempt = session->attempt;
        held->first = session->first;
        session->held++;
        held->link = &session->newest_held;
        if ((held->older = session->newest_held) != NULL)
            held->older->link = &held->older;
        session->newest_held = held;
    }
    *(b->first_held != NULL ? &b->last_held->next : &b->first_held) = held;
    return b->last_held = held;
}

struct group_held *group_batch_hold_first(struct group_batch *b, struct group_session *session)
{
    struct group_held **link = b->last_early != NULL ? &b->last_early->next : &b->first_held;
    struct group_held *next = *link, *last = b->last_held, *held = group_batch_hold(b, session);

    if (held == NULL || next == NULL)
        return held;
    last->next = NULL;
    b->last_held = last;
    held->next = next;
    return *link = held;
}

/* BATCH_IN_HOST. */

static uint64_t growth_bytes(const struct group_set *s)
{
    const struct data_settings *settings = s->options.settings;

    return settings != NULL && settings->request_memory != 0
               ? settings->request_memory / GROWTH_SHARE
               : s->options.large_bytes;
}

/* Returns false if the request must stay suspended. The host suspends it within a time slice. */
static bool may_grow(struct group_replica *r)
{
    if (r->lead->wants_to_grow && r->set->grower == NULL)
        r->set->grower = r;
    r->lead->wants_to_grow &= r->set->grower != r;
    return !r->lead->wants_to_grow;
}

static int pause_request(void *batch, uint64_t work)
{
    struct group_batch *b = batch;
    const struct group_set_host *host = &b->set->host;

    ASSERT(machine_of(b)->phase != BATCH_IDLE && machine_of(b)->phase != BATCH_LOGGING);
    if (b->lead->data.memory > LIMIT_GROUP_REQUEST)
        group_set_expect_pause(b->set);
    if (machine_of(b)->phase == BATCH_IN_HOST) {
        b->lead->wants_to_grow |= b->lead->data.memory > growth_bytes(b->set);
        may_grow(b->replica);
        return host->pause != NULL ? host->pause(host->context, b->replica->group) : 0;
    }
    group_link_keep_alive(b->set);
    return group_txn_work(b, work);
}

static void host_returned(struct machine *m, int rc)
{
    ASSERT(m->phase == BATCH_IN_HOST);
    if (rc == GROUP_SUSPENDED)
        return;
    m->batch.lead->wants_to_grow = false;
    group_await_end_request(&m->batch);
    enter(m, BATCH_EXECUTING);
    group_execute_end(&m->batch, rc);
}

/* Unless the caller `keeps` the request in place, it is copied: the session's buffer can change during a pause. */
static void execute_in_host(struct machine *m, struct slice request, bool keeps)
{
    struct group_batch *b = &m->batch;
    const struct group_set_host *host = &b->set->host;
    struct group_lead *l = b->lead;

    ASSERT(m->phase == BATCH_EXECUTING && b->cold.misses == 0 && b->trial_work == 0);
    group_txn_begin(b);
    b->in_request = true;
    l->data.memory = 0;
    buf_clear(&l->script);
    if (!keeps) {
        buf_pool_expect(&l->script, request.len);
        group_note_error(b, buf_append(&l->script, request.data, request.len));
        request = group_bytes(&l->script);
    }
    if (b->error != 0)
        return;
    uint32_t flags = b->flags | (b->cold.cost > 0 ? GROUP_HAS_MISSED : 0);

    if (b->cold.missed_too_often)
        group_await_begin_request(b);
    enter(m, BATCH_IN_HOST);
    host_returned(m, host->script(host->context, b->replica->group, &b->keyspace, &l->effects,
                                  request, flags, &l->reply));
    b->overtime =
        m->phase == BATCH_EXECUTING && !group_execute_has_rest(b) &&
        (group_clock_ms(b->set) >= l->data.now_ms + GROUP_TURN_MS ||
         (host->should_yield != NULL && host->should_yield(host->context, b->replica->group)));
}

static void cancel_in_host(struct machine *m)
{
    const struct group_set_host *host = &m->batch.set->host;

    ASSERT(m->phase == BATCH_IN_HOST);
    int rc = host->resume(host->context, m->batch.replica->group, true);

    ASSERT(rc != GROUP_SUSPENDED);
    m->batch.lead->wants_to_grow = false;
}

/* After a slice of the session's oldest request. Returns as group_cold_end() does. */
static bool end_slice(struct machine *m, struct group_session *session, size_t item_bytes)
{
    if (m->phase == BATCH_IN_HOST && m->batch.cold.misses > 0) {
        cancel_in_host(m);
        enter(m, BATCH_EXECUTING);
    }
    return group_cold_end(&m->batch, session, item_bytes);
}

static void leave_session(struct machine *m, struct group_session *session)
{
    buf_consume(&session->items, m->item_bytes);
    m->item_bytes = 0;
}

static void resume_in_host(struct machine *m)
{
    struct group_batch *b = &m->batch;
    const struct group_set_host *host = &b->set->host;
    struct group_session *session = b->answers->session;

    /* Meanwhile the forwarder may have given up the request or the attempt. */
    if (session->attempt != b->answers->attempt || session->first != b->number)
        m->item_bytes = 0;
    if (m->item_bytes > 0) {
        session->first++;
        if (!group_cold_charge_slice(b, b->set->now_ms - m->resumed_ms))
            leave_session(m, session);
        m->resumed_ms = b->set->now_ms;
    }
    if (m->item_bytes == 0)
        group_await_begin_request(b);
    host_returned(m, host->resume(host->context, b->replica->group, false));
    if (m->item_bytes == 0)
        return;
    if (!end_slice(m, session, m->item_bytes)) {
        m->item_bytes = 0;
        b->number--;
        group_stall_watch(b, session);
    } else if (m->phase == BATCH_IN_HOST) {
        session->first--;
    } else {
        leave_session(m, session);
    }
}

/* BATCH_EXECUTING. */

/* After a request or a slice of it: has it ended? Otherwise the batch pauses. */
static bool settle_request(struct machine *m)
{
    ASSERT(m->phase == BATCH_EXECUTING || m->phase == BATCH_IN_HOST || m->phase == BATCH_ENDING);
    if (m->phase == BATCH_EXECUTING && group_execute_has_rest(&m->batch))
        enter(m, BATCH_ENDING);
    return m->phase == BATCH_EXECUTING;
}

/* Returns false if the request has paused the batch, or waits for the disk or the next batch. It leaves *items unless it
 * may run again. */
static bool execute_request(struct machine *m, struct slice *items)
{
    struct group_batch *b = &m->batch;
    struct group_session *session = b->answers->session;
    struct slice rest = *items;
    struct group_item request;

    ASSERT(m->phase == BATCH_EXECUTING);
    ASSERT(group_msg_take_item(&rest, &request));
    if (request.bytes.len > b->replica->share.request_bytes) {
        b->overtime = true;
        return false;
    }
    if (group_batch_is_gated(b) && !b->set->hooks.gate.admit(b, session, request))
        return false;
    if (request.tag & (GROUP_WRITE | GROUP_KEEP) && !group_execute_look_up(b))
        return false;
    enum group_cold_action action = group_cold_begin(b, session, request.tag);

    if (action == GROUP_COLD_WAIT)
        return false;
    bool keeps = rest.len == 0 && request.bytes.len > b->set->options.large_bytes;

    if (!group_execute(b, &request, action))
        execute_in_host(m, request.bytes, keeps);
    bool executed = end_slice(m, session, items->len - rest.len);

    if (executed && b->locked) {
        group_txn_undo(b, true);
        session->first--;
        executed = false;
    }
    b->consumed = executed;
    if (m->phase == BATCH_IN_HOST && !keeps && !b->cold.missed_too_often) {
        m->item_bytes = items->len - rest.len;
        m->resumed_ms = b->set->now_ms;
        return false;
    }
    if (executed)
        *items = rest;
    if (keeps && m->phase == BATCH_IN_HOST) {
        buf_free(&b->lead->script);
        b->lead->script = session->items;
        session->items = (struct buf){0};
    }
    return settle_request(m) && executed;
}

/* While the batch was paused, the session may have begun another attempt. */
static void end_session(struct group_batch *b)
{
    struct group_held *held = b->answers;
    struct group_session *session = held->session;

    ASSERT(machine_of(b)->phase == BATCH_EXECUTING && session->held > 0);
    held->end = b->piece_total > 0 ? b->number : b->number + 1;
    if (held->attempt == session->attempt)
        session->produced += buf_len(&held->replies);
    buf_pool_shrink(&session->items, GROUP_BUFFER_KEEP / 16);
    if (session->upload.total > 0 && session->first > session->upload.number)
        group_upload_end(b->set, session);
    group_lead_wait(b->lead, session);
    if (b->error == 0 && buf_len(&b->lead->run) > 0)
        group_note_error(b, group_execute_end_run(b));
}

/* Take the first session that may run out of the queue, or return NULL. The others keep their places. */
static struct group_session *next_session(const struct group_replica *r)
{
    struct group_lead *l = r->lead;
    struct group_session *session = l->first_waiting, *previous = NULL;

    while (session != NULL && group_schedule_is_throttled(r, group_bytes(&session->items))) {
        previous = session;
        session = session->next_waiting;
    }
    if (session == NULL)
        return NULL;
    ASSERT(session->waiting);
    *(previous != NULL ? &previous->next_waiting : &l->first_waiting) = session->next_waiting;
    if (session == l->last_waiting)
        l->last_waiting = previous;
    session->waiting = false;
    return session;
}

static void execute_session(struct machine *m, struct group_session *session)
{
    struct group_batch *b = &m->batch;
    struct slice items = group_bytes(&session->items);
    /* The bytes at their end for which nothing is prefetched. */
    size_t unforeseen = items.len - group_cold_speculated_bytes(session);

    ASSERT(items.len > 0 && buf_len(&b->lead->run) == 0);
    ASSERT(session->first < session->end && !session->broken && !session->waiting);
    b->has_dedup = b->must_log = false;
    if ((b->answers = group_batch_hold(b, session)) == NULL)
        return;
    while (items.len > 0 && group_batch_has_room(b) && !session->halted &&
           !group_schedule_is_throttled(b->replica, items) &&
           buf_len(&b->answers->replies) < b->set->options.batch_bytes) {
        if (items.len <= unforeseen)
            unforeseen = items.len - group_prefetch(b, items);
        if (!execute_request(m, &items))
            break;
        if (b->lead->waiters.first_ready != NULL)
            group_block_serve(b);
    }
    b->number = session->first - 1;
    session->first -= m->item_bytes > 0;
    buf_consume(&session->items, buf_len(&session->items) - items.len);
    if (m->phase != BATCH_EXECUTING)
        return;
    if (!session->halted)
        group_cold_speculate(b, session);
    end_session(b);
}

/* The set's time was read before this turn's requests, so a lease that counted from it could end early. */
static void prepare_coordination(struct group_batch *b)
{
    const struct group_set *s = b->set;
    struct group_lead *l = b->lead;
    bool change_stream_is_off =
        s->options.settings != NULL && s->options.settings->change_retention == 0;

    ASSERT(buf_len(&l->changes) == 0 && buf_len(&l->messages) == 0);
    l->data.now_ms = group_clock_ms(s);
    group_leases_start_batch(b->replica);
    l->data.bytes_read = 0;
    l->data.shard = group_shard(b->replica->group);
    /* A forced recovery can reset a new shard on a node that has not learned of the split. */
    l->data.shard_bits = group_max(s->open_bits[b->replica->database],
                                   l->data.shard != 0 && !GROUP_BUG(SHARD_SERVES_UNOPENED));
    l->data.guarded = l->data.shard_bits != 0;
    if (l->data.clock == 0) {
        l->data.clock = (uint64_t)raft_era_number(l->era) << 48 | l->term;
        l->data.since_ms = l->data.now_ms - l->data.paused_ms;
        l->data.changes = &l->changes;
        group_copies_open(&l->copies, b->first_index - 1);
        l->data.copies = group_copies_count;
        l->data.replica = b->replica;
    }
    /* Watchers must get their error, because they would miss the changes from now on. */
    if (change_stream_is_off && !l->change_stream_was_off)
        group_waiters_recheck_patterns(&l->waiters);
    l->change_stream_was_off = change_stream_is_off;
}

/* Returns false if the requests must wait for another batch. */
static bool run_background_steps(struct group_batch *b)
{
    struct group_lead *l = b->lead;

    l->started = true;
    if (b->error == 0 && !l->era_checked)
        group_emit_take_over(b);
    if (b->error == 0 && !l->era_checked)
        group_sweep_era(b);
    if (b->error == 0 && !group_sweep_rewind(b))
        return false;
    if (b->error == 0 && b->set->now_ms >= l->sweep_due_ms &&
        group_schedule_may_sweep(b->replica)) {
        uint64_t delay_ms = group_sweep(b);

        l->sweep_due_ms = delay_ms == GROUP_NEVER ? GROUP_NEVER : b->set->now_ms + delay_ms;
    }
    if (b->error == 0 && b->set->now_ms >= group_sweep_read_ahead_due_ms(l))
        group_sweep_read_ahead(b);
    b->written = 0; /* the steps' own rows are no debt */
    return !group_sweep_is_behind(b->replica);
}

static void execute_sessions(struct machine *m)
{
    struct group_batch *b = &m->batch;
    struct group_lead *l = b->lead;

    ASSERT(m->phase == BATCH_EXECUTING && b->answers == NULL);
    group_lead_refuse_silent(b->replica);
    group_block_serve(b);
    while (m->phase == BATCH_EXECUTING && group_batch_has_room(b)) {
        struct group_session *session = next_session(b->replica);

        if (session == NULL)
            break;
        if (group_cold_waits(session)) {
            group_cold_speculate(b, session);
            group_lead_wait(l, session);
        } else if (session->first < session->end && !session->locked && !session->halted) {
            execute_session(m, session);
        }
    }
}

static void open_batch(struct machine *m, struct group_replica *r)
{
    struct group_batch *b = &m->batch;
    struct raft_status status;

    ASSERT(m->phase == BATCH_IDLE && r->time_agreed && !group_rows_busy(&r->rows));
    *m = (struct machine){.batch = {.replica = r,
                                    .set = r->set,
                                    .lead = r->lead,
                                    .rows = &r->rows,
                                    .start = group_rows_savepoint(&r->rows),
                                    .time_ms = group_time_ms(r)},
                          .emit = m->emit};
    b->keyspace = group_txn_keyspace(b);
    b->keyspace.pause = pause_request;
    b->keyspace.pause_work = (uint32_t)group_min(PAUSE_WORK, r->set->options.slice_bytes);
    enter(m, BATCH_EXECUTING);
    raft_status(r->raft, &status);
    r->rows.index = b->first_index = status.last_index + 1;
    b->clean = status.commit == status.last_index;
    ASSERT(r->rows.index > r->applied && status.vote.term == r->lead->term);
    prepare_coordination(b);
    if (b->set->hooks.observer.batch_started != NULL)
        b->set->hooks.observer.batch_started(b);
}

/* The sessions keep their requests, and their places in the queue. */
static void start_reads(struct machine *m, struct group_replica *r)
{
    struct group_batch *b = &m->batch;

    open_batch(m, r);
    b->reads_only = true;
    m->after_sweep = b->start;
    for (struct group_session *session = r->lead->first_waiting;
         session != NULL && group_batch_has_room(b); session = session->next_waiting)
        group_cold_serve_reads(b, session);
    ASSERT(group_rows_savepoint(b->rows) == b->start);
}

static void start(struct machine *m, struct group_replica *r)
{
    struct group_batch *b = &m->batch;

    open_batch(m, r);
    bool serves = run_background_steps(b);

    group_note_error(b, data_store_shared_state(&b->keyspace));
    m->after_sweep = group_rows_savepoint(b->rows);
    if (serves && r->set->now_ms >= group_schedule_writes_ms(r))
        execute_sessions(m);
}

static void continue_request(struct machine *m)
{
    struct group_batch *b = &m->batch;

    ASSERT(b->answers->session->held > 0 && b->cold.misses == 0);
    if (m->phase == BATCH_IN_HOST) {
        if (!may_grow(b->replica) || !group_budget_resume(b->replica, b->lead->data.memory))
            return;
        resume_in_host(m);
    } else {
        group_execute_continue(b);
        if (!group_execute_has_rest(b))
            enter(m, BATCH_EXECUTING);
    }
    if (!settle_request(m))
        return;
    group_block_serve(b);
    end_session(b);
}

/* Watchers are served once per batch, so that each gets all of its changes in one reply. */
static void end_execution(struct machine *m)
{
    struct group_batch *b = &m->batch;

    ASSERT(b->error != 0 || buf_len(&b->lead->run) == 0);
    if (b->error == 0 && buf_len(&b->lead->changes) > 0) {
        group_watch_note(b);
        group_block_serve(b);
        group_watch_note(b);
    }
    if (b->error == 0)
        b->error = data_store_shared_state(&b->keyspace);
    if (b->error == 0 && buf_len(&b->lead->messages) > 0 && !m->emit.has_mark)
        m->emit.has_mark = group_emit_mark(b);
    /* The next phases copy the changes again, so a large request must be gone by then. */
    group_buffer_reset(&b->lead->script);
    enter(m, BATCH_STORING);
}

/* The end of a batch. */

static void drop(struct machine *m)
{
    struct group_batch *b = &m->batch;

    ASSERT(b->first_held == NULL || b->last_held->next == NULL);
    group_rows_start_undo(b->rows, b->start);
    for (struct group_held *held; (held = b->first_held) != NULL;) {
        b->first_held = held->next;
        group_lead_drop_held(held);
    }
    enter(m, BATCH_IDLE);
}

static void notify_ended(struct group_batch *b)
{
    if (b->set->hooks.observer.batch_ended != NULL)
        b->set->hooks.observer.batch_ended(b);
}

static void abandon(struct machine *m)
{
    struct group_batch *b = &m->batch;

    ASSERT(b->error != 0);
    drop(m);
    /* A miss is the batch's error only before its first transaction. */
    ASSERT(b->error != -ERR_COLD || b->answers == NULL);
    if (b->error != -ERR_COLD) {
        group_lead_refuse(b->replica, NULL);
        b->lead->retry_ms = b->set->now_ms + group_retry_ms(b->set);
    }
    notify_ended(b);
    group_block_forget_parked(b->lead);
    m->emit.has_mark = false;
    b->lead->started = false;
    b->lead->latest_time_ms = GROUP_NEVER; /* the batch may have stepped it back */
    if (b->error == -ERR_CORRUPT)
        b->set->up.damaged(b->replica);
}

/* Its answers tell the forwarders of a new map, once that is committed. */
static void note_shards(struct group_batch *b)
{
    const struct data_state *state = &b->shared.state;
    struct group_lead *l = b->lead;
    struct raft_status status;

    if (!group_batch_has_new_map(b))
        return;
    raft_status(b->replica->raft, &status);
    l->shards = (struct ring_shards){.bits = (uint8_t)state->shard_bits,
                                     .ordered = (uint8_t)state->ordered};
    l->shards_index = status.last_index;
}

/* An entry that nobody waits for joins the worker's next sync. Blocked and tracking clients do wait. */
static void plan_sync(struct machine *m)
{
    const struct group_batch *b = &m->batch;
    struct group_lead *l = b->lead;

    l->must_sync |= !b->has_unhurried && m->proposal.ticket.index >= b->first_index;
    for (const struct group_held *held = b->first_held; held != NULL; held = held->next)
        l->must_sync |= held->waiter != 0 || (!held->early && buf_len(&held->report) > 0);
    if (b->has_unhurried && l->sync_due_ms == 0)
        l->sync_due_ms = b->set->now_ms + LATE_SYNC_MS;
}

/* The leader sends the replies when Raft has settled their ticket. */
static void hand_over(struct machine *m)
{
    struct group_batch *b = &m->batch;
    struct group_lead *l = b->lead;

    ASSERT(m->phase == BATCH_LOGGING && b->error == 0);
    ASSERT(m->proposal.logged_to == group_rows_savepoint(b->rows));
    plan_sync(m);
    group_watch_settle(b);
    notify_ended(b);
    note_shards(b);
    l->era_checked = true;
    if (m->after_sweep != b->start)
        l->sweep_index = b->rows->index;
    if (m->proposal.ticket.index >= b->first_index || !l->dependencies.has_state)
        group_depend_end_batch(b, group_max(m->proposal.ticket.index, b->first_index - 1));
    if (b->has_early_tickets && l->first_unchecked == NULL)
        l->first_unchecked = b->first_held;
    *(l->first_held != NULL ? &l->last_held->next : &l->first_held) = b->first_held;
    for (struct group_held *held = b->first_held; held != NULL; held = held->next) {
        if (held->ticket.term == 0)
            held->ticket = m->proposal.ticket;
        held->previous = l->last_held;
        l->last_held = held;
        held->bytes = held->replies.capacity + held->report.capacity;
        l->held_bytes += held->bytes;
        l->held_outcome_bytes += held->waiter != 0 ? buf_len(&held->replies) : 0;
    }
    b->first_held = NULL;
    enter(m, BATCH_IDLE);
}

static void finish(struct machine *m)
{
    struct group_batch *b = &m->batch;
    struct group_lead *l = b->lead;

    ASSERT(m->phase == BATCH_LOGGING || (m->phase == BATCH_STORING && b->error != 0));
    if (b->error != 0 || l->open_fragments || group_rows_savepoint(b->rows) != m->after_sweep)
        l->sweep_due_ms = group_min(l->sweep_due_ms, b->set->now_ms + GROUP_SWEEP_SOON_MS);
    group_sweep_charge(b);
    if (b->error == 0 && b->set->host.expired != NULL)
        b->set->host.expired(b->set->host.context, l->data.expired.keys, l->data.expired.fields);
    l->data.expired = (struct data_expired){0};
    (b->error == 0 ? hand_over : abandon)(m);
    group_buffer_reset(&l->changes);
    group_buffer_reset(&l->accesses);
    group_buffer_reset(&l->effects);
    group_buffer_reset(&l->run);
    group_buffer_reset(&l->messages);
    resp_clear(&l->reply);
    buf_pool_shrink(&l->reply.buf, GROUP_BUFFER_KEEP);
}

/* BATCH_STORING. */

/* They go before the replies, so that what a client publishes next cannot overtake them. */
static void hold_messages(struct group_batch *b)
{
    ASSERT(b->error == 0 && buf_len(&b->lead->messages) > 0);
    struct group_held *held = group_batch_hold_first(b, NULL);

    if (held == NULL)
        return;
    held->replies = b->lead->messages;
    b->lead->must_sync = true;
    b->lead->messages = (struct buf){0};
}

static void store_changes(struct machine *m)
{
    struct group_batch *b = &m->batch;
    struct slice changes = group_bytes(&b->lead->changes);

    ASSERT(m->changes_stored <= changes.len);
    if (b->error == 0 && changes.len > 0)
        b->error = group_propose_store_changes(b, &m->changes_stored);
    if (b->error == 0 && m->changes_stored < changes.len)
        return;
    if (b->error == 0 && buf_len(&b->lead->messages) > 0)
        hold_messages(b);
    if (b->error == 0 && (buf_len(&b->lead->accesses) > 0 || b->accesses_lost))
        group_track_report(b);
    if (b->error != 0) {
        finish(m);
        return;
    }
    enter(m, BATCH_LOGGING);
    group_propose_begin(b, &m->proposal);
}

/* Turns. */

/* Each step does a bounded amount of work. If it leaves its phase, the next step follows in the same turn. */
static void resume(struct machine *m, struct group_replica *r, bool reads_only)
{
    ASSERT(m->phase == BATCH_IDLE || (m->batch.lead == r->lead && m->phase != BATCH_EXECUTING));
    if (m->phase == BATCH_IDLE)
        (reads_only ? start_reads : start)(m, r);
    else if (m->phase == BATCH_IN_HOST || m->phase == BATCH_ENDING)
        continue_request(m);
    if (m->phase == BATCH_EXECUTING)
        end_execution(m);
    if (m->phase == BATCH_STORING)
        store_changes(m);
    if (m->phase == BATCH_LOGGING && !group_propose_next(&m->batch, &m->proposal))
        finish(m);
}

/* While a transfer waits, the only batch that starts is the one that deletes the mark. */
static bool may_unmark(const struct group_replica *r)
{
    return r->time_agreed && raft_ready(r->raft) == 0 && !group_rows_busy(&r->rows) &&
           !group_emit_is_due(r->lead);
}

/* When Raft or the memory stops the leader, a commit, the disk or the budget gives the replica its next turn. */
uint64_t group_batch_due_ms(const struct group_replica *r)
{
    const struct group_set_host *host = &r->set->host;
    const struct machine *m = machine_of(r->lead->batch);

    switch (m->phase) {
    case BATCH_IDLE:
        if (m->emit.unmark_until_ms != 0)
            return may_unmark(r) ? 0 : m->emit.unmark_until_ms;
        return group_min(group_budget_waits(r) ? GROUP_NEVER : group_schedule_start_ms(r),
                         r->lead->first_waiting != NULL ? group_schedule_reads_ms(r) : GROUP_NEVER);
    case BATCH_IN_HOST:
        if ((r->lead->wants_to_grow && r->set->grower != NULL) || group_budget_waits(r))
            return GROUP_NEVER;
        return group_max(r->lead->await.until_ms,
                         host->resume_ms != NULL ? host->resume_ms(host->context, r->group) : 0);
    case BATCH_ENDING:
    case BATCH_STORING:
        return 0;
    case BATCH_LOGGING:
        return raft_ready(r->raft) == 0 ? 0 : GROUP_NEVER;
    case BATCH_EXECUTING:
        break;
    }
    UNREACHABLE();
}

static bool may_start(struct group_replica *r)
{
    if (group_schedule_start_ms(r) <= r->set->now_ms)
        return group_budget_take(r);
    group_budget_leave(r);
    return false;
}

static void start_or_resume(struct group_replica *r)
{
    ASSERT(r->life == LIFE_RUNNING && r->lead != NULL);
    if (!r->lead->serving && r->time_agreed && raft_ready(r->raft) == 0 &&
        !group_rows_busy(&r->rows))
        group_lead_announce(r);
    bool waits = group_batch_is_open(r) ? group_batch_due_ms(r) > r->set->now_ms : !may_start(r);

    if (waits && (r->lead->first_waiting == NULL || group_batch_is_open(r) ||
                  group_schedule_reads_ms(r) > r->set->now_ms))
        return;
    /* While earlier replies wait for a commit, only that commit is progress. */
    if (group_batch_is_open(r) && r->lead->first_held == NULL)
        group_progress_note(r);
    resume(machine_of(r->lead->batch), r, waits);
}

static void unmark(struct machine *m, struct group_replica *r)
{
    open_batch(m, r);
    m->after_sweep = m->batch.start;
    m->emit.has_mark = false;
    group_emit_unmark(&m->batch);
    end_execution(m);
    resume(m, r, false);
}

/* Rule 2 of group_emit.h. If the time runs out, the successor finds the mark. */
static void prepare_transfer(struct machine *m, struct group_replica *r)
{
    if (m->phase != BATCH_IDLE) {
        start_or_resume(r);
    } else {
        group_budget_leave(r);
        if (may_unmark(r))
            unmark(m, r);
    }
    if (!m->emit.has_mark || r->damaged || r->set->now_ms >= m->emit.unmark_until_ms) {
        m->emit.unmark_until_ms = 0;
        raft_transfer_postpone(r->raft, 0);
    }
}

void group_batch_turn(struct group_replica *r)
{
    struct machine *m = machine_of(r->lead->batch);

    if (m->emit.unmark_until_ms != 0) {
        prepare_transfer(m, r);
        return;
    }
    start_or_resume(r);
    if (m->emit.has_mark && !r->damaged && raft_transfer_is_due(r->raft)) {
        m->emit.unmark_until_ms =
            r->set->now_ms + UNMARK_ELECTIONS * (uint64_t)r->set->options.election_ms;
        raft_transfer_postpone(r->raft, m->emit.unmark_until_ms);
    }
}

bool group_batch_is_open(const struct group_replica *r)
{
    return r->lead != NULL && machine_of(r->lead->batch)->phase != BATCH_IDLE;
}

size_t group_batch_size(void)
{
    return sizeof(struct machine);
}

void group_batch_cancel(struct group_batch *b)
{
    struct machine *m = machine_of(b);

    ASSERT(m->phase != BATCH_EXECUTING);
    if (m->phase == BATCH_IN_HOST)
        cancel_in_host(m);
    if (m->phase != BATCH_IDLE)
        drop(m);
}
