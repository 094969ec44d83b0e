/* The simulator: a whole cluster of real core/ code in one process, over virtual time. One seed is one
 * run: everything random is drawn from it, every event enters one trace hash.
 *
 *   event.c   the event queue, the trace
 *   net.c     links between workers: delay, distance, loss, duplication, partitions, resets
 *   disk.c    what store.h promises, and what a crash, a lost disk or a backup leaves of it
 *   pages.c   the pages of large collections on those disks (pages.h)
 *   cold.c    pages that are not in memory
 *   node.c    nodes and workers: the host of core/available/coord/coord.h and core/available/handoff/handoff.h
 *   client.c  clients: plain, with contexts, sessions, shopping carts
 *   repair.c  antientropyd of each node: the host of core/available/antientropy/exchange.h and core/available/object/horizon.h
 *   repair_net.c, repair_disk.c, repair_check.c  its connections, what it sees of the disk, what must hold
 *   oracle.c  what causality permits, from explicit sets of writes; the checkers
 *   receipt.c receipts as rows of the disks, and what must hold of retries that come late
 *   hint.c    whether a hint may go
 *   failed.c  whether a request had to fail
 *   excuse.c  how much the checkers have excused (excuse.h)
 *   fault.c   chaos
 *   ring.c    changes of the ring: gossip, copies of partitions, administrators
 *   ring_fault.c  what breaks just where they depend on it
 *   ring_check.c  what strict readers meet meanwhile
 *   run.c     the phases of a run: set-up, chaos, healing, final checks
 *   commands*.c  a second run of each seed: Redis commands against a model (commands.h)
 *   mergeable/   further runs: counters, hashes, sets and sorted sets (mergeable/mergeable.h)
 *   datacenters/ further runs: two to four data centres (datacenters/datacenters.h)
 *   main.c    command line, one child process for each seed
 *
 * Nodes are numbered across all data centres. With one, a node's number is also its index in every view.
 *
 * Times are microseconds of virtual time. A failed check prints the reason and ends the process. */
#ifndef CLOCKWISE_TESTS_SIM_SIM_H
#define CLOCKWISE_TESTS_SIM_SIM_H

#include "base/buf.h"
#include "base/rand.h"
#include "core/available/coord/coord.h"
#include "core/available/handoff/handoff.h"
#include "core/available/object/object.h"
#include "core/planted.h"
#include "core/proto/msg.h"
#include "tests/raft/streams.h"
#include "tests/sim/check/forfeit.h"

#include <stdio.h>

enum {
    SIM_NODES = 16,
    SIM_RING_NODES = 7, /* of a cluster with one data centre */
    SIM_SITES = LIMIT_DATACENTERS,
    SIM_TARGETS = SIM_NODES + SIM_SITES, /* of hints: the nodes, then the data centres */
    SIM_WORKERS = 3,
    SIM_PARTITIONS = 16,
    SIM_KEYS = 24,    /* of clients */
    SIM_ROWS = 4096,  /* those, and the keys of receipts behind them */
    SIM_EVENTS = 512, /* dots issued for one key */
    SIM_WORDS = SIM_EVENTS / 64,
    SIM_CLIENTS = 16,
    SIM_FAULTS = 16
};

#define WALL_START_MS 1700000000000ull

#define MS(n)  ((uint64_t)(n)*1000)
#define SEC(n) ((uint64_t)(n)*1000000)

struct sim;

/* A set of a key's events. */
struct bits {
    uint64_t w[SIM_WORDS];
};

static inline bool bits_has(const struct bits *b, unsigned i)
{
    return b->w[i / 64] >> (i % 64) & 1;
}

static inline void bits_add(struct bits *b, unsigned i)
{
    b->w[i / 64] |= 1ull << (i % 64);
}

static inline void bits_set(struct bits *b, unsigned i, bool value)
{
    b->w[i / 64] = (b->w[i / 64] & ~(1ull << (i % 64))) | (uint64_t)value << (i % 64);
}

static inline void bits_join(struct bits *a, const struct bits *b)
{
    for (int i = 0; i < SIM_WORDS; i++)
        a->w[i] |= b->w[i];
}

/* --- event.c --- */

struct event {
    uint64_t at, number;
    void (*fn)(struct sim *s, const struct event *e);
    void *p;
    uint64_t a, b;
};

/* Call fn after `after` microseconds. Events of one time are called in the order of these calls. */
void sim_after(struct sim *s, uint64_t after, void (*fn)(struct sim *, const struct event *),
               void *p, uint64_t a, uint64_t b);
/* Run the queue until virtual time `until`. */
void sim_run_until(struct sim *s, uint64_t until);
/* Let numbers enter the trace hash; with --log also print. */
void sim_trace(struct sim *s, const char *what, uint64_t a, uint64_t b, uint64_t c);
_Noreturn void sim_fail(struct sim *s, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* --- cold.c --- */

/* Does this read find its page missing? */
bool cold_misses(void *worker);
/* Likewise for handoff. The worker gets a turn when the page has come. */
bool cold_misses_in_handoff(void *worker);
bool cold_probe(void *worker, uint32_t partition, const struct position *pos);
/* The `fetch` of struct coord_host. */
int cold_fetch(void *worker, uint64_t token);

/* --- disk.c --- */

struct blob {
    uint32_t refs, len;
    uint8_t bytes[];
};

struct vnode {
    bool doubts_clock; /* a wrong clock has voided its watermark, and it has no new one yet */
    uint64_t id;       /* 0: it does not exist */
    uint64_t next;     /* the next dot */
    uint64_t reserved; /* durable: no dot above it has been issued */
    bool reserving;
    uint8_t standing; /* enum standing; with the next ones durable */
    uint64_t horizon_ms;
    uint64_t late_ms;    /* not durable: when something last came late */
    bool purges;         /* nothing has since the horizon last moved */
    uint64_t stamp_ms;   /* wall time when it was last in touch */
    uint64_t whole_us;   /* when it became whole */
    uint64_t written_us; /* when anybody but anti-entropy last wrote into it */
    uint64_t written_ms; /* wall time then, by which agreements go */
};

enum damage { SOUND, DAMAGED, DAMAGE_TOLD };

/* What is on disk, or as a worker sees it. */
struct image {
    struct blob *object[SIM_ROWS];
    struct blob *given[SIM_ROWS]; /* by others than anti-entropy: the newest such state */
    uint32_t hints[SIM_ROWS];     /* a bit for each target */
    uint8_t damaged[SIM_ROWS];    /* enum damage */
};

static inline bool image_has_hint(const struct image *image, unsigned target, unsigned key)
{
    return (image->hints[key] >> target & 1) != 0;
}

struct disk {
    struct image live, durable;
    struct blob *flushed[SIM_ROWS]; /* what trees are made of */
    struct blob *lost[SIM_ROWS];    /* the last object that a crash has taken before its sync */
    uint64_t stored_us[SIM_ROWS];   /* when the record was last written */
    uint64_t mended_us[SIM_ROWS];   /* when a damaged record last went, or was written anew */
    uint64_t dirty_ms[SIM_ROWS];    /* wall time of the first write that is not flushed; 0: none */
    uint64_t hint_ms[SIM_ROWS][SIM_TARGETS];
    bool used[SIM_PARTITIONS];        /* there has been a vnode before */
    uint64_t back_us[SIM_PARTITIONS]; /* when a surplus vnode was last away no more; outlives it */
    struct vnode vnode[SIM_PARTITIONS];
    bool has_backup;
    struct image backup;
    struct vnode backup_vnode[SIM_PARTITIONS];
};

enum op_kind { OP_PUT, OP_HINT_ADD, OP_HINT_REMOVE, OP_PAGE_PUT, OP_PAGE_REMOVE };

struct op { /* one journal record */
    uint8_t kind, target;
    bool given;
    uint16_t key;
    struct blob *object;
    struct disk_page *page;
};

struct journal {
    struct op *ops; /* ops[i] has LSN first_lsn + i */
    uint32_t count, capacity;
    uint64_t first_lsn; /* of ops[0] */
    uint64_t syncing;   /* up to this LSN a sync is running; 0: none runs */
    uint64_t
        next_us; /* where writes count before they are synced: when the next sync is due; 0: not planned */
};

struct worker;

/* All rows that any disk has had of a partition, in the order of their positions. */
#define NO_ROW UINT32_MAX
#define FOR_ROWS(s, partition, k)                                                                  \
    for (unsigned k = (s)->first_row[partition]; k != NO_ROW; k = (s)->key[k].next_row)

/* Give a key its row; the bytes are copied. */
unsigned disk_add_row(struct sim *s, struct slice key);
/* The row at a position, or NO_ROW. */
unsigned disk_row_at(const struct sim *s, const struct position *pos);
struct blob *disk_blob_make(struct slice bytes);
void disk_blob_drop(struct blob *b); /* one reference */
int disk_load(struct worker *w, unsigned key, struct slice *object);
int disk_store(struct worker *w, unsigned key, struct slice object, uint64_t *lsn);
/* A copy that is valid until the worker's next call. */
struct slice disk_lend(struct worker *w, struct slice bytes);
/* Journal the change of a page. */
void disk_append(struct worker *w, struct op op);
/* Remove a key for good. */
/* As store_append() for one row. False: it is left out. */
bool disk_store_in_file(struct worker *w, unsigned key, struct slice object);
int disk_drop(struct worker *w, unsigned key, uint64_t *lsn);
/* A vnode that does not exist begins. */
void disk_vnode_create(struct sim *s, unsigned node, unsigned partition);
/* Has there never been one, so that nothing can be missing in it? In a ring of later than the founding
 * others may have had what belongs into it. */
bool disk_is_fresh(const struct sim *s, unsigned node, unsigned partition);
/* The vnode goes with all that it has; nothing of it may be on its way to the disk. */
void disk_vnode_drop(struct sim *s, unsigned node, unsigned partition);
/* What is durable is written back. */
void disk_flush(struct sim *s, unsigned node, unsigned partition);
int disk_hint(struct worker *w, enum op_kind kind, unsigned key, unsigned target, uint64_t *lsn);
int disk_next_dot(struct worker *w, unsigned partition, struct dot *out);
int disk_witness(struct worker *w, unsigned partition, struct dot seen);
/* Begin a sync if there is something to sync and none runs. */
void disk_kick(struct worker *w);
/* The worker died. What it had written survives, unless the power was cut: then, of what was not
 * durable, a random prefix does. May it have forgotten anything? */
bool disk_crashed(struct worker *w, bool power);
/* The worker starts: its vnodes resume above what they have reserved. */
void disk_started(struct worker *w);
/* The disk of a node that is down is lost, copied aside, replaced by the copy. */
void disk_wipe(struct sim *s, unsigned node);
void disk_backup(struct sim *s, unsigned node);
void disk_restore(struct sim *s, unsigned node);
/* Take one key out of a node's disk, which knows that it has forgotten something. */
void disk_forget(struct sim *s, unsigned node, unsigned key);
/* A vnode of the node takes a new id if its present one is still `id`. */
void disk_renew(struct sim *s, unsigned node, unsigned partition, uint64_t id);
/* One record of the node is damaged. */
void disk_damage(struct sim *s, unsigned node, unsigned key);
void disk_purge(struct worker *w, unsigned partition);
unsigned disk_hints(const struct sim *s, unsigned node);

/* --- node.c --- */

struct worker {
    struct sim *sim;
    uint16_t node, index;
    bool up;
    uint64_t incarnation;
    struct coord *coord; /* NULL while down */
    void *memory;
    struct buf scratch_a, scratch_b;
    struct handoff *handoff;
    void *handoff_memory;
    uint64_t warm_until, handoff_fetch_until; /* see cold.c */
    struct journal journal;
    bool tail_lost;     /* by a power cut; its vnodes need new ids */
    bool must_scrub;    /* its next turn scrubs the pages and checks the roots */
    struct blob *lent;  /* what the last load lent out */
    uint64_t durable;   /* LSN */
    uint64_t tick_at;   /* a tick is queued for then; UINT64_MAX: none */
    uint64_t leaves_at; /* since when it finishes what it has, to end in good order; 0: it stays */
    struct held *held;  /* answers to anti-entropy that wait for the disk */
};

#define SIM_HANDOFF_MS 500 /* for the acknowledgement of a hint's object */

struct node {
    struct worker worker[SIM_WORKERS];
    struct disk disk;
    struct ring_view view;
    struct ring_index index;
    struct node_id id;             /* its first byte is the node's number */
    uint16_t member_of[SIM_NODES]; /* each node's index in the view, or RING_NO_OWNER */
    uint8_t site;                  /* its data centre */
    bool up;
    bool stopping;         /* in good order: its workers leave */
    uint64_t stayed_at;    /* the document by which it had left has lost */
    uint64_t stops;        /* how often it was told to */
    uint64_t frozen_until; /* events for it wait until then */
    uint64_t thawed_at;
    uint64_t trouble_at;   /* when anything last happened to it */
    bool unnoticed;        /* restored from a backup in a way that its own files do not tell */
    uint64_t slow_us;      /* added to what it sends, receives and syncs */
    uint64_t slow_sync_us; /* at most so much is added to its syncs alone */
    uint64_t degraded_at;  /* until then at least, it took itself for degraded */
    bool disk_hangs;       /* no sync starts */
    unsigned loss_percent; /* of the packets of its connections, which TCP then retransmits */
    struct repairer *repairer;
    int64_t wall_offset_ms;
    bool clock_jumped;           /* that has changed */
    uint64_t clock_wrong_us;     /* until then it was off by more than a second; 0: never */
    uint64_t doubt_us, doubt_ms; /* when a clock was last found to be wrong; by the wall clock */
};

void node_init(struct sim *s, unsigned node);
void worker_crash(struct sim *s, unsigned node, unsigned worker);
void worker_start(struct sim *s, unsigned node, unsigned worker);
void node_crash(struct sim *s, unsigned node);
void node_start(struct sim *s, unsigned node);
/* Stop the node in good order: its workers finish what they have and tell the others; then it is down. */
void node_stop(struct sim *s, unsigned node, uint64_t down);
void node_freeze(struct sim *s, unsigned node, uint64_t duration);
/* Every other node learns that this one is faulty, or alive. */
void node_gossip(struct sim *s, unsigned about, enum member_state state);
/* They hear after a while that it is there, if it is. */
void node_refute(struct sim *s, unsigned node, uint64_t after);
/* The workers of a node act on its view. */
void node_publish(struct sim *s, unsigned node);
/* A client's request reaches a worker; false: it is not taken. */
struct request;
bool worker_request(struct worker *w, struct request *r);
/* What a worker does after each event: sync what is new, arm its next deadline. */
void worker_turn(struct worker *w);
void worker_message(struct worker *w, unsigned from_node, unsigned from_worker,
                    const struct msg *m);
void worker_link_down(struct worker *w, unsigned node, unsigned worker);
uint64_t node_wall_ms(const struct sim *s, unsigned node);
/* Has its clock been off by more than a second, at any time since then? */
bool node_clock_was_wrong(const struct sim *s, unsigned node, uint64_t since_us);
bool node_frozen(const struct sim *s, unsigned node);
/* Has the node been up, all its workers too, and at full speed since then? */
bool node_well_since(const struct sim *s, unsigned node, uint64_t since);
/* If the event is for a frozen node: queue it again for when it thaws, and say true. */
bool node_defer(struct sim *s, unsigned node, const struct event *e);
unsigned worker_of_key(const struct sim *s, unsigned node, unsigned key);

/* --- net.c --- */

struct stream { /* from one worker to another */
    bool up;    /* the sender thinks so */
    bool live;  /* it is so */
    uint64_t generation;
    uint64_t last_arrival; /* keeps order */
    uint64_t changed_at;   /* when it last broke, came back or was backed up */
    uint64_t doubted_at;   /* since then the sender waits for a sign of life; 0: it does not */
    bool leaving;          /* the sender knows that the other end is about to end, ... */
    bool heard;            /* ... and that one knows that no more writes will come */
};

struct net {
    struct stream stream[SIM_NODES][SIM_WORKERS][SIM_NODES][SIM_WORKERS];
    bool blocked[SIM_NODES][SIM_NODES]; /* from, to */
    uint64_t unblocked_at[SIM_NODES][SIM_NODES];
    uint64_t severed_until[SIM_NODES][SIM_NODES]; /* by fault_sever() */
    uint64_t latency_us, jitter_us;
    uint64_t wan_us[SIM_SITES][SIM_SITES], wan_jitter_us; /* added between data centres */
    uint32_t site;                                /* bit per node: it is at the second site */
    uint64_t distance_us, distance_jitter_us;     /* added to each message between the sites */
    uint64_t separated_at;                        /* when the sites last changed */
    uint64_t round_trip_us[SIM_NODES][SIM_NODES]; /* as the links have measured it */
    unsigned loss, duplicate, reorder; /* per 1000 messages; only where links lose at all */
    uint64_t lost_at[SIM_KEYS];        /* when a message about that key was last lost */
    uint64_t pages_lost_at[SIM_KEYS];  /* likewise, of a pull of that key */
    uint64_t messages, repairs, forwarded_reads;
    uint64_t voided_duplicates;    /* siblings that a receipt has removed */
    uint64_t forwarded[SIM_NODES]; /* writes, by whom they were sent to */
};

int net_send(struct worker *from, unsigned node, unsigned worker, const struct msg *m);
bool net_reachable(const struct worker *from, unsigned node, unsigned worker);
/* As link_set_doubt() and link_set_answers(). */
void net_doubt(struct worker *from, unsigned node, unsigned worker);
bool net_answers(const struct worker *from, unsigned node, unsigned worker);
/* Move the nodes of `site` (bits) to a random distance from the others; 0 brings all together. The links measure the
 * new round trips with their next PING. */
void net_separate(struct sim *s, uint32_t site);
/* The extra time that one message takes between two data centres; 0 within one. */
uint64_t net_wan_delay(struct sim *s, unsigned from, unsigned to);
/* The worker is gone: its links break; others notice soon, or after a silence. */
void net_worker_gone(struct sim *s, unsigned node, unsigned worker, bool silent);
void net_worker_back(struct sim *s, unsigned node, unsigned worker);
/* The worker is about to end, as link_set_leave() says it; have all heard of it? It ends: what it has said
 * arrives. */
void net_worker_leaves(struct sim *s, unsigned node, unsigned worker);
bool net_worker_left(const struct sim *s, unsigned node, unsigned worker);
void net_worker_ends(struct sim *s, unsigned node, unsigned worker);
/* Something now blocks a pair of nodes: whoever still waits in vain after a while gives the link up. */
void net_suspect(struct sim *s, unsigned from, unsigned to);
void net_reset(struct sim *s, unsigned from, unsigned to);
void net_heal(struct sim *s);
/* Has everything between two nodes worked since then? Has everything from one to the other been known
 * to be down? */
bool net_well_since(const struct sim *s, unsigned a, unsigned b, uint64_t since);
bool net_down_since(const struct sim *s, unsigned from, unsigned to, uint64_t since);

/* --- oracle.c --- */

enum write_kind { WRITE_PUT, WRITE_DELETE, WRITE_EXPIRE, WRITE_UPDATE };

/* What one client once wanted to write: all attempts together. */
struct write {
    uint16_t key;
    uint8_t kind; /* enum write_kind */
    bool has_context, conditional;
    uint32_t flags;     /* PUT_RETURN_OLD, PUT_KEEP_TTL */
    uint64_t expiry_ms; /* later than the end of the run, or 0 */
    bool acked;
    bool internal; /* no client's: a stored join, or a patch that becomes a sibling */
    uint64_t request_id;
    uint64_t items; /* of a shopping cart */
    struct bits seen;
    struct bits events; /* dots issued for it */
    uint32_t length;    /* of the value */
    struct history_write *history;
};

struct write_event { /* one dot */
    struct dot dot;
    uint64_t time;
    uint32_t write;
    uint8_t node;       /* that coordinated it */
    uint64_t at_us;     /* when it was written */
    bool wrong_clock;   /* that of its coordinator, then */
    uint16_t survivors; /* bit per primary that has it, and keeps it if a data centre is removed */
    bool orphan;        /* that node has lost it, others have not */
    struct bits direct; /* events that it supersedes by its own context */
    struct bits past;   /* and those that these supersede, and so on */
    struct bits restores; /* of a patch: the events whose changes it has */

    uint16_t surviving_fallbacks; /* as `survivors`, for the nodes that are no primaries */
};

struct issued {
    struct dot dot;
    int32_t key, event; /* -1: not stored yet */
};

struct key {
    char name[24];
    struct slice slice;
    struct position position;
    unsigned partition;
    unsigned next_row; /* see FOR_ROWS */
    bool cart, strict;
    unsigned n;
    uint32_t event_count;
    struct write_event *event; /* room for SIM_EVENTS; a receipt has none */
    struct bits past;          /* of any event */
    uint32_t *acked;           /* writes in the order of their acknowledgement */
    uint32_t acked_count, acked_capacity;
    uint64_t items;                     /* of a cart: so far handed out */
    bool forgetful;                     /* a crash may have cost hints that were owed */
    uint64_t coordinated_at[SIM_NODES]; /* last write */
    uint64_t job_ran_at;                /* the last turn of a worker with a paused update */
    struct bits buried;                 /* deletes that were purged, and all that they supersede */
    struct bits collected;              /* deletes superseded unseen, where siblings piled up */
    struct bits forfeited;              /* see forfeit.h */
    struct bits
        unguarded; /* stored after their purge, by a node that had given up its watermark for a wrong clock */
    bool purged_early; /* within hint_age of the delete, by true time */
    struct history_key *history;
    struct disk_pages *pages;
};

/* A request of a client, one attempt. */
struct request {
    int client;     /* -1: the checker's */
    uint32_t token; /* its index */
    bool is_write, want_all;
    uint32_t write;
    const struct msg_PUT *put; /* in place of `write`, see client_check_command() */
    uint16_t key;
    uint16_t node, worker;
    uint64_t incarnation;
    uint64_t accepted_at, timeout_us;
    uint8_t r, w, pw, dw;
    uint32_t acked_before; /* writes acknowledged when it was sent */
    bool accepted, replied, abandoned;
    struct slice context; /* owned; of a read: it has AFTER */
    bool must_succeed;
    bool queried;            /* a replica has run the query that follows this read */
    struct bits due, buried; /* with data centres: the events that it must see, and must not */
    /* The reply, as it travels to the client. */
    uint64_t replied_at;
    int status;
    uint32_t flags;
    uint8_t got;
    struct blob *reply_context, *reply_object;
};

uint32_t oracle_write(struct sim *s, const struct write *w);
/* Does only a fallback have the write, in a run without anti-entropy? */
bool oracle_is_kept(struct sim *s, unsigned key, uint32_t write);
/* Does one object cover all siblings of another? */
bool oracle_covers(struct sim *s, unsigned key, const struct blob *of, const struct blob *by);
/* The bytes of a write's value; valid until the next call. */
struct slice oracle_value(struct sim *s, uint32_t write);
void oracle_dot_issued(struct sim *s, struct dot d);
/* An object is stored at a node: `before` is what was there. */
void oracle_stored(struct sim *s, unsigned node, unsigned key, struct slice before,
                   struct slice object);
void oracle_write_replied(struct sim *s, struct request *r, const struct coord_reply *reply);
void oracle_read_replied(struct sim *s, struct request *r, const struct coord_reply *reply);
/* The events that a reader of this object has seen: siblings and all they supersede; and those of them
 * that its context covers. An empty slice: nothing. */
void oracle_seen(struct sim *s, unsigned key, struct slice object, struct bits *seen,
                 struct bits *siblings, struct bits *covered);
/* The first event of `due` that a reader of this object misses, or -1. */
int oracle_missed(struct sim *s, unsigned key, const struct bits *due, struct slice object);
/* What a writer knows after an acknowledged write. */
void oracle_after_write(struct sim *s, const struct request *r, struct slice context,
                        struct bits *seen);
/* Does a node have a write on disk, or something that has superseded it? */
bool oracle_node_has(struct sim *s, unsigned node, unsigned key, uint32_t write);
/* Does a node's object cover this dot, on disk or not? */
bool oracle_node_covers(struct sim *s, unsigned node, unsigned k, struct dot d);
/* Has the node's replica of the key been out of touch for too long to answer? */
bool oracle_is_away(const struct sim *s, unsigned node, unsigned k);
/* After healing: replicas agree, nothing acknowledged is lost. */
void oracle_final(struct sim *s);
void oracle_converged(struct sim *s, bool by_hints_alone);
/* A worker died: what it coordinated of late may lack hints. */
void oracle_worker_gone(struct sim *s, const struct worker *w);
/* The worker has forgotten something: of what it has coordinated, what do others hold? */
void oracle_tail_lost(struct sim *s, const struct worker *w);
/* The node's copy of the key is gone or damaged. */
void oracle_copy_lost(struct sim *s, unsigned node, unsigned key);
/* The node's disk is now empty, or an old copy. */
void oracle_disk_replaced(struct sim *s, unsigned node);
void oracle_message_sent(struct sim *s, const struct worker *from, const struct msg *m);
void oracle_message_lost(struct sim *s, const struct worker *to, const struct msg *m);
/* A replica's answer reaches a reading coordinator, which then has to repair what is stale. */
void oracle_read_sent(struct sim *s, const struct worker *from, uint64_t request);
void oracle_read_done(struct sim *s, struct worker *to, unsigned from,
                      const struct msg_READ_DONE *m);

/* --- receipt.c --- */

/* A receipt is stored at a node. */
void check_receipt(struct sim *s, struct slice object);
/* A write is retried long after it was superseded, at a replica that has missed all of that. */
void check_late_retry(struct sim *s);

/* --- hint.c --- */

/* A node removes a hint: the target has the object, durably. */
void oracle_hint_gone(struct sim *s, unsigned node, unsigned target, unsigned key);

/* --- failed.c --- */

/* A request failed: was that necessary? */
void oracle_failed(struct sim *s, const struct request *r, const struct coord_reply *reply);

/* --- client.c --- */

enum client_kind { CLIENT_PLAIN, CLIENT_RANDOM, CLIENT_SESSION, CLIENT_CART, CLIENT_KINDS };

struct session { /* what a client remembers of a key */
    bool known;
    struct bits seen;
    uint32_t context_len;
    uint64_t items;
    char context[LIMIT_CONTEXT_TEXT];
};

struct client {
    uint8_t kind;
    uint16_t home;
    bool idle;
    uint64_t request; /* waited for; index */
    uint32_t write;   /* current write, or UINT32_MAX */
    unsigned attempts;
    uint16_t key;
    struct session session[SIM_KEYS];
};

#define NO_WRITE UINT32_MAX

void client_start(struct sim *s, unsigned client);
/* A read of all replicas for the final checks. */
void client_check_read(struct sim *s, unsigned key);
/* A read of r replicas through the worker of a node that owns the key. It must see all writes acknowledged
 * so far. */
struct request *client_check_one(struct sim *s, unsigned key, unsigned node, unsigned r);
/* A read with the key's own quorum through a node. It has AFTER unless the context is empty. */
struct request *client_check_after(struct sim *s, unsigned key, unsigned node,
                                   struct slice context);
/* A plain write through a node. */
void client_check_write(struct sim *s, unsigned key, unsigned node, bool delete);
/* An attempt at a write of oracle_write() through a node, with an empty context if it has one. */
void client_check_attempt(struct sim *s, uint32_t write, unsigned node);
/* A write that the oracle does not know, or with NULL a read, through any worker of a node. */
struct request *client_check_command(struct sim *s, unsigned key, unsigned node,
                                     const struct msg_PUT *put);
/* Run until all of these have been answered. */
void client_check_wait(struct sim *s);
/* A read of two replicas through the worker of a node that owns the key. */
void client_check_pair(struct sim *s, unsigned key, unsigned node);
/* A worker died: its clients notice. */
void client_worker_gone(struct sim *s, const struct worker *w);
/* A reply leaves a worker. */
void client_reply(struct sim *s, struct request *r, const struct coord_reply *reply);

/* --- fault.c --- */

void fault_start(struct sim *s);
/* A node crashes and comes back after a while. False: it is down already. */
bool fault_take_down(struct sim *s, unsigned node);
/* Nothing gets through between two nodes for a while; nothing happens if they are one. */
void fault_cut(struct sim *s, unsigned a, unsigned b, uint64_t duration);
/* Nothing gets through in one direction for at least so long, whatever other faults end. */
void fault_sever(struct sim *s, unsigned from, unsigned to, uint64_t duration);
void fault_stop(struct sim *s);

/* --- repair.c --- */

/* Anti-entropy of a node begins, ends. */
void repair_start(struct sim *s, unsigned node);
void repair_stop(struct sim *s, unsigned node);
/* The worker has carried out an event: what of its answers has become durable? */
void repair_turn(struct worker *w);
void repair_worker_gone(struct worker *w);
/* How far may the vnode be believed? As coord_host.standing. */
/* The clock of a node has been set by more than horizons bear. */
void repair_clock_set(struct sim *s, unsigned node);
int repair_standing(const struct worker *w, uint32_t partition, uint64_t *horizon_ms);
/* Has the node been able to serve reads, or writes, of a key as a replica since then? */
bool repair_serves(const struct sim *s, unsigned node, unsigned key, bool write, uint64_t since);
/* The node has another view. */
void repair_view(struct sim *s, unsigned node);
/* Is the hint older than hints may be, or for a data centre that is gone? */
bool repair_hint_expired(const struct sim *s, unsigned node, unsigned target, unsigned key);
/* A connection between two antientropyds breaks. */
void repair_reset(struct sim *s, unsigned a, unsigned b);

/* --- repair_check.c --- */

/* A tombstone is purged at a node; an object is dropped there because it is dead. */
void check_purge(struct sim *s, unsigned node, unsigned key);
void check_drop(struct sim *s, unsigned node, unsigned key);
/* Has all that is alive in an object been deleted and purged since, or does it count as that? */
bool check_buried(struct sim *s, unsigned key, const struct blob *b);
/* After healing: replicas become equal by anti-entropy alone, tombstones and surplus vnodes go, and then
 * nothing moves any more. */
void check_repaired_by_itself(struct sim *s);
/* A surplus vnode or a replica that is not in sync, as text; NULL: there is none. */
const char *check_vnodes(struct sim *s);
/* The same, or a tombstone. */
const char *check_leftover(struct sim *s);
/* Run until `what` finds nothing, and fail if it still does after limit_us. */
void check_wait_until_none(struct sim *s, const char *(*what)(struct sim *), uint64_t limit_us);
/* A replica that has lost its disk, one that was away: neither misleads a reader. */
void check_wiped(struct sim *s);
void check_away(struct sim *s);
void check_late(struct sim *s);
void check_apart(struct sim *s);

/* --- ring.c --- */

/* Does the ring change in this run? Sets s->nodes and s->spares; n is the number of replicas. */
void ring_set_up(struct sim *s, unsigned n);
/* The strict quorums, as a ring change needs them. */
struct ring_quorum ring_strict_quorum(const struct sim *s);
void ring_start(struct sim *s);
/* The node is down: what its gossipd and antientropyd had not saved is gone. */
void ring_node_gone(struct sim *s, unsigned node);
void ring_heal(struct sim *s);
/* After healing: one ring, everything where it belongs. */
void ring_settle(struct sim *s);

/* --- ring_check.c --- */

/* A node may read other lists than `before` (one for each partition) now: may it? */
void ring_check_lists(struct sim *s, unsigned node, const struct ring_walk *before);
/* A write is acknowledged. Whatever its coordinator knew of the ring, all readers who are up to date must meet it
 * from now on, if the quorum is a strict one. */
void ring_check_acked(struct sim *s, unsigned key, uint32_t write);

/* --- datacenters/: called only in its runs --- */

static inline uint64_t site_id(unsigned site)
{
    return 100 + site;
}

/* Was the data centre in the cluster from the start? */
bool dc_bootstraps(const struct sim *s, unsigned site);
/* The other nodes of its data centre learn that this one is faulty, or alive. */
void dc_gossip(struct sim *s, unsigned about, enum member_state state);
/* The node is down: what its gossipd had not saved is gone. */
void dc_node_gone(struct sim *s, unsigned node);
/* A quorum, capped by the smallest ring that the data centre has had. */
unsigned dc_quorum(const struct sim *s, unsigned site, unsigned wanted);
/* A random node of the same data centre. */
unsigned dc_pick_node(struct sim *s, unsigned near);
/* The node through which a client tries again: seldom one of another data centre. */
unsigned dc_pick_retry(struct sim *s, unsigned home);
/* Choose the data centre and the key of a client's next operation. false: there is none. */
bool dc_pick_key(struct sim *s, struct client *c);
/* The percentage of deletes among the writes of a key. */
unsigned dc_delete_percent(const struct sim *s, unsigned key);

/* A worker takes a client's request; it answers. */
void dc_check_request(struct sim *s, struct request *r);
void dc_check_reply(struct sim *s, const struct request *r, const struct coord_reply *reply);
/* A node has coordinated the key's newest event. */
void dc_check_event(struct sim *s, unsigned node, unsigned key);
/* A message goes to another data centre. */
void dc_check_crossing(struct sim *s, unsigned from, unsigned to, const struct msg *m);
/* A node removes its hint for a data centre. */
void dc_check_shipped(struct sim *s, unsigned node, unsigned site, unsigned key);
/* Gaps in shipping: a worker has a new view, has lost hints, or meets an expired one; a node's anti-entropy ticks. */
void dc_gaps_follow(const struct worker *w, bool starts);
void dc_gaps_reset(const struct worker *w);
void dc_gaps_expired(const struct worker *w, unsigned target, unsigned key);
void dc_gaps_tick(struct sim *s, unsigned node);
/* A vnode's watermark has risen by its own sync times. */
void dc_check_proposal(struct sim *s, unsigned node, unsigned partition, uint64_t horizon_ms);
void dc_check_watermark(struct sim *s, unsigned node, unsigned partition, uint64_t before_ms);
/* Does an event that this primary has now survive the forced removal of a data centre? */
bool dc_preserves(const struct sim *s, unsigned node, const struct write_event *event);
/* Has a data centre been removed by force? */
bool dc_is_doomed(const struct sim *s, unsigned node);
bool dc_was_removed(const struct sim *s);
/* Has a forced removal taken all primaries that had the event? */
bool dc_has_lost(const struct sim *s, const struct write_event *event);

/* --- run.c --- */

struct sim_options {
    uint64_t seed;
    unsigned nodes; /* 0: by seed */
    unsigned ops;   /* 0: by seed */
    bool log;
    bool repair;       /* anti-entropy in every run */
    bool ring;         /* the ring changes in any case */
    bool lagging;      /* and nodes often hear of that late */
    const char *scene; /* of a scenes.c: run nothing else */
    bool cold;         /* requests wait for pages that are not in memory */
    bool shared;       /* reads share their messages, in long iterations */
    bool early; /* writes are acknowledged when the kernel has them, and synced once a second */
};

struct sim {
    struct sim_options options;
    struct random_streams streams;
    uint64_t now;
    uint64_t trace;
    /* event.c */
    struct event *heap;
    uint32_t heap_count, heap_capacity;
    uint64_t event_number;
    /* the cluster */
    unsigned nodes, workers, q_bits;
    struct node node[SIM_NODES];
    struct net net;
    struct coord_conf conf;
    struct quorum_rule rule[3]; /* loose, strict, carts where they have an N of their own */
    uint64_t sync_us;           /* longest sync of a healthy disk */
    unsigned block;             /* dots reserved at once */
    uint64_t think_us;
    bool handoff_always;
    bool repair;               /* anti-entropy runs */
    bool repair_paused;        /* no exchange begins */
    bool repair_skips_down;    /* as if gossip had reported each crash */
    bool remote_repair_paused; /* none with another data centre */
    bool purges_paused;
    uint32_t pages_stalled; /* bit per node that has no room for new pages */
    uint32_t backlog;       /* so many hints for a data centre go before repair; 0: none do */
    uint64_t repair_interval_us, hint_age_ms, surplus_us;
    /* Watermarks pass what fallbacks hold, as they pass an old copy of a disk. That tests the rules for late writes. */
    bool skips_census;
    bool wrong_clocks; /* they are hours off at times, with anti-entropy */
    struct repair_net *repair_net;
    uint64_t moved, moved_since_us; /* objects, by the exchanges that began since then */
    uint64_t exchanges, agreements;
    bool merging;   /* a worker merges for anti-entropy: its disk may be full */
    bool calm;      /* nothing breaks in this run */
    bool rolling;   /* and in good order one node after the other is stopped and started */
    bool amnesia;   /* disks may be lost, damaged or restored in this run */
    bool forgetful; /* a crash or a damaged disk may have cost hints that were owed */
    uint64_t fault_gap_us;
    unsigned fault_total, fault_weight[SIM_FAULTS];
    uint32_t amnesiacs;                /* bit per node: may lose its disk */
    struct ring_sim *ring;             /* NULL: the ring does not change */
    uint64_t moved_at[SIM_PARTITIONS]; /* when a node last changed its lists of the partition */
    uint64_t owned_at[SIM_PARTITIONS][SIM_NODES]; /* when a list that had this primary last ended */
    struct dcs *dcs;                              /* NULL: there is one data centre */
    bool aimed;         /* nothing breaks but what a change of the ring depends on */
    bool rivals;        /* changes are made without regard to others under way */
    unsigned spares;    /* nodes that are in no ring at first */
    unsigned reference; /* a node whose ring is everybody's in the end */
    uint32_t removed;   /* bit per node: taken out by force, never to come back */
    bool chaos, clients_stopped;
    bool commands;  /* the run of commands.h */
    bool mergeable; /* the run of mergeable/mergeable.h */
    /* the oracle */
    unsigned keys, rows;
    unsigned first_row[SIM_PARTITIONS]; /* see FOR_ROWS */
    struct key key[SIM_ROWS];
    struct write *write;
    uint32_t write_count, write_capacity;
    uint64_t current_write; /* that is being coordinated; UINT64_MAX: none */
    unsigned storing;       /* node that stores an object */
    bool serving_pages;     /* a worker answers FETCH_PAGES */
    bool coordinating;      /* a write is being coordinated */
    struct {
        const struct worker *worker;
        uint64_t request, at;
    } reads[256]; /* sent of late */
    unsigned reads_at;
    struct stale *stale; /* replicas whose read repair is yet to be checked */
    struct issued *dots; /* hash table of all dots issued */
    uint32_t dots_count, dots_capacity;
    /* clients */
    unsigned clients, ops_left;
    unsigned hot_key;   /* that many want, ... */
    uint64_t hot_until; /* ... until then */
    struct client client[SIM_CLIENTS];
    struct request **request;
    uint32_t request_count, request_capacity;
    uint32_t checks_waiting, checks_failed;
    uint64_t hints_stored;
    uint64_t writes_ok, writes_failed, reads_ok, reads_failed, refused;
};

/* The generator of the file that calls it. */
static inline struct rand *sim_rand(struct sim *s)
{
    return streams_get(&s->streams, RANDOM_STREAM);
}

/* A number in [low, high]. */
static inline uint64_t sim_range(struct sim *s, uint64_t low, uint64_t high)
{
    return low + rand_below(sim_rand(s), high - low + 1);
}

/* True in `percent` of 100 cases. */
static inline bool sim_percent(struct sim *s, unsigned percent)
{
    return rand_below(sim_rand(s), 100) < percent;
}

/* The node that has this index in a node's view. */
static inline unsigned node_at(const struct sim *s, unsigned node, unsigned member)
{
    return s->node[node].view.members[member].id.b[0];
}

/* The primaries of a key in a node's ring, which may have fewer nodes than the key wants. */
static inline unsigned node_primaries(const struct sim *s, unsigned node, unsigned key)
{
    unsigned primaries = s->node[node].index.walk[s->key[key].partition].primaries;

    return s->dcs != NULL ? primaries : s->key[key].n;
}

static inline bool node_knows(const struct sim *s, unsigned node, unsigned other)
{
    return s->node[node].member_of[other] != RING_NO_OWNER;
}

static inline bool node_is_remote(const struct sim *s, unsigned node, unsigned other)
{
    return s->node[node].site != s->node[other].site;
}

/* Run one seed; returns the trace hash, or ends the process. */
uint64_t sim_run(const struct sim_options *options);
uint64_t sim_run_commands(const struct sim_options *options);
uint64_t sim_run_mergeable(const struct sim_options *options);
uint64_t sim_run_mergeable_races(const struct sim_options *options);
uint64_t sim_run_mergeable_scene(const struct sim_options *options);
bool sim_has_mergeable_scene(const char *name);
uint64_t sim_run_datacenters(const struct sim_options *options);
bool sim_has_scene(const char *name);
/* Add so many keys with n replicas: carts, other loose ones and, if wanted, strict ones. */
void sim_make_keys(struct sim *s, unsigned keys, unsigned n, bool strict);
/* No request is in flight, and each one has been answered. */
void sim_check_quiet(struct sim *s);
/* Give all nodes the first ring, with n replicas. */
void sim_make_ring(struct sim *s, unsigned n);

#endif
