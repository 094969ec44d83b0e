/* The mark by which a new leader learns of lost messages. See group_emit.h. */
#include "core/linearizable/group/leader/group_emit.h"

#include "core/protocol.h"

constexpr uint8_t ROW_MARK = DATA_ROW_HOST + 4;

bool group_emit_mark(struct group_batch *b)
{
    struct data_row_key key;

    ASSERT(!b->reads_only);
    if (ring_protocol(b->set->view) < PROTOCOL_EMITTED_MESSAGES || GROUP_BUG(MESSAGES_NOT_MARKED))
        return false;
    group_note_error(b, group_rows_put(b->rows, data_row_space(&key, ROW_MARK), slice_str("")));
    return true;
}

void group_emit_unmark(struct group_batch *b)
{
    struct data_row_key key;

    ASSERT(buf_len(&b->lead->messages) == 0);
    group_note_error(b, group_rows_delete(b->rows, data_row_space(&key, ROW_MARK)));
}

void group_emit_take_over(struct group_batch *b)
{
    struct data_row_key key;
    struct slice mark;

    ASSERT(!b->lead->era_checked && b->answers == nullptr);
    group_await_begin_reads(b);
    int rc =
        group_await_end_reads(b, group_rows_get(b->rows, data_row_space(&key, ROW_MARK), &mark));

    if (rc == 0 || rc == -ERR_IO)
        group_emit_hold_loss(b->set, &b->lead->messages);
    else if (rc != -ERR_NOTFOUND)
        group_note_error(b, rc);
}

void group_emit_hold_loss(const struct group_set *s, struct buf *messages)
{
    if (s->host.emit == nullptr)
        return;
    /* Without memory the report cannot wait for the commit. */
    if (buf_reserve(messages, (size_t)2 * (1 + VARINT_MAX)) == nullptr) {
        s->host.emit(s->host.context, 0, GROUP_MESSAGES_LOST, 0, (struct slice){},
                     (struct slice){});
        return;
    }
    const uint8_t *subject = group_msg_add_item(messages, GROUP_MESSAGES_LOST, 0);
    const uint8_t *body = group_msg_add_item(messages, 0, 0);

    ASSERT(subject != nullptr && body != nullptr);
}

bool group_emit_is_due(const struct group_lead *l)
{
    const struct group_held *held = l->first_held;

    while (held != nullptr && held->session != nullptr)
        held = held->next;
    return held != nullptr;
}
