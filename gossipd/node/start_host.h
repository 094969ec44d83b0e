/* Hosts the check for an old disk (core/member/start_check.h) in gossipd: its timer, messages and file. It publishes the result in
 * the ring view. If the disk is old, gossipd exits with CHILD_EXIT_OLD_DISK, and the supervisor renews the replicas. */
#ifndef CLOCKWISE_GOSSIPD_NODE_START_HOST_H
#define CLOCKWISE_GOSSIPD_NODE_START_HOST_H

#include "core/member/member.h"

struct gossipd;

/* Call it after the ring is loaded, and before ring.seg is created. `first_start` is false if only gossipd has restarted. */
void start_host_open(struct gossipd *g, bool first_start);

/* Save and announce a last mark. Blocks. */
void start_host_close(struct gossipd *g);

/* Call it once the sockets are open. It then runs on a timer of its own. */
void start_host_start(struct gossipd *g);

void start_host_receive(struct gossipd *g, const struct node_id *sender,
                        const struct member_endpoint *from, const struct gossip_STARTS *m);

/* Set `disk` in g->view, whose members are filled in. */
void start_host_fill_view(struct gossipd *g);

#endif
