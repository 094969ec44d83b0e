/* Membership: who cannot be a member as it is. It is told, and gives up when that goes on; others are told why who ask
 * for it. */
#include "core/member/member_impl.h"

#include <string.h>

/* ---- others ---- */

static uint32_t find(const struct membership *m, const char *address, uint16_t port)
{
    uint32_t i = 0;

    while (i < MEMBER_REFUSALS &&
           (m->refusal[i].port != port || strcmp(m->refusal[i].address, address) != 0))
        i++;
    return i;
}

static void remember(struct membership *m, const struct member *who, enum gossip_refusal reason,
                     const char *taken)
{
    uint32_t i = find(m, who->address, who->gossip_port);

    if (i == MEMBER_REFUSALS)
        i = m->refusal_next++ % MEMBER_REFUSALS;
    struct member_refusal *r = &m->refusal[i];
    r->port = who->gossip_port;
    r->reason = (uint8_t)reason;
    memcpy(r->address, who->address, sizeof r->address);
    memcpy(r->taken, taken, strlen(taken) + 1);
}

void member_forgive(struct membership *m, const struct member *who)
{
    uint32_t i = find(m, who->address, who->gossip_port);

    if (i < MEMBER_REFUSALS)
        m->refusal[i].reason = 0;
}

static void send_refusal(struct membership *m, const struct member_endpoint *to,
                         enum gossip_refusal reason)
{
    struct gossip g = {.kind = GOSSIP_REFUSED,
                       .u.REFUSED = {.reason = reason, .text = slice_str(m->row[0].m.name)}};

    m->host.send(m->host.arg, to->address, to->port, &g, 1, 1);
}

void member_refuse(struct membership *m, const struct member_endpoint *to, const struct member *who,
                   enum gossip_refusal reason, const char *taken)
{
    remember(m, who, reason, taken);
    if (to != NULL)
        send_refusal(m, to, reason);
}

/* A node below the floor finds nothing wrong with the others, and soon stops describing itself. */
void member_repeat_refusal(struct membership *m, const struct member_endpoint *to)
{
    const struct member_refusal *r =
        member_protocol_floor(m) != 0 ? member_refusal_at(m, to->address, to->port) : NULL;

    if (r != NULL && r->reason == GOSSIP_REFUSED_VERSION)
        send_refusal(m, to, GOSSIP_REFUSED_VERSION);
}

const struct member_refusal *member_refusal_at(const struct membership *m, const char *address,
                                               uint16_t port)
{
    uint32_t i = find(m, address, port);

    return i < MEMBER_REFUSALS && m->refusal[i].reason != 0 ? &m->refusal[i] : NULL;
}

/* ---- this node ---- */

void member_note_refusal(struct membership *m, uint32_t reason, uint64_t now_us)
{
    const char *text = reason == GOSSIP_REFUSED_NAME
                           ? "another member has this node's name: set a unique [node] name"
                       : reason == GOSSIP_REFUSED_VERSION
                           ? "this node and the cluster have no protocol version in common: check "
                             "protocol_min and protocol_max"
                           : "another live member has this node's ID: if data_dir is a copy, "
                             "start with an empty one";

    if (now_us > m->refused_us + m->conf.suspicion_us)
        m->refused_since_us = now_us;
    m->refused_us = now_us;
    if (now_us < m->refused_since_us + 2 * m->conf.suspicion_us)
        return;
    m->host.refused(m->host.arg, text);
}

void member_refuse_cluster(struct membership *m, const char *why)
{
    struct gossip list[2] = {
        member_news_of(m, &m->row[0]),
        {.kind = GOSSIP_REFUSED,
         .u.REFUSED = {.reason = GOSSIP_REFUSED_CLUSTER, .text = slice_str(m->row[0].m.name)}}};

    for (uint16_t i = 1; i < m->count; i++)
        if (m->row[i].m.state < MEMBER_FAULTY)
            m->host.send(m->host.arg, m->row[i].m.address, m->row[i].m.gossip_port, list, 2, 2);
    m->host.refused(m->host.arg, why);
}

void member_take_refusal(struct membership *m, const struct node_id *sender,
                         const struct gossip_REFUSED *g, uint64_t now_us)
{
    const struct member_row *row = member_find(m, sender);

    if (g->reason == GOSSIP_REFUSED_CLUSTER) { /* it is the sender that goes */
        if (row != NULL)
            remember(m, &row->m, GOSSIP_REFUSED_CLUSTER, "");
        return;
    }
    /* Nobody from outside the ring drives a member out of it. */
    if (member_in_ring(m, sender) || !member_in_ring(m, &m->row[0].m.id))
        member_note_refusal(m, g->reason, now_us);
}
