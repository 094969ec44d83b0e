/* The state of one worker process: every part that lives as long as the process. Filled by main.c;
 * coord_host.c, worker_info.c and worker_turn.c use it. One thread. */
#ifndef CLOCKWISE_WORKERS_WORKER_H
#define CLOCKWISE_WORKERS_WORKER_H

#include "base/buf.h"
#include "conf/conf.h"
#include "core/available/coord/coord.h"
#include "ipc/child.h"
#include "ipc/loop.h"
#include "shm/board.h"
#include "shm/node_seg.h"
#include "shm/repair_seg.h"
#include "shm/ring_seg.h"
#include "shm/worker_seg.h"
#include "store/store.h"
#include "workers/admin.h"
#include "workers/available/replica/page_rate.h"
#include "workers/available/replica/vnode_host.h"
#include "workers/client/clients.h"
#include "workers/client/engine.h"
#include "workers/link/link_set.h"
#include "workers/roam.h"

struct worker {
    struct child child;
    struct conf conf;
    bool conf_set[CONF_KEYS]; /* by CONFIG SET: not what the file says */
    struct loop *loop;
    uint16_t index;   /* own */
    uint16_t workers; /* of this node */

    struct worker_seg seg; /* own segment: counters, latencies, vnode table */
    struct board *board;
    struct ring_seg ring;      /* gossipd's */
    struct repair_seg repairs; /* antientropyd's: for INFO */
    struct node_seg node;      /* the supervisor's: pid and start for INFO */
    struct node_id node_id;
    uint64_t node_started_ms;                 /* wall time */
    bool node_is_new;                         /* see struct node_view */
    struct worker_seg sibling[LIMIT_WORKERS]; /* other workers' segments, for INFO */
    bool sibling_restarts[LIMIT_WORKERS];     /* it has ended, and its successor is not known yet */

    struct store *store;
    struct read_pool *read_pool;
    struct coord *coord;
    void *coord_memory;
    struct buf scratch_a, scratch_b;
    struct handoff_state *handoff; /* see handoff_host.h */
    struct repair_host *repair;    /* see repair_host.h */
    struct group_host *groups;     /* see group_host.h */
    struct catalog_host *catalog;  /* see catalog_host.h */
    int dead_fd;                   /* what was dropped as dead; -1: none yet */
    uint64_t dead_bytes;
    struct quorum_rule rules[CONF_PREFIXES + 1];
    struct tls_context *client_tls, *peer_tls; /* NULL: plain */
    struct link_set *links;
    int wake_fd[LIMIT_WORKERS];
    struct clients *clients;
    struct acl_store *acl_store;
    uint64_t users_copy;    /* of the latest ring view, even if the worker has not taken that */
    uint64_t listen_us;     /* it accepts clients by then, even with old users */
    struct ask_table *asks; /* see ask.h */
    struct object show;     /* scratch of show.c */
    struct admin *admin;
    struct worker_pause *pause; /* see worker_pause.c */
    struct engine engine;

    struct ring_view view; /* the newest one; epoch 0: none yet */
    struct ring_index ring_index;
    /* The shard maps as gossipd has published them. A leader's answer can raise those of `view` earlier. */
    struct ring_shards published_shards[LIMIT_DATABASES];
    uint64_t expired_keys; /* that it has deleted as a leader */
    bool shards_raised;    /* since worker_turn_ring() last took over a view */
    /* When cluster clients are told of the loss of each member. 0: it is there; UINT64_MAX: they have been. And is that
     * since gossip is sure? */
    uint64_t tell_us[LIMIT_MEMBERS];
    bool tell_sure[LIMIT_MEMBERS];
    struct vnode_host vnodes;
    struct page_rate page_rate;

    struct loop_watch store_watch, read_pool_watch;
    struct loop_timer strict_eviction;
    struct loop_hook turn_hook, end_hook;
    struct loop_timer coord_timer, handoff_timer, slow_timer, drain_timer, ring_timer;
    uint64_t coord_deadline_us;
    uint64_t durable; /* what the coordination has been told */
    uint64_t started_us;
    uint64_t filled_us;      /* when hints last came, or objects for a vnode that is not whole */
    uint64_t piling_said_us; /* when the log last told of a key with many versions; 0: never */
    uint64_t turn_started_us;
    struct {
        int fd; /* what the kernel counts of this thread; -1: nothing */
        uint64_t seen_us, waited_ns;
        uint64_t used_us, group_syncs, copied_bytes;
        struct roam roam;
    } cpu; /* see worker_cpu.c */
    struct {
        struct buffer_share shares[BUFFER_ENGINES];
        uint64_t peak_bytes;                /* allocated, since the heap was last trimmed */
        uint64_t written_bytes, written_us; /* when the engines were last seen to be busy */
        uint64_t trimmed_written_bytes, trimmed_busy_ms;
        uint64_t regrowth_us; /* from when the cache of rows may grow */
    } buffers;
    uint64_t clock_seen;
    struct {
        uint64_t journal, groups; /* the numbers of syncs when they were last published */
        uint64_t slow_until_us;
    } syncs;
    uint64_t connects_seen;     /* of its links */
    uint64_t out_of_touch_seen; /* counted by all workers of this node */
    uint64_t slow_turn_us;      /* when housekeeping last ran */
    struct {
        uint64_t until_us;            /* housekeeping pauses until then; 0: it runs every 100 ms */
        bool just_began;              /* in this iteration of the loop */
        uint64_t activity, active_us; /* a sum of counters, and when it last changed */
    } idle;
    uint8_t silent_turns[LIMIT_MEMBERS]; /* see worker_health.c */
    struct {
        uint64_t due_us;
        uint8_t minority_checks, group_checks[GROUP_NUMBERS]; /* that have failed in a row */
        struct log_limit log;
    } cut_off;
    uint64_t serving_us; /* since when it has a ring and accepts clients; 0: not yet */
    uint64_t parting_from_us, parting_us, drained_from_us, drain_deadline_us;
    bool draining, listens;

    /* For workers/available/replica/. The vnodes that a ring wanted have been made, or (not `all`) what could be. */
    void (*on_vnodes_made)(struct worker *w);
    void (*on_missed_writes)(struct worker *w); /* worker_turn_missed() */

    /* For workers/linearizable/group/. gossipd asks for a forced recovery of the catalog. */
    void (*on_catalog_recovery)(struct worker *w, uint32_t era);
};

/* worker_turn.c: what happens in every turn of the loop and every second. Registers hook, timers and
 * the store's descriptor; call once everything else is open. */
int worker_turn_start(struct worker *w);
/* Measure each turn. Call it after all other hooks are registered, so that their work counts. */
void worker_turn_measure(struct worker *w);
/* Take over a new ring view if gossipd has published one, or a shard map was raised. Returns true if so. */
bool worker_turn_ring(struct worker *w);
/* Others may have written without this worker (coord_set_stale_until()). */
void worker_turn_missed(struct worker *w);
/* Stop accepting, finish what is in flight, then stop the loop. */
void worker_turn_drain(struct worker *w);

/* worker_cpu.c: call the first before threads and segments are made, they inherit its policies; the second with the
 * housekeeping. */
void worker_cpu_open(struct worker *w);
void worker_cpu_turn(struct worker *w);

/* worker_waits.c: count the waiting requests, as if each had waited for the whole period. False if there is none. */
bool worker_waits_sample(struct worker *w, uint64_t period_us);

/* worker_cut_off.c: call it with the housekeeping, after worker_info_publish(). */
void worker_cut_off_turn(struct worker *w);

/* worker_pause.c: CLIENT PAUSE for the whole cluster. Open it after the clients (-ERR_NOMEM), and start it with the first ring
 * view. The last function returns false for a message that is not its own. */
int worker_pause_open(struct worker *w);
void worker_pause_start(struct worker *w);
void worker_pause_close(struct worker *w);
bool worker_pause_receive(struct worker *w, uint16_t member, uint16_t worker, const struct msg *m);

/* worker_readiness.c: the engine's `readiness`. */
enum engine_readiness worker_readiness(void *arg, uint32_t database);
/* Hold back the clients of a single node until it can write. Call it once, with the worker. */
void worker_readiness_await(void *arg);

/* worker_declared.c: worker 0 stores the [database N] sections in the databases. Open it after the clients; that reads a file.
 * Wake it after a reload, and with each ring view. The last function tells any worker whether a section has yet to be tried. */
int worker_declared_open(struct worker *w);
void worker_declared_wake(void);
void worker_declared_close(void);
bool worker_declared_is_pending(const struct worker *w);

/* worker_buffers.c: the limits of the write buffers. The first needs the board, and the second runs every 100 ms. */
void worker_buffers_open(struct worker *w);
void worker_buffers_turn(struct worker *w);

/* worker_files.c: divide the limit of open files anew; call it whenever the ring or the vnodes may have
 * changed. The second function is the engine's room_elsewhere. */
void worker_files_update(struct worker *w);
bool worker_files_room_elsewhere(void *arg);

/* worker_tls.c: certificates and keys. The first time everything must be there: -ERR_INVAL or
 * -ERR_NOMEM with a reason. Later, what cannot be used is the same error, and the old stays in force;
 * connections keep what they began with. */
int worker_tls_open(struct worker *w, char why[TLS_WHY]);
int worker_tls_reload(struct worker *w, char why[TLS_WHY]);

/* worker_config.c: settings of the coordination (rules are borrowed from w) and of the client side, as the
 * configuration has them; what follows from a changed one; the engine's config_set. */
void worker_fill_coord_conf(struct worker *w, struct coord_conf *conf);
void worker_fill_engine_conf(struct worker *w);
void worker_apply_conf(struct worker *w);
/* The file has been read again, conf was `before`. Log which settings of CONFIG SET it has replaced. */
void worker_config_reloaded(struct worker *w, const struct conf *before);
int worker_config_set(void *arg, const struct engine_setting *pairs, uint32_t count, bool dry,
                      uint32_t *bad, char why[ENGINE_WHY]);

/* worker_acl.c: the users. The first is called once the clients and the catalog are open, and before anyone can connect.
 * Errors come with a reason. Each turn applies what other workers and nodes have changed. A starting node has settled once it has
 * caught up with the cluster's users, or has failed to. */
int worker_acl_open(struct worker *w, char why[ACL_WHY]);
void worker_acl_turn(struct worker *w);
bool worker_acl_is_settled(const struct worker *w);
int worker_acl_reload(struct worker *w, char why[ACL_WHY]);
void worker_acl_close(struct worker *w);

/* worker_pubsub.c: call the first once the links and the clients are open. */
void worker_pubsub_open(struct worker *w);
void worker_pubsub_link_down(struct worker *w, uint16_t member, uint16_t worker);
void worker_pubsub_receive(struct worker *w, uint16_t member, uint16_t worker,
                           const struct msg_PUBSUB *m);

/* worker_info.c: fill what INFO and CONFIG GET want; the engine's callbacks. */
void worker_info_fill(void *arg, struct worker_info *info);
void worker_info_traffic(void *arg, uint32_t database, struct traffic *sum);
void worker_info_replica(void *arg, struct group_id group, struct group_status *out);
bool worker_info_config(void *arg, unsigned i, const char **name, char *value, size_t size);
/* Publish how many clients this worker has; how many have the others, by their latest word? */
uint64_t worker_info_clients(void *arg, uint64_t mine);
bool worker_info_first_refusal(void *arg, uint32_t kind);
/* Copy store, link and client numbers to the counters in shared memory. */
void worker_info_publish(struct worker *w);
/* Only the counts of keys, so that INFO at another worker includes an acknowledged write. */
void worker_info_publish_keys(struct worker *w);
void worker_info_publish_clients(void *arg);

/* worker_cold.c: the read pool, for both kinds of database. Open it before the event loop runs. */
int worker_cold_open(struct worker *w);
/* The start and the stop of a worker may wait for the disk. This call may not. */
void worker_cold_run_loop(struct worker *w);
/* Watch for reads that fail or hang. True: call it again in PAGE_READ_TICK_MS. */
bool worker_cold_tick(struct worker *w);
void worker_cold_close(struct worker *w);
void worker_cold_publish(struct worker *w);

/* worker_compact.c */
void worker_compact_configure(struct worker *w);
/* The engine's `compact`. */
void worker_compact_close(void);
void worker_compact(void *arg, enum engine_compact_verb verb, struct slice indexes,
                    uint64_t fields[ENGINE_COMPACT_FIELDS]);
void worker_compact_publish(struct worker *w);

#endif
