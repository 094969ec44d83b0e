/* Coordination: the request logic of one worker, whole. Pure: the host (a worker, or the simulator)
 * gives it client requests, messages, durability news and the time, and carries out what it asks for
 * through struct coord_host. No allocation after coord_init(); everything in flight lives in fixed
 * tables inside the memory given. Only the bytes of requests that wait for the disk may overflow to the heap. So does the work
 * on large collections (core/available/large/large.h) and on batches (coord_batch.h).
 *
 * The ways of a request (Dynamo §4.5, §4.6, §5):
 *   - this worker owns the key's vnode on a node of the preference list: it coordinates;
 *   - another worker of this node owns it: one forward (PUT/GET message) to that worker;
 *   - this node is not in the preference list: one forward to the first primary believed up; if none
 *     is reachable, this node coordinates as a fallback, with its own vnode of that partition.
 *   A write that depends on the old value goes to the first reachable primary instead (coord_rmw.h).
 *   A request that came by a forward is never forwarded again: whoever gets it coordinates.
 *   A forwarded write whose answer is lost ends as -ERR_UNKNOWN and is never sent elsewhere; a
 *   forwarded read is retried at another replica. A write that this worker cannot take (its disk is
 *   full or damaged, its vnode was away for too long) has not happened, and is forwarded too; one that
 *   was refused so by the worker it was forwarded to goes on to the next.
 *
 * A worker that was silent once is not waited for again until something is heard of it. That holds for forwards as well,
 * also those to a sibling: one that is not answered soon has the host ask for a sign of life, and who gives none comes last.
 *
 * A primary that is only far or slow has not failed: liveness.h says when a fallback counts in its place.
 *
 * Only the local ring coordinates, replicates and counts. Other data centres get a write later: coord_remote.h. While the
 * local one does not serve database 0 (datacenter_serves()), requests of clients end with -ERR_NOTSERVING.
 *
 * A write: put.h. A read: get.h. Both are state machines step(state, event, now) -> actions; coord.c
 * routes events to them and their actions to the host. */
#ifndef CLOCKWISE_CORE_COORD_H
#define CLOCKWISE_CORE_COORD_H

#include "core/available/object/hlc.h"
#include "core/available/object/horizon.h"
#include "core/available/object/object.h"
#include "core/available/quorum/quorum_rule.h"
#include "core/host.h"
#include "core/proto/msg.h"
#include "core/ring/position.h"
#include "core/ring/ring.h"

struct coord;

struct coord_conf {
    uint32_t requests;    /* coordinated requests in flight, at most LIMIT_REQUESTS */
    uint32_t hold_bytes;  /* memory for keys and values of requests in flight; 0: the default */
    uint32_t timeout_ms;  /* a request without a TIMEOUT of its own */
    uint32_t replica_ms;  /* a replica is late after this long, or more if it is far (liveness.h) */
    uint32_t patience_ms; /* too few reachable: those who failed are tried again for so long */
    uint32_t hedge_min_ms; /* a read is hedged after the observed p99, but not earlier */
    uint32_t sibling_limit;
    uint32_t leaf_bytes;    /* for tests: in place of PAGE_LEAF_BYTES, unless it is 0 */
    bool shares_lone_reads; /* for tests: also a single read of an iteration goes in a COMPARE */
    bool acks_early;        /* a write counts as durable before it is synced */
    uint64_t late_after_ms; /* horizon_late_after(); 0: nothing is late */
    uint16_t rule_count;    /* at least 1 */
    const struct quorum_rule *rules; /* borrowed */
};

/* A reply to a client request. Slices are valid during the call only. */
struct coord_reply {
    int status; /* 0 or a negated enum err */
    uint8_t need,
        got; /* of a write, or with -ERR_NOQUORUM or -ERR_NOPRIMARIES: what was needed and what came */
    bool is_own;    /* `object` is this worker's stored one, so it needs no second verification */
    uint32_t flags; /* writes: enum put_result_flags */
    struct slice
        context; /* writes with PUT_WANT_CONTEXT: text; reads: the reply to their commands, if any */
    struct slice object; /* reads: merged encoded object, empty if nothing is known;
                               writes with PUT_RETURN_OLD: the object before */
};

/* Bytes of memory that coord_init() needs. */
size_t coord_size(const struct coord_conf *conf);

/* memory: coord_size() bytes, 16-byte aligned, owned by the caller and outliving the coord.
 * `scratch_*` buffers are the caller's too and may grow (they belong to slow paths and to encoding);
 * they keep their memory between requests, so that the hot path does not allocate. */
struct coord *coord_init(void *memory, const struct coord_conf *conf, const struct coord_host *host,
                         struct buf *scratch_a, struct buf *scratch_b, uint16_t worker,
                         uint64_t seed);

/* Free what has overflowed to the heap. No other call may follow. */
void coord_close(struct coord *c);

/* New settings (a reload): rules and times hold for requests from now on. `requests` must be what it
 * was; conf->rules are borrowed as before. */
void coord_set_conf(struct coord *c, const struct coord_conf *conf);

/* A new ring view: both are borrowed until the next call. Requests in flight go on with the replicas
 * they have, unless those refuse them or are too few (coord_repeat.c). */
void coord_set_view(struct coord *c, const struct ring_view *view, const struct ring_index *index);

/* A client's request, as a PUT or GET message (request and epoch are ignored). `token` comes back in
 * reply. Returns 0, or -ERR_BUSY when tables are full or there are no dots just now (no reply will
 * come; the host slows its clients down). now_us: monotonic; wall_ms: wall clock. */
int coord_put(struct coord *c, uint64_t token, const struct msg_PUT *put, uint64_t now_us,
              uint64_t wall_ms);
int coord_get(struct coord *c, uint64_t token, const struct msg_GET *get, uint64_t now_us,
              uint64_t wall_ms);

/* As coord_get(), but the reply covers a context, which is text as clients have it (coord_after.h). Otherwise it is
 * -ERR_BEHIND or -ERR_BADCTX. */
int coord_get_after(struct coord *c, uint64_t token, const struct msg_GET *get,
                    struct slice context, uint64_t now_us, uint64_t wall_ms);

/* The reads of an iteration share messages, which coord_tick() sends. Has one come since that call? */
bool coord_has_unsent_reads(const struct coord *c);

/* Writes of one key take effect in their order as long as one worker coordinates them. Who would get one now, and who has
 * got that of the last coord_put()? Numbers that are equal for the same worker. COORD_UNORDERED: the write waits for a
 * read, so others can overtake it. */
#define COORD_UNORDERED (UINT32_MAX - 1)
uint32_t coord_next_coordinator(const struct coord *c, const struct msg_PUT *put);
uint32_t coord_last_coordinator(const struct coord *c);

/* A message from a worker of a member, whose link the host has checked: member and worker are what
 * they claim to be. Unknown or late answers are ignored. */
void coord_receive(struct coord *c, uint16_t member, uint16_t worker, const struct msg *m,
                   uint64_t now_us, uint64_t wall_ms);

/* Everything stored up to lsn is durable, as the host is configured to understand it. */
void coord_durable(struct coord *c, uint64_t lsn, uint64_t now_us);

/* Everything stored up to lsn has been synced, whatever counts as durable: writes with DW wait for that. */
void coord_synced(struct coord *c, uint64_t lsn, uint64_t now_us);

/* The newest LSN of which somebody waits to hear that it has been synced; 0: nobody waits. The host is to see to it
 * at once, and then to call coord_synced(). */
uint64_t coord_awaits_sync(const struct coord *c);

/* A fetch has ended, and the next coord_tick() goes on with its request. */
void coord_fetched(struct coord *c, uint64_t token, uint64_t now_us);

/* The link to a worker broke: whatever was in flight there will not be answered. Forwarded writes
 * become unknown, replicas count as failed. */
void coord_link_down(struct coord *c, uint16_t member, uint16_t worker, uint64_t now_us,
                     uint64_t wall_ms);

/* Act on what has timed out. Returns the time of the next deadline, or UINT64_MAX. Cheap when
 * nothing is due. */
uint64_t coord_tick(struct coord *c, uint64_t now_us, uint64_t wall_ms);

/* May the key be updated as a mergeable type? -ERR_DENIED: its rule says no. */
int coord_check_mergeable(const struct coord *c, struct slice key);

/* How many replicas a key is to have, by its rule; a ring of fewer nodes has fewer. */
uint8_t coord_replicas(const struct coord *c, struct slice key);

/* Until this time, the worker's replicas may lack writes that other nodes have taken. */
void coord_set_stale_until(struct coord *c, uint64_t until_us);

/* Its large collections, for the functions of core/available/large/large.h that a host may call. */
struct large *coord_large(const struct coord *c);

/* Requests in flight. */
uint32_t coord_in_flight(const struct coord *c);

/* Add what the requests without a reply wait for (core/waits.h). It visits each. */
struct waits;
void coord_waits_count(const struct coord *c, struct waits *waits);

#endif
