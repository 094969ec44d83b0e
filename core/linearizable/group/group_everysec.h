/* A database with durability everysec: the rules that its leader and each disk follow. Pure.
 *
 *   1. The leader flags the entries that need not wait for a sync (group_fragment.h). So all replicas change their behaviour at
 *      the same entry, whatever they have applied.
 *   2. A disk may report flagged entries as synced once they would survive a kill. It really syncs them within about a second.
 *      Votes, configurations and all other entries are really synced first, and no flush passes a real sync.
 *   3. Before that, the disk syncs a marker with the machine's boot and the disk's mount. It removes the marker before the next data entry
 *      without the flag, and when it is closed. The marker is a write in order with the entries.
 *   4. A replica that finds the marker of another boot may have lost acknowledged entries. It takes a new voter ID, and so
 *      cannot help to elect a leader that lacks them.
 *
 * If that leaves no majority, replica/group_power_cut.c starts a new era. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_EVERYSEC_H
#define CLOCKWISE_CORE_GROUP_GROUP_EVERYSEC_H

#include "core/linearizable/group/group_fragment.h"
#include "core/planted.h"

/* Rule 3: the marker that the disk must have before it appends this entry. 0 is none. */
static inline uint64_t group_everysec_marker(const struct raft_entry *entry, uint64_t marker,
                                             uint64_t boot)
{
    if (group_fragment_skips_sync(entry))
        return boot;
    return entry->kind != RAFT_ENTRY_DATA || COORD_BUG(GROUP_EVERYSEC_MARKER_STAYS) ? marker : 0;
}

/* Rule 4. */
static inline bool group_everysec_lost_power(uint64_t marker, uint64_t boot)
{
    return marker != 0 && marker != boot && !COORD_BUG(GROUP_EVERYSEC_KEEPS_VOTER);
}

#endif
