/* What a worker uses descriptors for. Runs in the supervisor and in workers; makes no system call. */
#include "ipc/fd_budget.h"

#include "base/number.h"

enum {
    PER_VNODE = 3,   /* LMDB: the file, the file again for synchronous writes, the lock file */
    PER_GROUP = 7,   /* LMDB's three, the lock, the log, the control file and one to spare */
    PER_ADDRESS = 4, /* the front port, replica_port, sentinel_port and the worker's own port */
    PER_PEER = 2,    /* a connection in each direction */
    PERMANENT = 22,  /* standard streams, event loop, journal, control channel, other listeners */
    TEMPORARY = 12,  /* the next journal segment, directories being synced, files being replaced */
    /* Connections that may be refused without harm: peers in their handshake, administrative calls. */
    OPTIONAL = 144,
    EXTRA_VNODES = 8
};

static uint64_t besides_vnodes(const struct fd_budget *b)
{
    /* Each worker of the node has an eventfd. */
    return (uint64_t)PERMANENT + TEMPORARY + b->workers + (uint64_t)b->addresses * PER_ADDRESS +
           (uint64_t)b->peer_workers * PER_PEER + (uint64_t)b->groups * PER_GROUP;
}

uint64_t fd_budget_minimum(const struct fd_budget *b)
{
    return besides_vnodes(b) + (uint64_t)b->vnodes * PER_VNODE + FD_BUDGET_MIN_CLIENTS;
}

uint64_t fd_budget_for_groups(uint32_t groups)
{
    return (uint64_t)groups * PER_GROUP + FD_BUDGET_MIN_CLIENTS;
}

uint64_t fd_budget_most_groups(const struct fd_budget *b, uint64_t limit)
{
    uint64_t others = fd_budget_minimum(b) - (uint64_t)b->groups * PER_GROUP;

    return limit > others ? (limit - others) / PER_GROUP : 0;
}

/* A fallback or a ring change may need a vnode for any partition at any time. Where that would take more
 * than half of the limit, as in a large cluster, a quarter more than the present vnodes is reserved. */
static uint64_t for_vnodes(const struct fd_budget *b, uint64_t limit)
{
    uint64_t likely = ((uint64_t)b->vnodes + b->vnodes / 4 + EXTRA_VNODES) * PER_VNODE;

    return min_u64((uint64_t)b->partitions * PER_VNODE, likely > limit / 2 ? likely : limit / 2);
}

uint64_t fd_budget_clients(const struct fd_budget *b, uint64_t limit)
{
    uint64_t reserved = besides_vnodes(b) + for_vnodes(b, limit);
    uint64_t spare = limit > reserved ? limit - reserved : 0;
    uint64_t clients = spare - min_u64(OPTIONAL, spare / 2);

    return clients > FD_BUDGET_MIN_CLIENTS ? clients : FD_BUDGET_MIN_CLIENTS;
}
