/* Blocking commands at the leader. Each waiter has a replicated row (group_dedup.h) from its first execution
 * until its forwarder releases it. The row is one of these:
 *
 *   waiting   0x01, then the varints index, serial, type, needs_keys and the bytes of the key ids,
 *             then those ids, then the request
 *   served    0x02, then the outcome
 *   in pieces 0x03, then the varints pieces and bytes of a large outcome; each piece has a row of its own
 *
 * The entry that serves a waiter also changes its row, so any later leader knows the outcome.
 *
 * RESUME and CANCEL return that outcome, so no failover, lost message or timeout loses an element. The row stays until
 * RELEASE, so no waiter is served twice. */
#include "core/linearizable/group/leader/group_batch.h"

#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/stream/stream.h"
#include "core/protocol.h"

#define RESUME_CHECK_MS 10

/* The work, in slices, that a waiter may do while its session has a window of replies to deliver. */
#define BACKED_UP_SLICES 4

enum { ROW_WAITING = 1, ROW_SERVED = 2, ROW_IN_PIECES = 3, ROW_NUMBERS = 5 };

/* A decoded row. The slices are valid until the next use of the rows. */
struct waiter_row {
    bool waiting;
    struct slice ids, request;
    struct slice outcome; /* unless it is waiting, or in pieces */
    uint64_t pieces, bytes;
    struct group_waiter fields;
};

static const uint8_t unknown[] = {GROUP_OUTCOME_UNKNOWN};

/* A session's waiters. */

static struct group_waiter **slots_of(const struct group_session *session, size_t *count)
{
    *count = buf_len(&session->waiters) / sizeof(struct group_waiter *);
    return (struct group_waiter **)(void *)session->waiters.data;
}

void group_block_forget_number(struct group_lead *l, struct group_session *session, uint64_t number)
{
    size_t count, slot = number % LIMIT_GROUP_WAITERS;
    struct group_waiter **slots = slots_of(session, &count);

    ASSERT(session->waiter_count <= count && count <= LIMIT_GROUP_WAITERS);
    if (slot >= count || slots[slot] == NULL || slots[slot]->number > number)
        return;
    ASSERT(slots[slot]->session == session && session->waiter_count > 0);
    group_waiters_remove(&l->waiters, slots[slot]);
    slots[slot] = NULL;
    session->waiter_count--;
}

struct group_waiter *group_block_find(const struct group_session *session, uint64_t number)
{
    size_t count, slot = number % LIMIT_GROUP_WAITERS;
    struct group_waiter **slots = slots_of(session, &count);

    return slot < count && slots[slot] != NULL && slots[slot]->number == number ? slots[slot]
                                                                                : NULL;
}

/* The session's worker may be dead, and must not go on taking elements. A live one resumes its waiters. */
void group_block_drop(struct group_lead *l, struct group_session *session)
{
    size_t count;
    struct group_waiter **slots = slots_of(session, &count);

    ASSERT(session->waiter_count <= count);
    for (size_t slot = 0; slot < count; slot++)
        if (slots[slot] != NULL)
            group_waiters_remove(&l->waiters, slots[slot]);
    buf_free(&session->waiters);
    session->waiter_count = 0;
}

static bool has_room_for(const struct group_lead *l, struct slice ids)
{
    return l->waiters.links + ids.len / sizeof(struct hash128) <= LIMIT_GROUP_WAIT_KEYS;
}

struct group_waiter *group_block_enroll(struct group_lead *l, const struct group_waiter *fields,
                                        const struct group_wait_for *what)
{
    struct group_session *session = fields->session;
    size_t count, slot = fields->number % LIMIT_GROUP_WAITERS;
    struct group_waiter **slots, *none = NULL;

    ASSERT(!session->broken);
    group_block_forget_number(l, session, fields->number);
    for (slots = slots_of(session, &count); count <= slot; slots = slots_of(session, &count))
        if (buf_append(&session->waiters, &none, sizeof(struct group_waiter *)) != 0)
            return NULL;
    if (slots[slot] != NULL || (slots[slot] = group_waiters_add(&l->waiters, fields, what)) == NULL)
        return NULL;
    ASSERT(session->waiter_count < count);
    session->waiter_count++;
    return slots[slot];
}

static bool has_queued_resume(const struct group_lead *l)
{
    GROUP_FOR_SESSIONS (l, session) {
        struct slice rest = group_bytes(&session->items);

        for (struct group_item item; group_msg_take_item(&rest, &item);)
            if ((item.tag & (GROUP_BLOCKS | GROUP_WATCHES)) == GROUP_BLOCKS && item.bytes.len > 0 &&
                item.bytes.data[0] == GROUP_STEP_RESUME)
                return true;
    }
    return false;
}

/* A RESUME follows the requests that its worker has collected during the election. A new leader waits until it has worked
 * through those, because a younger waiter of another session would otherwise be served first. */
static bool may_serve(struct group_batch *b)
{
    struct group_lead *l = b->lead;
    uint64_t now_ms = b->set->now_ms;

    if (now_ms >= l->wake_ms && now_ms < l->resume_end_ms) {
        if (has_queued_resume(l))
            l->wake_ms = now_ms + RESUME_CHECK_MS;
        else
            l->resume_end_ms = 0;
    }
    return now_ms >= l->wake_ms;
}

/* Rows. */

/* A missing row means that the deduplication table has forgotten the session, or that a forced recovery lost it. The outcome is then
 * unknown, as with an unreadable row. After a miss, which voids the execution, the row reads like that too. */
static int load_row(struct group_batch *b, struct group_session *session, uint64_t number,
                    struct waiter_row *row)
{
    struct data_row_key key;
    struct slice rest;
    uint64_t n[ROW_NUMBERS];
    int rc = group_cold_get(b, group_dedup_waiter_key(&key, session->id, number), &rest);

    b->accesses++;
    *row = (struct waiter_row){.outcome = slice_of(unknown, sizeof unknown)};
    if (rc != 0)
        return rc == -ERR_NOTFOUND || rc == -ERR_IO || rc == -ERR_COLD ? 0 : rc;
    if (rest.len < 2 || rest.data[0] < ROW_WAITING || rest.data[0] > ROW_IN_PIECES)
        return -ERR_CORRUPT;
    uint8_t kind = rest.data[0];

    row->waiting = kind == ROW_WAITING;
    row->outcome = rest = slice_of(rest.data + 1, rest.len - 1);
    if (kind == ROW_IN_PIECES &&
        (!varint_take(&rest, &row->pieces) || !varint_take(&rest, &row->bytes) ||
         row->pieces == 0 || row->pieces > row->bytes || row->bytes > LIMIT_GROUP_LARGE))
        return -ERR_CORRUPT;
    if (!row->waiting)
        return 0;
    for (unsigned i = 0; i < ROW_NUMBERS; i++)
        if (!varint_take(&rest, &n[i]))
            return -ERR_CORRUPT;
    if (n[2] >= DATA_TYPES || n[4] >= rest.len)
        return -ERR_CORRUPT;
    row->fields = (struct group_waiter){.session = session,
                                        .number = number,
                                        .index = n[0],
                                        .serial = n[1],
                                        .type = (enum data_type)n[2],
                                        .needs_keys = n[3] != 0};
    row->ids = slice_of(rest.data, n[4]);
    row->request = slice_of(rest.data + n[4], rest.len - n[4]);
    return 0;
}

/* Without parts it deletes the row. The batch counts the bytes that this adds to lead->effects. */
static int write_row(struct group_batch *b, const struct group_session *session, uint64_t number,
                     const struct slice *parts, size_t count)
{
    struct data_effect effect;
    struct data_row_key key;
    int rc =
        data_effects_add(&b->lead->effects, count > 0 ? DATA_EFFECT_PUT : DATA_EFFECT_DELETE,
                         group_dedup_waiter_key(&key, session->id, number), parts, count, &effect);

    ASSERT(!b->cold.speculative);
    b->accesses++;
    if (rc != 0)
        return rc;
    return count > 0 ? group_rows_put(b->rows, effect.row.key, effect.row.value)
                     : group_rows_delete(b->rows, effect.row.key);
}

static int write_waiting(struct group_batch *b, const struct group_waiter *w, struct slice ids,
                         struct slice request)
{
    const uint64_t n[ROW_NUMBERS] = {w->index, w->serial, w->type, w->needs_keys, ids.len};
    uint8_t head[1 + ROW_NUMBERS * VARINT_MAX] = {ROW_WAITING}, *p = head + 1;

    ASSERT(w->type != DATA_NONE && request.len > 0);
    for (unsigned i = 0; i < ROW_NUMBERS; i++)
        p = varint_store(p, n[i]);
    const struct slice parts[] = {slice_of(head, (size_t)(p - head)), ids, request};

    return write_row(b, w->session, w->number, parts, 3);
}

static struct slice piece_key(struct data_row_key *key, const struct group_session *session,
                              uint64_t number, uint64_t piece)
{
    group_dedup_waiter_key(key, session->id, number);
    return data_row_add_number(key, piece, 4);
}

/* Copy a served waiter's outcome to lead->reply. A piece that cannot be read makes it unknown, as in load_row(). */
static int read_outcome(struct group_batch *b, const struct group_session *session, uint64_t number,
                        const struct waiter_row *row)
{
    struct resp_out *reply = &b->lead->reply;
    struct data_row_key key;
    struct slice piece;
    int rc = 0;

    ASSERT(!row->waiting && resp_len(reply) == 0);
    if (row->pieces == 0) {
        resp_raw(reply, row->outcome.data, row->outcome.len);
        return 0;
    }
    if (buf_reserve(&reply->buf, row->bytes) == nullptr)
        return -ERR_NOMEM;
    for (uint64_t i = 0; i < row->pieces && (rc == 0 || rc == -ERR_COLD) &&
                         b->cold.misses < GROUP_DEDUP_PIECES_AHEAD;
         i++) {
        if (row->bytes > LIMIT_GROUP_REQUEST)
            group_set_expect_pause(b->set);
        b->accesses++;
        rc = group_cold_get(b, piece_key(&key, session, number, i), &piece);
        if (rc == 0 && b->cold.misses == 0)
            resp_raw(reply, piece.data, piece.len);
    }
    if (rc == -ERR_IO || rc == -ERR_NOTFOUND || b->cold.misses > 0) {
        resp_clear(reply);
        resp_raw(reply, unknown, sizeof unknown);
        return 0;
    }
    return rc == 0 && resp_len(reply) != row->bytes ? -ERR_CORRUPT : rc;
}

static int delete_rows(struct group_batch *b, const struct group_session *session, uint64_t number,
                       const struct waiter_row *row)
{
    struct data_row_key key;
    int rc = write_row(b, session, number, nullptr, 0);

    for (uint64_t i = 0; rc == 0 && i < row->pieces; i++)
        rc = group_rows_delete(b->rows, piece_key(&key, session, number, i));
    b->accesses += row->pieces;
    return rc;
}

bool group_block_drop_outcomes(const struct group_lead *l, struct data_txn *txn, uint32_t most)
{
    struct data_row_key first, key;
    const struct slice head = group_dedup_waiter_key(&first, 0, 0), prefix = slice_of(head.data, 1);
    struct data_row row;

    for (bool more = data_txn_seek(txn, prefix, prefix, &row); more;) {
        if (row.key.len < head.len || group_lead_has_session(l, load_be64(row.key.data + 1)) ||
            (row.key.len == head.len && row.value.len > 0 && row.value.data[0] == ROW_WAITING)) {
            more = data_txn_next(txn, prefix, &row);
            continue;
        }
        if (most-- == 0)
            return true;
        key.len = 0;
        data_txn_delete(txn, data_row_add_bytes(&key, row.key));
        more = data_txn_seek(txn, prefix, data_row_slice(&key), &row);
    }
    return false;
}

/* The requests of a session. Each writes lead->reply, and returns an error only if the batch must end. */

static void reply_with(struct group_batch *b, uint8_t outcome)
{
    ASSERT(outcome <= GROUP_OUTCOME_LAST && resp_len(&b->lead->reply) == 0);
    resp_raw(&b->lead->reply, &outcome, 1);
}

static int start_waiting(struct group_batch *b, struct group_session *session, uint64_t number,
                         const struct data_wait *wait, struct slice request)
{
    struct group_lead *l = b->lead;
    struct group_waiter fields = {.session = session,
                                  .number = number,
                                  .index = b->rows->index,
                                  .serial = ++l->waiter_serial,
                                  .type = wait->type,
                                  .needs_keys = wait->needs_keys};
    struct group_wait_for what = group_block_wait_for(wait);
    uint8_t timeout[8];

    ASSERT(b->flags & GROUP_WRITE && wait->type != DATA_NONE);
    resp_clear(&l->reply);
    if (!has_room_for(l, what.ids)) {
        resp_errorf(&l->reply, "ERR blocked clients already wait for too many keys (at most %u)",
                    LIMIT_GROUP_WAIT_KEYS);
        return 0;
    }
    reply_with(b, GROUP_OUTCOME_WAITS);
    store_le64(timeout, wait->timeout_ms);
    resp_raw(&l->reply, timeout, sizeof timeout);
    int rc = write_waiting(b, &fields, what.ids,
                           buf_len(&wait->request) > 0 ? group_bytes(&wait->request) : request);

    if (rc != 0)
        return rc;
    struct group_waiter *waiter = group_block_enroll(l, &fields, &what);

    if (waiter != NULL && wait->recheck)
        group_waiters_recheck(&l->waiters, waiter);
    return waiter != NULL ? 0 : -ERR_NOMEM;
}

/* A row does not hold the conditions of a waiter on a Redis stream, so its command is asked for them. If that fails, the waiter
 * has none, and is executed after every change. */
static int describe(struct group_batch *b, struct waiter_row *row, struct data_wait *wait)
{
    struct group_lead *l = b->lead;

    buf_clear(&l->script);
    int rc = buf_append(&l->script, row->ids.data, row->ids.len + row->request.len);

    if (rc != 0)
        return rc;
    row->ids.data = buf_head(&l->script);
    row->request.data = row->ids.data + row->ids.len;
    if (data_request_execute_waiting(&b->keyspace, &l->effects, row->request, true, &l->reply,
                                     wait) != 0)
        buf_clear(&wait->conditions);
    resp_clear(&l->reply);
    return 0;
}

static int resume(struct group_batch *b, struct waiter_row *row)
{
    struct group_lead *l = b->lead;
    struct data_wait wait = {.woken = true, .describes = true};
    struct group_waiter *waiter = NULL;

    ASSERT(row->waiting && row->request.len > 0);
    if (GROUP_BUG(WAITER_LOSES_PLACE))
        row->fields.index = b->rows->index;
    int rc = row->fields.type == DATA_STREAM ? describe(b, row, &wait) : 0;
    struct group_wait_for what = {.ids = row->ids, .conditions = group_bytes(&wait.conditions)};

    if (rc == 0 && b->cold.misses == 0 && has_room_for(l, row->ids))
        waiter = group_block_enroll(l, &row->fields, &what);
    group_block_free_wait(&wait);
    reply_with(b, waiter != NULL ? GROUP_OUTCOME_WAITS : GROUP_OUTCOME_NO_ROOM);
    if (waiter != NULL && !GROUP_BUG(RESUME_NOT_CHECKED))
        group_waiters_recheck(&l->waiters, waiter);
    return rc;
}

static int follow_up(struct group_batch *b, struct group_session *session, uint8_t step,
                     uint64_t number)
{
    ASSERT(step != GROUP_STEP_BLOCK && step <= GROUP_STEP_RELEASE);
    struct waiter_row row;
    int rc = load_row(b, session, number, &row);

    if (rc != 0 || b->cold.misses > 0)
        return rc;
    if (step == GROUP_STEP_CANCEL && GROUP_BUG(CANCEL_KEEPS_WAITER) && row.waiting) {
        reply_with(b, GROUP_OUTCOME_GONE);
        return 0;
    }
    group_block_forget_number(b->lead, session, number);
    if (step == GROUP_STEP_RESUME && row.waiting)
        return resume(b, &row);
    if (step == GROUP_STEP_RELEASE || row.waiting ||
        (step == GROUP_STEP_CANCEL && GROUP_BUG(CANCEL_DROPS_REPLY))) {
        reply_with(b, GROUP_OUTCOME_GONE);
        return delete_rows(b, session, number, &row);
    }
    return read_outcome(b, session, number, &row);
}

void group_block_free_wait(struct data_wait *wait)
{
    buf_free(&wait->keys);
    buf_free(&wait->conditions);
    buf_free(&wait->request);
    buf_free(&wait->patterns);
}

int group_block_execute(struct group_batch *b, struct group_session *session, struct slice request)
{
    ASSERT(b->flags & GROUP_BLOCKS && request.len > 0);
    struct group_lead *l = b->lead;
    struct data_wait wait = {.others_resume = !may_serve(b)};
    uint8_t step = request.data[0];
    int rc = 0, failure = 0;

    ASSERT(!(b->flags & GROUP_WATCHES) && buf_len(&l->effects) == 0);
    if (request.len < GROUP_STEP_BYTES || request.len > GROUP_STEP_BYTES + LIMIT_GROUP_BLOCKING ||
        step > GROUP_STEP_RELEASE || (step != GROUP_STEP_RESUME && !(b->flags & GROUP_WRITE))) {
        reply_with(b, GROUP_OUTCOME_UNKNOWN);
        return 0;
    }
    uint64_t number = load_le64(request.data + 1);

    request = slice_of(request.data + GROUP_STEP_BYTES, request.len - GROUP_STEP_BYTES);
    if (step != GROUP_STEP_BLOCK)
        rc = follow_up(b, session, step, number);
    else
        failure = data_request_execute_waiting(&b->keyspace, &l->effects, request, true, &l->reply,
                                               &wait);
    if (failure == 0 && wait.type != DATA_NONE)
        rc = start_waiting(b, session, number, &wait, request);
    group_block_free_wait(&wait);
    if (b->error == 0)
        b->error = rc;
    return failure;
}

/* Waiters that have met a lock. */

#define PARKED_MOST 4096

struct parked {
    uint64_t session_id, attempt, number;
};

static void park(struct group_lead *l, const struct group_waiter *waiter)
{
    const struct parked p = {waiter->session->id, waiter->session->attempt, waiter->number};

    l->all_parked |=
        buf_len(&l->parked) == PARKED_MOST * sizeof p || buf_append(&l->parked, &p, sizeof p) != 0;
}

void group_block_wake_parked(struct group_replica *r)
{
    struct group_lead *l = r->lead;
    struct parked p;

    if (buf_len(&l->parked) == 0 && !l->all_parked)
        return;
    if (l->all_parked)
        group_waiters_recheck_all(&l->waiters);
    for (; buf_len(&l->parked) > 0; buf_consume(&l->parked, sizeof p)) {
        memcpy(&p, buf_head(&l->parked), sizeof p);
        const struct group_session *session = group_lead_find_session(r, p.session_id, p.attempt);
        const struct group_waiter *waiter =
            session != NULL ? group_block_find(session, p.number) : NULL;

        if (waiter != NULL)
            group_waiters_recheck(&l->waiters, waiter);
    }
    l->all_parked = false;
    group_replica_touch(r);
}

void group_block_forget_parked(struct group_lead *l)
{
    buf_free(&l->parked);
    l->all_parked = false;
}

/* Serving. */

/* Execute a waiter's command again. */
static enum group_retry retry(struct group_batch *b, const struct group_waiter *waiter,
                              struct hash128 ready)
{
    struct group_lead *l = b->lead;
    struct data_wait wait = {.woken = true, .ready = ready};
    struct waiter_row row;

    ASSERT(b->error == 0 && waiter->request.len == 0);
    ASSERT(buf_len(&l->effects) == 0 && resp_len(&l->reply) == 0);
    if ((b->error = load_row(b, waiter->session, waiter->number, &row)) != 0)
        return GROUP_RETRY_WAITS;
    if (!row.waiting) {
        b->error = read_outcome(b, waiter->session, waiter->number, &row);
        return GROUP_RETRY_ENDED;
    }
    buf_clear(&l->script);
    if ((b->error = buf_append(&l->script, row.request.data, row.request.len)) != 0)
        return GROUP_RETRY_WAITS;
    int rc = data_request_execute_waiting(&b->keyspace, &l->effects, group_bytes(&l->script), true,
                                          &l->reply, &wait);

    return group_block_end_retry(b, rc, &wait);
}

enum group_retry group_block_end_retry(struct group_batch *b, int rc, struct data_wait *wait)
{
    group_block_free_wait(wait);
    if (rc == -ERR_CORRUPT || rc == -ERR_NOMEM)
        b->error = rc;
    if (rc == -ERR_REROUTE) /* its worker is about to learn of the split, and then moves it */
        return GROUP_RETRY_WAITS;
    if (rc != 0)
        return rc == -ERR_LOCKED ? GROUP_RETRY_LOCKED : GROUP_RETRY_FAILED;
    if (wait->type == DATA_NONE)
        return GROUP_RETRY_SERVED;
    return wait->blocks_queue ? GROUP_RETRY_QUEUE_WAITS : GROUP_RETRY_WAITS;
}

static int store_outcome(struct group_batch *b, const struct group_waiter *waiter,
                         struct slice reply)
{
    const uint8_t served = ROW_SERVED;
    const struct slice parts[] = {slice_of(&served, 1), reply.len <= LIMIT_GROUP_LOGGED
                                                            ? reply
                                                            : slice_of(unknown, sizeof unknown)};

    ASSERT(waiter->request.len == 0 && reply.len > 0);
    return GROUP_BUG(WAKE_NOT_LOGGED) ? 0 : write_row(b, waiter->session, waiter->number, parts, 2);
}

/* The pieces bypass lead->effects, which would be one more copy of them. */
static int store_in_pieces(struct group_batch *b, const struct group_waiter *waiter,
                           struct slice reply)
{
    const size_t most = b->set->options.slice_bytes, pieces = (reply.len + most - 1) / most;
    uint8_t head[1 + 2 * VARINT_MAX] = {ROW_IN_PIECES};
    const uint8_t *end = varint_store(varint_store(head + 1, pieces), reply.len);
    struct data_row_key key;
    int rc = write_row(b, waiter->session, waiter->number,
                       &(struct slice){head, (size_t)(end - head)}, 1);

    ASSERT(waiter->request.len == 0 && pieces > 0);
    for (size_t i = 0; rc == 0 && i < pieces && !GROUP_BUG(WAKE_NOT_LOGGED); i++) {
        if (reply.len > LIMIT_GROUP_REQUEST)
            group_set_expect_pause(b->set);
        rc = group_rows_put(b->rows, piece_key(&key, waiter->session, waiter->number, i),
                            slice_of(reply.data + i * most, group_min(most, reply.len - i * most)));
    }
    b->accesses += pieces;
    return rc;
}

/* Returns false if the disk, or the waiter's session, has no room for its reply. After a miss, nothing has changed. */
static bool serve_waiter(struct group_batch *b, struct group_waiter *waiter,
                         struct group_wait_key *queue)
{
    const struct group_wait_key *key = group_wait_key_of(queue);
    struct group_session *session = waiter->session;
    struct group_lead *l = b->lead;
    struct group_held *held = NULL;
    struct buf replies = {0};
    bool watches = waiter->request.len > 0;

    ASSERT(b->error == 0 && !waiter->session->broken);
    ASSERT(queue->ready && waiter->session->waiter_count > 0);
    b->set->host.event(b->set->host.context, b->replica->group, GROUP_EVENT_RETRIED);
    group_txn_begin(b);
    b->waiter = waiter;
    /* Otherwise the leader would hold a copy of a large element for each of its readers. */
    if (session->produced >= session->received + LIMIT_GROUP_WINDOW)
        group_txn_limit(b, BACKED_UP_SLICES);
    enum group_retry result = watches ? group_watch_retry(b, waiter) : retry(b, waiter, key->id);
    bool postponed = b->trial_work != 0 && b->too_long && b->cold.misses == 0;

    group_txn_limit(b, 0);
    if (b->cold.misses > 0 || postponed)
        result = GROUP_RETRY_WAITS;
    else if (l->data.guarded && result != GROUP_RETRY_LOCKED)
        b->set->hooks.gate.retried(b);
    b->waiter = NULL;
    if (l->reply.failed)
        group_note_error(b, -ERR_NOMEM);
    l->reply.failed = false;
    if (result != GROUP_RETRY_SERVED)
        group_txn_undo(b, false);
    if (result == GROUP_RETRY_QUEUE_WAITS && (queue != key || waiter->type != DATA_STREAM))
        queue->cursor = NULL; /* consumers without a condition may be of different groups */
    if (result == GROUP_RETRY_LOCKED)
        park(l, waiter);
    if (result == GROUP_RETRY_WAITS || result == GROUP_RETRY_QUEUE_WAITS ||
        result == GROUP_RETRY_LOCKED || b->error != 0)
        return !postponed;
    struct slice whole = group_piece_take_outcome(b, &replies);
    struct slice reply = whole.len > 0 ? whole : group_txn_take_reply(b, &replies);
    bool stores = !watches && result != GROUP_RETRY_ENDED && b->error == 0;
    bool in_pieces =
        stores && whole.len > 0 && ring_protocol(b->set->view) >= PROTOCOL_LARGE_OUTCOMES;

    if (stores)
        group_note_error(b, (in_pieces ? store_in_pieces : store_outcome)(b, waiter, reply));
    if (b->error != 0 || group_txn_reserve(b, in_pieces ? reply.len : 0, true) != 0 ||
        (held = group_batch_hold(b, waiter->session)) == NULL) {
        group_txn_undo(b, false);
        buf_free(&replies);
        return false;
    }
    held->waiter = waiter->number;
    held->replies = replies;
    held->piece_total = whole.len;
    session->produced += whole.len;
    b->woken_bytes += reply.len;
    if (GROUP_BUG(WOKEN_EARLY))
        group_lead_send_woken(b->replica, held);
    group_block_forget_number(l, waiter->session, waiter->number);
    group_waiters_note(&l->waiters, group_bytes(&l->effects), key);
    return true;
}

static void view_stream(struct data_txn *txn, struct stream *s, struct group_wait_view *view)
{
    if (!stream_open_head(txn, s))
        return;
    const uint64_t version[] = {s->key.head.generation, s->last_item, s->last_group - s->groups};
    struct stream_id newest =
        stream_length(s) > 0 ? stream_id_at(s, stream_length(s) - 1) : STREAM_ID_MIN;

    view->newest = (struct hash128){.high = newest.ms, .low = newest.sequence};
    view->version = hash128(version, sizeof version);
}

static int view_key(struct group_batch *b, struct hash128 id, struct group_wait_view *view)
{
    struct buf no_effects = {0};
    struct data_txn txn;
    struct stream s;

    data_begin(&txn, &b->keyspace, &no_effects);
    view->loading = txn.state.loading != 0;
    if (!view->loading && data_wait_peek_key(&txn, id, &s.key))
        view->type = s.key.head.type;
    if (view->type == DATA_STREAM)
        view_stream(&txn, &s, view);
    int rc = data_end(&txn);

    /* All waiters of an unreadable key are executed, as during a restore, and so get their errors. */
    if (rc == -ERR_IO)
        *view = (struct group_wait_view){.loading = true};
    return rc == -ERR_IO || rc == -ERR_COLD ? 0 : rc;
}

void group_block_serve(struct group_batch *b)
{
    struct group_lead *l = b->lead;
    struct group_wait_key *key;

    ASSERT(b->cold.misses == 0 && !b->rows->undoing);
    while (l->waiters.first_ready != NULL && group_batch_has_room(b) && may_serve(b) &&
           (key = group_waiters_ready(&l->waiters)) != NULL) {
        struct group_wait_view view = {0};
        struct group_wait_link *next = key->cursor;

        b->cold = (struct group_cold){.reach = &l->await.reach};
        if (group_waiters_need_view(key))
            group_note_error(b, view_key(b, group_wait_key_of(key)->id, &view));
        struct group_waiter *waiter = b->error == 0 && b->cold.misses == 0
                                          ? group_waiters_next(&l->waiters, key, &view)
                                          : NULL;

        if (waiter != NULL && !serve_waiter(b, waiter, key)) {
            group_waiters_recheck(&l->waiters, waiter);
            l->wake_ms = b->set->now_ms + group_retry_ms(b->set);
        }
        /* No request may take the waiter's element meanwhile. */
        if (b->cold.misses > 0) {
            key->cursor = next;
            group_await_fetch(b);
        }
    }
}
