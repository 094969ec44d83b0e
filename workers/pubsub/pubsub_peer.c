/* The protocol between two workers' brokers. It replicates subscriptions over links that can lose messages,
 * and it detects when a subscriber may have missed one.
 *
 *   entry   kind(1) count(varint) length(varint) name
 *
 * An entry gives the sender's number of subscribers for a topic. CHANGES carries the entries from version
 * `base` to `version`. With base 0 it is a snapshot, which replaces everything. The receiver answers ACK, or
 * RESEND if it does not have `base`. Nothing is retransmitted: a probe reveals a loss, and a snapshot repairs
 * it.
 *
 * A worker that has never had a subscription is at version 1, and two such workers have nothing to exchange. So a
 * worker starts with few peers: the local workers, and those at its permanent links. The latter send a roster of
 * their node, which names the workers that are worth asking. A worker that leaves version 1 tells all others. */
#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/varint.h"
#include "core/protocol.h"
#include "core/ring/pairing.h"
#include "workers/pubsub/pubsub_impl.h"

#include <stdlib.h>

#define RETRY_US     100000u  /* between probes of a worker that lags, and between snapshots */
#define PROBE_US     1000000u /* between other probes */
#define BACKOFF_US   8000000u /* at most, between probes of a local worker that does not answer */
#define CHANGES_KEEP ((size_t)64 << 10)

/* Peers. */

/* The peer for a worker of the view, which is added if it is new. NULL for this worker, and without memory. */
static struct pubsub_peer *meet(struct pubsub *ps, uint16_t index, uint16_t worker)
{
    struct pubsub_member *member = &ps->members[index];
    struct pubsub_peer *peer = member->peers[worker];

    if (peer != NULL || (index == ps->self && worker == ps->worker) ||
        (peer = calloc(1, sizeof *peer)) == NULL)
        return peer;
    ps->sessions++;
    peer->member = index;
    peer->worker = worker;
    peer->remote = member->remote;
    peer->paired =
        index != ps->self && pairing_holds(ps->worker, ps->workers, worker, member->workers);
    peer->session = hash64_seed(&ps->sessions, sizeof ps->sessions, ps->seed) | 1;
    peer->needs_snapshot = true;
    LIST_INSERT_HEAD(&ps->peers, peer, link);
    ps->tick_us = 0;
    return member->peers[worker] = peer;
}

static void meet_all(struct pubsub *ps)
{
    ps->knows_all = true;
    for (uint16_t i = 0; i < LIMIT_MEMBERS; i++)
        for (uint16_t w = 0; w < ps->members[i].workers; w++)
            if (meet(ps, i, w) == NULL && (i != ps->self || w != ps->worker))
                ps->knows_all = false;
}

static size_t roster_bytes(uint16_t workers)
{
    return (workers + 7u) / 8;
}

static void set_known(struct pubsub *ps, struct pubsub_peer *peer, uint64_t version)
{
    uint8_t bit = (uint8_t)(1u << peer->worker % 8), *byte = &ps->roster[peer->worker / 8];

    peer->known = version;
    if (peer->member != ps->self)
        return;
    *byte = (uint8_t)(version > 1 ? *byte | bit : *byte & ~bit);
    ps->has_roster |= version > 1;
}

/* Probe the workers of which the roster says something else than this worker knows: it has not met them yet,
 * or they have restarted. */
static void follow_roster(struct pubsub *ps, const struct pubsub_peer *from, struct slice roster)
{
    struct pubsub_member *member = &ps->members[from->member];
    bool valid = roster.len == roster_bytes(member->workers);

    member->has_roster = true;
    for (uint16_t w = 0; w < member->workers; w++) {
        bool listed = !valid || (roster.data[w / 8] >> w % 8 & 1);
        struct pubsub_peer *peer = listed ? meet(ps, from->member, w) : member->peers[w];

        if (valid && peer != NULL && peer != from && listed != (peer->known > 1) &&
            peer->asked_us == 0)
            peer->asked_us = ps->now_us;
    }
}

/* Sending. */

static void send_changes(struct pubsub *ps, struct pubsub_peer *peer, uint64_t base,
                         struct slice entries)
{
    /* A roster travels in snapshots, and in the probes of permanent links. */
    bool with_roster =
        peer->member != ps->self && (base == 0 || (peer->paired && entries.len == 0));

    if (peer->asked_us == 0)
        peer->asked_us = ps->now_us;
    peer->probe_us = ps->now_us + PROBE_US;
    peer->owes_probe = false;
    pubsub_link_send(
        ps, peer,
        (struct msg_PUBSUB){.type = PUBSUB_CHANGES,
                            .base = base,
                            .version = ps->version,
                            .events = ps->events,
                            .sentinel_used = ps->sentinel_used,
                            .body = entries,
                            .roster =
                                slice_of(ps->roster, with_roster ? roster_bytes(ps->workers) : 0)});
}

static bool add_entry(struct buf *out, const struct pubsub_topic *topic, uint32_t count)
{
    uint8_t head[1 + 2 * VARINT_MAX] = {(uint8_t)topic->kind};
    const uint8_t *end = varint_store(varint_store(head + 1, count), topic->len);

    return buf_append(out, head, (size_t)(end - head)) == 0 &&
           buf_append(out, topic->name, topic->len) == 0;
}

void pubsub_peer_note(struct pubsub *ps, const struct pubsub_topic *topic, uint32_t count)
{
    ps->version++;
    if (LIST_EMPTY(&ps->peers) || !add_entry(&ps->changes, topic, count))
        ps->changes_lost = true;
}

static void flush_changes(struct pubsub *ps)
{
    struct pubsub_peer *peer;

    LIST_FOREACH (peer, &ps->peers, link) {
        peer->needs_snapshot |= ps->changes_lost;
        if (!peer->needs_snapshot)
            send_changes(ps, peer, ps->flushed, buf_slice(&ps->changes));
    }
    if (ps->changes_lost)
        ps->tick_us = 0;
    ps->flushed = ps->version;
    ps->changes_lost = false;
    buf_clear(&ps->changes);
    buf_shrink(&ps->changes, CHANGES_KEEP);
}

static bool encode_snapshot(const struct pubsub *ps, struct buf *out)
{
    const struct pubsub_topic *topic;

    for (int kind = 0; kind < PUBSUB_KINDS && ps->subscriber_count > 0; kind++) {
        LIST_FOREACH (topic, &ps->topics[kind], link) {
            if (topic->local_count > 0 && !add_entry(out, topic, topic->local_count)) {
                buf_clear(out);
                return false;
            }
        }
    }
    return true;
}

/* A silent local worker mostly lacks CPU time, and still has the earlier probes in its mailbox. Hundreds of workers that probed
 * each other at a fixed rate would take all CPU time, and never catch up. */
static bool is_retry_due(const struct pubsub *ps, const struct pubsub_peer *peer)
{
    uint64_t sent_us = peer->probe_us - min_u64(peer->probe_us, PROBE_US);
    bool is_silent = peer->member == ps->self && peer->asked_us != 0 && peer->asked_us < sent_us;

    return ps->now_us >= sent_us + clamp_u64(is_silent ? 2 * (sent_us - peer->asked_us) : 0,
                                             RETRY_US, BACKOFF_US);
}

static bool needs_probe(const struct pubsub *ps, const struct pubsub_peer *peer)
{
    if (peer->down || peer->known == 0 || peer->acked != ps->version || peer->asked_us != 0)
        return is_retry_due(ps, peer);
    /* The loss of the last published message shows only in a later message. */
    bool watched =
        peer->paired && (ps->has_roster || ps->subscriber_count > 0 || peer->subscriber.total > 0);

    return (watched || peer->checked != peer->sent) && ps->now_us >= peer->probe_us;
}

/* While the partner gives no roster, the next worker of its node is asked. */
static void find_roster(struct pubsub *ps, const struct pubsub_peer *peer)
{
    const struct pubsub_member *member = &ps->members[peer->member];

    if (peer->paired && !member->has_roster && !pubsub_is_responsive(ps, peer))
        meet(ps, peer->member, (uint16_t)((peer->worker + 1) % member->workers));
}

/* Send the snapshots and probes that are due. */
static void tick(struct pubsub *ps)
{
    struct buf snapshot = {0};
    struct pubsub_peer *peer;

    ps->tick_us = ps->now_us + RETRY_US;
    LIST_FOREACH (peer, &ps->peers, link) {
        if (peer->needs_snapshot && ps->now_us >= peer->snapshot_us &&
            (buf_len(&snapshot) > 0 || encode_snapshot(ps, &snapshot))) {
            peer->needs_snapshot = false;
            peer->snapshot_us = ps->now_us + RETRY_US;
            send_changes(ps, peer, 0, buf_slice(&snapshot));
        } else if (!peer->needs_snapshot && needs_probe(ps, peer)) {
            send_changes(ps, peer, ps->version, slice_of(NULL, 0));
        }
        find_roster(ps, peer);
    }
    buf_free(&snapshot);
}

/* Waiting for other workers. */

static void confirm(struct pubsub *ps, struct pubsub_waiter waiter)
{
    if (waiter.version > ps->confirmed)
        ps->confirmed = waiter.version;
    ps->clients.confirm(ps->clients.context, waiter.token);
}

void pubsub_await(struct pubsub *ps, uint64_t token)
{
    struct pubsub_waiter waiter = {.version = ps->version, .token = token};

    /* Confirming early is safe: check_for_loss() then covers the workers that do not know. */
    if (LIST_EMPTY(&ps->peers) || buf_append(&ps->waiters, &waiter, sizeof waiter) != 0)
        confirm(ps, waiter);
}

static void stamp_new_waits(struct pubsub *ps)
{
    struct pubsub_waiter waiter;

    if (ps->learning && ps->learning_us == 0)
        ps->learning_us = ps->now_us;
    for (size_t end = buf_len(&ps->waiters); end > 0; end -= sizeof waiter) {
        uint8_t *at = buf_head(&ps->waiters) + end - sizeof waiter;

        memcpy(&waiter, at, sizeof waiter);
        if (waiter.since_us != 0)
            break;
        waiter.since_us = ps->now_us;
        memcpy(at, &waiter, sizeof waiter);
    }
}

/* Does a wait that began at this time still include the other data centres? */
static bool awaits_remote(const struct pubsub *ps, uint64_t since_us)
{
    return ps->now_us - since_us < PUBSUB_REMOTE_WAIT_US;
}

static bool holds_up_learning(const struct pubsub *ps, const struct pubsub_peer *peer)
{
    return peer->known == 0 && (!peer->remote || awaits_remote(ps, ps->learning_us));
}

/* Does this peer alone keep every wait from ending? */
static bool holds_up_all(const struct pubsub *ps, const struct pubsub_peer *peer)
{
    struct pubsub_waiter oldest = {.version = UINT64_MAX, .since_us = ps->now_us};

    if (buf_len(&ps->waiters) > 0)
        memcpy(&oldest, buf_head(&ps->waiters), sizeof oldest);
    return pubsub_is_responsive(ps, peer) && peer->acked < oldest.version &&
           (!peer->remote || awaits_remote(ps, oldest.since_us)) &&
           (!ps->learning || holds_up_learning(ps, peer));
}

static void end_waits(struct pubsub *ps)
{
    const struct pubsub_peer *peer;
    struct pubsub_waiter waiter;
    uint64_t acked_local = ps->version, acked_remote = ps->version;
    bool learning = false;

    stamp_new_waits(ps);
    if (ps->awaited != NULL && holds_up_all(ps, ps->awaited))
        return;
    LIST_FOREACH (peer, &ps->peers, link) {
        uint64_t *acked = peer->remote ? &acked_remote : &acked_local;

        if (holds_up_all(ps, peer)) {
            ps->awaited = peer;
            return;
        }
        if (pubsub_is_responsive(ps, peer)) {
            *acked = peer->acked < *acked ? peer->acked : *acked;
            learning |= holds_up_learning(ps, peer);
        }
    }
    ps->learning &= learning;
    while (buf_len(&ps->waiters) > 0) {
        memcpy(&waiter, buf_head(&ps->waiters), sizeof waiter);
        if (waiter.version > acked_local ||
            (waiter.version > acked_remote && awaits_remote(ps, waiter.since_us)))
            break;
        buf_consume(&ps->waiters, sizeof waiter);
        confirm(ps, waiter);
    }
}

void pubsub_stop(struct pubsub *ps)
{
    ps->stopping = true;
}

static void send_owed_probes(struct pubsub *ps)
{
    struct pubsub_peer *peer;

    LIST_FOREACH (peer, &ps->peers, link)
        if (peer->owes_probe && peer->queued_bytes == 0)
            send_changes(ps, peer, ps->version, slice_of(nullptr, 0));
}

void pubsub_turn(struct pubsub *ps, uint64_t now_us, uint64_t timeout_us)
{
    ps->now_us = now_us;
    ps->timeout_us = timeout_us;
    if (ps->version > 1 && !ps->knows_all)
        meet_all(ps);
    if (ps->flushed != ps->version)
        flush_changes(ps);
    if (now_us >= ps->tick_us)
        tick(ps);
    if (ps->stopping)
        send_owed_probes(ps);
    if (ps->learning || buf_len(&ps->waiters) > 0)
        end_waits(ps);
}

/* Losses. */

void pubsub_peer_disconnect(struct pubsub *ps)
{
    struct pubsub_subscriber *s;

    LIST_FOREACH (s, &ps->subscribers, link)
        ps->clients.disconnect(s);
}

/* The loss counts as one message for every worker, so check_for_loss() finds it, also after a partition. */
void pubsub_report_loss(struct pubsub *ps)
{
    struct pubsub_peer *peer;

    ps->published++;
    LIST_FOREACH (peer, &ps->peers, link) {
        peer->sent++;
        peer->owes_probe = true;
    }
    if (ps->flushed != ps->version)
        flush_changes(ps);
    send_owed_probes(ps);
    pubsub_peer_disconnect(ps);
}

/* A worker that has crashed sends no count that would show a gap. It may have had more messages, unless a probe has followed the
 * last one. */
static void suspect_crash(struct pubsub *ps, struct pubsub_peer *peer)
{
    if (peer->is_sending && ps->probes_at_stop)
        pubsub_peer_disconnect(ps);
    peer->is_sending = false;
}

/* Receiving. */

static void forget_subscriptions(struct pubsub *ps, struct pubsub_peer *peer)
{
    for (int kind = 0; kind < PUBSUB_KINDS; kind++)
        while (!LIST_EMPTY(&peer->subscriber.subscriptions[kind]))
            pubsub_table_remove(ps, LIST_FIRST(&peer->subscriber.subscriptions[kind]));
    set_known(ps, peer, 0);
}

static void request_snapshot(struct pubsub *ps, struct pubsub_peer *peer)
{
    peer->needs_snapshot = true;
    ps->tick_us = 0;
}

/* The peer is new, or has lost what it knew of this worker. */
static void start_session(struct pubsub *ps, struct pubsub_peer *peer, uint64_t session)
{
    suspect_crash(ps, peer);
    forget_subscriptions(ps, peer);
    pubsub_link_drop(ps, peer);
    peer->peer_session = session;
    peer->acked = peer->sent = peer->checked = peer->received = peer->published = 0;
    peer->unpieced = 0;
    peer->snapshot_us = 0;
    peer->asked_us = ps->now_us;
    peer->down = false;
    request_snapshot(ps, peer);
}

/* A subscriber may have missed a message in two ways. The peer's count of messages for this worker has a
 * gap. Or the peer has published something while it did not know of a confirmed subscription. */
static void check_for_loss(struct pubsub *ps, struct pubsub_peer *peer, const struct msg_PUBSUB *m)
{
    bool carries_one = m->type == PUBSUB_PUBLISH || m->type == PUBSUB_SPUBLISH;
    bool gap = m->sent != peer->received + carries_one;
    bool unaware = peer->acked < ps->confirmed && m->published != peer->published;
    struct pubsub_subscriber *s = gap || unaware ? LIST_FIRST(&ps->subscribers) : NULL;

    for (; s != NULL; s = LIST_NEXT(s, link))
        if (gap || (s->last_version > peer->acked && s->first_version <= ps->confirmed))
            ps->clients.disconnect(s);
    if (gap)
        buf_free(&peer->pieces);
    peer->is_sending = carries_one || (peer->is_sending && m->type != PUBSUB_CHANGES);
    peer->received = m->sent;
    peer->published = m->published;
}

static int apply_entry(struct pubsub *ps, struct pubsub_peer *peer, struct slice *rest)
{
    enum pubsub_kind kind = rest->data[0];
    struct slice name;
    uint64_t count;

    slice_skip(rest, 1);
    if (!varint_take(rest, &count) || !varint_take_string(rest, &name) || kind >= PUBSUB_KINDS ||
        count > UINT32_MAX || name.len > pubsub_name_limit(kind))
        return -ERR_FORMAT;
    struct pubsub_subscription *sub = pubsub_table_find(ps, &peer->subscriber, kind, name);

    if (count == 0) {
        if (sub != NULL)
            pubsub_table_remove(ps, sub);
        return 0;
    }
    if (sub == NULL && (sub = pubsub_table_add(ps, &peer->subscriber, peer, kind, name)) == NULL)
        return -ERR_NOMEM;
    sub->count = (uint32_t)count;
    bool fits = peer->bytes <= LIMIT_PUBSUB_BYTES &&
                peer->subscriber.count[PUBSUB_PATTERN] <= LIMIT_PUBSUB_PATTERNS;

    return fits ? 0 : -ERR_FORMAT;
}

static int receive_changes(struct pubsub *ps, struct pubsub_peer *peer, const struct msg_PUBSUB *m)
{
    struct slice rest = m->body;
    int rc = 0;

    if (m->base != 0 && m->base != peer->known) {
        pubsub_link_send(ps, peer, (struct msg_PUBSUB){.type = PUBSUB_RESEND});
        return 0;
    }
    if (m->base == 0)
        forget_subscriptions(ps, peer);
    while (rest.len > 0 && rc == 0)
        rc = apply_entry(ps, peer, &rest);
    if (rc != 0) {
        forget_subscriptions(ps, peer); /* the peer's next probe gets RESEND */
        return rc == -ERR_FORMAT ? rc : 0;
    }
    set_known(ps, peer, m->version);
    if (peer->member != ps->self && (m->base == 0 || m->roster.len > 0))
        follow_roster(ps, peer, m->roster);
    ps->sentinel_used |= m->sentinel_used != 0;
    if (peer->events != m->events) {
        peer->events = m->events;
        pubsub_publish_merge_events(ps);
    }
    pubsub_link_send(ps, peer, (struct msg_PUBSUB){.type = PUBSUB_ACK});
    return 0;
}

static bool in_view(const struct pubsub *ps, uint16_t member, uint16_t worker)
{
    return member < LIMIT_MEMBERS && worker < ps->members[member].workers;
}

int pubsub_receive(struct pubsub *ps, uint16_t member, uint16_t worker, const struct msg_PUBSUB *m)
{
    if (m->type < PUBSUB_CHANGES || m->type > PUBSUB_SPUBLISH || m->session == 0 ||
        m->audience > PUBSUB_IF_MASTER || m->slot >= LIMIT_SLOTS ||
        (m->type >= PUBSUB_PUBLISH && m->version > LIMIT_ELEMENT))
        return -ERR_FORMAT;
    struct pubsub_peer *peer = in_view(ps, member, worker) ? meet(ps, member, worker) : NULL;

    if (peer == NULL)
        return 0;
    if (m->session != peer->peer_session)
        start_session(ps, peer, m->session);
    /* Its counts are about another session, or none yet. Its subscriptions hold for any. */
    if (m->peer_session != peer->session)
        return m->type == PUBSUB_CHANGES ? receive_changes(ps, peer, m) : 0;
    check_for_loss(ps, peer, m);
    peer->acked = m->known;
    peer->checked = m->received;
    if (m->type == PUBSUB_CHANGES)
        return receive_changes(ps, peer, m);
    if (m->type == PUBSUB_ACK) {
        peer->down = false;
        peer->asked_us = peer->acked == ps->flushed ? 0 : ps->now_us;
        pubsub_link_flush(ps, peer);
    } else if (m->type == PUBSUB_RESEND) {
        request_snapshot(ps, peer);
    } else if (m->version == 0 || pubsub_link_add_piece(ps, peer, m)) {
        const struct pubsub_message message = {
            .kind = m->type == PUBSUB_SPUBLISH ? PUBSUB_SHARD : PUBSUB_CHANNEL,
            .channel = m->channel,
            .body = m->version == 0 ? m->body : buf_slice(&peer->pieces),
            .audience = m->audience,
            .slot = (uint16_t)m->slot};

        pubsub_publish_received(ps, &message);
        buf_free(&peer->pieces);
    }
    return 0;
}

void pubsub_link_down(struct pubsub *ps, uint16_t member, uint16_t worker)
{
    struct pubsub_peer *peer =
        in_view(ps, member, worker) ? ps->members[member].peers[worker] : NULL;

    if (peer == NULL)
        return;
    peer->down = true;
    if (!peer->remote) /* a cut between data centres is likelier, and its end shows any gap */
        suspect_crash(ps, peer);
    pubsub_link_drop(ps, peer);
}

/* Members. */

static void close_member(struct pubsub *ps, struct pubsub_member *member)
{
    for (uint16_t worker = 0; worker < member->workers; worker++) {
        struct pubsub_peer *peer = member->peers[worker];

        if (peer != NULL) {
            forget_subscriptions(ps, peer);
            pubsub_link_drop(ps, peer);
            LIST_REMOVE(peer, link);
            free(peer);
        }
    }
    free(member->peers);
    *member = (struct pubsub_member){0};
    ps->awaited = NULL;
}

/* Without memory the member stays closed until the next view. */
static void open_member(struct pubsub *ps, uint16_t index, uint16_t workers)
{
    struct pubsub_member *member = &ps->members[index];

    member->peers = calloc(workers, sizeof(struct pubsub_peer *));
    member->workers = member->peers != NULL ? workers : 0;
    for (uint16_t worker = 0; worker < member->workers; worker++)
        if (index == ps->self || pairing_holds(ps->worker, ps->workers, worker, workers))
            meet(ps, index, worker);
    ps->knows_all = false;
}

/* A remote member keeps its sessions when its index changes. New ones would disconnect subscribers that have lost nothing. */
static void move_remote_members(struct pubsub *ps, const struct ring_view *view)
{
    struct pubsub_member moving[LIMIT_MEMBERS];
    uint16_t count = 0;

    for (uint16_t i = 0; i < LIMIT_MEMBERS; i++) {
        struct pubsub_member *member = &ps->members[i];

        if (member->remote &&
            (i >= ring_node_count(view) || !node_id_equal(&member->id, &view->members[i].id))) {
            moving[count++] = *member;
            *member = (struct pubsub_member){0};
        }
    }
    for (struct pubsub_member *member = moving; member < moving + count; member++) {
        uint16_t index = ring_find_anywhere(view, &member->id);

        if (index == RING_NO_OWNER) {
            close_member(ps, member);
            continue;
        }
        close_member(ps, &ps->members[index]);
        ps->members[index] = *member;
        for (uint16_t worker = 0; worker < member->workers; worker++)
            if (member->peers[worker] != NULL)
                member->peers[worker]->member = index;
    }
}

void pubsub_view(struct pubsub *ps, const struct ring_view *view)
{
    ASSERT(ps->links.send != NULL);
    ps->self = view->self;
    ps->lacks_pieces = ring_protocol(view) < PROTOCOL_MESSAGE_PIECES;
    ps->probes_at_stop = ring_protocol(view) >= PROTOCOL_EMITTED_MESSAGES;
    move_remote_members(ps, view);
    for (uint16_t i = 0; i < LIMIT_MEMBERS; i++) {
        const struct member *m = &view->members[i];
        struct pubsub_member *member = &ps->members[i];
        bool present = i < ring_node_count(view) && (m->state != MEMBER_LEFT || m->lingers);
        uint16_t workers = i == view->self ? ps->workers : present ? m->workers : 0;

        if (workers == member->workers && (workers == 0 || node_id_equal(&member->id, &m->id)))
            continue;
        close_member(ps, member);
        member->id = m->id;
        member->remote = workers > 0 && i >= view->member_count;
        if (workers > 0)
            open_member(ps, i, workers);
        ps->tick_us = 0;
    }
    pubsub_publish_merge_events(ps);
    ps->learning |= !ps->has_view;
    ps->has_view = true;
}

void pubsub_peer_close_all(struct pubsub *ps)
{
    for (uint16_t i = 0; i < LIMIT_MEMBERS; i++)
        close_member(ps, &ps->members[i]);
}

void pubsub_attach(struct pubsub *ps, const struct pubsub_links *links, uint16_t worker,
                   uint16_t workers)
{
    ps->links = *links;
    ps->worker = worker;
    ps->workers = workers;
}

bool pubsub_is_isolated(const struct pubsub *ps)
{
    return ps->links.send != NULL && !ps->has_view;
}
