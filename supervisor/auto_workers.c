/* Reads the saved ring for workers = auto. See auto_workers.h. */
#include "supervisor/auto_workers.h"

#include "base/err.h"
#include "ipc/msg_codec.h"
#include "store/fs/ring_file.h"

static bool excludes_early_releases(struct slice saved)
{
    struct gossip m;

    for (bool first = true; msg_codec_next_gossip(&saved, &m) == 0; first = false) {
        /* The first message describes this node. One that has joined with more workers keeps them. */
        if (first && m.kind == GOSSIP_NEWS && m.u.NEWS.more_workers != 0)
            return true;
        if (m.kind == GOSSIP_RING && m.u.RING.protocol_min >= PROTOCOL_MANY_WORKERS)
            return true;
    }
    return false;
}

void auto_workers_resolve(struct conf *c)
{
    struct buf content = {0};
    struct slice saved = {0};

    if (c->auto_workers <= c->node.workers)
        return;
    int rc = ring_file_load(c->node.data_dir, &content, &saved);

    if (rc == -ERR_NOTFOUND || (rc == 0 && excludes_early_releases(saved)))
        conf_use_all_cpus(c);
    buf_free(&content);
}
