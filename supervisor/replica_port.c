/* The default of replica_port. See replica_port.h. */
#include "supervisor/replica_port.h"

#include "base/err.h"
#include "ipc/msg_codec.h"
#include "store/fs/ring_file.h"

static bool is_upgraded(struct slice saved)
{
    struct gossip m;

    for (bool first = true; msg_codec_next_gossip(&saved, &m) == 0; first = false) {
        /* The first message describes this node. */
        if (first && m.kind == GOSSIP_NEWS && m.u.NEWS.client_replica_port != 0)
            return false;
        if (m.kind == GOSSIP_RING && m.u.RING.protocol_min >= PROTOCOL_CLIENT_ENDPOINTS)
            return false;
    }
    return true;
}

void replica_port_resolve(struct conf *c)
{
    struct buf content = {0};
    struct slice saved = {0};

    if (!conf_replica_port_is_optional(c) || c->cluster.protocol_max < PROTOCOL_CLIENT_ENDPOINTS)
        return;
    int rc = ring_file_load(c->node.data_dir, &content, &saved);

    if (rc == -ERR_NOTFOUND || (rc == 0 && !is_upgraded(saved)))
        conf_use_replica_port(c);
    buf_free(&content);
}
