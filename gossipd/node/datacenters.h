/* This node's part in the life of its data centre. The rules are in core/member/member_datacenter.h. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_NODE_DATACENTERS_H
#define CLOCKWISE_GOSSIPD_NODE_DATACENTERS_H

#include "core/member/datacenter_list.h"
#include "gossipd/node/warnings.h"
#include "shm/datacenter_stats.h"

struct datacenter_watch {
    struct datacenter_list logged; /* the list as last logged */
    uint64_t gone_us;              /* since when this data centre has been gone; 0: it is not */
};

/* Announce what the workers and antientropyd have done, and log changes. Exits when the data centre is gone. Call it
 * regularly. */
void datacenters_step(struct gossipd *g);

/* Bring the shipping lag in this node's digests up to date, and return one. */
struct gossip datacenters_fresh_digest(struct gossipd *g);

/* After the saved ring is loaded. Exits if it rules this node out. */
void datacenters_open(struct gossipd *g);

void datacenters_warnings(const struct gossipd *g, warning_fn *each, void *arg);

/* This node's numbers about each data centre. Call admin_report_local() first, which maps the segments. */
void datacenters_read_stats(const struct gossipd *g, const struct ring_view *view,
                            struct datacenter_stats out[LIMIT_DATACENTERS]);

/* Map antientropyd's segment, if it is there. */
const struct repair_seg *datacenters_map_repair(struct gossipd *g);

#endif
