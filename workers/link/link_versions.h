/* Which messages a link may send to a peer of an older release. For link_out.c. */
#ifndef CLOCKWISE_WORKERS_LINK_LINK_VERSIONS_H
#define CLOCKWISE_WORKERS_LINK_LINK_VERSIONS_H

#include "core/proto/msg.h"
#include "core/protocol.h"

/* The first protocol version that knows a message, or 0 if all do; whoever gets one that it does not know hangs up. */
static inline uint8_t known_since(const struct msg *m)
{
    if (m->kind == MSG_SCAN && m->u.SCAN.counts != 0)
        return PROTOCOL_KEY_COUNTS;
    if ((m->kind == MSG_PUT && m->u.PUT.op == PUT_BATCH) ||
        (m->kind == MSG_MERGE && m->u.MERGE.flags & MERGE_BATCH))
        return PROTOCOL_ROW_BATCHES;
    if (m->kind == MSG_COMPARE)
        return PROTOCOL_SHARED_READS;
    return m->kind == MSG_PLACEMENT ? PROTOCOL_PLACEMENT_REPLIES : 0;
}

#endif
