/* Hosts two protocols around failovers in gossipd: the check of a restarted data centre (core/member/failover_check.h), and
 * the watch over the nodes of standbys (core/member/standby_watch.h). Both publish their results in the ring view. */
#ifndef CLOCKWISE_GOSSIPD_NODE_FAILOVER_HOST_H
#define CLOCKWISE_GOSSIPD_NODE_FAILOVER_HOST_H

#include "core/proto/gossip.h"
#include "core/ring/ring.h"

struct gossipd;

/* Call it after the groups are opened, and before ring.seg is created. `first_start` is false if only gossipd has restarted. */
void failover_host_open(struct gossipd *g, bool first_start);
void failover_host_close(struct gossipd *g);

/* Call it once the sockets are open. It then runs on a timer of its own. */
void failover_host_start(struct gossipd *g);

/* Takes a FAILOVER_QUERY or FAILOVER_ANSWER. -ERR_FORMAT. */
int failover_host_receive(struct gossipd *g, const struct node_id *sender, const struct gossip *m);

/* Fill in `hold` and the members' `lost`, in a view that has its groups and shards. */
void failover_host_fill_view(struct gossipd *g, struct ring_view *view);

/* The same with the hold that the workers have, for a view that is not published. */
void failover_host_copy_view(const struct gossipd *g, struct ring_view *view);

/* Serve without the answers, on an administrator's word. Returns false if the check had ended. */
bool failover_host_end_wait(struct gossipd *g);

/* This node has committed the failover of these databases, so they need no check. */
void failover_host_note_failover(struct gossipd *g, uint32_t databases);

/* What the check waits for. */
struct failover_wait {
    uint8_t datacenters;   /* a bit for each index of the view that has not answered */
    uint32_t unlimited;    /* a bit for each held database that the timeout does not release */
    uint64_t remaining_ms; /* until the node serves the others anyway */
};

struct failover_wait failover_host_wait(const struct gossipd *g, const struct ring_view *view);

#endif
