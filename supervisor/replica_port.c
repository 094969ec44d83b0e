/* The default of replica_port. See replica_port.h. */
#include "supervisor/replica_port.h"

#include "base/log.h"
#include "ipc/msg_codec.h"
#include "store/fs/ring_file.h"

/* The replica port of the node's last run, or 0. The first message describes this node. */
static uint32_t announced_port(struct slice saved)
{
    struct gossip m;

    return msg_codec_next_gossip(&saved, &m) == 0 && m.kind == GOSSIP_NEWS
               ? m.u.NEWS.client_replica_port
               : 0;
}

void replica_port_resolve(struct conf *c)
{
    struct buf content = {0};
    struct slice saved = {0};

    if (!conf_replica_port_is_optional(c))
        return;
    int rc = ring_file_load(c->node.data_dir, &content, &saved);

    conf_use_replica_port(c);
    uint32_t before = rc == 0 ? announced_port(saved) : 0;

    if (before != 0 && c->node.replica_port != 0 && c->node.replica_port != before)
        log_warn("the replica port moves from %u to %u: open it to Sentinel clients, or set "
                 "replica_port = %u",
                 before, c->node.replica_port, before);
    buf_free(&content);
}
