/* The simulated cluster of the linearizable databases, in virtual milliseconds. Each worker runs the real
 * group_set over memory disks. One seed gives one run. */
#ifndef CLOCKWISE_TESTS_GROUP_WORLD_H
#define CLOCKWISE_TESTS_GROUP_WORLD_H

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/group/group_set.h"
#include "core/planted.h"
#include "tests/group/history.h"
#include "tests/group/memory_disk.h"
#include "tests/raft/streams.h"
#include "tests/sim/excuse.h"

#define NODES       16 /* that ever exist; a ring has at most five owners */
#define PLAIN_NODES 8  /* in a run with one data centre */
#define WORKERS     3
#define MANY_GROUPS 64 /* in the runs with many; the others have at most four, besides shards */
#define SHARD_BITS  3  /* at most */
#define GROUPS      (LIMIT_DATABASES << SHARD_BITS) /* every group's number is below this */
#define CLIENTS     6
#define PARTITIONS  8
#define ELECTION_MS 200

#define LONG_TIMEOUT_MS 2000

#define WALL_START_MS 1700000000000

/* A ring document. Members are numbers of nodes; owners are places in `members`. */
struct ring {
    uint64_t epoch;
    uint16_t count;
    uint8_t members[NODES], going[NODES];
    bool left[NODES];
    uint16_t owner[PARTITIONS], next[PARTITIONS];
};

struct publication {
    struct ring_view view;
    struct ring_index index;
};

struct worker {
    struct node *node;
    uint16_t index;
    struct group_set *set; /* NULL: the process does not run */
    struct publication *ring;
    uint64_t life; /* rises when the process ends; its local events are then dropped */
    uint64_t frozen_until_ms, wake_ms;
    uint64_t
        slice_ends_ms; /* a script's time slice takes a millisecond; messages arrive between slices */
    uint64_t progress_ms;           /* when it last saw a sign that a leader works */
    uint32_t spins;                 /* turns in a row that left work */
    uint32_t last_answered[GROUPS]; /* not counting reads that may pass others */
    bool loses_answer;              /* the network loses its next one to a forwarder */
    uint32_t spared_answers;        /* but so many arrive before that */
    bool loses_raft;                /* the network loses its messages to other replicas */
    bool deferring;                 /* row reads may miss */
    uint32_t warm_reads;            /* so many more do not */
    struct {
        struct runner *runner; /* not NULL: it has not run to its end */
        bool suspended;
        int result;
        uint64_t until_ms;
    } scripts[GROUPS];
    struct runner *runners[GROUP_RUNNERS]; /* of the unfinished requests across shards */
};

enum replica_use { REPLICA_CLOSED, REPLICA_OPENING, REPLICA_OPEN, REPLICA_CLOSING };

struct replica {
    struct memory_disk *disk, *backup;
    struct group_disk interface;
    enum replica_use use;
    bool working; /* an EVENT_DISK is due */
    bool broken;  /* it cannot be opened */
};

struct node {
    int number;
    struct node_id id;
    int side;           /* the ring that it follows; each data centre has one */
    bool used, retired; /* it has been in a ring; it never starts again */
    bool stopping, starving;
    bool is_faulty; /* in all views */
    uint16_t worker_count;
    bool old; /* it runs the last release, which speaks PROTOCOL_OLDEST */
    int64_t skew_ms;
    uint64_t slow_disk_ms;   /* added to all work of its disks */
    uint32_t loss;           /* per cent of the messages between it and other nodes */
    uint8_t degraded[NODES]; /* the enum degraded_cause of each node, in its view */
    struct memory_disk_faults disk_faults;
    struct ring_shards shards; /* what its gossipd knows of the sharded database */
    struct worker workers[WORKERS];
    struct replica replicas[GROUPS];
    struct event *lost; /* messages to it that may still arrive, newest first */
};

enum event_kind {
    /* For one life of a worker. */
    EVENT_WAKE,
    EVENT_OPENED,
    EVENT_CLOSED,
    EVENT_DISK,
    EVENT_FETCHED,
    EVENT_VIEW,
    EVENT_LINK_DOWN,
    /* For a worker. */
    EVENT_MESSAGE,
    /* For the world. */
    EVENT_CLIENT,
    EVENT_CALL,
    EVENT_QUEUES,
    EVENT_COORDINATION,
    EVENT_TRACKING,
    EVENT_TXN_CLIENT,
    EVENT_SHARDING,
    EVENT_FOLLOWER_CLIENT
};

struct event {
    enum event_kind kind;
    struct worker *worker, *from;
    struct event *older; /* among the lost messages */
    uint64_t life;
    uint32_t number; /* of a group or a client */
    bool flag;       /* create or remove the disk */
    void (*call)(struct worker *w);
    size_t len;
    uint8_t bytes[];
};

/* What a seed decides about its run. Chances are per cent. */
struct profile {
    uint32_t revivals; /* a new leader gets the messages that were taken for lost */
    uint32_t readers;  /* connections that hardly write */
    uint32_t loss, duplicates, delays, aimed, again, writes, expiries;
    uint32_t jitter_ms, sync_ms, fault_ms, client_ms, timeout_ms;
    uint32_t clients, depth, keys, sessions, batch_bytes, slice_bytes, budget_bytes;
    uint32_t coordinator_bytes;
    uint32_t cold;       /* row reads that find their page missing */
    uint32_t faults;     /* a bit for each kind in use */
    bool destructive;    /* faults may destroy one replica of a group at a time */
    bool disaster;       /* the run includes a lost majority */
    bool stream_clients; /* with `coordination`: it has those of streams.c too */
    bool flushes;        /* clients send FLUSHDB */
    bool queues;         /* it has the clients of queues.c, and scripts */
    bool
        coordination; /* it has those of coordination.h, and each node has a monotonic clock of its own */
    struct data_settings settings;
    uint8_t replicas;
    struct memory_disk_options disk;
};

struct dc {
    uint64_t id;
    enum datacenter_state state;
};

struct world {
    struct random_streams streams;
    struct profile profile;
    uint64_t seed, now_ms, hash;
    uint64_t round_trip_ms;           /* between any two nodes, besides the usual delays */
    uint64_t clocks_lost_until_ms;    /* the network loses the messages that report a clock */
    uint64_t script_ms;               /* not 0: the next script takes this long */
    uint64_t time_ms, latest_time_ms; /* of the last transaction, and the latest of any */
    bool logging, chaos, bootstrapped, split;
    bool clients_run, coordinating, errors_forbidden;
    uint8_t protocol;          /* see group_sim_use_protocol() */
    bool followers;            /* the run is that of follower_run.c */
    bool archives;             /* the run is that of archive_run.c */
    bool splits;               /* it has the splits of split_run.c */
    bool bootstrap_lost;       /* the network loses the requests to bootstrap a shard */
    bool ran_short;            /* of disk space or memory, at some time */
    bool starving;             /* allocations of the running worker may fail */
    bool fails_over;           /* the drill of failover.c has begun, */
    uint32_t failing_database; /* and each node's `shards` is about this database */
    uint32_t timeout_ms;
    struct ring_groups groups;
    uint32_t group_count; /* of the unsharded databases */
    bool many_groups;     /* each of 16 databases also has three shards that are not open */
    uint8_t shard_bits;   /* not 0: the database `group_count` is to have 2^shard_bits shards */
    uint8_t final_bits;   /* `shard_bits` after the last split */
    bool ordered;         /* of the sharded database */
    struct ring rings[LIMIT_DATACENTERS]; /* of the data centres, or of the two sides of a split */
    uint8_t dc_count;                     /* 0 in a run with one data centre */
    struct dc dcs[LIMIT_DATACENTERS];
    uint64_t distance_ms;                             /* the round trip between two data centres */
    struct ring_placement placement[LIMIT_DATABASES]; /* by the data centres' numbers */
    int node_count;
    struct node nodes[NODES];
    bool cut[NODES][NODES]; /* from, to */
    bool tracks_loss;       /* for the workers that start from now on */
    struct worker *running;
    struct node *excused; /* from errors_forbidden */
    uint8_t excused_dcs
        [GROUPS]; /* likewise: a bit for each data centre whose clients the group need not serve */
    uint32_t era[GROUPS], writes[GROUPS], reads[GROUPS];
};

extern struct world world;

#define FOR_NODES(n) for (struct node *n = world.nodes; n < world.nodes + world.node_count; n++)
#define FOR_WORKERS(w, n)                                                                          \
    for (struct worker *w = (n)->workers; w < (n)->workers + (n)->worker_count; w++)

/* The groups of the unsharded databases; the shards; both. */
#define FOR_GROUPS(g) for (uint32_t g = !world.groups.db0_linearizable; g < world.group_count; g++)
#define FOR_SHARDS(g)                                                                              \
    for (uint32_t g = world.group_count; g < world_groups_end(); g += LIMIT_DATABASES)
#define FOR_ALL_GROUPS(g)                                                                          \
    for (uint32_t g = !world.groups.db0_linearizable; g < world_groups_end();                      \
         g += g < world.group_count || world.many_groups ? 1 : LIMIT_DATABASES)

static inline uint32_t world_groups_end(void)
{
    if (world.many_groups)
        return MANY_GROUPS;
    return world.shard_bits > 0 ? (uint32_t)LIMIT_DATABASES << world.shard_bits : world.group_count;
}

/* Most runs have no election_grace, because their faults then cause more elections. */
static inline uint32_t world_grace_ms(void)
{
    return world.seed % 19 == 15 || world.seed % 19 == 16 ? 2 * ELECTION_MS : 0;
}

static inline bool world_is_shard(uint32_t group)
{
    return world.shard_bits > 0 && group % LIMIT_DATABASES == world.group_count;
}

static inline bool world_is_excused(const struct node *n, uint32_t group)
{
    return n == world.excused || (world.excused_dcs[group] >> n->side & 1);
}

#define LOG(...) (world.logging ? world_log(__VA_ARGS__) : (void)0)

/* The generator of the file that calls it. */
static inline struct rand *world_rand(void)
{
    return streams_get(&world.streams, RANDOM_STREAM);
}

/* For a file with several sources of faults. */
static inline uint32_t below_in(enum random_stream stream, uint64_t bound)
{
    return (uint32_t)rand_below(streams_get(&world.streams, stream), bound);
}

static inline bool chance_in(enum random_stream stream, uint32_t per_cent)
{
    return per_cent > 0 && below_in(stream, 100) < per_cent;
}

static inline uint32_t below(uint64_t bound)
{
    return below_in(RANDOM_STREAM, bound);
}

static inline bool chance(uint32_t per_cent)
{
    return chance_in(RANDOM_STREAM, per_cent);
}

static inline struct node *node_of(const struct node_id *id)
{
    ASSERT(id->b[0] >= 1 && id->b[0] <= NODES);
    return &world.nodes[id->b[0] - 1];
}

/* world.c. A failure's text begins with the name of the violated property. It ends the process. */
void world_log(const char *format, ...) __attribute__((format(printf, 1, 2)));
_Noreturn void world_fail(const char *format, ...) __attribute__((format(printf, 1, 2)));
struct event *world_schedule(enum event_kind kind, struct worker *w, uint64_t delay_ms, size_t len);
/* Call the function later, unless the chaos has ended by then. */
void world_later(void (*call)(struct worker *w), struct worker *w, uint64_t delay_ms);
void world_run(uint64_t ms);
bool world_run_until(bool (*reached)(void), uint64_t limit_ms);
/* Mostly one of a node in the ring. */
struct worker *world_any_worker(void);
/* One of an unsharded database; one of the sharded database. */
uint32_t world_any_group(void);
uint32_t world_any_shard(void);
/* Blocks from malloc() and its relatives that are not freed. */
int64_t world_allocations(void);

/* What the code under test calls instead of malloc() and its relatives (scripts/sim.mk). */
void *world_malloc(size_t size);
void *world_calloc(size_t count, size_t size);
void *world_realloc(void *old, size_t size);

/* worker.c */
struct worker *worker_owning(struct node *n, uint32_t group);
void worker_launch(struct worker *w);
void worker_kill(struct worker *w, bool noticed);
void worker_report_down(struct worker *about, struct worker *at);
/* Deliver the messages to a node that were taken for lost, or forget them. */
void worker_revive_lost(struct node *n, bool deliver);
void worker_set_timeouts(uint32_t timeout_ms);
/* On its monotonic clock. */
uint64_t worker_now_ms(const struct worker *w);
/* Begin and end an iteration of the worker's event loop. */
void worker_enter(struct worker *w);
void worker_leave(struct worker *w);
void worker_leave_for_later(struct worker *w);
/* Returns false if the event was postponed. */
bool worker_handle(struct event *e);
struct memory_disk *worker_new_disk(const struct raft_stored *stored);
/* Pass on a change of the node's disks or of their faults. */
void worker_disks_changed(struct node *n);
void worker_status(struct node *n, uint32_t group, struct group_status *out);

/* runners.c: the callbacks of group_set_host for a request on a stack of its own. */
int runners_execute(uint32_t group, const struct data_keyspace *keyspace, struct buf *effects,
                    struct slice request, uint32_t flags, struct resp_out *reply);
int runners_start(struct worker *w, struct group_id runner, const struct data_keyspace *keyspace,
                  struct buf *effects, struct slice request, uint32_t flags,
                  struct resp_out *reply);
int runners_resume(struct worker *w, struct group_id runner, bool cancel);
int runners_suspend(void *worker, struct group_id runner);
void runners_free(void);

/* progress.c */

/* Where the ring wants each group, since the last healing. */
extern struct wish {
    uint32_t count, learners;
    struct node *nodes[LIMIT_REPLICAS + LIMIT_DATACENTERS]; /* voters, then non-voting replicas */
} wishes[GROUPS];

void progress_take_wishes(void);
bool progress_is_wanted(uint32_t group, const struct node *n);
uint64_t progress_patience_ms(void);
void progress_await(bool (*reached)(void), const char *failure);
bool progress_converged(void);
void progress_await_service(void);
void progress_pause_clients(void);
/* It leaves the clients paused. */
void progress_converge_under_load(const char *failure);
void progress_heal(void);
/* The clients are paused. */
void progress_check_replicas(void);

/* disaster.c. Two or all of a group's three nodes lose their disks, except that one may return with the old era. */
void disaster_lose_majority(uint32_t group);
/* Only this group loses its replicas, but all of them. */
void disaster_lose_group(uint32_t group);
/* Only this group loses the replicas of its three voters but one, which may lag. */
void disaster_lose_voters(uint32_t group);
void disaster_force_recover(uint32_t group, struct node *survivor);

/* rings.c */
void rings_bootstrap(int side, uint32_t nodes);
bool rings_has(const struct node *n);
uint32_t rings_owners(int side);
struct publication *rings_publish(const struct node *n);
/* Each worker gets its node's ring after a delay of its own. */
void rings_gossip(void);
/* Give the last data centre of this node's view the ring of that data centre. */
void rings_add_remote(struct ring_view *v, const struct node *n, int dc);
/* The nodes that should hold the group in this node's opinion, the preferred leader first. */
void rings_wish(const struct node *n, uint32_t group, struct wish *out);
void rings_change(int side);
/* New nodes replace some of the owners, if any are left. */
void rings_renew(int side);
bool rings_replace(struct node *n);
void rings_split(uint32_t sides);
void rings_merge(void);
void rings_settle(void);

/* placement/datacenters.c. Its header has the rest. */
/* Adapt the profile, and found the rings. */
void datacenters_bootstrap(void);
void datacenters_place_any(uint32_t database);
/* Add the data centres and the placements to a view that has its local ring. */
void datacenters_fill_view(struct ring_view *v, const struct node *n);
void datacenters_start_faults(void);

/* placement/placement.c */
void placement_check_wishes(void);
/* Some of the drills. It needs a healthy cluster, and leaves the clients paused. */
void placement_drill(void);
/* Single drills. The groups are where they should be, and the clients are paused. */
void placement_drill_moves(void);
void placement_drill_hiccup(void);

/* placement/failover.c. The drill needs a healthy cluster, and no other checker may follow it. */
#define FAILOVER_TOKEN ((uint64_t)1 << 52)
void failover_drill(void);
/* Only its last part, in which the home restarts and a standby dies. */
void failover_drill_outage(void);
void failover_reply(const struct worker *w, uint64_t token, int status, struct slice reply);
/* A worker sets this replica aside as superseded. */
void failover_keep(uint32_t group, const struct memory_disk *disk);

/* clients.c */
void clients_start(void);
void clients_step(uint32_t client);
void clients_reply(struct worker *w, uint64_t token, int status, struct slice reply);
void clients_disconnect(const struct worker *w);
void clients_read_all(struct worker *w, uint32_t group);
void clients_run_script(struct worker *w, uint32_t group);
/* More requests, and more bytes of replies, than a session may have in flight. */
void clients_flood(struct worker *w, uint32_t group);
bool clients_idle(void);
/* While the clients are paused: give one a new connection, and have it send a command for the first key. */
void clients_connect(uint32_t client, struct worker *w, uint32_t group);
void clients_send(uint32_t client, enum command_kind kind, bool script);
uint32_t clients_pending(uint32_t client);

/* queues.c. Its tokens have this bit, and its requests have the tag 0. */
#define QUEUES_TOKEN ((uint64_t)1 << 32)
/* It repeats itself until the chaos ends. */
void queues_step(void);
void queues_reply(struct worker *w, uint64_t token, int status, struct slice reply);
void queues_disconnect(const struct worker *w);
/* The host's `wants` and `emit`. */
bool queues_wants_message(void *worker, uint8_t kind);
void queues_emit(void *worker, uint32_t database, uint8_t kind, uint8_t channels,
                 struct slice subject, struct slice body);
void queues_applied(const struct raft_entry *entry);
/* Check all that the clients were told, and cancel their waits. The cluster must be healthy. */
void queues_check(void);
/* After queues_check(). */
void queues_drill(uint32_t group, struct node *leader, bool may_kill);

/* coordination.c, like queues.c */
#define COORDINATION_TOKEN ((uint64_t)1 << 33)
void coordination_step(void);
void coordination_reply(struct worker *w, uint64_t token, int status, struct slice reply);
void coordination_disconnect(const struct worker *w);
void changes_applied(const struct raft_entry *entry);
void coordination_check(struct node *leader, bool may_kill);

/* cache.c: the first and the last need a healthy cluster. */
void cache_start(void);
void cache_step(void);
void cache_check(void);

/* tracking.c, like queues.c */
#define TRACKING_TOKEN ((uint64_t)1 << 36)
void tracking_step(void);
void tracking_reply(struct worker *w, uint64_t token, int status, struct slice reply);
void tracking_access(void *worker, struct group_id group, enum data_access kind, uint64_t token,
                     struct slice key);
void tracking_disconnect(const struct worker *w);
/* Cut the cache off while its keys are written, and then start no further round. The other clients are paused. */
void tracking_drill(void);

/* The sharded database. sharded.h has what only its files share. Its tokens have this bit. */
#define SHARDED_TOKEN ((uint64_t)1 << 40)
/* Adapt the profile; after the cluster has started, do the whole run. */
void sharded_run_choose(void);
void sharded_run(void);
void sharded_run_reply(struct worker *w, uint64_t token, int status, struct slice reply);
void sharded_run_disconnect(const struct worker *w);
void sharding_step(void);
/* Shard the database, if the attempts during the faults have not. The cluster is healthy. */
void sharding_finish(void);
void txn_clients_step(uint32_t client);
uint32_t txn_clients_unanswered(void); /* without those that wait for a key */
bool txn_clients_idle(void);
/* In an iteration of the worker: each of its clients that can sends a SET of its own key. */
void txn_clients_write_strings(const struct worker *w);
void txn_cache_access(struct worker *w, enum data_access kind, struct slice key);
/* The transactions and requests that hold or await locks in the leaders. */
uint32_t txn_steps_count_owners(bool log);
/* Note an execution that has ended with this result. */
void txn_record_execution(const struct data_keyspace *keyspace, struct slice request, int result,
                          bool has_effects, const struct resp_out *reply);
void txn_record_applied(const struct raft_entry *entry);
/* Execute a request as a worker's script runner does. */
int txn_script_execute(const struct data_keyspace *keyspace, struct buf *effects,
                       struct slice request, uint32_t flags, struct resp_out *reply);

/* Reads from followers, like the sharded database. Its files are in followers/. */
#define FOLLOWER_TOKEN ((uint64_t)1 << 44)
void follower_run_choose(void);
void follower_run(void);
/* The worker's rows may be between two states: have a new client read them at once. */
void follower_clients_aim(struct worker *w);
/* The running worker begins a read on its replica's rows. */
void follower_check_rows(uint32_t group);
void follower_clients_step(uint32_t client);
void follower_clients_reply(uint64_t token, int status, struct slice reply);
void follower_clients_disconnect(const struct worker *w);

/* timing.c: drills on a healthy cluster, for a group on these nodes. The caller heals the faults that they leave. */
void timing_drill_clocks(uint32_t group, struct node *const *nodes, uint32_t count);
void timing_drill_slow(uint32_t group, struct node *const *nodes, uint32_t count);

void timing_drill_long(uint32_t group, struct node *const *nodes, uint32_t count);

/* early_reads.c. The scenes need a healthy cluster with one data centre, and no other checker may follow them. */
#define EARLY_READS_TOKEN ((uint64_t)1 << 48)
void early_reads_play(uint32_t database);
void early_reads_reply(uint64_t token, int status, struct slice reply);
/* Returns false if the worker has no part in them. */
bool early_reads_access(const struct worker *w, enum data_access kind, uint64_t token);

/* degraded.c. The drill needs a healthy cluster with one data centre. It finds and leaves the clients paused. */
#define DEGRADED_DRILL_EVERY 5 /* seeds */
void degraded_drill(uint32_t group);

/* faults.c */
uint32_t faults_choose(void);
/* The bits of profile.faults for the kinds with this name. */
uint32_t faults_named(const char *name);
void faults_start(void);
/* Perhaps hit this worker in a moment. */
void faults_aim(struct worker *w);
void faults_kill_node(struct node *n, bool noticed);
void faults_start_node(struct node *n);
void faults_wipe(struct node *n);
void faults_isolate(const struct node *n, bool inbound, bool outbound);
/* A majority of the group's replicas cannot be opened, or can again. Their workers start again. */
void faults_set_broken(uint32_t group, bool broken);
void faults_set_stopping(struct node *n);
bool faults_leads_others(const struct node *n);
void faults_heal(void);

#endif
