/* A leader counts the replicas that have its log up to an index, for WAIT and WAITAOF. Not for the host.
 *
 * In an everysec database, an acknowledgement does not prove a sync (group_everysec.h). But a replica acknowledges an entry
 * without the flag only after it has synced the log up to that entry. So the leader counts those acknowledgements, and logs such an
 * entry if none follows the index. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_COPIES_H
#define CLOCKWISE_CORE_GROUP_GROUP_COPIES_H

#include "core/limits.h"

#include <stdint.h>

struct group_copies {
    uint64_t early_index;  /* no later entry has the flag */
    uint64_t strict_index; /* the latest entry that is known to lack it */

    /* In the order of the configuration. A member that always lags behind `strict_index` must still be counted. */
    struct group_synced_member {
        uint64_t voter;
        uint64_t synced;  /* it has synced the log up to here */
        uint64_t awaited; /* an earlier `strict_index` */
    } members[LIMIT_RAFT_MEMBERS];
};

/* Before the first batch of a term. The last entry is then one of Raft's own, and any earlier one may have the flag. */
static inline void group_copies_open(struct group_copies *c, uint64_t last_index)
{
    *c = (struct group_copies){.early_index = last_index - 1, .strict_index = last_index};
}

static inline void group_copies_note_entry(struct group_copies *c, uint64_t index, bool skips_sync)
{
    *(skips_sync ? &c->early_index : &c->strict_index) = index;
}

/* The callback `copies` of struct data_leader. It sets `needs_sync` in the open batch if the count cannot rise otherwise. */
uint32_t group_copies_count(void *replica, uint64_t *index, bool synced);

#endif
