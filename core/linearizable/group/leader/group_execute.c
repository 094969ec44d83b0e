/* A leader executes one request, or answers it from the deduplication table, and logs its reply. */
#include "core/linearizable/group/leader/group_batch.h"

#include "base/varint.h"
#include "core/linearizable/data/data_request.h"
#include "core/protocol.h"

/* A request is long if it announces so many elements. One that does not announce its work is long after so many slices. */
#define LONG_ELEMENTS         768
#define TRIAL_SLICES          4
#define BLOCKING_TRIAL_SLICES 128

/* A blocking command gets this much work for each of its bytes, which is more than it needs to find its keys empty. */
#define BLOCKING_WORK 2048

/* From this length on, copying is much of a reply's cost. */
#define LONG_REPLY_BYTES 1024

/* Bytes of replies that are not logged yet: what each session may keep, and the most while all of a worker have less than the total. */
#define UNLOGGED_LEAST 4096
#define UNLOGGED_MOST  ((size_t)1 << 20)
#define UNLOGGED_TOTAL ((size_t)16 << 20)

/* Show the waiters the next slice of a request's changes. */
static void note_changes(struct group_batch *b, struct slice effects)
{
    ASSERT(effects.len <= buf_len(&b->lead->effects));
    b->unnoted =
        group_waiters_note_some(&b->lead->waiters, effects, b->set->options.slice_bytes, NULL);
}

static void halt(struct group_batch *b)
{
    if (b->answers->attempt == b->answers->session->attempt && !GROUP_BUG(SHARD_REROUTE_GOES_ON))
        b->answers->session->halted = b->answers->ends_attempt = true;
}

/* The worker will submit the request again, so a later attempt must get the same outcome. */
static void return_request(struct group_batch *b, struct group_item outcome)
{
    group_txn_add_item(b, &b->answers->replies, outcome);
    if (b->flags & (GROUP_WRITE | GROUP_KEEP) && b->number > b->dedup.done && b->error == 0) {
        b->logged += 1 + 2 * VARINT_MAX + outcome.bytes.len;
        b->must_log = true;
        group_note_error(b, group_dedup_add(&b->dedup, &b->lead->run, b->number, outcome));
    }
}

void group_execute_reroute(struct group_batch *b)
{
    ASSERT(!(b->flags & GROUP_BLOCKS));
    group_txn_undo(b, true);
    return_request(b, (struct group_item){.tag = ERR_REROUTE});
    halt(b);
}

void group_execute_defer(struct group_batch *b)
{
    uint8_t time[GROUP_DEFERRAL_BYTES];

    ASSERT(b->label.client != 0 && !b->consumed);
    group_txn_undo(b, true);
    store_le64(time, b->time_ms);
    return_request(b, (struct group_item){ERR_LOCKED, slice_of(time, sizeof time)});
    group_defer_mark(&b->answers->session->deferrals, b->number);
}

/* Even a write without effects is logged, or a failed SET NX could succeed when it is repeated. */
static bool logs_reply(const struct group_batch *b)
{
    if (b->flags & GROUP_WRITE && buf_len(&b->lead->effects) == 0 && GROUP_BUG(NOOP_NOT_LOGGED))
        return false;
    return b->flags & (GROUP_WRITE | GROUP_KEEP);
}

/* A reply may be the only copy of what its request has removed, so its length does not matter. The exception is a script or
 * transaction that has only read. */
static bool logs_whole_reply(const struct group_batch *b)
{
    return resp_len(&b->lead->reply) <= LIMIT_GROUP_LOGGED ||
           (ring_protocol(b->set->view) >= PROTOCOL_LARGE_OUTCOMES &&
            (b->flags & (GROUP_KEEP | GROUP_BLOCKS) || buf_len(&b->lead->effects) > 0));
}

int group_execute_reserve(struct group_batch *b, int rc)
{
    size_t dedup_bytes = 1 + 2 * VARINT_MAX + (logs_whole_reply(b) ? resp_len(&b->lead->reply) : 0);

    b->replica->requests++;
    if ((rc != 0 && !GROUP_BUG(NO_UNDO)) ||
        (!(b->flags & GROUP_WRITE) && GROUP_BUG(EXPIRY_NOT_LOGGED))) {
        group_txn_undo(b, true);
        b->lead->data.dependency = DATA_DEPENDS_ON_LOG;
    }
    /* A full disk refuses a request only after it has run, because the name of a script says nothing about its effects. */
    return group_txn_reserve(b, logs_reply(b) ? dedup_bytes : 0, !b->lead->data.added);
}

/* A buffer that grew step by step would copy the replies of a pipeline once more. So it gets room for the session's
 * other requests, at the mean length of the replies so far. The first reply counts only if few like it fill the batch. */
static void expect_replies(struct group_batch *b, struct group_held *held)
{
    size_t used = buf_len(&held->replies), most = b->set->options.batch_bytes;
    size_t len = resp_len(&b->lead->reply);

    if (len < LONG_REPLY_BYTES || used + len <= held->replies.capacity || used + len >= most ||
        b->number < held->first)
        return;
    uint64_t mean = b->number > held->first ? used / (b->number - held->first)
                    : len < most / 8        ? 0
                                            : len;
    uint64_t left = held->session->end - held->session->first;

    /* Any write may end an EARLY message, so a batch can have many. */
    if (held->early)
        left = group_min(left, 4 * (b->number - held->first));
    (void)buf_reserve(&held->replies, len + group_min(left * mean, most - used));
}

/* The message that gets the current request's reply. A script counts as a write, but many only read. */
static struct group_held *choose_message(struct group_batch *b)
{
    if (b->clean) {
        bool unchanged = group_rows_savepoint(b->rows) == b->start;

        if (unchanged && !(b->flags & (GROUP_WRITE | GROUP_KEEP | GROUP_TRACKED)))
            return b->answers;
        if (!unchanged || b->flags & (GROUP_WRITE | GROUP_KEEP))
            group_early_split(b);
    }
    if ((b->flags & (GROUP_WRITE | GROUP_SCRIPT)) == GROUP_WRITE ||
        b->flags & (GROUP_KEEP | GROUP_BLOCKS))
        return b->answers;
    struct group_held *early = group_early_admit(b);

    return early != NULL ? early : b->answers;
}

void group_execute_reply(struct group_batch *b, int rc)
{
    struct group_lead *l = b->lead;
    bool whole = logs_whole_reply(b);

    if (rc != 0) {
        l->must_sync = true;
        group_txn_undo(b, true);
        group_txn_add_item(b, &b->answers->replies, (struct group_item){.tag = (uint8_t)-rc});
        return;
    }
    struct group_held *held = choose_message(b);
    struct buf *replies = &held->replies;

    b->has_unhurried |= b->is_unhurried;
    l->must_sync |= !b->is_unhurried &&
                    (!held->early || held->early_ticket.index > raft_committed(b->replica->raft));
    expect_replies(b, held);
    bool logged = logs_reply(b) && b->number > b->dedup.done;
    bool in_pieces = !held->early && group_piece_start(b, logged && whole);
    struct group_item outcome = {0,
                                 in_pieces ? slice_of(NULL, 0) : group_txn_take_reply(b, replies)};

    ASSERT(!logged || b->has_dedup);
    b->must_log |= logged && !(b->flags & GROUP_SCRIPT);
    note_changes(b, group_bytes(&l->effects));
    if (logged && b->error == 0 && !(in_pieces && whole))
        group_note_error(
            b, group_dedup_add(&b->dedup, &l->run, b->number,
                               whole ? outcome : (struct group_item){.tag = ERR_UNKNOWN}));
}

void group_execute_end(struct group_batch *b, int rc)
{
    struct group_lead *l = b->lead;

    ASSERT(rc != GROUP_SUSPENDED && b->piece_total == 0);
    ASSERT(!b->cold.speculative && b->unnoted.len == 0);
    if (b->cold.misses > 0)
        return;
    if (rc == -ERR_CORRUPT || l->reply.failed) {
        group_note_error(b, rc == -ERR_CORRUPT ? rc : -ERR_NOMEM);
        l->reply.failed = false;
        return;
    }
    if (group_batch_is_gated(b) || rc == -ERR_REROUTE)
        b->set->hooks.gate.settle(b, rc);
    else
        group_execute_reply(b, group_execute_reserve(b, rc));
}

bool group_execute_has_rest(const struct group_batch *b)
{
    return b->unnoted.len > 0 || b->rows->undoing || group_piece_left(b);
}

void group_execute_continue(struct group_batch *b)
{
    ASSERT(group_execute_has_rest(b));
    group_rows_work(b->rows);
    if (!b->rows->undoing && group_piece_left(b))
        group_note_error(b, group_piece_next(b));
    note_changes(b, b->unnoted);
}

/* The host cannot execute such a command, so it has no trial. */
static bool run_extension(void *batch, struct data_txn *txn, uint32_t argc,
                          const struct slice *argv, struct resp_out *reply)
{
    struct group_batch *b = batch;

    ASSERT(!b->cold.speculative);
    b->trial_work = b->lead->data.short_elements = 0;
    b->lead->data.dependency = DATA_DEPENDS_ON_LOG;
    return b->cold.misses == 0 && b->set->hooks.command != NULL &&
           b->set->hooks.command(b, txn, argc, argv, reply);
}

/* For how many of the clients' requests it stands in the statistics. */
static uint64_t weight_of(const struct group_batch *b, struct slice request)
{
    struct slice head;
    uint64_t argc;
    bool is_batch = slice_take(&request, 2, &head) && head.data[1] & DATA_REQUEST_AS_GETS &&
                    head.data[0] == DATA_REQUEST_COMMAND &&
                    !(b->flags & (GROUP_SCRIPT | GROUP_BLOCKS)) && varint_take(&request, &argc) &&
                    argc > 1 && argc <= request.len;

    return is_batch ? argc - 1 : 1;
}

/* Most requests are short, and need no means to pause. Returns false, with the request undone, if it is long or
 * keeps missing. */
static bool execute_directly(struct group_batch *b, struct slice request)
{
    ASSERT(!(b->flags & GROUP_BLOCKS) && request.len > 0);
    const struct data_request_extension extension = {.arg = b, .run = run_extension};
    struct data_leader *data = &b->lead->data;

    group_txn_limit(b, b->set->host.script == NULL ? 0 : TRIAL_SLICES);
    data->short_elements = b->trial_work != 0 ? LONG_ELEMENTS : 0;
    data->is_long = false;
    int rc = data_request_execute_with(&b->keyspace, &b->lead->effects, request,
                                       b->flags & GROUP_WRITE, &b->lead->reply, &extension);
    bool again = b->cold.misses == 0 ? b->too_long || data->is_long
                                     : b->cold.missed_too_often && b->trial_work != 0;

    data->short_elements = 0;
    if (again)
        b->cold.misses = 0;
    group_txn_limit(b, 0);
    if (rc != 0 && !again && b->cold.misses == 0 && b->flags & GROUP_WRITE)
        group_leases_on_failed(b->replica, request);
    if (rc == 0 && b->cold.misses == 0)
        b->replica->requests += weight_of(b, request) - 1;
    if (!again)
        group_execute_end(b, rc);
    else if (!GROUP_BUG(TRIAL_NOT_UNDONE))
        group_txn_undo(b, false);
    return !again;
}

/* A blocking command that proves long has something to return. Then this function undoes it, takes the step off
 * *request and returns false, and the host executes it like a command that cannot wait. */
static bool execute_step(struct group_batch *b, struct group_session *session,
                         struct slice *request)
{
    bool watches = b->flags & GROUP_WATCHES;
    size_t step_bytes = watches ? GROUP_WATCH_STEP_BYTES : GROUP_STEP_BYTES;

    ASSERT(b->flags & GROUP_BLOCKS && request->len > 0);
    if (request->data[0] == GROUP_STEP_BLOCK && b->set->host.script != NULL)
        group_txn_limit(b, BLOCKING_TRIAL_SLICES + (uint32_t)(request->len * BLOCKING_WORK /
                                                              b->set->options.slice_bytes));
    int rc = (watches ? group_watch_execute : group_block_execute)(b, session, *request);
    bool again = b->too_long && b->cold.misses == 0 && b->error == 0;

    group_txn_limit(b, 0);
    if (!again) {
        group_execute_end(b, rc);
        return true;
    }
    ASSERT(rc != 0 && request->len > step_bytes);
    group_txn_undo(b, false);
    *request = slice_of(request->data + step_bytes, request->len - step_bytes);
    return false;
}

static void answer_again(struct group_batch *b, struct group_session *session)
{
    struct group_item outcome = b->earlier_outcome;

    b->accesses++;
    if (group_dedup_has_more(outcome)) { /* join_pieces() has put it into lead->reply */
        if (!group_piece_start(b, false))
            group_txn_take_reply(b, &b->answers->replies);
        return;
    }
    group_txn_add_item(b, &b->answers->replies, outcome);
    if (outcome.tag == ERR_REROUTE)
        halt(b);
    if (outcome.tag == ERR_LOCKED && !GROUP_BUG(SHARD_DEFERRAL_NOT_REPEATED))
        group_defer_mark(&session->deferrals, b->number);
}

static int load_dedup(struct group_batch *b, struct group_session *session)
{
    int rc = group_dedup_load(b->rows, session->id, &b->dedup);

    if (rc == 0)
        rc = group_dedup_plan(b->rows, &b->dedup, session->floor, b->set->options.sessions,
                              &b->lead->dedup_plan);
    b->has_dedup = rc == 0;
    if (rc != 0 || buf_len(&session->unlogged) == 0)
        return rc;
    struct buf *run = &b->lead->run;

    ASSERT(b->dedup.done < session->unlogged_done && session->unlogged_done < session->first);
    if (session->unlogged_done >= session->floor && !GROUP_BUG(UNLOGGED_REPLIES_DROPPED) &&
        (rc = buf_append(run, buf_head(&session->unlogged), buf_len(&session->unlogged))) == 0) {
        group_dedup_trim(run, session->floor);
        b->dedup.done = session->unlogged_done;
        b->logged += buf_len(run);
        b->carried += buf_len(run);
    }
    group_lead_drop_unlogged(b->set, session);
    return rc;
}

/* The earlier outcome is the first piece of a reply. Copy all pieces to lead->reply. */
static int join_pieces(struct group_batch *b, struct group_dedup_cursor cursor)
{
    struct resp_out *reply = &b->lead->reply;
    struct group_item piece = b->earlier_outcome;
    int rc = 0;

    resp_clear(reply);
    while (rc == 0) {
        resp_raw(reply, piece.bytes.data, piece.bytes.len);
        resp_seal_if_large(reply);
        if (reply->failed || !group_dedup_has_more(piece) || GROUP_BUG(PIECES_NOT_JOINED))
            break;
        if (resp_len(reply) > LIMIT_GROUP_REQUEST)
            group_set_expect_pause(b->set);
        rc = group_dedup_next_piece(b->rows, &b->dedup, &cursor, &piece);
    }
    rc = reply->failed ? -ERR_NOMEM : rc;
    reply->failed = false;
    return rc;
}

static int find_earlier_outcome(struct group_batch *b, struct group_session *session)
{
    const struct group_dedup *dedup = &b->dedup;
    int rc = b->has_dedup ? 0 : load_dedup(b, session);

    if (rc != 0 || GROUP_BUG(EXECUTES_TWICE))
        return rc;
    ASSERT(dedup->session_id == session->id);
    if (session->first > dedup->done) {
        bool may_be_evicted = !dedup->exists && session->first < session->repeated &&
                              b->lead->dedup_plan.horizon >= session->first_term;

        return may_be_evicted && !GROUP_BUG(EVICTED_SESSION) ? -ERR_NOTFOUND : 0;
    }
    b->has_earlier_outcome = true;
    rc = group_dedup_find(b->rows, dedup, &session->cursor, session->first, &b->earlier_outcome);
    return rc == 0 && group_dedup_has_more(b->earlier_outcome) ? join_pieces(b, session->cursor)
                                                               : rc;
}

bool group_execute_look_up(struct group_batch *b)
{
    struct group_session *session = b->answers->session;

    b->has_earlier_outcome = false;
    if (b->has_dedup && b->dedup.exists && session->first > b->dedup.done)
        return true;
    group_await_begin_reads(b);
    int rc = group_await_end_reads(b, find_earlier_outcome(b, session));

    if (rc == -ERR_NOTFOUND || rc == -ERR_IO) {
        b->has_earlier_outcome = true;
        b->earlier_outcome = (struct group_item){.tag = ERR_UNKNOWN};
        return true;
    }
    if (rc != -ERR_COLD)
        group_note_error(b, rc);
    return rc == 0;
}

bool group_execute(struct group_batch *b, struct group_item *request, enum group_cold_action action)
{
    struct group_session *session = b->answers->session;
    bool deduplicates = request->tag & (GROUP_WRITE | GROUP_KEEP);
    bool answered_early = action == GROUP_COLD_ANSWERED;

    ASSERT(session->first < session->end && !session->broken && b->error == 0);
    ASSERT(b->has_dedup || buf_len(&b->lead->run) == 0);
    b->number = session->first++;
    b->flags = request->tag;
    b->consumed = b->locked = false;
    b->label = buf_len(&session->deferrals.labels) > 0
                   ? group_defer_begin(&session->deferrals, b->number)
                   : (struct group_label){0};
    if (b->lead->sample_in != 0) {
        b->lead->sample_in -= group_min(b->lead->sample_in, weight_of(b, request->bytes));
        if (b->lead->sample_in == 0)
            group_utilization_sample(b->lead, request);
    }
    if (answered_early) {
        group_txn_add_item(b, &b->answers->replies, (struct group_item){.tag = ERR_COLD});
        return true;
    }
    if (deduplicates && b->has_earlier_outcome) {
        answer_again(b, session);
        return true;
    }
    group_txn_begin(b);
    b->in_request = true;
    if (action == GROUP_COLD_DEFER ||
        (b->label.client != 0 && group_defer_is_marked(&session->deferrals, b->number))) {
        if ((b->flags & (GROUP_WRITE | GROUP_SCRIPT | GROUP_BLOCKS)) == GROUP_WRITE)
            group_leases_on_failed(b->replica, request->bytes);
        group_execute_defer(b);
        return true;
    }
    if (b->label.client == GROUP_UNNAMED_CLIENT) /* the queue of a lock needs a name */
        b->label.client = 0;
    if (group_is_tracked(b->flags) && group_track_begin(b, session, request->bytes)) {
        group_execute_end(b, 0);
        return true;
    }
    if (b->flags & GROUP_BLOCKS)
        return execute_step(b, session, &request->bytes);
    if (b->flags & GROUP_SCRIPT && b->set->host.script != NULL)
        return group_cold_script_misses(b, request->bytes);
    return execute_directly(b, request->bytes);
}

int group_execute_store_run(struct group_batch *b)
{
    ASSERT(b->has_dedup && b->dedup.session_id == b->answers->session->id);
    b->dedup.term = b->lead->term;
    b->dedup.time_ms = b->time_ms;
    return group_dedup_store(b->rows, &b->dedup, &b->lead->run, &b->lead->dedup_plan);
}

static bool has_effects(const struct group_batch *b)
{
    return group_rows_savepoint(b->rows) != b->start || b->shared.phase == DATA_STATE_CHANGED ||
           data_shared_has_changed_nodes(&b->shared) || buf_len(&b->lead->changes) > 0 ||
           buf_len(&b->lead->messages) > 0;
}

/* A script counts as a write, but many only read. Their batch then needs no entry and no sync. The next attempt may execute
 * them again, unless a later request of the session has taken effect. So their replies enter the log with the next run.
 * Meanwhile only the session stops a delayed FORWARD from executing them, so the leader must not forget it. */
int group_execute_end_run(struct group_batch *b)
{
    struct group_session *session = b->answers->session;
    struct buf *run = &b->lead->run;
    size_t most = b->set->unlogged_bytes < UNLOGGED_TOTAL ? UNLOGGED_MOST : UNLOGGED_LEAST;

    ASSERT(buf_len(&session->unlogged) == 0);
    if (b->must_log || has_effects(b) || !b->dedup.exists ||
        b->answers->attempt != session->attempt ||
        b->lead->sessions.count > LIMIT_GROUP_STREAMS / 2 || buf_len(run) > most ||
        buf_append(&session->unlogged, buf_head(run), buf_len(run)) != 0)
        return group_execute_store_run(b);
    session->unlogged_done = b->dedup.done;
    b->set->unlogged_bytes += buf_len(run);
    buf_clear(run);
    return 0;
}
