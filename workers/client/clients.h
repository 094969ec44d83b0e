/* All client connections of one worker: accepting, finding, counting, slowing down, ending them.
 * Used by workers; one thread; nothing here blocks. */
#ifndef CLOCKWISE_WORKERS_CLIENTS_H
#define CLOCKWISE_WORKERS_CLIENTS_H

#include "base/log.h"
#include "core/available/object/object.h"
#include "core/linearizable/data/data_timing.h"
#include "core/linearizable/group/group_table.h"
#include "ipc/loop.h"
#include "ipc/wire.h"
#include "workers/acl/acl.h"
#include "workers/acl/acl_log.h"
#include "workers/client/activity.h"
#include "workers/client/backlog.h"
#include "workers/client/database_target.h"
#include "workers/client/engine.h"
#include "workers/client/listing.h"
#include "workers/client/lookahead.h"
#include "workers/client/pending.h"
#include "workers/resp/resp_parse.h"

#define CLIENTS_SCRATCH      (64u << 10) /* bytes of one read */
#define CLIENTS_ARRIVED      (16u << 10) /* bytes of earlier reads that may wait for it */
#define CLIENTS_BUCKETS      4096        /* of the index by id */
#define CLIENTS_LISTENERS    33
#define CLIENTS_HANDSHAKE_MS 10000u
#define CLIENTS_BATCH_WAITS  5 /* times fallback_after: the timeout of a batch of reads */
#define CLIENTS_COALESCE_US  5000u
#define CLIENTS_RETRY_US     2000 /* stalled connections try again at least so often */

/* Which listening socket a connection came through. */
enum clients_port {
    CLIENTS_FRONT,   /* any key is served */
    CLIENTS_WORKER,  /* keys of other workers are answered with MOVED, a few times */
    CLIENTS_REPLICA, /* of a listener only: its connections are CLIENTS_FRONT, with `as_replica` */
    CLIENTS_SENTINEL /* only the commands with CMD_SENTINEL */
};

#define CLIENTS_NO_WORKER UINT16_MAX

struct acl_store;
struct conn;

struct conn_list {
    struct conn *first, *last;
};

/* Walks over keys, of one kind: those that are soon done do not wait for others (workers/available/scan/key_walk.h). */
struct walkers {
    struct conn_list line; /* connections that wait for their turn */
    uint32_t lanes;        /* partitions that are looked through just now */
};

/* This worker's requests for one group. */
struct clients_group {
    uint32_t requests;     /* without a reply */
    uint32_t crossing;     /* of these, those that may need other shards too */
    bool busy;             /* the group takes no request until it has answered one */
    uint64_t timed_out_us; /* when a request last timed out; 0: never */
    uint64_t
        leaderless_us;     /* since when requests across shards have seen no leader; 0: they have */
    struct conn_list line; /* connections that wait for room */
};

struct clients_listener {
    struct clients *clients;
    struct loop_watch watch;
    int fd; /* not owned */
    enum clients_port port;
};

/* Bytes of one read whose commands have not been run yet. */
struct arrival {
    struct conn *conn;
    size_t len;
    size_t foreseen; /* so many of them lookahead_add() has taken */
};

/* A few connections are read before any of their commands is run, so that their keys can be prefetched together.
 * Nothing stays here beyond the turn, and no connection is closed meanwhile. */
struct arrivals {
    uint32_t count;
    struct arrival each[LIMIT_PREFETCH];
    struct lookahead lookahead;
    size_t len; /* of all: they lie one after the other */
    uint8_t bytes[CLIENTS_ARRIVED + CLIENTS_SCRATCH];
};

/* What the lower folders need from workers/connection/, which fills it in. */
struct clients_hooks {
    void (*flush_turn)(void *clients);        /* see clients_finish_turn() */
    void (*retry_due)(void *clients);         /* see clients_stall() */
    void (*users_changed)(struct clients *c); /* clients_users_changed() */
    void (*const *spread_ops)(struct clients *c, uint64_t asker, struct slice words,
                              struct resp_out *out); /* by enum spread_op */
    pending_answer_fn *answer_update;                /* database_update_answer() */
};

struct clients {
    struct loop *loop;
    struct engine *engine;
    struct clients_hooks hooks;
    struct client_stats stats;
    uint64_t started_s; /* on the wall clock */
    struct resp_limits limits;
    struct pending_table pending;

    uint64_t last_batch;        /* the ID of the latest batch of reads */
    uint32_t batched_reads;     /* in the connections' batches */
    struct read_shares *shares; /* NULL until this worker serves one */

    struct acl acl;              /* the users as this worker knows them */
    struct acl_store *acl_store; /* where they come from; may be NULL */
    struct acl_log acl_log;
    struct loop_timer rescue_timer; /* ends the rescue logins */
    struct activity activity;
    struct handler_run run;    /* in progress */
    struct data_timing timing; /* of the latest reply that had one */
    struct clients_backlog backlog;

    /* Clients of sentinel_port may have no password, so they share neither of these with the others. */
    struct acl sentinel_acl; /* only the default user, with sentinel_password */
    struct pubsub *sentinel_pubsub;

    /* The state of higher folders. clients_open() allocates it. */
    struct key_order *order;
    struct monitor *monitor;
    struct tracking *tracking;
    struct sentinel *sentinel;

    struct ring_gate gates[RING_GATES];
    uint32_t gated,
        restored;      /* a bit for each database that any gate, or that of a restore, closes */
    bool awaits_gates; /* a connection does, in clients_await_gates() */

    bool pausing, pause_all; /* CLIENT PAUSE: writes, or all commands, wait */
    bool pause_of_cluster;
    bool holds_writes; /* see clients_hold_writes() */
    uint64_t pause_until_us;
    struct loop_timer pause_timer;

    struct clients_listener listeners[CLIENTS_LISTENERS];
    uint32_t listener_count;
    uint64_t capacity;    /* connections for which this worker has descriptors */
    uint32_t revocations; /* see clients_revocations_pending() */
    bool yielding;        /* full, or a busy leader: other workers accept on the shared listeners */
    struct loop_timer
        balance; /* armed while the others accept, because this one has more than its share */
    uint64_t no_balance_until_us;
    struct log_limit capacity_log, subscriber_log, read_ahead_log;
    bool draining;
    uint32_t cluster_clients; /* connections to worker ports */
    struct listing listing;

    struct conn *buckets[CLIENTS_BUCKETS];
    struct conn_list active;    /* by last activity, newest last */
    struct conn_list idle;      /* silent for long: they hold no memory; also by last activity */
    struct conn_list stalled;   /* waiting for the engine to take requests, or for memory */
    struct conn_list throttled; /* waiting for room in the write buffers of database 0 */
    struct conn *dirty;         /* have something to do at the end of this turn */

    struct walkers walkers[2]; /* short walks, and long ones */
    struct conn *called;       /* the first of their line, whose turn it is now, or NULL */

    struct group_table groups; /* of struct clients_group; one whose line may not be empty is due */
    struct buf request;        /* scratch for encoding a request to a group */
    struct database_target target;               /* of that request */
    uint32_t database_requests[LIMIT_DATABASES]; /* the sums of the shards' `requests` */
    uint64_t
        probed_us[LIMIT_DATABASES]; /* when a timeout last made this worker look for all leaders */

    /* Connections whose long request waits for group_set_may_cross(), and a bit for each line that may not be empty. */
    struct conn_list crossing[LIMIT_DATABASES];
    uint32_t crossing_lines;

    size_t input_bytes;     /* memory that the connections hold for commands */
    size_t output_bytes;    /* and for replies */
    struct conn *favoured;  /* may take memory beyond the limit of all, or NULL */
    uint64_t tls_logged_us; /* when a failed handshake was last named in the log */
    bool pressure;          /* as the engine said at the start of this turn */
    bool answered;          /* an answer came in this turn: stalled connections may try again */
    size_t turn_output;     /* bytes of replies to the commands of this turn */
    uint32_t turn_commands;
    bool turn_over; /* enough has been done in this turn: commands wait for the next */
    struct loop_task flush;
    struct loop_timer retry, tick;
    struct loop_hook hook;

    struct buf *large_reply; /* during clients_group_large_reply() */
    struct resp_out discard; /* where replies go that nobody wants */
    struct object object;    /* scratch for reading answers */
    struct buf counter;      /* likewise: see call_counter() */
    struct arrivals arrivals;
};

/* The engine's answer to a token. Unknown tokens are ignored. May be called from within
 * the function that has got the token. */
void clients_reply(struct clients *c, uint64_t token, const struct coord_reply *answer);

/* The same for a request that pending_answered() has returned. */
void clients_answer(struct clients *c, struct pending *p, uint32_t part,
                    const struct coord_reply *answer);

/* NULL until the group has had a request. */
static inline struct clients_group *clients_group(const struct clients *c, struct group_id group)
{
    return group_table_get(&c->groups, group);
}

/* An error reply begins with these words. */
void clients_count_error(struct clients *c, const char *text);

/* Counters, up to date at the end of each turn. */
const struct client_stats *clients_stats(const struct clients *c);

/* The connection with this id, or NULL. */
struct conn *clients_find(const struct clients *c, uint64_t id);

/* The commands of clients wait for so long, or those that write; and no longer. clients_pause.c. */
void clients_pause(struct clients *c, uint64_t ms, bool writes_only);
void clients_unpause(struct clients *c);
/* Like clients_pause(), for a pause of the whole cluster. This worker's leaders also stop to expire and evict keys. */
void clients_pause_with_cluster(struct clients *c, uint64_t ms, bool writes_only);
/* Writes wait while it is unknown whether the cluster is paused. */
void clients_hold_writes(struct clients *c, bool holds);
/* PING and the commands on data wait while a single node opens its databases. */
void clients_hold_for_start(struct clients *c, bool holds);
/* Has a write begun that has no outcome yet? A client that waits at a leader does not count. It visits all connections. */
bool clients_are_writing(const struct clients *c);
/* Has this command to wait? */
struct call;
bool clients_paused(const struct clients *c, const struct call *call);

/* clients_gate.c: the databases that tools have closed. Call the first function with each new view. */
void clients_set_gates(struct clients *c, const struct ring_gate gates[RING_GATES]);
bool clients_has_gate(const struct clients *c, uint64_t token);
/* The error for this command, or NULL. */
const char *clients_gate_refusal(const struct call *call);
/* A tool may know of a view that this worker has not read yet. If there is one, the connection stalls until then. */
bool clients_await_gates(struct clients *c, struct conn *conn);

/* Do something among this worker's connections for a client of a sibling: the words (packed.h) name it.
 * Text for the asker is appended. -ERR_INVAL: there is no such thing; -ERR_NOMEM. */
int clients_run(struct clients *c, struct slice words, struct buf *text);

/* Can a leader still give an element or a lock to a blocked client that has lost the right to it? That ends when the leader
 * has confirmed the cancellation, or when the cancellation has timed out. */
static inline bool clients_revocations_pending(const struct clients *c)
{
    return c->revocations > 0;
}

void clients_dirty(struct clients *c, struct conn *conn); /* look at it at the end of the turn */
void conn_on_timer(void *arg);                            /* the same, as a callback */
/* Try it again when there is room, after those that wait in this list already. */
void clients_stall(struct clients *c, struct conn *conn, struct conn_list *list);
void clients_unstall(struct conn *conn); /* it leaves that list, if it is in one */

/* There is something to do at the end of this turn: arrivals, replies, connections that may go on. */
void clients_finish_turn(struct clients *c);

/* Does a connection wait for room at the engine or at a group? */
bool clients_any_waits(const struct clients *c);

static inline struct conn **clients_bucket(const struct clients *c, uint64_t id)
{
    return (struct conn **)&c->buckets[(id / LIMIT_WORKERS) % CLIENTS_BUCKETS];
}

#endif
