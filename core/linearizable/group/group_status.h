/* What an operator sees of one replica of a group. A plain value, so that a worker can publish it in
 * shared memory. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_STATUS_H
#define CLOCKWISE_CORE_GROUP_GROUP_STATUS_H

#include "core/linearizable/data/data_row.h"
#include "core/ring/ring.h"

enum group_state {
    GROUP_ABSENT = 0, /* this worker has no replica, in memory or on disk */
    GROUP_OPENING,    /* it is being opened or closed, or the worker has not looked for it yet */
    GROUP_BROKEN,     /* it cannot be opened; the worker tries again */
    GROUP_FOLLOWER,
    GROUP_CANDIDATE,
    GROUP_LEADER
};

struct group_member_status {
    struct node_id node;
    uint64_t voter;
    uint64_t synced; /* known to the leader only: the member has the log on disk up to this index */
    uint64_t watermark_ms; /* see group_watermark.h; the host fills it in */
    uint8_t learner;
    uint8_t spare[7];
};

/* What the leader of shard 0 does for a split (docs/internals/shards.md). */
enum group_split_phase {
    GROUP_SPLIT_IDLE,
    GROUP_SPLIT_PLANNING,
    GROUP_SPLIT_BOOTSTRAPPING,
    GROUP_SPLIT_COPYING,
    GROUP_SPLIT_SWITCHING,
    GROUP_SPLIT_FAILING
};

struct group_split_status {
    /* As of `applied`. The goal and the failure are those of shard 0. */
    uint64_t foreign_keys;    /* that it has yet to trim */
    uint64_t changes_bytes;   /* of the change stream, which a split does not copy */
    uint8_t has_large_values; /* it has had a value with element rows */
    uint8_t goal_bits;        /* 0: no split is in progress */
    uint8_t failure;          /* enum data_split_failure, of the last one */
    uint8_t splitting;        /* enum data_splitting */

    /* At the leader of shard 0. The counts are those of the current doubling. */
    uint16_t restarts;
    uint8_t phase;        /* enum group_split_phase */
    uint8_t bits;         /* after that doubling */
    uint64_t read_bytes;  /* of the old shards' rows */
    uint64_t copied_keys; /* that the new shards have; about half of all keys at the end */
};

struct group_recovery_status {
    /* In shard 0, as of `applied`: the report of transactions that forced recoveries have torn. */
    uint32_t torn;
    uint16_t audited_eras; /* the eras after the first at the last audit, summed over the shards */
    uint8_t has_gap;       /* more may be torn */

    uint8_t
        postpones_trim; /* at a leader: it keeps its foreign keys, because a replica lacks the split */
};

enum group_hot { GROUP_HOT_NONE, GROUP_HOT_KEY, GROUP_HOT_TAG };

#define GROUP_HOT_NAME 48

struct group_hot_name {
    uint8_t len, cut; /* `cut`: the name is longer */
    uint8_t bytes[GROUP_HOT_NAME];
};

/* All zero, unless it leads and has been busy for most of the time throughout options.busy_ms. The figures are those of the
 * last part of that period. */
struct group_utilization {
    uint8_t busy_percent;
    uint8_t hot;         /* enum group_hot: what most requests use */
    uint8_t hot_percent; /* of the requests, at least */
    uint8_t spare;
    uint16_t slot;
    struct group_hot_name name;
};

#define GROUP_COPIES 4 /* that a leader reports at a time */

/* A snapshot that a leader sends: see struct raft_copy_status. */
struct group_copy_progress {
    uint64_t done_bytes, left_bytes;
    uint32_t restarts;
    uint16_t member; /* the receiver's index in `members` */
    uint8_t slow, released;
};

struct group_status {
    uint8_t state;       /* enum group_state; the rest is zero below GROUP_FOLLOWER */
    uint8_t condition;   /* enum raft_condition */
    uint8_t serving;     /* it leads, and executes commands */
    uint8_t recoverable; /* a forced recovery could start from it */
    uint32_t era;        /* the era's number: 1 after the bootstrap; 0 in an empty replica */
    uint64_t voter, term;
    struct node_id leader; /* zero if none is known */
    uint64_t last_index, last_term, synced, commit, applied;
    uint64_t keys, expiring; /* as of `applied`; 0 while the rows are unusable */
    uint64_t expiring_hashes;
    uint64_t data_bytes;       /* of the keys' names and values (data_count.h); likewise */
    uint64_t time_ms;          /* of the last transaction with effects; likewise */
    uint64_t complete_ms;      /* monotonic: it has every write acknowledged before; 0: unknown */
    uint64_t evicted;          /* keys, as of `applied` */
    struct data_config config; /* likewise */
    uint64_t bytes;            /* an estimate of the rows' size; the host fills it in */
    uint64_t saved_bytes;      /* by which compression has reduced that; likewise */
    uint32_t member_count;     /* 0 in an empty replica */
    uint8_t written;   /* the applied entries have changed the database, or its rows are damaged */
    uint8_t loading;   /* a restore is unfinished, as of `applied` */
    uint8_t selective; /* that restore loads only some databases */
    uint8_t
        counting; /* data_bytes is too low: the leader is still counting, or a member is too old */
    uint8_t monotonic; /* the watermarks are by the node's monotonic clock; the host fills it in */
    struct ring_shards shards; /* as of `applied`, with the failover ID of its era */
    uint32_t in_doubt; /* at the leader: prepared transactions whose decision it cannot learn */
    uint64_t requests; /* that this replica has executed as the leader, since its worker started */
    struct group_split_status split;
    struct group_recovery_status recovery;
    struct group_utilization utilization;
    uint64_t copy_count; /* the host fills it in, with the copies */
    struct group_copy_progress copies[GROUP_COPIES];
    struct group_member_status members[LIMIT_RAFT_MEMBERS];
};

#endif
