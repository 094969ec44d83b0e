/* The recent load of this node, from the counters of its workers. A timer notes the counters now and then, so that a report
 * has rates without waiting for a second sample. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_ADMIN_LOAD_H
#define CLOCKWISE_GOSSIPD_HEALTH_ADMIN_LOAD_H

#include "gossipd/gossipd.h"

/* Requests of this node's clients to one database. */
struct load_crossing {
    uint64_t requests, across_shards;
};

void admin_load_start(struct gossipd *g);
void admin_load_stop(struct gossipd *g);

/* The requests per second that this node's replica has executed in the last 5 to 10 seconds, rounded up. `requests` is
 * the replica's count now. */
uint64_t admin_load_rate(struct group_id group, uint64_t requests, uint64_t now_us);

/* The requests of the last one to two minutes. Call gossipd_map_workers() first. */
struct load_crossing admin_load_crossing(const struct gossipd *g, uint32_t database);

#endif
