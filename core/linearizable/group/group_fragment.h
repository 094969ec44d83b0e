/* The data of a RAFT_ENTRY_DATA. This is a format on disk and on the wire. Pure.
 *
 * A batch is normally one entry, whose data are its effects (core/linearizable/data/data_effects.h). A large batch
 * is logged in several entries, so that no replica copies, sends or applies all of it at once:
 *
 *   fragment   0x80 (first), 0x81 (middle) or 0x82 (last), then effects
 *
 * An entry that need not wait for a sync (group_everysec.h) has 4 added to that byte, or begins with 0x87 if it is no fragment.
 *
 * Only configuration entries may lie between the fragments of a batch. Any other entry before the last fragment
 * aborts the batch, and then none of its fragments has an effect.
 *
 * A new leader's first entry is such an entry, so a failover never leaves half of a script's changes. The store begins no
 * flush between two fragments, or a snapshot, a restart or a forced recovery could start from half of a batch. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_FRAGMENT_H
#define CLOCKWISE_CORE_GROUP_GROUP_FRAGMENT_H

#include "core/linearizable/raft/raft_format.h"

enum group_fragment {
    GROUP_FRAGMENT_NONE,
    GROUP_FRAGMENT_FIRST = 0x80,
    GROUP_FRAGMENT_MIDDLE,
    GROUP_FRAGMENT_LAST
};

enum { GROUP_FRAGMENT_SKIPS_SYNC = 4, GROUP_UNFRAGMENTED_SKIPS_SYNC = 0x87 };

static inline uint8_t group_fragment_first_byte(const struct raft_entry *entry)
{
    return entry->kind == RAFT_ENTRY_DATA && entry->data.len > 0 ? entry->data.data[0] : 0;
}

static inline bool group_fragment_skips_sync(const struct raft_entry *entry)
{
    return (group_fragment_first_byte(entry) | 3) == GROUP_UNFRAGMENTED_SKIPS_SYNC;
}

static inline enum group_fragment group_fragment_of(const struct raft_entry *entry)
{
    uint8_t mark = group_fragment_first_byte(entry) & ~GROUP_FRAGMENT_SKIPS_SYNC;

    return mark >= GROUP_FRAGMENT_FIRST && mark <= GROUP_FRAGMENT_LAST ? mark : GROUP_FRAGMENT_NONE;
}

/* Do more fragments of the same batch follow? */
static inline bool group_fragment_continues(const struct raft_entry *entry)
{
    return group_fragment_of(entry) == GROUP_FRAGMENT_FIRST ||
           group_fragment_of(entry) == GROUP_FRAGMENT_MIDDLE;
}

/* The effects of any RAFT_ENTRY_DATA. */
static inline struct slice group_fragment_effects(const struct raft_entry *entry)
{
    return group_fragment_of(entry) == GROUP_FRAGMENT_NONE && !group_fragment_skips_sync(entry)
               ? entry->data
               : slice_of(entry->data.data + 1, entry->data.len - 1);
}

#endif
