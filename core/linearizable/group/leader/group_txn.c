/* The transactions of a batch: the keyspace that commands see, and how a transaction is counted or undone. */
#include "core/linearizable/group/leader/group_batch.h"

#include "core/linearizable/data/data_event.h"
#include "core/linearizable/data/data_txn.h"
#include "core/linearizable/group/leader/group_emit.h"
#include "core/protocol.h"

/* A batch drops its messages for subscribers beyond this many bytes, and reports their loss. */
#define MESSAGE_BYTES (LIMIT_PUBSUB_SCRIPT + (16u << 20))

/* Each read of the leader passes the spans that are not applied yet. */
#define SPANS_MOST 8

static struct group_batch *accessed(struct group_batch *b)
{
    b->accesses++;
    return b;
}

/* A range calls it for each item. */
__attribute__((flatten)) static int get_row(void *batch, struct slice key, struct slice *value)
{
    return group_cold_get(accessed(batch), key, value);
}

static void notify_row_changed(struct group_batch *b, struct slice key, size_t value_len)
{
    if (b->lead->row_observers > 0)
        b->set->hooks.observer.row_changed(b, key, value_len);
}

static int put_row(void *batch, struct slice key, struct slice value)
{
    struct group_batch *b = batch;

    /* Every batch rewrites the state row, which is never garbage. */
    if (key.data[0] != DATA_SPACE_STATE)
        b->written += DATA_ACCESS_WORK + key.len + value.len;
    notify_row_changed(batch, key, value.len);
    return group_rows_put(accessed(batch)->rows, key, value);
}

static bool rewrite_row(void *batch, struct slice key, struct slice value)
{
    struct group_batch *b = batch;
    bool done = group_rows_rewrite(b->rows, key, value);

    b->rewrote |= done;
    return done;
}

static int delete_row(void *batch, struct slice key)
{
    ((struct group_batch *)batch)->deleted += DATA_ACCESS_WORK;
    notify_row_changed(batch, key, 0);
    group_depend_on_delete(batch, key);
    return group_rows_delete(accessed(batch)->rows, key);
}

/* A copy must learn of each row that changes. */
static int put_batch(void *batch, const struct data_effect *effect)
{
    struct group_batch *b = batch;

    if (ring_protocol(b->set->view) < PROTOCOL_ROW_BATCHES || b->lead->row_observers > 0)
        return DATA_DECLINED;
    b->written += effect->row.value.len;
    b->lead->copy_due_ms = raft_copy_paused_until_ms(b->replica->raft);
    return group_rows_add_bulk(accessed(b)->rows, effect);
}

/* A copy has no rows of old epochs. But it may have the elements of a value, and must then learn of their deletion. */
static int delete_span(void *batch, struct slice from, struct data_row_key *end, bool is_large)
{
    struct group_batch *b = batch;
    const struct group_bulks *bulks = &b->rows->overlay.bulks;

    if (ring_protocol(b->set->view) < PROTOCOL_SPAN_DELETES || bulks->spans >= SPANS_MOST ||
        (b->lead->row_observers > 0 && from.len > DATA_TABLE_PREFIX &&
         !GROUP_BUG(ARCHIVE_SPAN_ESCAPES_COPY)))
        return DATA_DECLINED;
    int rc = group_bulk_span_at(bulks->oldest, from) != NULL
                 ? DATA_SPAN_BUSY
                 : group_cold_limit_span(b, from, end, is_large);

    /* The clients must not wait for a flush, so single deletes pay their debt meanwhile. */
    if (rc == DATA_SPAN_BUSY && group_sweep_is_urgent(b))
        return DATA_DECLINED;
    if (rc != 0)
        return rc;
    group_depend_on_delete(b, from);
    return group_rows_add_bulk(
        accessed(b)->rows,
        &(struct data_effect){DATA_EFFECT_DELETE_SPAN, {from, data_row_slice(end)}});
}

/* One seek after a large delete could stall the worker for seconds. So it stops now and then, and a background step gives up
 * after a few stops. */
static int count_stop(struct group_batch *b, const struct data_row *row, int rc)
{
    struct group_lead *l = b->lead;

    if (rc != DATA_DELETED || b->stops_left == 0 || --b->stops_left > 0)
        return rc;
    if (l->sweep_retries == 0 || slice_compare(row->key, data_row_slice(&l->sweep_stop)) <= 0)
        l->sweep_retries++;
    l->sweep_stop.len = 0;
    data_row_add_bytes(&l->sweep_stop, row->key);
    return -ERR_AGAIN;
}

static int end_move(struct group_batch *b, const struct data_row *row, int rc)
{
    if (rc == 0)
        group_depend_on_found(b, row->key);
    return count_stop(b, row, rc);
}

static int seek_row(void *batch, struct slice key, struct data_row *row)
{
    group_depend_on_seek(batch, key);
    return end_move(batch, row, group_cold_seek(accessed(batch), key, row));
}

static int next_row(void *batch, struct data_row *row)
{
    return end_move(batch, row, group_cold_next(accessed(batch), row));
}

static bool will_undo(void *batch)
{
    const struct group_cold *cold = &((struct group_batch *)batch)->cold;

    return cold->misses > 0 || cold->speculative;
}

static uint64_t now_ms(void *batch)
{
    return ((struct group_batch *)batch)->time_ms;
}

void group_txn_add_item(struct group_batch *b, struct buf *out, struct group_item item)
{
    uint8_t *to = group_msg_add_item(out, item.tag, item.bytes.len);

    if (to == NULL)
        group_note_error(b, -ERR_NOMEM);
    else
        slice_copy(to, item.bytes);
}

/* The room is reserved. */
static void add_message_item(struct buf *messages, uint8_t tag, struct slice bytes)
{
    uint8_t *to = group_msg_add_item(messages, tag, bytes.len);

    ASSERT(to != NULL);
    slice_copy(to, bytes);
}

void group_txn_hold_message(const struct group_set *s, struct buf *messages, uint32_t events,
                            uint8_t kind, struct slice subject, struct slice body)
{
    size_t size = subject.len + body.len + (size_t)2 * (1 + VARINT_MAX);
    uint8_t channels = events != 0 ? data_event_channels(events, kind) : 0;

    if (s->host.wants == NULL || (channels == 0 && !s->host.wants(s->host.context, kind)))
        return;
    if (buf_len(messages) + size > MESSAGE_BYTES || buf_reserve(messages, size) == NULL) {
        if (buf_len(messages) <= MESSAGE_BYTES) /* otherwise it ends with a report already */
            group_emit_hold_loss(s, messages);
        return;
    }
    add_message_item(messages, kind, subject);
    add_message_item(messages, channels, body);
}

static void emit(void *batch, uint8_t kind, struct slice subject, struct slice body)
{
    struct group_batch *b = batch;

    b->lead->data.expired.keys += kind == 'x';
    group_txn_hold_message(b->set, &b->lead->messages, b->lead->data.events, kind, subject, body);
}

struct data_keyspace group_txn_keyspace(struct group_batch *b)
{
    const struct group_set *s = b->set;

    return (struct data_keyspace){
        b,
        b->replica->database,
        s->view->groups.databases,
        get_row,
        put_row,
        delete_row,
        seek_row,
        next_row,
        now_ms,
        group_cold_random_bits,
        emit,
        s->options.settings,
        .leader = &b->lead->data,
        .allows_probes = true,
        .execution_ns = s->host.execution_ns,
        .rewrite = rewrite_row,
        .track = b->lead->first_tracking != NULL ? group_track_access : NULL,
        .will_undo = will_undo,
        .get_original = group_cold_get_original,
        .put_batch = put_batch,
        .delete_span = delete_span,
        .packs = ring_protocol(s->view) >= PROTOCOL_PACKED_ITEMS,
        .allows_everysec = ring_protocol(s->view) >= PROTOCOL_EVERYSEC,
        .names_deletions = ring_protocol(s->view) >= PROTOCOL_NAMED_DELETIONS,
        .watched = &b->lead->data.watched,
        .shared = &b->shared};
}

void group_txn_begin(struct group_batch *b)
{
    ASSERT(!b->rows->undoing && b->unnoted.len == 0);
    b->savepoint = group_rows_savepoint(b->rows);
    data_shared_savepoint(&b->shared, &b->shared_before);
    b->rewrote = false;
    group_rows_begin(b->rows);
    b->messages_before = buf_len(&b->lead->messages);
    b->changes_before = buf_len(&b->lead->changes);
    b->accesses_before = buf_len(&b->lead->accesses);
    b->expired_before = b->lead->data.expired;
    b->in_request = false;
    b->step = 0;
    b->is_tentative = b->is_unhurried = false;
    b->owner = NULL;
    b->lead->data.added = false;
    b->lead->data.dependency = DATA_DEPENDS_ON_ROWS;
    buf_clear(&b->lead->effects);
    resp_clear(&b->lead->reply);
}

void group_txn_undo(struct group_batch *b, bool sliced)
{
    ASSERT(b->messages_before <= buf_len(&b->lead->messages));
    ASSERT(b->changes_before <= buf_len(&b->lead->changes));
    (sliced ? group_rows_start_undo : group_rows_undo)(b->rows, b->savepoint);
    if (!GROUP_BUG(STATE_NOT_UNDONE))
        b->shared = b->shared_before;
    buf_truncate(&b->lead->messages, b->messages_before);
    buf_truncate(&b->lead->accesses, b->accesses_before);
    b->lead->data.expired = b->expired_before;
    if (!GROUP_BUG(CHANGES_NOT_UNDONE))
        buf_truncate(&b->lead->changes, b->changes_before);
}

void group_txn_store_shared_rows(struct group_batch *b, struct data_txn *txn)
{
    int rc = data_store_shared_state(&b->keyspace);

    if (rc != 0)
        data_txn_fail(txn, rc);
}

void group_txn_limit(struct group_batch *b, uint32_t slices)
{
    ASSERT(slices == 0 || b->trial_work == 0);
    b->trial_work = (uint64_t)slices * b->set->options.slice_bytes;
    b->too_long = false;
}

int group_txn_work(struct group_batch *b, uint64_t work)
{
    b->too_long = b->trial_work > 0 && work >= b->trial_work;
    if (b->trial_work > 0 && !b->too_long)
        b->trial_work -= work;
    return b->too_long ? -ERR_AGAIN : 0;
}

int group_txn_reserve(struct group_batch *b, size_t extra_bytes, bool frees)
{
    const struct group_disk *disk = b->replica->disk;
    const struct group_lead *l = b->lead;

    ASSERT(b->changes_before <= buf_len(&l->changes));
    ASSERT(b->cold.misses == 0 && !b->cold.speculative);
    /* Entries that no majority can store would keep the deletes behind them from being committed. A follower
     * discards log only after a flush, so a log that takes the room of that flush stays for good. */
    if (!frees && raft_room_lacks_majority(b->replica->raft))
        return -ERR_DISKFULL;
    size_t bytes = buf_len(&l->effects) + buf_len(&l->changes) - b->changes_before + extra_bytes;

    /* A rewritten row is at most half as long again as its last effect. */
    if (b->rewrote)
        bytes += buf_len(&l->effects) / 2;
    int rc = bytes == 0 ? 0 : disk->admits(disk->log.context, b->logged + bytes, frees);

    if (rc == 0)
        b->logged += bytes;
    return rc == 0 || rc == -ERR_NOMEM ? rc : -ERR_DISKFULL;
}

struct slice group_txn_take_reply(struct group_batch *b, struct buf *replies)
{
    ASSERT(b->cold.misses == 0);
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
