/* What shards add to a group's leader: its state, and its hooks (group/group_hooks.h). */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_LEAD_H
#define CLOCKWISE_CORE_SHARD_SHARD_LEAD_H

#include "core/linearizable/group/set/group_set_impl.h"

/* A shard's questions to the other shards (shard_inquiry.c). */
struct shard_inquiry {
    uint8_t op;      /* of the request in flight, or 0 */
    uint64_t serial; /* likewise */
    uint64_t due_ms;
    bool is_audited;
    bool awaits_source, has_source; /* of an abandoned copy: has the old shard answered? */
    uint8_t bits;                   /* the shard's, while it has foreign keys; otherwise 0 */
    uint32_t replicated;            /* all replicas of the shards below this one have those bits */
    uint64_t since_ms;
};

struct shard_lead {
    struct shard_locks *locks;   /* NULL until the first one */
    bool locks_recovered;        /* they have been rebuilt from the rows */
    bool may_have_staged;        /* see shard_stage.h */
    struct shard_source *source; /* NULL unless a split copies its rows */
    struct shard_quota *quota;   /* NULL unless it shares a maxmemory with other shards */
    uint64_t usage_serial;       /* of its last USAGE message */
    uint64_t ingest_heard_ms;    /* in a new shard: of the last page */
    struct shard_inquiry inquiry;
};

struct shard_session {
    struct shard_owner *lock_owner; /* not NULL: its oldest request waits there for a lock */
    uint64_t throttled_number,
        throttled_order; /* the last request that has waited for maxmemory, and its place in line */
};

/* Observer. */
void shard_lead_on_batch_started(struct group_batch *b);
void shard_lead_on_batch_ended(struct group_batch *b);
void shard_lead_on_row_changed(struct group_batch *b, struct slice key, size_t value_len);
void shard_lead_on_stepped_down(struct group_lead *l);

/* Gate. */
bool shard_lead_admit(struct group_batch *b, struct group_session *session,
                      struct group_item request);
void shard_lead_settle(struct group_batch *b, int rc);
struct group_sweep_plan shard_lead_sweep(struct group_batch *b, struct data_txn *txn);

/* Before and after group_replica_execute(). The second returns when the next turn is due. */
void shard_lead_begin_turn(struct group_replica *r);
uint64_t shard_lead_end_turn(struct group_replica *r);

void shard_lead_status(const struct group_replica *r, struct group_status *out);

#endif
