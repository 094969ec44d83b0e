/* Connects the worker's publish/subscribe broker to the links. Runs in a worker.
 *
 * Subscribers cannot move as leaders do, so the two ends of a bad link talk through a third node. A change of the route
 * can reorder messages. The receiver takes that for a loss, and disconnects its subscribers. */
#include "base/err.h"
#include "core/ring/pairing.h"
#include "workers/worker.h"

#include <string.h>

struct hop {
    uint16_t member, worker;
};

static struct hop next_hop(const struct worker *w, uint16_t member, uint16_t worker)
{
    const struct ring_view *v = &w->view;

    if (v->members[member].degraded != DEGRADED_LINK || !ring_avoids(v, member))
        return (struct hop){member, worker};
    for (uint16_t i = 0; i < v->member_count; i++) {
        const struct member *m = &v->members[i];

        if (m->degraded == DEGRADED_NO && m->state < MEMBER_FAULTY && m->protocol != 0)
            return (struct hop){i, pairing_partner(w->index, m->workers)};
    }
    return (struct hop){member, worker};
}

static int send_relayed(const struct worker *w, struct hop to, const struct msg_PUBSUB *m,
                        enum pubsub_relay relay, struct hop far)
{
    struct msg copy = {.kind = MSG_PUBSUB, .u.PUBSUB = *m};

    copy.u.PUBSUB.relay = (uint8_t)relay;
    copy.u.PUBSUB.far_node = slice_of(w->view.members[far.member].id.b, NODE_ID_BYTES);
    copy.u.PUBSUB.far_worker = far.worker;
    return link_set_send(w->links, to.member, to.worker, &copy);
}

static int send_message(void *context, uint16_t member, uint16_t worker, const struct msg *m)
{
    const struct worker *w = context;
    struct hop hop = next_hop(w, member, worker);

    if (hop.member == member)
        return link_set_send(w->links, member, worker, m);
    return send_relayed(w, hop, &m->u.PUBSUB, PUBSUB_TO_RELAY, (struct hop){member, worker});
}

/* A node with a bad network must not slow the publishers of other nodes. Its link drops what exceeds the queue. */
static size_t backlog(void *context, uint16_t member, uint16_t worker)
{
    const struct worker *w = context;
    struct hop hop = next_hop(w, member, worker);

    if (member != w->view.self && w->view.members[member].degraded == DEGRADED_NETWORK)
        return 0;
    return link_set_pubsub_backlog(w->links, hop.member, hop.worker);
}

void worker_pubsub_open(struct worker *w)
{
    pubsub_attach(w->engine.pubsub, &(struct pubsub_links){w, send_message, backlog}, w->index,
                  w->workers);
    pubsub_set_events(w->engine.pubsub, w->engine.conf.keyspace_events);
}

void worker_pubsub_link_down(struct worker *w, uint16_t member, uint16_t worker)
{
    if (member >= ring_node_count(&w->view) || next_hop(w, member, worker).member == member)
        pubsub_link_down(w->engine.pubsub, member, worker);
}

/* The brokers detect any message that is dropped here. */
static int receive_relayed(struct worker *w, struct hop from, const struct msg_PUBSUB *m)
{
    struct node_id id;

    if (m->relay > PUBSUB_FROM_RELAY || m->far_node.len != sizeof id.b ||
        m->far_worker >= LIMIT_WORKERS)
        return -ERR_FORMAT;
    memcpy(id.b, m->far_node.data, sizeof id.b);
    struct hop far = {ring_find_anywhere(&w->view, &id), (uint16_t)m->far_worker};

    if (far.member == RING_NO_OWNER || far.member == w->view.self)
        return 0;
    if (m->relay == PUBSUB_FROM_RELAY)
        return pubsub_receive(w->engine.pubsub, far.member, far.worker, m);
    (void)send_relayed(w, far, m, PUBSUB_FROM_RELAY, from);
    return 0;
}

void worker_pubsub_receive(struct worker *w, uint16_t member, uint16_t worker,
                           const struct msg_PUBSUB *m)
{
    static struct log_limit garbage_log;
    int rc = m->relay == PUBSUB_DIRECT ? pubsub_receive(w->engine.pubsub, member, worker, m)
                                       : receive_relayed(w, (struct hop){member, worker}, m);

    if (rc != 0)
        log_limited(&garbage_log, LOG_WARN,
                    "worker %u of %s sent a malformed publish/subscribe message", worker,
                    w->view.members[member].name);
}
