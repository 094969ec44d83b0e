/* Which messages a link may send to a peer of an older release. For link_out.c. */
#ifndef CLOCKWISE_WORKERS_LINK_LINK_VERSIONS_H
#define CLOCKWISE_WORKERS_LINK_LINK_VERSIONS_H

#include "core/proto/msg.h"
#include "core/protocol.h"

/* The first protocol version that knows a message; whoever gets one that it does not know hangs up. */
static inline uint8_t known_since(const struct msg *m)
{
    if (m->kind == MSG_KILL || m->kind == MSG_KILLED)
        return PROTOCOL_SCRIPT_KILL;
    if (m->kind == MSG_SCAN && m->u.SCAN.counts != 0)
        return PROTOCOL_KEY_COUNTS;
    if (m->kind == MSG_CATALOG)
        return PROTOCOL_CATALOG;
    if (m->kind == MSG_CATALOG_VOTE)
        return PROTOCOL_ORDERED_CATALOG;
    if (m->kind == MSG_PAUSE || m->kind == MSG_PAUSED)
        return PROTOCOL_CLUSTER_PAUSE;
    if (m->kind >= MSG_QUERY && m->kind <= MSG_PAGES)
        return PROTOCOL_PAGED_COLLECTIONS;
    if (m->kind == MSG_GET_AFTER)
        return PROTOCOL_DATACENTERS;
    if (m->kind == MSG_PLACEMENT)
        return PROTOCOL_PLACEMENT_REPLIES;
    return m->kind == MSG_SHOW || m->kind == MSG_SHOWN ? PROTOCOL_SHOW : 0;
}

#endif
