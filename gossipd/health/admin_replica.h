/* One replica in a health report: where this node reads it, and its form on the wire. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_ADMIN_REPLICA_H
#define CLOCKWISE_GOSSIPD_HEALTH_ADMIN_REPLICA_H

#include "gossipd/node/gossipd.h"

#define REPLICA_MEMBER_BYTES (NODE_ID_BYTES + 17)
#define REPLICA_COPY_BYTES   22
/* Room for the members, their watermarks and the copies. */
#define REPLICA_MEMBERS_BYTES                                                                      \
    (LIMIT_RAFT_MEMBERS * (REPLICA_MEMBER_BYTES + 8) + GROUP_COPIES * REPLICA_COPY_BYTES)

struct report_replica {
    uint64_t requests_per_ks; /* see admin_utilization_rate() */
    /* If it was sent, it lacks the counts of expiries, `evicted`, `config`, `requests` and `load.name`. */
    struct group_status status;
};

/* This node's replica of an announced group. Call gossipd_map_workers() first. */
void admin_replica_read(const struct gossipd *g, const struct ring_view *view,
                        struct group_id group, uint64_t now_us, struct report_replica *out);

/* A REPLICA, which points into `r` and `members`. */
struct gossip admin_replica_encode(const struct report_replica *r, struct group_id group,
                                   uint64_t sequence, uint8_t members[REPLICA_MEMBERS_BYTES]);

/* False for values that no member sends. *out is unchanged then. */
bool admin_replica_decode(const struct gossip_REPLICA *m, struct report_replica *out);

/* Send messages in as few datagrams as possible, or in one stream. */
void admin_replica_send(struct gossipd *g, const struct member *to, const struct gossip *list,
                        unsigned count, bool stream);

#endif
