/* Predicts whether requests can get their quorums, given which replicas answer. Pure. It counts as
 * the coordinator does (core/available/quorum/put.h, core/available/quorum/get.h): fallbacks stand in for primaries in a sloppy
 * quorum, and a write needs both preference lists in the later phases of a ring change. */
#ifndef CLOCKWISE_CORE_AVAILABILITY_H
#define CLOCKWISE_CORE_AVAILABILITY_H

#include "core/available/quorum/quorum_rule.h"
#include "core/ring/ring.h"

/* Numbers of partitions. */
struct availability {
    uint32_t unreadable, unwritable;
    uint32_t unavailable;                         /* unreadable, unwritable or both */
    uint8_t without_quorum[LIMIT_PARTITIONS / 8]; /* a bit for each unavailable one */
};

/* Can this member take part in a read (or a write) of the partition? */
typedef bool availability_serves_fn(void *arg, uint16_t member, uint32_t partition, bool write);

/* Counts the partitions in which a request to this node, with the quorums of `rule`, would fail.
 * The view must have a ring that includes this node. O(Q * LIMIT_WALK) calls of `serves`. */
struct availability availability_count(const struct ring_view *view, const struct ring_index *index,
                                       const struct quorum_rule *rule,
                                       availability_serves_fn *serves, void *arg);

#endif
