/* How a worker divides its limit of open files. The store and the links come first, because a worker
 * that cannot open a journal segment has to abort; clients get the rest. The supervisor checks the
 * budget at start-up, and each worker applies it while it runs. Pure arithmetic. */
#ifndef CLOCKWISE_IPC_FD_BUDGET_H
#define CLOCKWISE_IPC_FD_BUDGET_H

#include <stdint.h>

/* A worker always has room for this many clients, so that an administrator can connect. */
#define FD_BUDGET_MIN_CLIENTS 8

struct fd_budget {
    uint32_t workers;      /* of this node */
    uint32_t addresses;    /* that this node listens on */
    uint32_t peer_workers; /* of all other nodes */
    uint32_t partitions;   /* that map to this worker: it may get a vnode for each */
    uint32_t vnodes;       /* that it has, or that the ring assigns to it */
    uint32_t
        groups; /* of this worker: each shard 0 that maps to it, and the other shards that it holds */
};

/* The lowest limit under which the worker can run. */
uint64_t fd_budget_minimum(const struct fd_budget *b);

/* What so many more groups take from the clients. It leaves them FD_BUDGET_MIN_CLIENTS. */
uint64_t fd_budget_for_groups(uint32_t groups);

/* The most groups for which the limit has room, in place of b->groups. */
uint64_t fd_budget_most_groups(const struct fd_budget *b, uint64_t limit);

/* How many client connections fit under the limit; at least FD_BUDGET_MIN_CLIENTS. */
uint64_t fd_budget_clients(const struct fd_budget *b, uint64_t limit);

#endif
