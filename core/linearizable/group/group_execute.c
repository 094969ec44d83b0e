/* The leader executes requests and background steps in batches. A batch becomes at most one log entry, or
 * several parts if it is large. All of its replies wait for one ticket. A batch that cannot be finished has
 * no effect. */
#include "core/linearizable/group/group_impl.h"

#include "core/linearizable/data/data_change.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/group/group_part.h"
#include "core/protocol.h"

#include <stdlib.h>

/* A batch ends after this many row accesses, so that the worker's other work goes on. */
#define BATCH_ROWS 8192
/* Likewise for bytes read and steps of pattern matching. */
#define BATCH_READ_BYTES ((uint64_t)1 << 20)
/* A request calls pause_request() after about 30 row accesses. */
#define PAUSE_WORK (8u << 10)
/* A request is long if its work exceeds this many slices. The host cannot execute one that has missed a row without
 * waiting for the disk, so that one gets more. */
#define TRIAL_SLICES      4
#define COLD_TRIAL_SLICES 128
/* No batch starts while the rows of entries that are not applied take this much memory. */
#define SPECULATION_BYTES ((size_t)16 << 20)

/* A batch drops its messages for subscribers beyond this many bytes. */
#define MESSAGE_BYTES LIMIT_DATA_EFFECTS

static struct group_batch *accessed(struct group_batch *b)
{
    b->accesses++;
    return b;
}

static int get_row(void *batch, struct slice key, struct slice *value)
{
    return group_cold_get(accessed(batch), key, value);
}

static int put_row(void *batch, struct slice key, struct slice value)
{
    group_backup_note(batch, key, value.len);
    return group_rows_put(accessed(batch)->rows, key, value);
}

static int delete_row(void *batch, struct slice key)
{
    group_backup_note(batch, key, 0);
    return group_rows_delete(accessed(batch)->rows, key);
}

static int seek_row(void *batch, struct slice key, struct data_row *row)
{
    return group_cold_seek(accessed(batch), key, row);
}

static int next_row(void *batch, struct data_row *row)
{
    return group_cold_next(accessed(batch), row);
}

static int pause_request(void *batch, uint64_t work)
{
    struct group_batch *b = batch;
    const struct group_set_host *host = &b->set->host;

    if (b->hosted)
        return host->pause != NULL ? host->pause(host->context, b->replica->group) : 0;
    group_link_keep_alive(b->set);
    b->too_long = b->trial_work > 0 && work >= b->trial_work;
    if (b->trial_work > 0 && !b->too_long)
        b->trial_work -= work;
    return b->too_long ? -ERR_AGAIN : 0;
}

static uint64_t now_ms(void *batch)
{
    return ((struct group_batch *)batch)->time_ms;
}

static uint64_t random_bits(void *batch)
{
    const struct group_set_host *host = &((struct group_batch *)batch)->set->host;

    return host->random_bits(host->context);
}

static void add_item(struct group_batch *b, struct buf *out, struct group_item item)
{
    uint8_t *to = group_msg_add_item(out, item.tag, item.bytes.len);

    if (to == NULL)
        group_note_error(b, -ERR_NOMEM);
    else if (item.bytes.len > 0)
        memcpy(to, item.bytes.data, item.bytes.len);
}

static void emit(void *batch, uint8_t kind, struct slice subject, struct slice body)
{
    struct group_batch *b = batch;
    const struct group_set_host *host = &b->set->host;
    struct buf *messages = &b->lead->messages;
    size_t size = subject.len + body.len + (size_t)2 * (1 + VARINT_MAX);

    if (host->wants == NULL || !host->wants(host->context, kind) ||
        buf_len(messages) + size > MESSAGE_BYTES || buf_reserve(messages, size) == NULL)
        return;
    add_item(b, messages, (struct group_item){kind, subject});
    add_item(b, messages, (struct group_item){0, body});
}

static void begin_transaction(struct group_batch *b)
{
    b->savepoint = group_rows_savepoint(b->rows);
    b->messages_before = buf_len(&b->lead->messages);
    b->changes_before = buf_len(&b->lead->changes);
    buf_clear(&b->lead->effects);
}

/* What the transaction adds to the entry. */
static size_t transaction_bytes(const struct group_batch *b)
{
    return buf_len(&b->lead->effects) + buf_len(&b->lead->changes) - b->changes_before;
}

static void drop_announcements(struct group_batch *b)
{
    buf_truncate(&b->lead->messages, b->messages_before);
    if (!GROUP_BUG(CHANGES_NOT_UNDONE))
        buf_truncate(&b->lead->changes, b->changes_before);
}

static void undo_transaction(struct group_batch *b)
{
    group_rows_undo(b->rows, b->savepoint);
    drop_announcements(b);
}

static bool has_room(const struct group_batch *b)
{
    return b->error == 0 && !b->overtime && b->accesses < BATCH_ROWS &&
           b->lead->data.bytes_read < BATCH_READ_BYTES &&
           b->logged + b->woken_bytes + buf_len(&b->lead->messages) < b->set->options.batch_bytes;
}

/* Count more bytes toward the entry, if the disk has room for them. */
static int reserve(struct group_batch *b, size_t bytes, bool frees)
{
    const struct group_disk *disk = b->replica->disk;
    int rc = bytes == 0 ? 0 : disk->admits(disk->log.context, b->logged + bytes, frees);

    if (rc == 0)
        b->logged += bytes;
    return rc == 0 || rc == -ERR_NOMEM ? rc : -ERR_DISKFULL;
}

/* Requests. */

/* Move lead->reply to the end of `replies`, and return it there. */
static struct slice add_reply(struct group_batch *b, struct buf *replies)
{
    struct resp_out *reply = &b->lead->reply;
    size_t len = resp_len(reply);
    uint8_t *to = group_msg_add_item(replies, 0, len);

    if (to == NULL) {
        group_note_error(b, -ERR_NOMEM);
        return slice_of(NULL, 0);
    }
    resp_read(reply, to, len);
    return slice_of(to, len);
}

/* The undo may go on in later turns. */
static void undo_request(struct group_batch *b)
{
    group_rows_start_undo(b->rows, b->savepoint);
    drop_announcements(b);
    b->suspended = b->ending = b->rows->undoing;
}

/* Show the waiters the next slice of a request's changes. */
static void note_changes(struct group_batch *b, struct slice effects)
{
    b->unnoted =
        group_waiters_note_some(&b->lead->waiters, effects, b->set->options.slice_bytes, NULL);
    b->suspended = b->ending = b->unnoted.len > 0 || b->rows->undoing || group_piece_left(b);
}

/* `rc` is the result of its execution. */
static void end_request(struct group_batch *b, int rc)
{
    struct group_lead *l = b->lead;
    struct buf *replies = &b->answers->replies;
    bool writes = b->flags & GROUP_WRITE, tagged = writes || b->flags & GROUP_KEEP;

    b->suspended = b->hosted = rc == GROUP_SUSPENDED;
    if (b->suspended || b->cold.misses > 0)
        return;
    if (rc == -ERR_CORRUPT || l->reply.failed) {
        group_note_error(b, rc == -ERR_CORRUPT ? rc : -ERR_NOMEM);
        l->reply.failed = false;
        return;
    }
    if ((rc != 0 && !GROUP_BUG(NO_UNDO)) || (!writes && GROUP_BUG(EXPIRY_NOT_LOGGED)))
        undo_request(b);
    if (writes && buf_len(&l->effects) == 0 && GROUP_BUG(NOOP_NOT_LOGGED))
        tagged = false;
    bool whole = resp_len(&l->reply) <= LIMIT_GROUP_LOGGED;
    size_t tag_bytes = tagged ? 1 + 2 * VARINT_MAX + (whole ? resp_len(&l->reply) : 0) : 0;

    rc = reserve(b, transaction_bytes(b) + tag_bytes, !writes || b->flags & GROUP_FREES);
    if (rc != 0) {
        undo_request(b);
        add_item(b, replies, (struct group_item){.tag = (uint8_t)-rc});
        return;
    }
    bool logged = tagged && b->number > b->tags.done;
    bool in_pieces = group_piece_start(b, logged && whole);
    struct group_item outcome = {0, in_pieces ? slice_of(NULL, 0) : add_reply(b, replies)};

    note_changes(b, group_bytes(&l->effects));
    if (logged && b->error == 0 && !(in_pieces && whole))
        group_note_error(b,
                         group_tags_add(&b->tags, &l->run, b->number,
                                        whole ? outcome : (struct group_item){.tag = ERR_UNKNOWN}));
}

/* A backup changes the leader's memory, so it cannot be executed again. */
static bool run_backup(void *batch, struct data_txn *txn, uint32_t argc, const struct slice *argv,
                       struct resp_out *reply)
{
    struct group_batch *b = batch;

    b->cold.deferring = false;
    b->trial_work = 0;
    return b->cold.misses == 0 && group_backup_run(b, txn, argc, argv, reply);
}

/* Most requests are short, and need no means to pause. Returns false, with the request undone, if it is long. */
static bool execute_directly(struct group_batch *b, struct slice request)
{
    const struct data_request_extension backup = {b, run_backup};
    bool has_missed = b->cold.deferring && b->cold.reach != NULL;

    group_execute_limit(b, b->set->host.script == NULL ? 0
                           : has_missed                ? COLD_TRIAL_SLICES
                                                       : TRIAL_SLICES);
    int rc = data_request_execute_with(&b->keyspace, &b->lead->effects, request,
                                       b->flags & GROUP_WRITE, &b->lead->reply, &backup);
    bool again = b->too_long && b->cold.misses == 0;

    group_execute_limit(b, 0);
    if (!again)
        end_request(b, rc);
    else if (!GROUP_BUG(TRIAL_NOT_UNDONE))
        undo_transaction(b);
    return !again;
}

static void execute_by_host(struct group_batch *b, struct slice request)
{
    const struct group_set_host *host = &b->set->host;
    struct group_lead *l = b->lead;

    group_execute_begin(b);
    /* The session's buffer can change while the request is suspended. */
    buf_clear(&l->script);
    group_note_error(b, buf_append(&l->script, request.data, request.len));
    if (b->error != 0)
        return;
    b->hosted = true;
    end_request(b, host->script(host->context, b->replica->group, &b->keyspace, &l->effects,
                                group_bytes(&l->script), b->flags, &l->reply));
    b->overtime = !b->suspended && group_clock_ms(b->set) >= l->data.now_ms + GROUP_TURN_MS;
}

static void execute_request(struct group_batch *b, struct slice request)
{
    bool is_script = b->flags & GROUP_SCRIPT && b->set->host.script != NULL;

    group_execute_begin(b);
    if (b->flags & GROUP_BLOCKS)
        end_request(b, (b->flags & GROUP_WATCHES ? group_watch_execute : group_block_execute)(
                           b, b->answers->session, request));
    else if (is_script ? !group_cold_script_misses(b, request) : !execute_directly(b, request))
        execute_by_host(b, request);
}

/* Answer a request that an earlier attempt has executed, or may have. False if none has. */
static bool answer_again(struct group_batch *b, struct group_session *session)
{
    const struct group_tags *tags = &b->tags;
    uint64_t number = b->number;
    struct group_item outcome = {.tag = ERR_UNKNOWN}, logged;
    uint64_t horizon;

    if (number <= tags->done) {
        int rc = group_tags_find(b->rows, tags, &session->cursor, number, &logged);

        if (rc == 0)
            rc = group_tags_join(b->rows, tags, session->cursor, &logged, &b->lead->script);
        if (rc == 0)
            outcome = logged;
        else if (rc != -ERR_NOTFOUND)
            group_note_error(b, rc);
    } else if (!tags->exists && number < session->repeated && !GROUP_BUG(EVICTED_STREAM)) {
        group_note_error(b, group_tags_horizon(b->rows, &horizon));
        if (b->error == 0 && horizon < session->first_term)
            return false;
    } else {
        return false;
    }
    b->accesses++;
    add_item(b, &b->answers->replies, outcome);
    return true;
}

static struct group_held *hold(struct group_batch *b, struct group_session *session)
{
    struct group_held *held = malloc(sizeof *held);

    if (held == NULL) {
        group_note_error(b, -ERR_NOMEM);
        return NULL;
    }
    *held = (struct group_held){.session = session};
    if (session != NULL) {
        held->attempt = session->attempt;
        held->first = session->first;
        session->held++;
    }
    *(b->first_held != NULL ? &b->last_held->next : &b->first_held) = held;
    return b->last_held = held;
}

/* Returns false if the disk has no room for the waiter's reply. */
static bool serve_waiter(struct group_batch *b, struct group_waiter *waiter,
                         struct group_wait_key *key)
{
    struct group_lead *l = b->lead;
    struct group_held *held = NULL;
    struct buf replies = {0};
    bool watches = waiter->request.len > 0;

    begin_transaction(b);
    resp_clear(&l->reply);
    enum group_retry result =
        watches ? group_watch_retry(b, waiter) : group_block_retry(b, waiter, key->id);

    if (l->reply.failed)
        group_note_error(b, -ERR_NOMEM);
    l->reply.failed = false;
    if (result != GROUP_RETRY_SERVED)
        undo_transaction(b);
    if (result == GROUP_RETRY_QUEUE_WAITS)
        key->cursor = NULL;
    if (result == GROUP_RETRY_WAITS || result == GROUP_RETRY_QUEUE_WAITS || b->error != 0)
        return true;
    struct slice reply = add_reply(b, &replies);

    if (!watches && result != GROUP_RETRY_ENDED && b->error == 0)
        group_note_error(b, group_block_log(b, waiter, reply));
    if (b->error != 0 || group_execute_reserve(b) != 0 ||
        (held = hold(b, waiter->session)) == NULL) {
        undo_transaction(b);
        buf_free(&replies);
        return false;
    }
    held->waiter = waiter->number;
    held->replies = replies;
    b->woken_bytes += reply.len;
    if (GROUP_BUG(WOKEN_EARLY))
        group_lead_send_woken(b->replica, held);
    group_block_forget_number(l, waiter->session, waiter->number);
    group_waiters_note(&l->waiters, group_bytes(&l->effects), key);
    return true;
}

/* What does not fit into this batch is served at the start of the next, before any request. */
static void serve_waiters(struct group_batch *b)
{
    struct group_lead *l = b->lead;
    struct group_wait_key *key;

    while (l->waiters.first_ready != NULL && !b->suspended && has_room(b) &&
           b->set->now_ms >= l->wake_ms && (key = group_waiters_ready(&l->waiters)) != NULL) {
        enum data_type type;

        group_note_error(b, data_wait_key_type(&b->keyspace, key->id, &type));
        struct group_waiter *waiter = b->error == 0 ? group_waiters_next(key, type) : NULL;

        if (waiter != NULL && !serve_waiter(b, waiter, key)) {
            group_waiters_recheck(&l->waiters, waiter);
            l->wake_ms = b->set->now_ms + group_retry_ms(b->set);
        }
    }
}

/* During a suspended script, the session may have begun another attempt. */
static void end_session(struct group_batch *b)
{
    struct group_held *held = b->answers;
    struct group_session *session = held->session;

    held->end = b->piece_total > 0 ? b->number : b->number + 1;
    if (held->attempt == session->attempt)
        session->produced += buf_len(&held->replies);
    buf_shrink(&session->items, GROUP_BUFFER_KEEP / 16);
    group_lead_wait(b->lead, session);
    if (b->error == 0 && buf_len(&b->lead->run) > 0)
        group_note_error(b, group_execute_store_run(b));
}

/* Execute a session's next requests, until one has to wait for the disk. */
static void execute_session(struct group_batch *b, struct group_session *session)
{
    struct group_held *held = b->answers = hold(b, session);
    struct slice rest = group_bytes(&session->items);
    struct group_item request;
    bool loaded = false;

    if (held == NULL)
        return;
    for (struct slice after = rest;
         !b->suspended && has_room(b) && buf_len(&held->replies) < b->set->options.batch_bytes &&
         group_msg_take_item(&after, &request);
         rest = after) {
        bool tagged = request.tag & (GROUP_WRITE | GROUP_KEEP);
        enum group_cold_turn turn = group_cold_begin(b, session, request.tag);

        if (turn == GROUP_COLD_WAIT)
            break;
        b->number = session->first++;
        b->flags = request.tag;
        if (tagged && !loaded)
            group_note_error(b, group_tags_load(b->rows, session->stream, &b->tags));
        loaded |= tagged;
        if (turn == GROUP_COLD_ANSWERED)
            add_item(b, &held->replies, (struct group_item){.tag = ERR_COLD});
        else if (b->error == 0 &&
                 (!tagged || GROUP_BUG(EXECUTES_TWICE) || !answer_again(b, session)))
            execute_request(b, request.bytes);
        if (!group_cold_end(b, session, rest.len - after.len))
            break;
        serve_waiters(b);
    }
    b->number = session->first - 1;
    buf_consume(&session->items, buf_len(&session->items) - rest.len);
    if (!b->suspended)
        group_cold_probe(b, session);
    if (!b->suspended)
        end_session(b);
}

/* The batch. */

/* The last request of an ordinary batch takes it a little beyond batch_bytes, which is one slice too. */
static bool needs_parts(const struct group_batch *b)
{
    size_t slice = b->set->options.slice_bytes;

    return b->logging ||
           (b->logged > slice + slice / 4 && ring_protocol(b->set->view) >= PROTOCOL_PARTS);
}

/* Log the batch, or its next part. b->logging says whether a part is left. */
static int propose_changes(struct group_batch *b, struct raft_ticket *ticket)
{
    struct raft *raft = b->replica->raft;
    struct buf *data = &b->lead->effects;
    bool sliced = needs_parts(b);
    struct raft_status status;

    if (!b->logging) {
        b->logged_to = b->start;
        if (sliced)
            group_buffer_reset(data); /* freeing megabytes is a turn's work too */
    }
    b->logging = sliced;
    if (sliced && raft_ready(raft) != 0)
        return 0;
    raft_status(raft, &status);
    b->rows->index = status.last_index + 1;
    buf_clear(data);
    int rc = buf_append(data, "", 1); /* room for the mark of a part */

    rc = rc != 0 ? rc : group_rows_log(b->rows, &b->logged_to, b->rows->index, sliced, data);
    bool last = b->logged_to == group_rows_savepoint(b->rows);

    b->logging = rc == 0 && !last;
    if (rc != 0 || buf_len(data) == 1)
        return rc;
    if (b->has_parts)
        *buf_head(data) = last ? GROUP_PART_LAST : GROUP_PART_MIDDLE;
    else if (!last)
        *buf_head(data) = GROUP_PART_FIRST;
    else
        buf_consume(data, 1);
    /* The commit of the last entry also confirms the term for the reads of the batch. */
    if ((rc = raft_propose(raft, group_bytes(data), ticket)) == 0)
        b->has_parts = b->lead->open_parts = !last;
    b->logging &= rc == 0;
    return rc;
}

static int propose(struct group_batch *b, struct raft_ticket *ticket)
{
    struct raft *raft = b->replica->raft;

    if (group_rows_savepoint(b->rows) == b->start) {
        /* The replicas apply nothing after the parts of an abandoned batch until another entry follows. */
        if (b->lead->open_parts && raft_propose(raft, slice_of(NULL, 0), ticket) == 0)
            b->lead->open_parts = false;
        int rc = b->first_held != NULL ? raft_read(raft, ticket) : 0;

        if (GROUP_BUG(READ_UNCONFIRMED))
            ticket->round = 0;
        return rc;
    }
    int rc = propose_changes(b, ticket);

    if (GROUP_BUG(REPLY_EARLY))
        ticket->index = 0;
    return rc;
}

static void drop(struct group_batch *b)
{
    group_rows_start_undo(b->rows, b->start);
    for (struct group_held *held = b->first_held, *next; held != NULL; held = next) {
        next = held->next;
        group_lead_drop_held(held);
    }
}

static void abandon(struct group_batch *b)
{
    drop(b);
    group_lead_refuse(b->replica, NULL);
    b->lead->retry_ms = b->set->now_ms + group_retry_ms(b->set);
    b->lead->latest_time_ms = GROUP_NEVER; /* the batch may have stepped it back */
    if (b->error == -ERR_CORRUPT)
        group_replica_damaged(b->replica);
}

/* Store the next slice of the batch's changes. */
static void store_changes(struct group_batch *b)
{
    /* Watchers are served once per batch, so that each gets all of its changes in one reply. */
    if (!b->storing) {
        group_watch_note(b);
        serve_waiters(b);
        group_watch_note(b);
    }
    group_note_error(b, data_change_store(&b->keyspace, group_bytes(&b->lead->changes),
                                          &b->changes_stored,
                                          2 * (size_t)b->set->options.slice_bytes));
    b->storing = b->error == 0 && b->changes_stored < buf_len(&b->lead->changes);
}

/* They go before the replies, so that what a client publishes next cannot overtake them. */
static void hold_messages(struct group_batch *b)
{
    struct group_held *first = b->first_held, *last = b->last_held;

    b->first_held = NULL;
    if (hold(b, NULL) == NULL) {
        b->first_held = first;
        return;
    }
    *b->first_held = (struct group_held){.next = first, .replies = b->lead->messages};
    b->lead->messages = (struct buf){0};
    if (first != NULL)
        b->last_held = last;
}

static void finish(struct group_batch *b)
{
    struct group_lead *l = b->lead;
    struct raft_ticket ticket = {0};

    if (b->error == 0 && b->changes_stored < buf_len(&l->changes))
        store_changes(b);
    if (b->storing)
        return;
    if (b->error == 0 && buf_len(&l->messages) > 0)
        hold_messages(b);
    if (b->error == 0)
        b->error = propose(b, &ticket);
    if (b->logging)
        return;
    if (b->error != 0 || l->open_parts || group_rows_savepoint(b->rows) != b->after_sweep)
        l->sweep_due_ms = group_min(l->sweep_due_ms, b->set->now_ms + GROUP_SWEEP_SOON_MS);
    if (b->error == 0)
        group_watch_settle(b);
    group_buffer_reset(&l->changes);
    group_buffer_reset(&l->effects);
    group_buffer_reset(&l->run);
    group_buffer_reset(&l->messages);
    group_buffer_reset(&l->script);
    resp_clear(&l->reply);
    buf_shrink(&l->reply.buf, GROUP_BUFFER_KEEP);
    if (b->error != 0) {
        abandon(b);
        return;
    }
    l->era_checked = true;
    if (b->after_sweep != b->start)
        l->sweep_index = b->rows->index;
    for (struct group_held *held = b->first_held; held != NULL; held = held->next)
        held->ticket = ticket;
    if (b->first_held != NULL) {
        *(l->first_held != NULL ? &l->last_held->next : &l->first_held) = b->first_held;
        l->last_held = b->last_held;
    }
}

static bool sweep_ready(const struct group_replica *r)
{
    return r->applied >= r->lead->sweep_index;
}

/* The set's time was read before this turn's requests, so a lease that counted from it could end early. */
static void prepare_coordination(struct group_batch *b)
{
    const struct group_set *s = b->set;
    struct group_lead *l = b->lead;
    bool stream_is_off = s->options.settings != NULL && s->options.settings->change_retention == 0;

    l->data.now_ms = group_clock_ms(s);
    l->data.bytes_read = 0;
    l->data.upgraded = s->coordinates;
    if (l->data.clock == 0) {
        l->data.clock = (uint64_t)raft_era_number(l->era) << 48 | l->term;
        l->data.since_ms = l->data.now_ms;
        l->data.changes = &l->changes;
    }
    b->keyspace.leader = &l->data;
    /* Watchers must get their error, because they would miss the changes from now on. */
    if (stream_is_off && !l->stream_was_off)
        group_waiters_recheck_patterns(&l->waiters);
    l->stream_was_off = stream_is_off;
}

static void start_batch(struct group_replica *r)
{
    struct group_set *s = r->set;
    struct group_lead *l = r->lead;
    struct group_batch *b = &l->batch;
    struct raft_status status;

    *b = (struct group_batch){
        .replica = r,
        .set = s,
        .lead = l,
        .rows = &r->rows,
        .keyspace = {b, r->group, s->view->groups.databases, get_row, put_row, delete_row, seek_row,
                     next_row, now_ms, random_bits, emit, s->options.settings,
                     .pause = pause_request,
                     .pause_work = (uint32_t)group_min(PAUSE_WORK, s->options.slice_bytes)},
        .start = group_rows_savepoint(&r->rows),
        .time_ms = group_time_ms(r),
    };
    raft_status(r->raft, &status);
    r->rows.index = status.last_index + 1;
    prepare_coordination(b);
    if (!l->era_checked)
        group_sweep_era(b);
    if (b->error == 0 && !group_sweep_rewind(b)) {
        b->after_sweep = group_rows_savepoint(b->rows);
        return;
    }
    if (b->error == 0 && s->now_ms >= l->sweep_due_ms && sweep_ready(r)) {
        uint64_t delay_ms = group_sweep(b);

        l->sweep_due_ms = delay_ms == GROUP_NEVER ? GROUP_NEVER : s->now_ms + delay_ms;
    }
    b->after_sweep = group_rows_savepoint(b->rows);
    group_lead_refuse_silent(r);
    serve_waiters(b);
    while (!b->suspended && has_room(b) && l->first_waiting != NULL) {
        struct group_session *session = l->first_waiting;

        l->first_waiting = session->next_waiting;
        session->waiting = false;
        if (group_cold_waits(session)) {
            group_cold_probe(b, session);
            group_lead_wait(l, session);
        } else if (session->first < session->end) {
            execute_session(b, session);
        }
    }
}

/* A request that has been suspended is the last request of its batch. */
static void resume_batch(struct group_batch *b)
{
    const struct group_set_host *host = &b->set->host;

    if (b->ending) {
        group_rows_work(b->rows);
        if (!b->rows->undoing && group_piece_left(b))
            group_note_error(b, group_piece_next(b));
        note_changes(b, b->unnoted);
    } else {
        end_request(b, host->resume(host->context, b->replica->group, false));
    }
    serve_waiters(b);
    if (!b->suspended)
        end_session(b);
}

void group_execute_end(struct group_replica *r)
{
    struct group_lead *l = r->lead;

    if (l->batch.suspended && !l->batch.ending) {
        int rc = r->set->host.resume(r->set->host.context, r->group, true);

        ASSERT(rc != GROUP_SUSPENDED);
    }
    if (group_batch_open(r))
        drop(&l->batch);
    group_backup_end_all(l);
    buf_free(&l->changes);
    buf_free(&l->effects);
    buf_free(&l->run);
    buf_free(&l->messages);
    buf_free(&l->script);
    resp_free(&l->reply);
}

/* When Raft or the memory stops the leader, a commit or the disk gives the replica its next turn. */
uint64_t group_execute_due_ms(const struct group_replica *r)
{
    const struct group_set_host *host = &r->set->host;
    const struct group_lead *l = r->lead;

    if (l->batch.ending || l->batch.storing)
        return 0;
    if (l->batch.suspended)
        return host->resume_ms != NULL ? host->resume_ms(host->context, r->group) : 0;
    if (l->batch.logging)
        return raft_ready(r->raft) == 0 ? 0 : GROUP_NEVER;
    if (!l->time_agreed || raft_ready(r->raft) != 0 || r->rows.bytes >= SPECULATION_BYTES ||
        group_rows_busy(&r->rows))
        return GROUP_NEVER;
    if (l->first_waiting != NULL)
        return l->retry_ms;
    uint64_t wake_ms = l->waiters.first_ready != NULL ? l->wake_ms : GROUP_NEVER;

    return group_max(l->retry_ms,
                     group_min(wake_ms, sweep_ready(r) ? l->sweep_due_ms : GROUP_NEVER));
}

void group_execute(struct group_replica *r)
{
    if (!r->lead->serving && r->lead->time_agreed && raft_ready(r->raft) == 0 &&
        !group_rows_busy(&r->rows))
        group_lead_announce(r);
    if (group_execute_due_ms(r) > r->set->now_ms)
        return;
    if (r->lead->batch.suspended)
        resume_batch(&r->lead->batch);
    else if (!group_batch_open(r))
        start_batch(r);
    if (!r->lead->batch.suspended)
        finish(&r->lead->batch);
}

void group_execute_begin(struct group_batch *b)
{
    begin_transaction(b);
    resp_clear(&b->lead->reply);
}

void group_execute_undo(struct group_batch *b, bool sliced)
{
    (sliced ? undo_request : undo_transaction)(b);
    buf_clear(&b->lead->effects);
}

void group_execute_limit(struct group_batch *b, uint32_t slices)
{
    b->trial_work = (uint64_t)slices * b->set->options.slice_bytes;
    b->too_long = false;
}

int group_execute_reserve(struct group_batch *b)
{
    return reserve(b, transaction_bytes(b), true);
}

bool group_execute_has_room(const struct group_batch *b)
{
    return has_room(b);
}

struct group_held *group_execute_hold(struct group_batch *b, struct group_session *session)
{
    return hold(b, session);
}

int group_execute_store_run(struct group_batch *b)
{
    b->tags.term = b->lead->term;
    b->tags.time_ms = b->time_ms;
    return group_tags_store(b->rows, &b->tags, &b->lead->run, b->answers->session->floor,
                            b->set->options.streams);
}

struct slice group_execute_add_reply(struct group_batch *b, struct buf *replies)
{
    return add_reply(b, replies);
}
