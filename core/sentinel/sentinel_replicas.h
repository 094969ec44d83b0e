/* Which nodes a Sentinel lists as replicas, and which of them SENTINEL FAILOVER promotes. Pure.
 *
 * They are the local nodes that hold the database. Some clients WAIT for as many copies as there are replicas. */
#ifndef CLOCKWISE_CORE_SENTINEL_SENTINEL_REPLICAS_H
#define CLOCKWISE_CORE_SENTINEL_SENTINEL_REPLICAS_H

#include "core/sentinel/sentinel_choice.h"

struct sentinel_replica {
    uint16_t member;
    bool up;
};

struct sentinel_replicas {
    uint32_t count;
    struct sentinel_replica at[LIMIT_REPLICAS];
};

/* Empty unless all these nodes have a replica port. A new node of an upgraded cluster has one that nobody has asked for. */
struct sentinel_replicas sentinel_replicas_list(const struct sentinel_facts *f, uint16_t master);

/* NULL if the member is not listed. */
const struct sentinel_replica *sentinel_replicas_find(const struct sentinel_replicas *list,
                                                      uint16_t member);

/* By how many places f->replicas must rotate to put a successor of the master first.
 * -ERR_BUSY: the only one is first already; -ERR_NOTFOUND: there is none. */
int sentinel_replicas_promote(const struct sentinel_facts *f, uint16_t master);

#endif
