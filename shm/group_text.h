/* The words for a struct group_status that INFO, clockwise-shmdump and `clockwise cluster status` share. */
#ifndef CLOCKWISE_SHM_GROUP_TEXT_H
#define CLOCKWISE_SHM_GROUP_TEXT_H

#include "core/linearizable/group/group_status.h"
#include "core/linearizable/raft/raft_msg.h"

/* The replica's own entry in its configuration, or NULL. */
static inline const struct group_member_status *group_own_member(const struct group_status *s)
{
    for (uint32_t i = 0; i < s->member_count; i++)
        if (s->members[i].voter == s->voter)
            return &s->members[i];
    return NULL;
}

static inline const char *group_role_text(const struct group_status *s)
{
    static const char *const names[] = {"absent",   "opening",   "broken",
                                        "follower", "candidate", "leader"};
    const struct group_member_status *own = group_own_member(s);

    if (s->state == GROUP_FOLLOWER && (own == NULL || own->learner))
        return "learner";
    return s->state <= GROUP_LEADER ? names[s->state] : "unknown";
}

static inline const char *group_condition_text(const struct group_status *s)
{
    if (s->state < GROUP_FOLLOWER)
        return "closed";
    if (s->condition & RAFT_DAMAGED)
        return "damaged";
    if (s->condition & RAFT_REPLAYING)
        return "replaying";
    return s->condition & RAFT_UNFIT ? "unfit" : "ok";
}

/* Why a split has stopped, and what to do. */
static inline const char *group_split_failure_text(enum data_split_failure failure)
{
    switch (failure) {
    case DATA_SPLIT_NO_SPACE:
        return "a node was short of disk space: free some, and repeat clockwise database shard";
    case DATA_SPLIT_NO_MAJORITY:
        return "a shard had no majority, or a new one could not start: check the nodes and their "
               "logs, and repeat clockwise database shard";
    case DATA_SPLIT_LEASED_KEYS:
        return "keys have a lease: revoke those leases, and repeat clockwise database shard";
    case DATA_SPLIT_RESTORING:
        return "a restore was unfinished: finish it, and repeat clockwise database shard";
    case DATA_SPLIT_UNSETTLED:
        return "leaders kept changing, or clients flushed or wrote faster than it copied: repeat "
               "clockwise database shard at a quieter time";
    case DATA_SPLIT_NO_ATTEMPTS:
        return "too many attempts have failed: restore a backup into another, sharded database";
    default:
        return "an operator has cancelled it";
    }
}

static inline uint32_t group_voter_count(const struct group_status *s)
{
    uint32_t voters = 0;

    for (uint32_t i = 0; i < s->member_count; i++)
        voters += !s->members[i].learner;
    return voters;
}

/* Committed entries that a member of a leader's configuration has not synced. */
static inline uint64_t group_member_lag(const struct group_status *leader,
                                        const struct group_member_status *m)
{
    return m->voter != leader->voter && leader->commit > m->synced ? leader->commit - m->synced : 0;
}

/* On a leader, the lag of its slowest member. Otherwise the committed entries that are not applied. */
static inline uint64_t group_lag(const struct group_status *s)
{
    uint64_t lag = s->commit > s->applied && s->state != GROUP_LEADER ? s->commit - s->applied : 0;

    for (uint32_t i = 0; s->state == GROUP_LEADER && i < s->member_count; i++)
        if (group_member_lag(s, &s->members[i]) > lag)
            lag = group_member_lag(s, &s->members[i]);
    return lag;
}

#endif
