/* How a group avoids running out of eras, of which revisions have room for 128. Pure.
 *
 * A power cut of an everysec database takes one era, and so does a copy of a single node. From a certain number on:
 *
 *   - A single node takes a *step* instead. That is a new era for Raft, but under the same number (raft_era_step()). The leader then
 *     skips many revisions, and ends the leases and the change stream (data_step_era()).
 *   - An everysec database that could not take a step after a power cut syncs every write. In a cluster, nodes compare eras by
 *     their numbers. So do the shards, when they look for torn transactions. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_ERA_H
#define CLOCKWISE_CORE_GROUP_GROUP_ERA_H

#include "core/linearizable/group/group_place.h"
#include "core/linearizable/raft/raft_format.h"
#include "core/protocol.h"

/* Later eras of shard 0 would not protect a split (shard_split_txn.c). Another shard is bootstrapped in an era of up to 64. */
static inline uint32_t group_era_last(struct group_id group)
{
    return group_shard(group) == 0 ? 31 : 64 + 31;
}

/* A replica may have skipped syncs just before its group lost the means to take a step. So power cuts may take this many eras
 * beyond the last. The rest remains for the operator. */
constexpr uint32_t GROUP_SPARE_ERAS = 16;

/* May a group with this many members take a step? */
static inline bool group_era_may_step(const struct ring_view *view, struct group_id group,
                                      uint32_t members, bool lost_power)
{
    return members == 1 && ring_node_count(view) == 1 &&
           ring_protocol(view) >= PROTOCOL_ERA_STEPS &&
           !(lost_power && view->shards[group_database(group)].announced_bits != 0);
}

/* An era's random bits can look like a step, but no step has a low number. */
static inline bool group_era_is_step(uint64_t era)
{
    return raft_era_number(era) >= group_era_last(group_of(0)) && raft_era_step(era - 1) == era;
}

#endif
