/* The limit of file descriptors. Runs in the supervisor before the first child. */
#include "supervisor/descriptors.h"

#include "base/err.h"
#include "base/log.h"
#include "core/linearizable/group/group_place.h"
#include "core/ring/ring.h"
#include "ipc/fd_budget.h"
#include "ipc/sockaddr.h"
#include "supervisor/addresses.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

/* The supervisor's own descriptors. For each worker it also holds a client port on each address. */
#define PER_WORKER      4 /* peer port, eventfd, control channel, pipe for the crash report */
#define BESIDES_WORKERS 32

static bool exists(const struct conf *c, const char *what)
{
    char path[CONF_PATH + 32];

    snprintf(path, sizeof path, "%s/%s", c->node.data_dir, what);
    return access(path, F_OK) == 0;
}

/* Does the node receive what is sent to this numeric address? */
static bool listens_on(const struct conf *c, const char *address)
{
    bool everywhere =
        strcmp(c->cluster_address, "0.0.0.0") == 0 || strcmp(c->cluster_address, "::") == 0;

    return everywhere ? addresses_is_local(address) : strcmp(c->cluster_address, address) == 0;
}

/* Is this node one of its own seeds? Blocks while names are resolved. */
static bool is_seed(const struct conf *c)
{
    for (uint32_t i = 0; i < c->cluster.seeds.count; i++) {
        const struct conf_endpoint *seed = &c->cluster.seeds.at[i];
        char found[CONF_BINDS][LIMIT_ADDR];
        const char *why;

        if (seed->port != c->node.gossip_port)
            continue;
        if (strcmp(seed->address, conf_announced(c)) == 0)
            return true;
        for (int k = sockaddr_resolve(seed->address, found, CONF_BINDS, &why); k > 0; k--)
            if (listens_on(c, found[k - 1]))
                return true;
    }
    return false;
}

/* The most groups of one worker: each shard 0 that maps to it, and the other shards on disk. */
static uint32_t most_groups(const struct conf *c)
{
    const struct ring_groups groups = {.databases = (uint8_t)c->cluster.databases,
                                       .db0_linearizable =
                                           c->cluster.db0_mode == CONF_DB0_LINEARIZABLE};
    uint32_t mapped[LIMIT_WORKERS] = {0}, most = 0;
    uint32_t end = exists(c, "shards") ? GROUP_NUMBERS : LIMIT_DATABASES;

    for (struct group_id g = {0}; g.number < end; g.number++) {
        uint16_t worker = group_worker_of(g, (uint16_t)c->node.workers);
        char name[32];

        snprintf(name, sizeof name, "groups/%" PRIu32, g.number);
        if (group_exists(&groups, group_database(g)) && (group_shard(g) == 0 || exists(c, name)) &&
            ++mapped[worker] > most)
            most = mapped[worker];
    }
    return most;
}

/* The budget of the worker that needs the most. `founders` nodes, this one among them, are about to
 * bootstrap a ring; 0: the vnodes on disk are all that is known. Others are assumed to be like this node. */
static struct fd_budget budget_of(const struct conf *c, uint32_t founders)
{
    uint32_t mapped[LIMIT_WORKERS] = {0}, on_disk[LIMIT_WORKERS] = {0};
    uint32_t nodes = c->cluster.seeds.count > 0 ? c->cluster.seeds.count : 1;
    struct fd_budget b = {.workers = c->node.workers,
                          .addresses = c->listen.count,
                          .peer_workers = (nodes - 1) * c->node.workers,
                          .groups = most_groups(c)};

    for (uint32_t p = 0; p < c->cluster.partitions; p++) {
        uint16_t worker = ring_worker_of(p, (uint16_t)c->node.workers);
        char name[32];

        snprintf(name, sizeof name, "vnodes/%" PRIu32, p);
        if (++mapped[worker] > b.partitions)
            b.partitions = mapped[worker];
        if (exists(c, name) && ++on_disk[worker] > b.vnodes)
            b.vnodes = on_disk[worker];
    }
    if (founders > 0) {
        uint32_t copies = conf_replicas(c) < founders ? conf_replicas(c) : founders;
        uint32_t share = (b.partitions * copies + founders - 1) / founders;

        b.vnodes = share > b.vnodes ? share : b.vnodes;
    }
    return b;
}

static struct fd_budget expected_budget(const struct conf *c, uint64_t limit)
{
    if (exists(c, "ring"))
        return budget_of(c, 0);
    if (c->cluster.seeds.count == 0)
        return budget_of(c, 1);
    struct fd_budget founder = budget_of(c, c->cluster.seeds.count);

    /* Resolving the seeds may take long, so it is done only if the start depends on it. */
    return fd_budget_minimum(&founder) <= limit || is_seed(c) ? founder : budget_of(c, 0);
}

static uint64_t supervisor_needs(const struct conf *c, uint64_t workers)
{
    return workers * (PER_WORKER + c->listen.count) + BESIDES_WORKERS +
           (c->node.sentinel_port != 0 ? c->listen.count : 0) +
           (c->node.replica_port != 0 ? c->listen.count : 0);
}

uint64_t descriptors_most_workers(const struct conf *c)
{
    struct rlimit limit = {.rlim_max = RLIM_INFINITY};
    uint64_t workers = LIMIT_WORKERS;

    getrlimit(RLIMIT_NOFILE, &limit);
    while (workers > 0 && supervisor_needs(c, workers) > limit.rlim_max)
        workers--;
    return workers;
}

int descriptors_raise(const struct conf *c, char *error, size_t error_size)
{
    struct rlimit limit;

    if (getrlimit(RLIMIT_NOFILE, &limit) != 0)
        return 0;
    limit.rlim_cur = limit.rlim_max;
    if (setrlimit(RLIMIT_NOFILE, &limit) != 0 && getrlimit(RLIMIT_NOFILE, &limit) != 0)
        return 0;
    uint64_t have = limit.rlim_cur;
    struct fd_budget budget = expected_budget(c, have);
    uint64_t needed = fd_budget_minimum(&budget);
    uint64_t own = supervisor_needs(c, c->node.workers);

    if (have >= needed && have < own) {
        snprintf(error, error_size,
                 "the limit of open files (ulimit -n) is %" PRIu64
                 ", but the supervisor needs %" PRIu64 " for %" PRIu32
                 " workers: raise the limit with ulimit -Hn or with LimitNOFILE= in the "
                 "systemd unit, or use fewer workers",
                 have, own, c->node.workers);
        return -ERR_NOFILES;
    }
    if (have < needed) {
        snprintf(error, error_size,
                 "the limit of open files (ulimit -n) is %" PRIu64 ", but a worker needs %" PRIu64
                 " for its %" PRIu32 " of %" PRIu32
                 " partitions, its linearizable databases and its links, plus one for each client "
                 "(max_clients is %" PRIu32
                 "): raise the limit with ulimit -Hn or with LimitNOFILE= in the "
                 "systemd unit, or use more workers",
                 have, needed, budget.vnodes, c->cluster.partitions, c->node.max_clients);
        return -ERR_NOFILES;
    }
    uint64_t clients = fd_budget_clients(&budget, have);
    if (clients < c->node.max_clients && clients * c->node.workers < c->node.max_clients)
        log_warn("the limit of open files (ulimit -n) is %" PRIu64
                 ": the node will accept about %" PRIu64
                 " clients, although max_clients is %" PRIu32,
                 have, clients * c->node.workers, c->node.max_clients);
    return 0;
}
