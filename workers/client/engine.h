/* What the client side of a worker (connections and commands) needs from the worker that hosts it.
 * It holds the two protocols, which handlers call directly, and the calls that go up to the worker. All of
 * those are set before the first client connects. Unit tests fill one struct engine over a map. Everything
 * is called from the worker's one thread and nothing here blocks. */
#ifndef CLOCKWISE_WORKERS_ENGINE_H
#define CLOCKWISE_WORKERS_ENGINE_H

#include "core/available/coord/coord.h"
#include "core/catalog/catalog_order.h"
#include "core/catalog/catalog_sync.h"
#include "core/linearizable/group/group_set.h"
#include "core/linearizable/shard/shard_client.h"
#include "core/proto/msg.h"
#include "core/ring/ring.h"
#include "core/sentinel/sentinel_choice.h"
#include "core/sentinel/sentinel_names.h"
#include "ipc/tls.h"
#include "shm/counter.h"
#include "shm/traffic.h"
#include "workers/client/info.h"
#include "workers/pubsub/pubsub.h"

/* The numbers are part of the message KILL. */
enum engine_script_action { ENGINE_KILL_SCRIPT, ENGINE_KILL_FUNCTION, ENGINE_SHOW_FUNCTION };

/* What the node would answer to a load balancer. */
enum engine_readiness {
    ENGINE_READY,
    ENGINE_STARTING, /* not ready yet, but it may be in a moment */
    ENGINE_NOT_READY
};

/* CLIENT PAUSE, or CLIENT UNPAUSE. */
struct engine_pause {
    bool ends;
    bool all; /* reads wait too */
    uint64_t duration_ms;
};

/* Settings of the client side. Strings are borrowed; all may change between two turns (reload). */
struct engine_conf {
    uint32_t max_clients;    /* of all workers of the node */
    uint32_t timeout_s;      /* idle clients are closed after so long; 0: never */
    uint32_t keepalive_s;    /* TCP keepalive; 0: off */
    uint64_t input_limit;    /* kept bytes of one connection's command; 0: LIMIT_CLIENT_INPUT */
    uint64_t output_limit;   /* unsent bytes of one connection; 0: LIMIT_CLIENT_OUTPUT */
    uint64_t input_total;    /* the same of all connections of this worker: beyond it, those that */
                             /* are in the middle of a command are not read from; 0: no limit */
    uint64_t output_total;   /* beyond it the largest are closed; 0: no limit */
    struct tls_context *tls; /* connections begin with a handshake; NULL: they are plain */
    uint32_t handshake_ms;   /* it may take so long; 0: CLIENTS_HANDSHAKE_MS */
    uint32_t queue_limit;    /* commands of one connection that wait; 0: LIMIT_PIPELINE */
    uint32_t acl_log;        /* refusals remembered */
    uint32_t tracked_keys;   /* of all workers of the node; 0: LIMIT_TRACKING_KEYS */
    uint32_t timeout_ms;     /* of a request that names none; for messages only */
    uint8_t read_quorum;     /* replicas that a read waits for, at most; 0 means 1 */
    uint8_t read_quorum_of_n[LIMIT_REPLICAS +
                             1]; /* the same among the prefixes with each N; 0: there is none */
    uint8_t fewest_replicas;     /* the smallest N of any prefix */
    uint8_t write_quorum;        /* replicas that an ordinary write waits for */
    uint8_t
        synced_copies; /* of a write's acknowledgements, at most so many are sure to be synced */
    bool advertise_replicas;      /* CLUSTER tells replicas, and they serve reads */
    bool restricts_mergeable;     /* mergeable_types is off for some keys */
    bool allow_flush;             /* may clients delete everything? */
    const char *login_secrets[2]; /* the cluster's secrets if secret_login is set, else NULL */
    uint32_t script_timeout_ms;
    uint32_t batch_timeout_ms; /* how long a batch of reads waits for its shares */
    uint32_t coalesce_us;      /* how long replies may wait for the rest of their pipeline */
    uint64_t script_memory;
    uint32_t keyspace_events; /* core/linearizable/data/data_event.h */
    struct data_settings data;

    bool announce_standalone;  /* front ports report that cluster mode is off */
    bool pauses_cluster;       /* CLIENT PAUSE covers all nodes */
    struct ring_groups groups; /* as configured; they apply until the ring view has its own */

    uint16_t sentinel_port;
    struct sentinel_names sentinel_names;
};

/* A configuration key and its new value. */
struct engine_setting {
    const char *name, *value;
};

#define ENGINE_WHY 512

/* A look at the keys of one partition, in the order of their positions. Borrowed. */
struct engine_scan {
    uint32_t partition;
    uint8_t replica;          /* whom to ask: the replica-th of those who serve its reads */
    struct position from, to; /* first and last position wanted */
    uint32_t rows;            /* records to look at, at most */
    struct slice pattern;     /* keys that match alone; empty: all */
    uint8_t type;             /* enum mergeable_type: keys of this type alone; 0: all */

    /* For a backup: ask `member`, whether it is a replica or not. The answer's object is a page
     * (core/available/object/object_backup.h) from `from` to the end of the partition at most. */
    bool objects;
    uint16_t member;
};

/* What a worker knows of a key whose partition it owns. */
struct engine_shown {
    uint64_t vnode_id; /* 0: there is no vnode of this partition */
    uint64_t digest;   /* 0: nothing is known of the key */
    uint32_t siblings;
    uint8_t standing; /* enum standing */
    uint8_t owed;     /* hints held for the key, and for whom */
    struct node_id owed_to[LIMIT_WALK];
};

/* What CW.COMPACT reports. The counts are since the worker started, and RUN changes when it restarts. */
enum {
    ENGINE_COMPACT_PENDING,
    ENGINE_COMPACT_DONE,
    ENGINE_COMPACT_FAILED,
    ENGINE_COMPACT_FREED_BYTES,
    ENGINE_COMPACT_FILE_BYTES,
    ENGINE_COMPACT_RECLAIMABLE_BYTES,
    ENGINE_COMPACT_RUN,
    ENGINE_COMPACT_SET_ASIDE, /* entries of quarantine/ and superseded/ at the last erasure */
    ENGINE_COMPACT_FIELDS
};

enum engine_compact_verb { ENGINE_COMPACT_STATUS, ENGINE_COMPACT_START, ENGINE_COMPACT_ERASE };

/* The stored scripts, functions and users. */
struct engine_scripts {
    bool caught_up;   /* this worker has synced with the cluster since its start */
    bool unconfirmed; /* this node may have missed changes to the users */
    struct catalog *catalog;
    struct script_checker *checker;

    /* catalog_sync_start(). clients_reply() gets the token at its end, with status 0 if a disk has confirmed it. */
    void (*sync)(void *arg, enum catalog_scope scope, uint64_t token);

    /* Change users or libraries (workers/client/catalog_wait.h). The arguments are copied. clients_reply() gets the token with
     *   0                 and a count as a varint in `object`, or nothing
     *   -ERR_INVAL        and the error reply in `object`; nothing has changed
     *   -ERR_UNKNOWN      it may have taken effect, or still do so
     *   another error     nothing has changed */
    void (*change)(void *arg, uint64_t token, struct slice author, struct slice request);
};

struct engine {
    void *arg;

    /* Database 0, unless it is linearizable. Its answers come through key_order_reply(), perhaps before a call returns. */
    struct coord *coord;

    /* The linearizable databases. They take requests only once there is a view. Their replies come through
     * clients_group_reply(), never before a call returns. */
    struct group_set *group_set;

    /* The time, refreshed by the owner at the start of each turn of the loop. */
    uint64_t now_us; /* monotonic */
    uint64_t wall_ms;

    /* How many times nodes have been lost, by now known to all others. */
    uint64_t losses;

    /* This node is about to end. */
    bool leaving;
    bool departed; /* the others know that, so the slot map leaves this node out */

    /* The ring as this worker sees it; NULL before the first view. Replaced between turns. */
    const struct ring_view *view;
    const struct ring_index *index;
    uint8_t protocol; /* ring_protocol() of the view, which is too slow for every request */
    uint16_t worker;  /* this worker's index */
    uint16_t workers; /* of this node; 0 means 1 */

    struct engine_conf conf;

    /* The publish/subscribe broker. clients_open() makes it, and clients_close() frees it. */
    struct pubsub *pubsub;

    /* The reply to INFO in a script. clients_open() sets it. */
    void (*script_info)(const struct engine *engine, uint32_t database, uint32_t argc,
                        const struct slice *argv, struct resp_out *reply);

    struct engine_scripts scripts;

    /* The status that this node's replica of a group has last published. */
    void (*replica)(void *arg, struct group_id group, struct group_status *out);

    /* Is `relaxed` set for this key, or with NULL for any key? */
    bool (*is_relaxed)(void *arg, const struct slice *key);

    /* Requests for these keys, at most LIMIT_PREFETCH, are likely to come next. */
    void (*prefetch)(void *arg, const struct slice *keys, uint32_t count);
    void (*prefetch_at)(void *arg, const struct position *positions, uint32_t count);

    /* Send GET_BATCH or GET_BATCH_DONE to another worker of this node. */
    int (*send_batch)(void *arg, uint16_t worker, const struct msg *m);

    /* Does this worker of a member answer, as far as can be told here and now? The ring view says it later. */
    bool (*answers)(void *arg, uint16_t member, uint16_t worker);

    /* Has this member ended, for all to see? */
    bool (*ended)(void *arg, uint16_t member);

    /* What the links show of another node. `probe` asks it for a sign of life. */
    enum sentinel_reach (*reach)(void *arg, uint16_t member, bool probe);

    /* This worker has so many clients now; returns how many its siblings have. */
    uint64_t (*siblings_clients)(void *arg, uint64_t mine);

    /* Is another worker of the node below its capacity? */
    bool (*room_elsewhere)(void *arg);

    /* Wake the worker with the fewest clients. */
    void (*wake_emptiest)(void *arg);

    /* The worker that executes most of the node's commands and should get no new clients, or CLIENTS_NO_WORKER. */
    uint16_t (*find_busy_leader)(void *arg);

    /* output_bytes of the clients of the node's other workers. */
    uint64_t (*other_workers_output)(void *arg);

    struct counter_block *counters; /* this worker's */

    /* The counter of connections that the node's workers share; 0 at first.  */
    _Atomic uint64_t *client_serial;
    /* Likewise for the IDs in the slow log, which count from 0. */
    _Atomic uint64_t *slow_serial;

    /* Is this the node's first refusal of this kind (call.h)? */
    bool (*first_refusal)(void *arg, uint32_t kind);

    /* Ask a replica of a partition for its keys. The answer comes later, never before the call
     * returns: object: the keys (packed.h); context: the position to go on from (16 bytes), empty if
     * nothing is left; flags: records looked at. Expired and deleted keys are left out.
     * -ERR_NOTFOUND: there is no replica-th replica; -ERR_UNAVAILABLE: it cannot be reached, ask the
     * next one; -ERR_BUSY. As a status of the answer, all but 0 mean: ask the next one. */
    int (*scan)(void *arg, uint64_t token, const struct engine_scan *scan);

    /* Ask a member's worker for the numbers of keys in its in-sync replicas. The answer comes later, and its `object` is as for SCAN
     * with `counts` (core/proto/msg.def). -ERR_UNAVAILABLE: the worker cannot be reached, or its release is too old; -ERR_BUSY. */
    int (*count)(void *arg, uint64_t token, uint16_t member, uint16_t worker);

    /* Have another worker of this node do something among its connections (clients_run()); its text
     * comes later as object. -ERR_UNAVAILABLE: it does not run; -ERR_BUSY. */
    int (*run)(void *arg, uint64_t token, uint16_t worker, struct slice words);

    /* A request for a key has been answered so long after its command was taken up. */
    void (*answered)(void *arg, bool write, uint64_t us);

    /* This worker's requests by database, and a function that adds those of all workers to *sum. */
    struct traffic *traffic;
    void (*sum_traffic)(void *arg, uint32_t database, struct traffic *sum);

    /* True while writes to the available database 0 must wait (store_pressure). Asked once per turn. */
    bool (*pressure)(void *arg);

    /* Fill what the client side does not know. *info comes zeroed but for `clients`. */
    void (*info)(void *arg, struct worker_info *info);

    /* Update the shared counters of this worker's clients, which other workers add to INFO. */
    void (*publish_clients)(void *arg);

    /* Ask the worker of a member that owns the key's partition there what it holds of it; this worker
     * may be the one. The answer may come before the call returns, and comes soon in any case: object:
     * a struct engine_shown, unaligned; context: its context as text. -ERR_UNAVAILABLE: it cannot be
     * reached; -ERR_BUSY. */
    int (*show)(void *arg, uint64_t token, uint16_t member, struct slice key);

    /* Have a member's worker call group_host_control_script(). The answer may come before the call returns. Its status
     * is -ERR_NOTFOUND if no script was running. Errors as of `show`. */
    int (*request_script_control)(void *arg, uint64_t token, uint16_t member, uint16_t worker,
                                  uint32_t database, enum engine_script_action action);

    /* Have every worker of the cluster begin or end a pause. The answer comes in a later turn. Unless its status is 0, `object`
     * is the error reply. -ERR_BUSY: another one is in progress. Called only while this node is a member of a ring. */
    int (*pause_cluster)(void *arg, uint64_t token, const struct engine_pause *pause);

    /* Has gossipd published a view after `view`? */
    bool (*has_newer_view)(void *arg);

    /* `pause` of shm/board.h, which outlives this worker. */
    _Atomic uint64_t *cluster_pause;

    /* The verdict of /readyz for database 0, and that of /readyz/DB for any other. */
    enum engine_readiness (*readiness)(void *arg, uint32_t database);
    bool opening; /* see clients_hold_for_start() */

    /* Ask gossipd on behalf of an administrator (workers/admin.h). The answer comes through
     * clients_reply(), in a later turn, as `object`. Errors as of admin_ask(). */
    int (*admin)(void *arg, uint64_t token, struct slice request);

    /* Change configuration keys of this worker until it starts again: all or none. dry: only say whether
     * it could be done. -ERR_NOTFOUND, -ERR_DENIED (it needs a restart, or another process would have to
     * know), -ERR_INVAL with a reason; *bad is then the pair at fault. */
    int (*config_set)(void *arg, const struct engine_setting *pairs, uint32_t count, bool dry,
                      uint32_t *bad, char why[ENGINE_WHY]);

    /* Have the supervisor stop the node. It keeps a copy of the client's socket until it exits. 0 or an error of channel_send(). */
    int (*shut_down)(void *arg, int socket);

    /* Report on the compaction of this worker's files. A verb other than STATUS starts it first. `indexes` is the argument of ERASE. */
    void (*compact)(void *arg, enum engine_compact_verb verb, struct slice indexes,
                    uint64_t fields[ENGINE_COMPACT_FIELDS]);

    /* The i-th configuration key with its value as text, for CONFIG GET; false past the end. With size 0, only its name. */
    bool (*config)(void *arg, unsigned i, const char **name, char *value, size_t size);
};

static inline bool engine_has_ring(const struct engine *e)
{
    return e->view != NULL && e->view->epoch != 0 && e->view->self < e->view->member_count;
}

static inline uint32_t engine_shards(const struct engine *e, uint32_t database)
{
    return e->view != NULL ? group_shards(e->view, database) : 1;
}

static inline uint8_t engine_shard_bits(const struct engine *e, uint32_t database)
{
    return e->view != NULL ? e->view->shards[database].bits : 0;
}

/* The cluster's databases. There is always at least database 0. */
static inline struct ring_groups engine_groups(const struct engine *e)
{
    if (e->view != NULL && e->view->groups.databases > 0)
        return e->view->groups;
    return (struct ring_groups){.databases =
                                    e->conf.groups.databases > 0 ? e->conf.groups.databases : 1,
                                .db0_linearizable = e->conf.groups.db0_linearizable};
}

#endif
