/* The simulated world of build/raft-sim: one group on a few nodes, in virtual milliseconds. The nodes
 * use the public headers of core/linearizable/raft only. One seed gives one run. */
#ifndef CLOCKWISE_TESTS_RAFT_SIM_H
#define CLOCKWISE_TESTS_RAFT_SIM_H

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/raft/raft.h"
#include "core/planted.h"
#include "core/protocol.h"
#include "tests/raft/streams.h"
#include "tests/raft/timeline.h"

#define NODES       6
#define ROWS        4
#define LOG_MAX     32768
#define CONFIGS_MAX 4096
#define ERAS_MAX    16
#define HELD_MAX    64
#define DATA_MAX    64
#define ELECTION_MS 300
#define RETRY_MS    20
#define PING_MS     50
#define PIECE_MAX   8000

#define MEAN_ENTRY_BYTES ((9 + DATA_MAX) / 2 + RAFT_ENTRY_OVERHEAD)

/* A log entry as stored. A data entry puts `value` into `row`. */
struct record {
    uint64_t term, time_ms;
    uint64_t value; /* of a configuration entry: its place in world.configs */
    uint8_t kind, row, len;
};

struct state {
    uint64_t rows[ROWS];
    struct raft_point applied;
    uint64_t complete;
    bool damaged;
};

/* The files of a replica. */
struct image {
    bool exists;
    uint64_t era;
    struct raft_vote vote;
    struct raft_base base;
    struct state state;
    uint64_t last;
    struct record log[LOG_MAX]; /* by index; must be the last field */
};

enum write_kind {
    WRITE_VOTE,
    WRITE_APPEND,
    WRITE_TRUNCATE,
    WRITE_STATE,
    WRITE_COMPACT,
    WRITE_INSTALL
};

struct write {
    enum write_kind kind;
    uint64_t index;
    bool keep_log;
    struct raft_vote vote;
    struct record record;
    struct state state;
    struct raft_base base;
};

struct disk {
    struct image cached, durable, backup;
    struct write *queue; /* in the page cache, not yet durable */
    size_t queued, capacity;
    uint64_t done; /* writes that have left the queue */
    uint64_t stalled_until_ms, full_until_ms;
    uint64_t slow_ms; /* each sync takes this much longer, and they do not overlap */
};

/* A reply that waits for its ticket. */
struct held {
    struct raft_ticket ticket;
    bool is_read;
    uint8_t row;
    uint64_t value;
    uint64_t floor; /* a read must show this index or a later one */
};

struct outgoing_snapshot {
    bool open;
    uint8_t first_row, cursor;
    uint64_t released, pieces, values[ROWS]; /* of the pieces that were read so far */
    bool exact;
    struct state last; /* when the last piece was read */
};

/* A resumable snapshot's rows survive a restart. The checkpoints of the last ones may not. */
struct stage {
    uint64_t voter;  /* of the replica that began it */
    uint64_t starts; /* how often it has received the first row */
    size_t count;
    uint8_t checkpoints[ROWS][RAFT_CHECKPOINT_HEAD + 1];
};

struct node {
    int number;
    struct node_id id;
    struct disk disk;
    bool up, unfit;
    uint64_t life; /* rises when the replica stops; events of earlier lives are dropped */
    uint64_t frozen_until_ms, wake_ms, pong_ms[NODES];
    bool measured[NODES]; /* the round trip to that node, since this replica has started */
    int64_t skew_ms;
    uint64_t link_rate,
        link_busy_ms; /* bytes of entries and pieces that reach it in a second; 0: any */
    struct node_id wanted[NODES];
    uint32_t wanted_count;

    struct raft *raft; /* NULL: no replica runs */
    struct state state;
    int syncs; /* in flight */
    uint64_t staged[ROWS];
    struct stage stage;
    struct outgoing_snapshot snapshots[NODES];
    uint8_t entry_bytes[RAFT_CONFIG_BYTES];
    bool recovering;

    uint64_t speculative[ROWS], speculative_term;
    struct held held[HELD_MAX];
    int held_count, requests;

    uint64_t checked_commit, checked_term, checked_config;
};

enum event_kind {
    EVENT_MESSAGE,
    EVENT_PING,
    EVENT_PONG,
    EVENT_LINK_DOWN,
    EVENT_SYNCED,
    EVENT_WAKE,
    EVENT_PING_TIMER,
    EVENT_START,
    EVENT_WANT,
    EVENT_CLIENT,
    EVENT_FAULT,
    EVENT_AIMED_FAULT,
    EVENT_MEND_LINKS
};

struct event {
    enum event_kind kind;
    int node, from;
    uint64_t life, position;
    struct raft_mark mark;
    struct raft_msg msg;
    uint8_t bytes[]; /* of the message's BYTES fields */
};

/* What a seed decides about its run. Chances are per cent. */
struct profile {
    uint32_t loss, duplicates, delays, aimed, cold_reads, writes;
    uint32_t jitter_ms, sync_ms, fault_ms, client_ms, flush_entries;
    uint32_t faults; /* a bit for each kind in use */
    bool reckless;   /* faults may destroy a majority */
    uint32_t batch_bytes, window_bytes, backlog_bytes;
};

#define TOTALS(X)                                                                                  \
    X(writes)                                                                                      \
    X(reads)                                                                                       \
    X(leaders)                                                                                     \
    X(truncations)                                                                                 \
    X(snapshots)                                                                                   \
    X(resumptions)                                                                                 \
    X(changes)                                                                                     \
    X(releases)                                                                                    \
    X(faults)                                                                                      \
    X(recoveries)                                                                                  \
    X(stranded_leaders)                                                                            \
    X(unrecoverable)

struct totals {
#define X(name) uint64_t name;
    TOTALS(X)
#undef X
};

struct world {
    struct random_streams streams;
    struct profile profile;
    int protocol;
    uint64_t now_ms, hash, messages, next_value;
    uint64_t round_trip_ms; /* between any two nodes, besides the usual delays */
    bool tracing, chaos, clients;
    bool retains_log;  /* the hosts keep all the log that raft_log_retention() names, and no more */
    char failure[256]; /* empty until a checker fails */
    struct node nodes[NODES];
    bool cut[NODES][NODES]; /* from, to */
    struct raft_member initial_voters[NODES];
    uint32_t initial_count, era_number;
    struct node_id wanted[NODES];
    uint32_t wanted_count;
    void (*scene)(void); /* not NULL: the run has this drill, and no other fault */
    /* For slow.c. */
    bool slow;
    const struct node *standby;
    uint32_t piece_bytes, throttle_floor;
    uint64_t estimated_bytes; /* of a snapshot */

    uint32_t losses; /* disks and states destroyed, and forced recoveries */
    struct raft_config configs[CONFIGS_MAX];
    size_t config_count;
    struct totals totals;
};

extern struct world world;

/* The generator of the file that calls it. */
static inline struct rand *world_rand(void)
{
    return streams_get(&world.streams, RANDOM_STREAM);
}

static inline uint64_t below(uint64_t bound)
{
    return rand_below(world_rand(), bound);
}

static inline bool chance(uint32_t per_cent)
{
    return per_cent > 0 && below(100) < per_cent;
}

static inline struct node *node_of(const struct node_id *id)
{
    ASSERT(id->b[0] >= 1 && id->b[0] <= NODES);
    return &world.nodes[id->b[0] - 1];
}

#define FOR_NODES(n) for (struct node *n = world.nodes; n < world.nodes + NODES; n++)

/* run.c. Returns false if a checker failed: see world.failure. */
bool run_seed(uint64_t seed, bool tracing);
/* Later runs play only this scene. Returns false if there is none of that name. */
bool run_use_scene(const char *name);
bool run_failed(void);
void run_for(uint64_t ms);
void trace(const char *format, ...) __attribute__((format(printf, 1, 2)));
void fail(const char *format, ...) __attribute__((format(printf, 1, 2)));

/* slow.c. Node 0 leads the first three nodes. */
void slow_run(uint64_t seed);

/* event.c: events and the network. */
struct event *event_add(enum event_kind kind, int node, uint64_t delay_ms);
void net_send(enum event_kind kind, int from, int to, const struct raft_msg *m);

/* disk.c */
void image_copy(struct image *to, const struct image *from);
uint64_t image_term(const struct image *image, uint64_t index);
const struct raft_config *image_config(const struct image *image);
void disk_write(struct disk *d, const struct write *w);
void disk_sync(struct disk *d, uint64_t position);
void disk_power_cut(struct disk *d);
/* Both images become `stored`, or cease to exist if that is NULL. */
void disk_format(struct disk *d, const struct raft_stored *stored);
void disk_renew_voter(struct disk *d);

/* host.c */
struct raft_host host_of(struct node *n);
void host_keep_staged(struct node *n, size_t checkpoints);
struct raft_entry host_entry(struct node *n, uint64_t index);

/* node.c */
void node_start(struct node *n);
void node_stop(struct node *n);
void node_set_clock(struct node *n);
void node_step(struct node *n);
void node_take_wanted(struct node *n);
bool node_is_wanted(const struct node *n);
/* Returns false if the event was postponed. */
bool node_handle(struct node *n, struct event *e);

/* client.c */
void client_arrive(void);
void client_execute(struct node *n);
void client_reply(struct node *n);

/* fault.c */
/* Bits of profile.faults: power cuts, isolation and false link-down notices. */
#define ELECTION_FAULTS (1u << 1 | 1u << 2 | 1u << 5)
void fault_inject(void);
void fault_aim(const struct node *n);
void fault_hit(struct node *n);
void fault_kill(struct node *n, bool noticed);
void fault_isolate(const struct node *n, bool inbound, bool outbound);
void fault_damage_state(struct node *n);
void fault_choose_wanted(void);
bool fault_force_recover(void);
void fault_end_slowness(void);
void fault_heal(void);

/* check.c */
void check_reset(void);
void check_node(struct node *n);
void check_append(const struct node *n, uint64_t index);
void check_send(const struct node *n, const struct raft_msg *m);
void check_new_era(const struct node *n, const struct raft_status *before);
void check_release(const struct node *n);
void check_durable(void);
uint64_t check_read_floor(const struct node *n);
void check_reply(const struct node *n, const struct held *h);
/* Does the member's replica still exist, in this era? */
bool member_intact(const struct raft_member *m, uint64_t era);
/* Could the node win an election if all nodes lost power now? */
bool could_win(const struct node *n);

#endif
