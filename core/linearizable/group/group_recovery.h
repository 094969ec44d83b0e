/* The map with which a forced recovery goes on. Pure.
 *
 * The copy of an unfinished split can have writes that the old shard's survivor lacks. So the recovery completes that
 * doubling: it raises the map as if the switch had committed, and the repair then merges both shards' keys.
 * All nodes must have that map before a shard restarts. Otherwise the split could start again, and replace the copy. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_RECOVERY_H
#define CLOCKWISE_CORE_GROUP_GROUP_RECOVERY_H

#include "core/linearizable/group/group_status.h"
#include "core/planted.h"

/* Raise *map if this replica may have a copy. Call it for each replica of each new shard whose slots belong to a shard that
 * needs the recovery. `first` is the best replica of shard 0, or NULL. */
static inline void group_recovery_include_copy(struct ring_shards *map, uint32_t shard,
                                               const struct group_status *replica,
                                               const struct group_status *first)
{
    bool has_ended = first != NULL && first->split.failure != DATA_SPLIT_SUCCEEDED &&
                     first->split.failure != DATA_SPLIT_NO_MAJORITY;
    /* A replica without a leader does not apply its log. But the groups of a cancelled split stay, and must not
     * make a later recovery split the database. */
    bool may_have_copy = replica->split.splitting & DATA_SPLIT_COPIES ||
                         (replica->applied < replica->last_index && !has_ended);

    if (!may_have_copy || !replica->recoverable || replica->shards.failover != map->failover ||
        COORD_BUG(GROUP_SPLIT_RECOVERY_OMITS_COPY))
        return;
    while (shard >> map->bits != 0)
        map->bits++;
}

#endif
