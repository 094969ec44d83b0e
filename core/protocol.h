/* Versions of what nodes say to each other: one number for gossip, the links of workers and those of
 * antientropyds. Every node announces the oldest and the newest version that it speaks, in NEWS of
 * itself and in each HELLO; two speak the newest that both know, and what concerns the whole cluster
 * waits until all know it. So nodes are replaced by a newer build one at a time. Pure. */
#ifndef CLOCKWISE_CORE_PROTOCOL_H
#define CLOCKWISE_CORE_PROTOCOL_H

#include <stdint.h>

#define PROTOCOL_OLDEST 9 /* that this build speaks */
#define PROTOCOL_NEWEST 11

/* The first version in which every member says which partitions it stores, before tombstones are purged. */
#define PROTOCOL_CENSUS 10
/* Nodes compare their [database N] sections, and each remembers its own in a file. */
#define PROTOCOL_DECLARED 10
/* The first version in which a tool can close a database on all nodes. */
#define PROTOCOL_GATES 10
/* The first version in which a ring records whether a member that has left has handed off its data. */
#define PROTOCOL_LEAVERS 10
/* The first version in which members remember each other's starts, and so detect an old disk. */
#define PROTOCOL_STARTS 10
/* The first version in which a worker reports the live keys of all its vnodes at once. */
#define PROTOCOL_KEY_COUNTS 10
/* The first version in which a replica tells an outdated coordinator its preference lists. */
#define PROTOCOL_PLACEMENT_REPLIES 10
/* The first version in which a restarted node vouches for single databases. */
#define PROTOCOL_CHECKED_DATABASES 10
/* The first version in which a journal records its segments, and a node reports lost data. */
#define PROTOCOL_MISSING_FILES 10
/* The first version in which a leader reports the slow members that it has released. */
#define PROTOCOL_RELEASED_MEMBERS 10
/* The first version in which a published message, or the reply to a blocked client, may travel in pieces. */
#define PROTOCOL_MESSAGE_PIECES 10
/* The first version in which copies move row batches. */
#define PROTOCOL_ROW_BATCHES 10
/* The first version in which a log entry can delete a span of rows. */
#define PROTOCOL_SPAN_DELETES 10
/* The first version in which values may be compressed with a dictionary. */
#define PROTOCOL_DICTIONARIES 10
/* The first version in which the reads of database 0 share a message to a replica. */
#define PROTOCOL_SHARED_READS 10
/* The first version in which a coordinator tells a shard that its APPLY may wait for a later sync. */
#define PROTOCOL_LATE_SYNCS 10
/* The first version in which a row of a collection may hold several items, and a long item has several rows. */
#define PROTOCOL_PACKED_ITEMS 10
/* The first version in which a linearizable database may acknowledge writes before their sync. */
#define PROTOCOL_EVERYSEC 10
/* The first version in which the change stream shares the values of its log entry. */
#define PROTOCOL_SHARED_VALUES 10
/* The first version in which a request names its user, and a lease stores its owner. */
#define PROTOCOL_LEASE_OWNERS 11
/* The first version in which a replica records that the damage of its rows is certain. */
#define PROTOCOL_CERTAIN_DAMAGE 11
/* The first version in which a leader logs replies of any length, also those to waiters. */
#define PROTOCOL_LARGE_OUTCOMES 11
/* The first version in which a leader's successor learns whether it has published all its messages. */
#define PROTOCOL_EMITTED_MESSAGES 11
/* The first version in which a deletion row names the keys that were deleted last. */
#define PROTOCOL_NAMED_DELETIONS 11
/* The first version in which a replica that is opened asks the other nodes for a later era. */
#define PROTOCOL_ERA_CHECK 11
/* The first version in which a single node can start an era under the same number, and the state row records that. */
#define PROTOCOL_ERA_STEPS 11
/* The first version in which CW.COPIES has the option UNSYNCED. */
#define PROTOCOL_UNSYNCED_COPIES 11

struct protocol_range {
    uint8_t oldest, newest;
};

/* What two speak with each other; 0: they have no version in common. */
static inline uint8_t protocol_common(struct protocol_range a, struct protocol_range b)
{
    uint8_t newest = a.newest < b.newest ? a.newest : b.newest;

    return newest < a.oldest || newest < b.oldest ? 0 : newest;
}

/* A range as HELLO has it: the newest, and the oldest above its 16 bits. A build of version 1 says its
 * newest alone. */
static inline uint32_t protocol_pack(struct protocol_range r)
{
    return (uint32_t)r.oldest << 16 | r.newest;
}

/* Numbers that do not fit end as a range with which nobody has anything in common. */
static inline struct protocol_range protocol_unpack(uint32_t packed)
{
    uint32_t newest = packed & 0xffff, oldest = packed >> 16;

    return (struct protocol_range){
        .oldest = (uint8_t)(oldest > UINT8_MAX ? UINT8_MAX
                            : oldest > 0       ? oldest
                                               : 1),
        .newest = (uint8_t)(oldest > UINT8_MAX   ? 0
                            : newest > UINT8_MAX ? UINT8_MAX
                                                 : newest),
    };
}

#endif
