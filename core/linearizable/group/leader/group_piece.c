/* A leader logs and sends a large reply in pieces, each a slice long. */
#include <string.h>

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/group/leader/group_batch.h"
#include "core/protocol.h"

/* A large reply is copied, logged and sent in pieces, one in each turn. */

bool group_piece_start(struct group_batch *b, bool logged)
{
    size_t total = resp_len(&b->lead->reply);

    ASSERT(b->piece_total == 0);
    if (b->flags & GROUP_BLOCKS && total <= b->set->options.large_bytes)
        return false;
    if (total <= 2 * (size_t)b->set->options.slice_bytes)
        return false;
    b->piece_total = total;
    b->logs_pieces = logged;
    return true;
}

bool group_piece_left(const struct group_batch *b)
{
    return b->piece_total > 0 && b->error == 0 && resp_len(&b->lead->reply) > 0;
}

int group_piece_next(struct group_batch *b)
{
    ASSERT(group_piece_left(b) && resp_len(&b->lead->reply) <= b->piece_total);
    struct group_lead *l = b->lead;
    struct group_session *session = b->answers->session;
    struct group_held *held = group_batch_hold(b, session);
    size_t left = resp_len(&l->reply), len = group_min(left, b->set->options.slice_bytes);
    uint8_t *to = held != NULL ? buf_reserve(&held->replies, len) : NULL;

    ASSERT(!b->logs_pieces || b->has_dedup);
    if (to == NULL)
        return -ERR_NOMEM;
    resp_read(&l->reply, to, len);
    buf_filled(&held->replies, len);
    /* The session may have begun another attempt meanwhile. */
    held->attempt = b->answers->attempt;
    held->first = b->number;
    held->piece_offset = b->piece_total - left;
    held->piece_total = b->piece_total;
    if (held->attempt == session->attempt)
        session->produced += len;
    if (!b->logs_pieces)
        return 0;
    struct group_item piece = {len < left ? GROUP_DEDUP_MORE : 0, slice_of(to, len)};
    int rc = group_dedup_add(&b->dedup, &l->run, b->number, piece);

    return rc != 0 ? rc : group_execute_store_run(b);
}

struct slice group_piece_take_outcome(struct group_batch *b, struct buf *replies)
{
    struct resp_out *reply = &b->lead->reply;

    if (resp_len(reply) <= b->set->options.large_bytes ||
        ring_protocol(b->set->view) < PROTOCOL_MESSAGE_PIECES)
        return slice_of(NULL, 0);
    ASSERT(reply->sealed == 0);
    *replies = reply->buf;
    reply->buf = (struct buf){0};
    return group_bytes(replies);
}

bool group_piece_send_outcome(struct group_replica *r, struct group_held *held)
{
    struct group_session *session = held->session;
    size_t len = group_min(held->piece_total - held->piece_offset, r->set->options.slice_bytes);

    ASSERT(held->waiter != 0 && len > 0 && held->attempt == session->attempt);
    group_link_send(
        r->set, session->peer, r->group,
        &(struct group_msg){
            GROUP_MSG_PIECE,
            .u.PIECE = {.session_id = session->id,
                        .attempt = held->attempt,
                        .number = GROUP_WAITER_PIECE + held->waiter,
                        .offset = held->piece_offset,
                        .total = held->piece_total,
                        .bytes = slice_of(buf_head(&held->replies) + held->piece_offset, len),
                        .commit = raft_committed(r->raft)}});
    session->sent += len;
    held->piece_offset += len;
    return held->piece_offset == held->piece_total;
}

void group_piece_send(struct group_replica *r, struct group_held *held)
{
    struct group_session *session = held->session;

    ASSERT(held->piece_offset + buf_len(&held->replies) <= held->piece_total);
    ASSERT(!session->broken && held->attempt == session->attempt);
    if (held->piece_offset + buf_len(&held->replies) == held->piece_total)
        session->released = held->first + 1;
    group_link_send_replies(
        r->set, session->peer, r->group,
        &(struct group_msg){GROUP_MSG_PIECE, .u.PIECE = {.session_id = session->id,
                                                         .attempt = held->attempt,
                                                         .number = held->first,
                                                         .offset = held->piece_offset,
                                                         .total = held->piece_total,
                                                         .commit = raft_committed(r->raft)}},
        &held->replies);
}
