/* Decides whose gossip a node without a secret reads. See admission.h. */
#include "gossipd/node/admission.h"

#include "gossipd/node/users_fetch.h"

bool admission_is_closed(struct gossipd *g)
{
    struct catalog_status status;

    if (g->conf.cluster.secret[0] != 0 || users_fetch_is_needed(&g->view))
        return false;
    gossipd_map_workers(g);
    if (worker_seg_catalog(&g->watch.workers[0], &status))
        return status.is_protected;
    /* Until worker 0 has published its status, only the files are known. */
    return g->conf.security.requirepass[0] != 0 || g->conf.security.aclfile[0] != 0;
}

bool admission_allows(struct gossipd *g, const struct node_id *sender, const char *address)
{
    if (g->conf.cluster.secret[0] != 0 || ring_find_anywhere(&g->view, sender) != RING_NO_OWNER)
        return true;
    const struct member_row *row = member_find(&g->members, sender);

    /* A node that was removed must still learn that. */
    if ((row != NULL && row->m.state == MEMBER_LEFT) || !admission_is_closed(g))
        return true;
    log_limited(
        &g->denied_limit, LOG_WARN,
        "ignoring a node at %s that is not in the ring, because this cluster has a password "
        "but no secret. To add nodes, give all of them the same [cluster] secret_file",
        address);
    return false;
}
