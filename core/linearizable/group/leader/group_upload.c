/* A leader receives a large request in pieces, so that no message delays the pings behind it.
 *
 * The request is the oldest of its session. The forwarder first sends an UPLOAD without bytes, and repeats it with each
 * probe. The leader answers once it has room: the uploads of all its worker's databases share half of request_memory.
 * Control sessions have as much again, because another request keeps its room while it waits for their locks. */
#include "core/linearizable/group/leader/group_lead.h"

#include "core/linearizable/data/data_keyspace.h"

void group_upload_end(struct group_set *s, struct group_session *session)
{
    ASSERT(s->upload_bytes[session->upload.control] >= session->upload.total);
    s->upload_bytes[session->upload.control] -= session->upload.total;
    buf_free(&session->upload.item);
    session->upload = (struct group_upload){0};
}

static bool has_room(const struct group_set *s, uint64_t admitted, uint64_t total)
{
    const struct data_settings *settings = s->options.settings;

    return admitted == 0 || (settings != NULL && admitted + total <= settings->request_memory / 2);
}

/* Returns false if the forwarder must ask again. */
static bool admit(struct group_replica *r, struct group_session *session,
                  const struct group_msg_UPLOAD *m)
{
    ASSERT(session->upload.total == 0 && buf_len(&session->items) == 0);
    bool control = m->control != 0 && !GROUP_BUG(SHARD_UPLOADS_SHARE_ROOM);

    if (!has_room(r->set, r->set->upload_bytes[control], m->total)) {
        group_progress_report(r, session->peer, true);
        return false;
    }
    buf_pool_expect(&session->upload.item, m->total);
    if (group_msg_add_item(&session->upload.item, 0, m->total) == NULL)
        return false;
    session->upload.number = m->number;
    session->upload.total = m->total;
    session->upload.control = control;
    r->set->upload_bytes[control] += m->total;
    r->lead->has_transfers = true;
    return true;
}

/* The request counts as an upload until it has been executed. */
static void complete(struct group_replica *r, struct group_session *session, uint8_t flags)
{
    ASSERT(session->first == session->end && buf_len(&session->items) == 0);
    buf_free(&session->items);
    session->items = session->upload.item;
    session->upload.item = (struct buf){0};
    *buf_head(&session->items) = flags;
    session->end++;
    group_lead_wait(r->lead, session);
    group_replica_touch(r);
}

int group_upload_receive(struct group_replica *r, const struct group_msg_UPLOAD *m)
{
    if (m->total == 0 || m->total > LIMIT_GROUP_LARGE || m->offset > m->total ||
        m->bytes.len > m->total - m->offset || m->flags & GROUP_BLOCKS)
        return -ERR_FORMAT;
    struct group_session *session = group_lead_find_session(r, m->session_id, m->attempt);

    /* The forwarder's probe finds out what is wrong with its attempt. */
    if (session == NULL || m->number != session->floor || m->number != session->end)
        return 0;
    struct group_upload *u = &session->upload;

    session->used_ms = r->set->now_ms;
    if (u->total == 0 && !admit(r, session, m))
        return 0;
    if (m->total != u->total || m->number != u->number)
        return -ERR_FORMAT;
    if (m->offset > u->received && GROUP_BUG(UPLOAD_SKIPS_PIECE)) {
        memset(buf_head(&u->item) + buf_len(&u->item) - u->total + u->received, 0,
               m->offset - u->received);
        u->received = m->offset;
    }
    if (m->offset > u->received) {
        group_lead_refuse_session(r, session, true);
        return 0;
    }
    if (m->offset == u->received && m->bytes.len > 0) {
        memcpy(buf_head(&u->item) + buf_len(&u->item) - u->total + u->received, m->bytes.data,
               m->bytes.len);
        u->received += m->bytes.len;
    }
    group_link_send(
        r->set, session->peer, r->group,
        &(struct group_msg){GROUP_MSG_UPLOADED, .u.UPLOADED = {.session_id = m->session_id,
                                                               .attempt = m->attempt,
                                                               .number = m->number,
                                                               .received = u->received}});
    if (u->received == u->total)
        complete(r, session, m->flags);
    return 0;
}
