/* What INFO and MEMORY report about this node. The engine fills it. */
#ifndef CLOCKWISE_WORKERS_INFO_H
#define CLOCKWISE_WORKERS_INFO_H

#include "core/linearizable/group/group_status.h"
#include "shm/counter.h"
#include "shm/datacenter_stats.h"

#include <stdint.h>

/* Counted by the client side of one worker. Written by its thread alone; the engine may copy it to
 * shared memory whenever it likes. */
struct client_stats {
    uint64_t connected; /* now */
    uint64_t paused;    /* now: not read from, for back-pressure */
    uint64_t blocked;   /* now: in a blocking command, or waiting for the end of CLIENT PAUSE */
    uint64_t watching, watched_keys; /* now: connections with a WATCH, and their keys */
    uint64_t accepted;
    uint64_t rejected; /* over max_clients */
    uint64_t commands;
    uint64_t command_errors;  /* error replies */
    uint64_t protocol_errors; /* connections closed for garbage */
    uint64_t auth_failures;
    uint64_t denied_commands, denied_keys, denied_channels; /* refused by the ACL */
    uint64_t refused, refused_us;          /* see call.h; when the last one was, or 0 */
    uint64_t tls_handshakes, tls_failures; /* finished; given up or refused */
    uint64_t slow_readers;                 /* connections closed for unread output */
    uint64_t subscribers_dropped;          /* closed because they may have missed messages */
    uint64_t input_bytes, output_bytes;
    uint64_t reads, writes; /* system calls on sockets */
    uint64_t pauses;        /* times a connection was stopped for back-pressure */
    uint64_t hits, misses;  /* keys found and not found by reads */
    uint64_t moved;         /* MOVED answers */
    uint64_t buffer_bytes;  /* now: memory in client buffers */
};

/* A linearizable database as a cache. The numbers are sums over its shards. */
struct database_info {
    struct data_config config;
    uint64_t bytes, evicted, keys, expiring, expiring_hashes;
};

struct worker_info {
    bool skips_usage;     /* set by INFO beforehand: it shows neither memory nor CPU time */
    bool standalone;      /* set by INFO: the client is to see a server without cluster mode */
    bool cluster_client;  /* set by INFO: the client adds up the workers of the slot map */
    bool only_database_0; /* set by INFO: another worker of that map reports the other databases */
    bool not_ready;       /* set by INFO: the client is to see a replica without a master */
    bool as_replica;      /* set by INFO: that, or the client uses replica_port, */
    const struct member *master;      /* which reports this master, or NULL */
    uint64_t counters[COUNTER_COUNT]; /* of all workers and of antientropyd: see counter_sum() */
    uint32_t workers;                 /* of this node */
    uint32_t node_pid;                /* of the supervisor */
    uint64_t uptime_s;
    uint16_t tcp_port; /* front port */
    char config_file[256];
    char node_id[2 * NODE_ID_BYTES + 1];
    const char *durability; /* "always", "everysec" or "never" */
    /* The ring is known, and every worker serves and reaches all workers of the live members. */
    bool ring_ready;
    struct group_status replicas[LIMIT_DATABASES];          /* of this node, by database; shard 0 */
    struct datacenter_stats datacenters[LIMIT_DATACENTERS]; /* by site */
    uint32_t selected_database;                             /* set by INFO */
    struct database_info selected;                          /* set by INFO */
    const char *paused_actions;                             /* set by INFO; NULL without a pause */
    uint64_t paused_ms;                                     /* set by INFO */

    /* Of this worker alone. */
    uint32_t worker;
    char worker_id[41]; /* its 40 hex digits in CLUSTER */
    uint64_t memory_bytes, memory_peak_bytes, rss_bytes;
    uint64_t last_sync_us;
    uint32_t partitions_unavailable; /* in which it cannot get the default quorums */
    double cpu_user, cpu_sys;        /* seconds */
};

#endif
