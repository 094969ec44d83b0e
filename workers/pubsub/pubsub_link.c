/* What a broker puts on its link to a peer, and the pieces of long messages.
 *
 * A long message waits in the peer's queue, and so do all messages behind it. Each piece counts as a message, so the
 * receiver detects a loss as usual. It answers each with ACK, which lets the next one leave. */
#include "base/err.h"
#include "base/number.h"
#include "workers/pubsub/pubsub_impl.h"

#include <stdlib.h>

#define PIECE_BYTES      (256u << 10)
#define PIECES_IN_FLIGHT (LIMIT_PUBSUB_BACKLOG / PIECE_BYTES)

/* A queue takes no further message beyond this. PUBLISH waits long before, but a committed message cannot. */
#define QUEUE_BYTES (2 * (size_t)LIMIT_ELEMENT)

struct queued {
    struct pubsub_message message; /* points into the copy */
    struct pubsub_copy *copy;
};

bool pubsub_link_send(struct pubsub *ps, struct pubsub_peer *peer, struct msg_PUBSUB m)
{
    m.session = peer->session;
    m.peer_session = peer->peer_session;
    m.known = peer->known;
    m.sent = peer->sent;
    m.received = peer->received;
    m.published = ps->published;
    int rc = ps->links.send(ps->links.context, peer->member, peer->worker,
                            &(struct msg){.kind = MSG_PUBSUB, .u.PUBSUB = m});

    peer->down |= rc == -ERR_UNAVAILABLE;
    return rc == 0;
}

/* Send `len` bytes of the body, from peer->offset on. */
static bool send_body(struct pubsub *ps, struct pubsub_peer *peer, const struct pubsub_message *m,
                      size_t len)
{
    bool is_piece = len < m->body.len;

    peer->sent++; /* also if the link refuses it: the peer then sees a gap */
    peer->owes_probe = true;
    peer->unpieced = is_piece ? peer->unpieced : peer->sent;
    if (peer->remote &&
        ps->links.backlog(ps->links.context, peer->member, peer->worker) > PUBSUB_REMOTE_BACKLOG)
        return false;
    return pubsub_link_send(
        ps, peer,
        (struct msg_PUBSUB){.type = m->kind == PUBSUB_SHARD ? PUBSUB_SPUBLISH : PUBSUB_PUBLISH,
                            .base = peer->offset,
                            .version = is_piece ? m->body.len : 0,
                            .channel = m->channel,
                            .body = is_piece ? slice_of(m->body.data + peer->offset, len) : m->body,
                            .audience = (uint8_t)m->audience,
                            .slot = m->slot});
}

static bool needs_pieces(const struct pubsub *ps, const struct pubsub_message *m)
{
    return m->body.len > PUBSUB_WHOLE_BYTES && !ps->lacks_pieces;
}

static size_t memory_of(const struct pubsub_message *m)
{
    return sizeof(struct queued) + sizeof(struct pubsub_copy) + m->channel.len + m->body.len;
}

void pubsub_link_release(struct pubsub_copy *copy)
{
    if (copy != NULL && --copy->references == 0)
        free(copy);
}

static struct queued first_queued(const struct pubsub_peer *peer)
{
    struct queued first;

    memcpy(&first, buf_head(&peer->queue), sizeof first);
    return first;
}

static void dequeue(struct pubsub_peer *peer)
{
    struct queued first = first_queued(peer);

    peer->queued_bytes -= memory_of(&first.message);
    peer->offset = 0;
    pubsub_link_release(first.copy);
    buf_consume(&peer->queue, sizeof first);
    buf_shrink(&peer->queue, 0);
}

void pubsub_link_flush(struct pubsub *ps, struct pubsub_peer *peer)
{
    while (peer->queued_bytes > 0) {
        const struct pubsub_message m = first_queued(peer).message;
        size_t len = m.body.len - peer->offset;

        if (peer->offset > 0 || needs_pieces(ps, &m)) {
            if (peer->sent >= max_u64(peer->checked, peer->unpieced) + PIECES_IN_FLIGHT)
                return;
            len = min_u64(len, PIECE_BYTES);
        }
        if (!send_body(ps, peer, &m, len) || (peer->offset += len) == m.body.len)
            dequeue(peer);
    }
}

static struct pubsub_copy *copy_of(const struct pubsub_message *m)
{
    struct pubsub_copy *copy = malloc(sizeof *copy + m->channel.len + m->body.len);

    if (copy == NULL)
        return NULL;
    copy->references = 1;
    slice_copy(copy->bytes, m->channel);
    slice_copy(copy->bytes + m->channel.len, m->body);
    return copy;
}

bool pubsub_link_forward(struct pubsub *ps, struct pubsub_peer *peer,
                         const struct pubsub_message *m, struct pubsub_copy **copy)
{
    if (peer->queued_bytes == 0 && !needs_pieces(ps, m))
        return send_body(ps, peer, m, m->body.len);
    struct queued last = {*m, *copy = *copy != NULL ? *copy : copy_of(m)};

    if (last.copy != NULL) {
        last.message.channel.data = last.copy->bytes;
        last.message.body.data = last.copy->bytes + m->channel.len;
    }
    if (last.copy == NULL || peer->queued_bytes > QUEUE_BYTES ||
        buf_append(&peer->queue, &last, sizeof last) != 0) {
        peer->sent++;
        return false;
    }
    last.copy->references++;
    peer->queued_bytes += memory_of(m);
    pubsub_link_flush(ps, peer);
    return true;
}

static void lose_pieces(struct pubsub *ps, struct pubsub_peer *peer)
{
    buf_free(&peer->pieces);
    pubsub_peer_disconnect(ps);
}

bool pubsub_link_add_piece(struct pubsub *ps, struct pubsub_peer *peer, const struct msg_PUBSUB *m)
{
    pubsub_link_send(ps, peer, (struct msg_PUBSUB){.type = PUBSUB_ACK});
    if (m->base == 0)
        buf_clear(&peer->pieces);
    /* The subscribers are disconnected already, and the rest of that message is of no use. */
    if (m->base != buf_len(&peer->pieces))
        return false;
    if (m->base + m->body.len > m->version ||
        buf_reserve(&peer->pieces, m->version - m->base) == NULL) {
        lose_pieces(ps, peer);
        return false;
    }
    (void)buf_append(&peer->pieces, m->body.data, m->body.len);
    return buf_len(&peer->pieces) == m->version;
}

void pubsub_link_drop(struct pubsub *ps, struct pubsub_peer *peer)
{
    for (; peer->queued_bytes > 0; peer->sent++)
        dequeue(peer);
    if (buf_len(&peer->pieces) > 0)
        lose_pieces(ps, peer);
    buf_free(&peer->pieces); /* an empty piece has reserved room too */
}
