/* The leader executes requests and background steps in batches. A batch becomes at most one log entry, and
 * all of its replies wait for one ticket. A batch that cannot be finished leaves no trace. */
#include "core/group/group_impl.h"

#include "core/data/data_request.h"

#include <stdlib.h>

/* A batch ends after this many row accesses, so that the worker's other work goes on. */
#define BATCH_ROWS 8192
/* One request can take much longer. */
#define KEEP_ALIVE_ROWS 1024
/* No batch starts while the rows of entries that are not applied take this much memory. */
#define SPECULATION_BYTES ((size_t)16 << 20)

#define SWEEP_AFTER_WRITE_MS 100
#define SWEEP_AT_LEAST_MS    1000 /* while keys can expire, because the wall clock may jump */
#define SWEEP_STEPS          4

struct batch {
    struct group_replica *replica;
    struct group_set *set;
    struct group_rows *rows;
    struct data_keyspace keyspace;
    const struct group_change *start;
    uint64_t time_ms;
    uint64_t accesses;
    size_t
        logged; /* an upper bound on the bytes of the entry, but for the small rows of the tag table */
    struct group_held *first_held, *last_held;
    int error;
};

static struct group_rows *rows_of(void *batch)
{
    struct batch *b = batch;

    if (++b->accesses % KEEP_ALIVE_ROWS == 0)
        group_link_keep_alive(b->set);
    return b->rows;
}

static int get_row(void *batch, struct slice key, struct slice *value)
{
    return group_rows_get(rows_of(batch), key, value);
}

static int put_row(void *batch, struct slice key, struct slice value)
{
    return group_rows_put(rows_of(batch), key, value);
}

static int delete_row(void *batch, struct slice key)
{
    return group_rows_delete(rows_of(batch), key);
}

static int seek_row(void *batch, struct slice key, struct data_row *row)
{
    return group_rows_seek(rows_of(batch), key, row);
}

static int next_row(void *batch, struct data_row *row)
{
    return group_rows_next(rows_of(batch), row);
}

static uint64_t now_ms(void *batch)
{
    return ((struct batch *)batch)->time_ms;
}

static uint64_t random_bits(void *batch)
{
    const struct group_set_host *host = &((struct batch *)batch)->set->host;

    return host->random_bits(host->context);
}

static void note_error(struct batch *b, int rc)
{
    if (b->error == 0)
        b->error = rc;
}

static bool has_room(const struct batch *b)
{
    return b->error == 0 && b->accesses < BATCH_ROWS && b->logged < b->set->options.batch_bytes;
}

/* Count more bytes toward the entry, if the disk has room for them. */
static int reserve(struct batch *b, size_t bytes, bool frees)
{
    const struct group_disk *disk = b->replica->disk;
    int rc = bytes == 0 ? 0 : disk->admits(disk->log.context, b->logged + bytes, frees);

    if (rc == 0)
        b->logged += bytes;
    return rc == 0 || rc == -ERR_NOMEM ? rc : -ERR_DISKFULL;
}

/* Requests. */

static void add_outcome(struct batch *b, struct buf *replies, struct group_item outcome)
{
    uint8_t *to = group_msg_add_item(replies, outcome.tag, outcome.bytes.len);

    if (to == NULL)
        note_error(b, -ERR_NOMEM);
    else if (outcome.bytes.len > 0)
        memcpy(to, outcome.bytes.data, outcome.bytes.len);
}

/* Move set->reply to the end of `replies`, and return it there. */
static struct slice add_reply(struct batch *b, struct buf *replies)
{
    struct resp_out *reply = &b->set->reply;
    size_t len = resp_len(reply);
    uint8_t *to = group_msg_add_item(replies, 0, len);

    if (to == NULL) {
        note_error(b, -ERR_NOMEM);
        return slice_of(NULL, 0);
    }
    for (size_t at = 0; at < len;) {
        struct slice part = resp_head(reply);

        memcpy(to + at, part.data, part.len);
        resp_consume(reply, part.len);
        at += part.len;
    }
    return slice_of(to, len);
}

static void execute_request(struct batch *b, struct group_tags *tags, uint64_t number,
                            struct group_item request, struct buf *replies)
{
    struct group_set *s = b->set;
    const struct group_change *savepoint = group_rows_savepoint(b->rows);
    bool writes = request.tag & GROUP_WRITE, tagged = writes || request.tag & GROUP_KEEP;

    buf_clear(&s->effects);
    resp_clear(&s->reply);
    int rc = data_request_execute(&b->keyspace, &s->effects, request.bytes, writes, &s->reply);

    if (rc == -ERR_CORRUPT || s->reply.failed) {
        note_error(b, rc == -ERR_CORRUPT ? rc : -ERR_NOMEM);
        s->reply.failed = false;
        return;
    }
    if ((rc != 0 && !GROUP_BUG(NO_UNDO)) || (!writes && GROUP_BUG(EXPIRY_NOT_LOGGED)))
        group_rows_undo(b->rows, savepoint);
    if (writes && buf_len(&s->effects) == 0 && GROUP_BUG(NOOP_NOT_LOGGED))
        tagged = false;
    bool whole = resp_len(&s->reply) <= LIMIT_GROUP_LOGGED;
    size_t tag_bytes = tagged ? 1 + 2 * VARINT_MAX + (whole ? resp_len(&s->reply) : 0) : 0;

    rc = reserve(b, buf_len(&s->effects) + tag_bytes, !writes || request.tag & GROUP_FREES);
    if (rc != 0) {
        group_rows_undo(b->rows, savepoint);
        add_outcome(b, replies, (struct group_item){.tag = (uint8_t)-rc});
        return;
    }
    struct group_item outcome = {0, add_reply(b, replies)};

    if (tagged && b->error == 0 && number > tags->done)
        note_error(b, group_tags_add(tags, &s->run, number,
                                     whole ? outcome : (struct group_item){.tag = ERR_UNKNOWN}));
}

/* Answer a request that an earlier attempt has executed, or may have. False if none has. */
static bool answer_again(struct batch *b, struct group_session *session,
                         const struct group_tags *tags, uint64_t number, struct buf *replies)
{
    struct group_item outcome = {.tag = ERR_UNKNOWN}, logged;
    uint64_t horizon;

    if (number <= tags->done) {
        int rc = group_tags_find(b->rows, tags, &session->cursor, number, &logged);

        if (rc == 0)
            outcome = logged;
        else if (rc != -ERR_NOTFOUND)
            note_error(b, rc);
    } else if (!tags->exists && number < session->repeated && !GROUP_BUG(EVICTED_STREAM)) {
        note_error(b, group_tags_horizon(b->rows, &horizon));
        if (b->error == 0 && horizon < session->first_term)
            return false;
    } else {
        return false;
    }
    b->accesses++;
    add_outcome(b, replies, outcome);
    return true;
}

static struct group_held *hold(struct batch *b, struct group_session *session)
{
    struct group_held *held = malloc(sizeof *held);

    if (held == NULL) {
        note_error(b, -ERR_NOMEM);
        return NULL;
    }
    *held = (struct group_held){
        .session = session, .attempt = session->attempt, .first = session->first};
    session->held++;
    *(b->first_held != NULL ? &b->last_held->next : &b->first_held) = held;
    return b->last_held = held;
}

/* Execute a session's next requests, at least one. */
static void execute_session(struct batch *b, struct group_session *session)
{
    struct group_set *s = b->set;
    struct group_held *held = hold(b, session);
    struct slice rest = group_bytes(&session->items);
    struct group_tags tags = {0};
    struct group_item request;
    bool loaded = false;

    buf_clear(&s->run);
    while (has_room(b) && buf_len(&held->replies) < s->options.batch_bytes &&
           group_msg_take_item(&rest, &request)) {
        uint64_t number = session->first++;
        bool tagged = request.tag & (GROUP_WRITE | GROUP_KEEP);

        if (tagged && !loaded)
            note_error(b, group_tags_load(b->rows, session->stream, &tags));
        loaded |= tagged;
        if (b->error == 0 && (!tagged || GROUP_BUG(EXECUTES_TWICE) ||
                              !answer_again(b, session, &tags, number, &held->replies)))
            execute_request(b, &tags, number, request, &held->replies);
    }
    if (b->error != 0)
        return;
    buf_consume(&session->items, buf_len(&session->items) - rest.len);
    buf_shrink(&session->items, GROUP_BUFFER_KEEP / 16);
    held->end = session->first;
    session->produced += buf_len(&held->replies);
    if (buf_len(&s->run) == 0)
        return;
    tags.term = b->replica->lead->term;
    tags.time_ms = b->time_ms;
    note_error(b, group_tags_store(b->rows, &tags, &s->run, session->floor, s->options.streams));
}

/* Background steps. */

static void begin_step(struct batch *b, struct data_txn *txn)
{
    buf_clear(&b->set->effects);
    data_begin(txn, &b->keyspace, &b->set->effects);
}

/* Returns false, with the step undone, if it failed or the disk has no room for it. */
static bool end_step(struct batch *b, struct data_txn *txn, const struct group_change *savepoint)
{
    int rc = data_end(txn);

    if (rc == -ERR_CORRUPT)
        note_error(b, rc);
    if (rc == 0 && reserve(b, buf_len(&b->set->effects), true) == 0)
        return true;
    group_rows_undo(b->rows, savepoint);
    return false;
}

/* After a forced recovery, revisions must exceed all that the lost members may have issued. */
static void check_era(struct batch *b)
{
    const struct group_change *savepoint = group_rows_savepoint(b->rows);
    uint32_t era = raft_era_number(b->replica->lead->era) - 1;
    struct data_txn txn;

    begin_step(b, &txn);
    if (era > txn.state.revision >> DATA_COUNTER_BITS)
        data_start_era(&txn, era);
    if (!end_step(b, &txn, savepoint))
        note_error(b, -ERR_AGAIN);
}

/* Delete expired keys and the rows of deleted values. Returns the delay until the next sweep. */
static uint64_t sweep(struct batch *b)
{
    for (unsigned step = 0; step < SWEEP_STEPS && b->logged < b->set->options.batch_bytes; step++) {
        const struct group_change *savepoint = group_rows_savepoint(b->rows);
        struct data_txn txn;

        begin_step(b, &txn);
        uint64_t expiry_ms = data_expire_step(&txn, LIMIT_DATA_STEP);
        bool garbage = data_reclaim_step(&txn, LIMIT_DATA_STEP);

        if (!end_step(b, &txn, savepoint))
            return SWEEP_AT_LEAST_MS;
        if (garbage || (expiry_ms != 0 && expiry_ms <= txn.state.time_ms))
            continue;
        if (expiry_ms == 0)
            return GROUP_NEVER;
        /* Keys that expire close together share an entry. */
        return group_max(group_min(expiry_ms - b->time_ms, SWEEP_AT_LEAST_MS),
                         SWEEP_AFTER_WRITE_MS);
    }
    return 0;
}

/* The batch. */

static int propose(struct batch *b, struct raft_ticket *ticket)
{
    struct group_set *s = b->set;
    struct raft *raft = b->replica->raft;

    if (group_rows_savepoint(b->rows) == b->start) {
        int rc = b->first_held != NULL ? raft_read(raft, ticket) : 0;

        if (GROUP_BUG(READ_UNCONFIRMED))
            ticket->round = 0;
        return rc;
    }
    buf_clear(&s->effects);
    int rc = group_rows_effects(b->rows, b->start, &s->effects);

    /* The commit of this entry also confirms the term for the reads of the batch. */
    rc = rc != 0 ? rc : raft_propose(raft, group_bytes(&s->effects), ticket);
    ASSERT(rc != 0 || ticket->index == b->rows->index);
    if (GROUP_BUG(REPLY_EARLY))
        ticket->index = 0;
    return rc;
}

static void abandon(struct batch *b)
{
    struct group_replica *r = b->replica;

    group_rows_undo(b->rows, b->start);
    for (struct group_held *held = b->first_held, *next; held != NULL; held = next) {
        next = held->next;
        group_lead_drop_held(held);
    }
    group_lead_refuse(r, NULL);
    r->lead->retry_ms = b->set->now_ms + group_retry_ms(b->set);
    if (b->error == -ERR_CORRUPT)
        group_replica_damaged(r);
}

static void finish(struct batch *b)
{
    struct group_lead *l = b->replica->lead;
    struct raft_ticket ticket = {0};

    if (b->error == 0)
        b->error = propose(b, &ticket);
    group_buffer_reset(&b->set->effects);
    group_buffer_reset(&b->set->run);
    resp_clear(&b->set->reply);
    buf_shrink(&b->set->reply.buf, GROUP_BUFFER_KEEP);
    if (b->error != 0) {
        abandon(b);
        return;
    }
    l->era_checked = true;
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

static void run_batch(struct group_replica *r)
{
    struct group_set *s = r->set;
    struct group_lead *l = r->lead;
    struct raft_status status;
    struct batch b = {
        .replica = r,
        .set = s,
        .rows = &r->rows,
        .keyspace = {&b, r->group, s->view->groups.databases, get_row, put_row, delete_row,
                     seek_row, next_row, now_ms, random_bits},
        .start = group_rows_savepoint(&r->rows),
        .time_ms = group_min(raft_entry_time(r->raft), INT64_MAX),
    };
    bool swept = false;

    raft_status(r->raft, &status);
    r->rows.index = status.last_index + 1;
    if (!l->era_checked)
        check_era(&b);
    if (b.error == 0 && s->now_ms >= l->sweep_due_ms && sweep_ready(r)) {
        uint64_t delay_ms = sweep(&b);

        l->sweep_due_ms = delay_ms == GROUP_NEVER ? GROUP_NEVER : s->now_ms + delay_ms;
        swept = group_rows_savepoint(b.rows) != b.start;
    }
    const struct group_change *before_requests = group_rows_savepoint(b.rows);

    while (has_room(&b) && l->first_waiting != NULL) {
        struct group_session *session = l->first_waiting;

        l->first_waiting = session->next_waiting;
        session->waiting = false;
        if (session->first < session->end)
            execute_session(&b, session);
        group_lead_wait(l, session);
    }
    if (b.error != 0 || group_rows_savepoint(b.rows) != before_requests)
        l->sweep_due_ms = group_min(l->sweep_due_ms, s->now_ms + SWEEP_AFTER_WRITE_MS);
    finish(&b);
    if (swept && b.error == 0)
        l->sweep_index = r->rows.index;
}

/* When Raft or the memory stops the leader, a commit or the disk gives the replica its next turn. */
uint64_t group_execute_due_ms(const struct group_replica *r)
{
    const struct group_lead *l = r->lead;

    if (raft_ready(r->raft) != 0 || r->rows.bytes >= SPECULATION_BYTES)
        return GROUP_NEVER;
    if (l->first_waiting != NULL)
        return l->retry_ms;
    return sweep_ready(r) ? group_max(l->retry_ms, l->sweep_due_ms) : GROUP_NEVER;
}

void group_execute(struct group_replica *r)
{
    if (!r->lead->serving && raft_ready(r->raft) == 0)
        group_lead_announce(r);
    if (group_execute_due_ms(r) <= r->set->now_ms)
        run_batch(r);
}
