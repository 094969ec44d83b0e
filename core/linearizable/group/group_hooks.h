/* All that a group calls in the folders above it.
 *
 * Those folders do most of their work without a hook: ../dispatch/ gives them their messages and their turns, and they call
 * down. A hook exists only where they must act in the middle of a group's own work.
 *
 * An unsharded database needs none of this, and runs with all hooks zero. It calls no hook for a client's command, and none
 * for a row unless a copy is in progress. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_HOOKS_H
#define CLOCKWISE_CORE_GROUP_GROUP_HOOKS_H

#include "core/linearizable/group/group_forward.h"

struct data_txn;
struct group_batch;
struct group_forwarder;
struct group_lead;
struct group_replica;
struct group_session;

/* Events in the life of a replica. Each may be NULL. */
struct group_observer {
    /* Before the first transaction. It may add callbacks to the batch's keyspace, or set the batch's error. */
    void (*batch_started)(struct group_batch *b);
    /* The batch is in the log. If it has an error, it is undone instead. */
    void (*batch_ended)(struct group_batch *b);
    /* A command puts or deletes a row, and lead->row_observers is not 0. */
    void (*row_changed)(struct group_batch *b, struct slice key, size_t value_len);
    void (*stepped_down)(struct group_lead *l);
    /* The replica stops running. It may send messages only with `notify`. */
    void (*closing)(struct group_replica *r, bool notify);
};

struct group_sweep_plan {
    bool trims;   /* this step may delete the keys that a split has moved away */
    bool repeats; /* another sweep must follow even without a write */
};

/* A shard's leader shares its keys and its memory with other groups. The gate decides when its work may take effect.
 * See group_batch_is_gated(). */
struct group_gate {
    /* May the session's oldest request run? If not, the gate calls group_lead_wait() later. */
    bool (*admit)(struct group_batch *b, struct group_session *session, struct group_item request);
    /* The current request has returned `rc`. The gate sets b->locked to run it again later, or calls group_execute_reroute()
     * or group_execute_defer(), or accepts it with group_execute_reserve() and group_execute_reply(). */
    void (*settle)(struct group_batch *b, int rc);
    /* The session's oldest request will not run. */
    void (*cancel)(struct group_lead *l, struct group_session *session);
    /* b->waiter has been executed again, and has met no lock. */
    void (*retried)(struct group_batch *b);
    /* A background step begins. The gate may add its own changes. */
    struct group_sweep_plan (*sweep)(struct group_batch *b, struct data_txn *txn);
};

/* The client's side of a database with several groups. */
struct group_router {
    /* The database's open_bits were `old_bits`. A split raises them. A failover lowers or keeps them. */
    void (*map_changed)(struct group_set *s, uint32_t database, uint8_t old_bits);
    /* A request that has a pipeline_id, or the status -ERR_REROUTE or -ERR_LOCKED, is about to end. The router may withdraw it. */
    void (*request_ending)(struct group_set *s, struct group_forwarder *f, uint64_t number,
                           int status, struct slice reply);
    /* Take over a blocking command that has taken nothing in this group. Returns false without memory. */
    bool (*move_waiter)(struct group_set *s, struct group_id group, uint64_t pipeline_id,
                        uint64_t token, struct group_item request);
    /* Like host.reply, for the control sessions. Only the upper folders submit requests to those. */
    void (*control_reply)(struct group_set *s, struct group_id group, uint64_t token, int status,
                          struct slice reply);
};

struct group_hooks {
    struct group_observer observer;
    struct group_gate gate;
    struct group_router router;
    /* Execute a command that is no data command, or return false. It is executed again only after a miss, so it may change the
     * leader's memory once it has its rows. May be NULL. */
    bool (*command)(struct group_batch *b, struct data_txn *txn, uint32_t argc,
                    const struct slice *argv, struct resp_out *reply);
    /* The sizes of lead->shard and session->shard. Both begin as zeros, and share the allocation of their owner. */
    size_t lead_bytes, session_bytes;
};

#endif
