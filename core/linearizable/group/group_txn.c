/* The transactions of a batch: the keyspace that commands see, and how a transaction is counted or undone. */
#include "core/linearizable/group/group_batch.h"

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

static uint64_t now_ms(void *batch)
{
    return ((struct group_batch *)batch)->time_ms;
}

static uint64_t random_bits(void *batch)
{
    const struct group_set_host *host = &((struct group_batch *)batch)->set->host;

    return host->random_bits(host->context);
}

void group_txn_add_item(struct group_batch *b, struct buf *out, struct group_item item)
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
    group_txn_add_item(b, messages, (struct group_item){kind, subject});
    group_txn_add_item(b, messages, (struct group_item){0, body});
}

struct data_keyspace group_txn_keyspace(struct group_batch *b)
{
    const struct group_set *s = b->set;

    return (struct data_keyspace){b,
                                  b->replica->database,
                                  s->view->groups.databases,
                                  get_row,
                                  put_row,
                                  delete_row,
                                  seek_row,
                                  next_row,
                                  now_ms,
                                  random_bits,
                                  emit,
                                  s->options.settings,
                                  .leader = &b->lead->data};
}

void group_txn_begin(struct group_batch *b)
{
    ASSERT(!b->rows->undoing && b->unnoted.len == 0);
    b->savepoint = group_rows_savepoint(b->rows);
    b->messages_before = buf_len(&b->lead->messages);
    b->changes_before = buf_len(&b->lead->changes);
    buf_clear(&b->lead->effects);
    resp_clear(&b->lead->reply);
}

void group_txn_undo(struct group_batch *b, bool sliced)
{
    ASSERT(b->messages_before <= buf_len(&b->lead->messages));
    (sliced ? group_rows_start_undo : group_rows_undo)(b->rows, b->savepoint);
    buf_truncate(&b->lead->messages, b->messages_before);
    if (!GROUP_BUG(CHANGES_NOT_UNDONE))
        buf_truncate(&b->lead->changes, b->changes_before);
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
    size_t bytes = buf_len(&l->effects) + buf_len(&l->changes) - b->changes_before + extra_bytes;
    int rc = bytes == 0 ? 0 : disk->admits(disk->log.context, b->logged + bytes, frees);

    if (rc == 0)
        b->logged += bytes;
    return rc == 0 || rc == -ERR_NOMEM ? rc : -ERR_DISKFULL;
}

struct slice group_txn_take_reply(struct group_batch *b, struct buf *replies)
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
