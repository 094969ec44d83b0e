/* What a group set keeps for the requests that it routes and coordinates. For the files of this folder only. */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_ROUTER_H
#define CLOCKWISE_CORE_SHARD_SHARD_ROUTER_H

#include "core/linearizable/group/group_keys.h"
#include "core/linearizable/shard/shard_budget.h"
#include "core/linearizable/shard/shard_impl.h"
#include "core/linearizable/shard/shard_rows.h"

#define CROSS_SHARD_SCRIPTS 256

struct shard_txn;

struct shard_txn_list {
    struct shard_txn *first, *last;
};

struct shard_router {
    struct group_set *set;
    uint64_t coordinator; /* of struct shard_id; also the seed of hashes of names */
    uint64_t serial;      /* the last one of a transaction, a waiter or its watchers */
    uint64_t tick_ms;

    /* shard_txn.c */
    struct hashmap txns; /* by serial */
    struct shard_txn_list ready, awaiting_runner, pausing;
    uint64_t paused_ms; /* the pausing ones are ready after this millisecond */
    struct shard_txn *runners[GROUP_RUNNERS];
    uint32_t unanswered;                   /* transactions that have yet to call `ended` */
    size_t request_bytes[LIMIT_DATABASES]; /* of their requests */
    struct shard_budget budget;
    struct shard_rows scripts; /* that shards have sent (shard_step.c) */
    struct buf payload;        /* scratch */

    /* shard_route.c */
    struct buf pipelines; /* of struct shard_pipeline pointers */
    struct shard_pipeline *free_pipelines, *first_with_queue;
    uint32_t queued;
    uint32_t adopted[LIMIT_DATABASES]; /* pipelines */
    struct hashmap
        named; /* pipelines that a deferral has made, by their connection's last request */
    /* Scripts that have left the shard of their declared keys, by their hash. */
    struct cross_shard_script {
        uint32_t hash, runs; /* so many more runs go straight to a coordinator */
    } cross_shard_scripts[CROSS_SHARD_SCRIPTS];
    bool has_cross_shard_scripts;

    /* shard_wait.c */
    struct hashmap blocked_clients; /* by number */
    struct hashmap lines;           /* the oldest blocked client for each set of keys */
    struct hashmap armed; /* the blocked clients that have watchers, by the serial of those */
    struct shard_blocked_client *first_cancelled;
    bool lacks_watchers;

    struct shard_admin_request *admin_requests;  /* shard_admin.c */
    struct shard_split *splits[LIMIT_DATABASES]; /* shard_split.c: those that this worker drives */
    uint32_t split_count;
    struct shard_repair *repairs[LIMIT_DATABASES]; /* shard_repair.c; likewise */
    uint32_t repair_count;

    /* shard_inquiry.c: one of this worker's leaders may have a question at this time. */
    bool inquires;
    uint64_t inquiry_ms;

    struct shard_ledger *ledgers[LIMIT_DATABASES]; /* shard_ledger.c; NULL until a report comes */
};

/* NULL without memory. */
struct shard_router *shard_router_of(struct group_set *s);

/* The token of a request of a control session. */
#define SHARD_NO_TOKEN      0
#define SHARD_WATCH_TOKEN   ((uint64_t)1 << 63)
#define SHARD_ADMIN_TOKEN   ((uint64_t)1 << 60)
#define SHARD_COPY_TOKEN    ((uint64_t)1 << 59)
#define SHARD_REPAIR_TOKEN  ((uint64_t)1 << 56)
#define SHARD_INQUIRY_TOKEN ((uint64_t)1 << 55)
#define SHARD_TOKEN_KINDS                                                                          \
    (SHARD_REPAIR_TOKEN | SHARD_INQUIRY_TOKEN | SHARD_WATCH_TOKEN | SHARD_ADMIN_TOKEN |            \
     SHARD_COPY_TOKEN)

static inline uint64_t shard_token(uint64_t serial, uint32_t shard)
{
    return serial << LIMIT_SHARD_BITS | shard;
}

/* shard_route.c */
void shard_route_turn(struct shard_router *all);
void shard_route_close(struct shard_router *all);

/* shard_wait.c. The first is like group_set_submit(). */
int shard_wait_start(struct shard_router *all, uint32_t database, struct group_pipeline *pipeline,
                     uint64_t token, uint32_t flags, struct slice request);
void shard_wait_on_reply(struct shard_router *all, uint64_t serial, uint32_t shard, int status,
                         struct slice reply);
void shard_wait_tick(struct shard_router *all);
void shard_wait_turn(struct shard_router *all);
void shard_wait_close(struct shard_router *all);

/* shard_admin.c */
void shard_admin_on_reply(struct shard_router *all, uint64_t serial, int status,
                          struct slice reply);
void shard_admin_tick(struct shard_router *all);
void shard_admin_close(struct shard_router *all);

/* shard_split.c. The first returns when to call it again. */
uint64_t shard_split_turn(struct shard_router *all);
void shard_split_close(struct shard_router *all);

/* shard_repair.c. The replica leads shard 0. The second returns when to call it again. */
void shard_repair_start(struct group_replica *leader);
uint64_t shard_repair_turn(struct shard_router *all);
void shard_repair_on_reply(struct shard_router *all, uint32_t database, int status,
                           struct slice reply);
void shard_repair_close(struct shard_router *all);

/* shard_inquiry.c. The first returns when to call it again. */
uint64_t shard_inquiry_turn(struct shard_router *all);
void shard_inquiry_on_reply(struct shard_router *all, uint64_t serial, int status,
                            struct slice reply);

/* shard_copy.c */
void shard_copy_on_reply(struct shard_router *all, uint64_t serial, uint32_t shard, int status,
                         struct slice reply);

#endif
