/* worker-I.seg: what worker I tells the rest of its node. Written by worker I alone.
 *
 * Offsets are from the start of the body (behind the segment header); fields with an arrow carry
 * protocol, all others are statistics that people and INFO read.
 *
 *   offset field          who changes it, when; why a stale read is harmless
 *   0      heartbeat_us   the worker's loop, at most every 100 ms; readers judge by seconds
 *   8      state          the worker, at start, serving, draining; for people
 *   12     partitions     the worker at creation; constant (rows of the vnode table)
 *   16     cpu, workers   the worker at creation; constant
 *   24     ring_version   the worker, after it has taken a new ring view; gossipd announces a step of
 *                         a ring change when all workers act by it: a stale one delays that
 *   32     idle_until_us  the worker, before it sleeps for longer than 100 ms; see worker_seg_silence_us()
 *   40     sync_ms        the worker's loop, every 100 ms; gossipd ignores that of a stalled worker
 *   64     sleeping       the worker, around every wait; for people (a line of its own)
 *   128    inbox[]     -> the worker, as it takes mail from producer j: one line per producer
 *                         {head, producer_incarnation, bytes, resets}; see mailbox.h. A stale head
 *                         shows less room than there is
 *          counters       the worker's loop; see counter.h
 *          hists[]        the worker's loop; see base/hist.h. name, then the histogram
 *          traffic[]      the worker's loop, by database; see traffic.h
 *          hint_dropped_us, peers[]  the worker's loop, every 100 ms; gossipd reports them together with
 *                         the age of the heartbeat
 *          shipping[]     the worker's loop, every 100 ms; see shipping.h
 *          remotes[]      likewise
 *          refused[]      the worker, one bit for each kind of command that it has refused; a stale read
 *                         repeats a log line
 *          catalog        worker 0's loop, through slot_publish(); a stale read delays a report or a copy of the users
 *          lost_keys      the worker's loop, through slot_publish(); a stale read delays a report
 *          group_count    the worker's loop: the rows in use
 *          group_row[] -> the worker's loop, once for each group, with release, after the row has its space
 *          vnodes[]       the worker's loop, row p is partition p. `state` is stored last with
 *                         release; a reader may see numbers of different moments in one row. Once the worker
 *                         serves, `state` is WORKER_VNODE_NONE only if there is no vnode: the census relies on that
 *          group rows     the worker's loop, through slot_publish(): at once when a replica's state changes,
 *                         and otherwise within 100 ms, or a second for an idle shard. Unused rows have no space
 *
 * Every run of a worker makes a new file with a new incarnation. Merkle leaves get a segment of
 * their own (they change size with the number of vnodes); a vnode's row has the generation and the
 * root, which is all that a first comparison needs. */
#ifndef CLOCKWISE_SHM_WORKER_SEG_H
#define CLOCKWISE_SHM_WORKER_SEG_H

/* The CPU is short where cpu_wait_percent is at least this. */
#define WORKER_CPU_SHORT_PERCENT 50u

/* A serving worker whose worker_seg_silence_us() exceeds this does not respond. */
#define WORKER_STALLED_US 1000000u

#include "base/hist.h"
#include "core/catalog/catalog_status.h"
#include "core/limits.h"
#include "core/linearizable/group/group_place.h"
#include "core/linearizable/group/group_status.h"
#include "shm/counter.h"
#include "shm/segment.h"
#include "shm/shipping.h"
#include "shm/slot.h"
#include "shm/traffic.h"

/* The latencies that a worker keeps: X(NAME, "name"). get, put: of a client's request for one key, from when its
 * command was taken up until its answer was there, in turns of the loop. */
#define WORKER_HISTS(X)                                                                            \
    X(GET, "get")                                                                                  \
    X(PUT, "put")                                                                                  \
    X(LOOP_TURN, "loop_turn")

enum worker_hist {
#define X(name, text) WORKER_HIST_##name,
    WORKER_HISTS(X)
#undef X
        WORKER_HIST_COUNT
};

enum worker_state { WORKER_STARTING = 0, WORKER_SERVING = 1, WORKER_DRAINING = 2 };

enum worker_vnode_state {
    WORKER_VNODE_NONE = 0,
    WORKER_VNODE_OPEN = 1,
    WORKER_VNODE_FAILED = 2, /* the ring wants it, and it could not be made or opened */
    WORKER_VNODE_CLOSED = 3  /* it has files, and is not open */
};

/* What this worker has taken out of producer j's ring. One cache line. */
struct worker_inbox {
    _Atomic uint64_t head;
    _Atomic uint64_t producer_incarnation; /* whose ring head counts in; 0: nobody's */
    _Atomic uint64_t bytes;                /* taken in all, for people */
    _Atomic uint64_t resets;               /* rings begun, for people */
    uint64_t zero[4];
};

struct worker_vnode {
    _Atomic uint64_t id; /* vnode id */
    _Atomic uint64_t keys;
    _Atomic uint64_t hints;
    _Atomic uint64_t dot;               /* newest dot issued */
    _Atomic uint64_t merkle_generation; /* of the newest flush */
    _Atomic uint64_t merkle_root;
    _Atomic uint32_t state; /* enum worker_vnode_state; stored last */
    _Atomic uint32_t buffered_keys;
    _Atomic uint64_t buffered_bytes; /* of write buffers: what a flush has not seen yet */
};

enum worker_contact {
    WORKER_PEER_REACHED,
    WORKER_PEER_SILENT, /* a link fails in either direction, and the node may still run */
    WORKER_PEER_EXITED  /* its host refuses connections, and gossip misses it too */
};

/* How this worker stands with one member of the ring view. */
struct worker_peer {
    _Atomic uint32_t segments_sent, segments_lost; /* by TCP, to the partner worker; they wrap */

    _Atomic uint32_t hints;       /* held for it */
    _Atomic uint32_t unreachable; /* 1: the link to at least one of its workers is down */
    _Atomic uint32_t contact;     /* enum worker_contact */
};

/* This worker's links to one other data centre. */
struct worker_remote {
    _Atomic uint64_t datacenter; /* its ID; 0: the row is unused */
    _Atomic uint64_t bytes_out, bytes_in;
    _Atomic uint64_t round_trip_us; /* to its nearest node; 0: none is reachable */
};

/* This worker's replica of one group. */
struct worker_group {
    uint64_t status[SLOT_BYTES(sizeof(struct group_status)) / 8]; /* a struct slot_pair */
};

/* The keys that have lost pages, with the length and the beginning of some of their names. */
#define WORKER_LOST_KEYS 4
struct worker_lost_keys {
    uint32_t count, len[WORKER_LOST_KEYS];
    uint8_t name[WORKER_LOST_KEYS][256];
};

struct worker_named_hist {
    char name[64];
    struct hist hist;
};

struct worker_body {
    _Atomic uint64_t heartbeat_us; /* clock_mono_us() of a recent turn of the loop */
    _Atomic uint32_t state;        /* enum worker_state */
    uint32_t partitions;
    uint32_t cpu;
    uint32_t workers;               /* of this node */
    _Atomic uint64_t ring_version;  /* of the ring view that this worker acts by, 0: none yet */
    _Atomic uint64_t idle_until_us; /* the heartbeat may pause until then */
    _Atomic uint64_t sync_ms; /* of its oldest unfinished sync, or of one that has just ended */
    uint64_t zero0[2];
    _Atomic uint32_t sleeping;
    uint32_t zero1[15];
    struct worker_inbox inbox[LIMIT_WORKERS];
    struct counter_block counters __attribute__((aligned(64)));
    struct worker_named_hist hists[WORKER_HIST_COUNT];
    struct traffic traffic[LIMIT_DATABASES];
    _Atomic uint64_t hint_dropped_us; /* clock_mono_us() when a hint was last dropped; 0: never */
    struct worker_peer peers[LIMIT_MEMBERS];
    struct shipping_row shipping[LIMIT_DATACENTERS - 1];
    struct worker_remote remotes[LIMIT_DATACENTERS - 1];
    _Atomic uint64_t refused[LIMIT_REFUSAL_KINDS / 64];
    /* A struct slot_pair. */
    uint64_t catalog[SLOT_BYTES(sizeof(struct catalog_status)) / 8] __attribute__((aligned(64)));
    uint64_t lost_keys[SLOT_BYTES(sizeof(struct worker_lost_keys)) / 8]; /* likewise */
    _Atomic uint32_t group_count;
    _Atomic uint16_t group_row[GROUP_NUMBERS]; /* by group number: 1 + its row, or 0 */
    struct worker_vnode vnodes[] __attribute__((aligned(64))); /* partitions of them */
    /* GROUP_NUMBERS of struct worker_group follow. */
};

/* One mapped worker segment, for its writer or for a reader. Zero bytes: not open. Do not copy. */
struct worker_seg {
    struct segment segment;
    struct worker_body *body; /* changes with every reattachment; read-only for readers */
};

/* Writer: make and publish worker-INDEX.seg in dir. Errors as of segment_create(). cpu is what the
 * worker is pinned to. */
int worker_seg_create(struct worker_seg *w, const char *dir, uint32_t index, uint32_t workers,
                      uint32_t partitions, uint32_t cpu, uint64_t incarnation);

/* Reader: errors as of segment_attach(). */
int worker_seg_attach(struct worker_seg *w, const char *dir, uint32_t index);

/* Reader: as segment_reattach_if_replaced(): 1 if now another map. */
int worker_seg_refresh(struct worker_seg *w);

void worker_seg_close(struct worker_seg *w);

/* Writer: say that the loop is alive. Stores at most every 100 ms, so call it every turn. */
void worker_seg_heartbeat(struct worker_seg *w, uint64_t now_mono_us);

/* Seconds between the supervisor's pings of a worker, each of which wakes an idle one for its housekeeping. */
static inline uint32_t worker_seg_ping_s(uint32_t workers)
{
    return workers < 32 ? 1 : workers < 64 ? 2 : 5;
}

/* Reader: for how long the worker's heartbeat is overdue. The announced sleep of an idle worker does not count. */
static inline uint64_t worker_seg_silence_us(const struct worker_body *w, uint64_t now_mono_us)
{
    uint64_t beat_us = atomic_load(&w->heartbeat_us), idle_us = atomic_load(&w->idle_until_us);
    uint64_t since_us = beat_us > idle_us ? beat_us : idle_us;

    return now_mono_us > since_us ? now_mono_us - since_us : 0;
}

/* Reader: does the worker serve, and respond? */
static inline bool worker_seg_is_up(const struct worker_body *w, uint64_t now_mono_us)
{
    return atomic_load(&w->state) == WORKER_SERVING && atomic_load(&w->heartbeat_us) != 0 &&
           worker_seg_silence_us(w, now_mono_us) <= WORKER_STALLED_US;
}

/* Writer. */
void worker_seg_set_state(struct worker_seg *w, enum worker_state state);

static inline void worker_seg_latency(struct worker_seg *w, enum worker_hist h, uint64_t us)
{
    hist_add(&w->body->hists[h].hist, us);
}

static inline void worker_seg_count(struct worker_seg *w, enum counter c, uint64_t n)
{
    counter_add(&w->body->counters, c, n);
}

/* Writer: fill one row of the vnode table. */
void worker_seg_vnode(struct worker_seg *w, uint32_t partition, enum worker_vnode_state state,
                      uint64_t id, uint64_t keys, uint64_t hints);

/* Writer: what waits for the next flush. */
void worker_seg_buffered(struct worker_seg *w, uint32_t partition, uint64_t keys, uint64_t bytes);

/* Writer: what the newest flush left, for people. */
void worker_seg_tree(struct worker_seg *w, uint32_t partition, uint64_t generation, uint64_t root);

/* The bytes that a new segment takes in its file system. They include a row for one group of each database. */
size_t worker_seg_bytes(uint32_t partitions);

/* Writer: publish the status of a group. The first one takes a row, and can fail as segment_allocate() does. */
int worker_seg_group_publish(struct worker_seg *w, struct group_id group,
                             const struct group_status *status);

/* Reader: the status of the worker's replica. Only worker group_worker_of(group, workers) can have one.
 * It is GROUP_OPENING, never GROUP_ABSENT, until that worker has looked on its disk, and also if the
 * segment is not mapped or the slots are damaged. A dead worker's segment keeps its last status. */
void worker_seg_group(const struct worker_seg *w, struct group_id group, struct group_status *out);

/* Writer, only worker 0: publish the status of the users and function libraries. */
void worker_seg_publish_catalog(struct worker_seg *w, const struct catalog_status *status);

/* Reader. False, and *out is zero, if the segment is not mapped, has no status yet, or has a damaged one. */
bool worker_seg_catalog(const struct worker_seg *w, struct catalog_status *out);

/* Reader. The count is 0 if the worker has published none. */
void worker_seg_lost_keys(const struct worker_seg *w, struct worker_lost_keys *out);

/* Static texts; never NULL. */
const char *worker_seg_hist_name(enum worker_hist h);
const char *worker_seg_state_name(uint32_t state);
const char *worker_seg_vnode_state_name(uint32_t state);

#endif
