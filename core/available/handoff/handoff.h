/* Hinted handoff (Dynamo §4.6): objects that a worker keeps for nodes that could not be reached are
 * delivered when those are back. Pure; the worker and the simulator are its hosts. No allocation
 * after handoff_init().
 *
 * It walks round and round over the hints of this worker's vnodes, target by target and partition by
 * partition, and sends each object as MERGE with MERGE_HANDOFF. A hint goes only when the target has said
 * that the object is durable there, and only if the object has not changed in the meantime: a later
 * write for the same target shares the hint. What fails or times out stays and is met again in the
 * next round. Nothing needs to be remembered across a restart, because hints are durable. A vnode that was
 * away for too long (core/available/object/horizon.h) delivers nothing: what it owes may have been deleted and purged.
 *
 * No timeout runs while the link is saturated, because a second copy would only queue behind the first. The window for a
 * local target starts small and follows the delay of its acknowledgements, because clients' writes share that queue.
 *
 * A node that has left the ring cannot wait for a target that is faulty: it sends what it owes to another
 * primary, with the hint, and is rid of its own when both are durable there.
 *
 * A hint may also name another data centre. Its object is shipped as MERGE with MERGE_SHIPPED to the first reachable
 * primary there, which answers when its own write quorum has it (coord_remote.h). These hints have their own windows and
 * ignore `per_second`, so neither kind delays the other. The host announces each new one, and it is sent from memory: the
 * disk is scanned only after a new view, a failure or an overflow. The hint goes after the acknowledgement, unless it was
 * announced again meanwhile. A node that has left the ring hands these hints to a local primary.
 *
 * Request numbers have their top bit set, so that the host can tell answers to handoff from answers
 * to the coordinator: see handoff_owns(). */
#ifndef CLOCKWISE_CORE_HANDOFF_H
#define CLOCKWISE_CORE_HANDOFF_H

#include "base/varint.h"
#include "core/proto/msg.h"
#include "core/ring/position.h"
#include "core/ring/ring.h"

#define HANDOFF_IN_FLIGHT        4096       /* at most */
#define HANDOFF_REMOTE_IN_FLIGHT 32000      /* at most, for each data centre */
#define HANDOFF_WINDOW_BYTES     (8u << 20) /* nothing more is sent while so much is in flight */
#define HANDOFF_TRANSIT_US       600000000u /* a saturated link defers a timeout no longer */
#define HANDOFF_STALL_US         10000000u /* such a link loses packets, and may pause for so long */
#define HANDOFF_REQUEST_BIT      (1ull << 63)

struct handoff;

struct handoff_conf {
    uint16_t worker;     /* own index */
    uint16_t workers;    /* of this node */
    uint32_t in_flight;  /* objects not yet acknowledged, 1 to HANDOFF_IN_FLIGHT */
    uint32_t per_second; /* objects sent, on average; bursts of a tenth of it, 64 in one call */
    uint32_t timeout_ms; /* an acknowledgement that has not come by then will not come */
    uint32_t idle_ms;    /* pause after a round that found nothing to do */
    uint32_t seed;       /* random: answers to an earlier life of this worker do not fit requests of
                            this one */
    /* As in_flight and timeout_ms, for each remote data centre. 0: no view will have one. */
    uint32_t remote_in_flight, remote_timeout_ms;
};

/* What handoff asks of its host. None may call back, and none blocks. */
struct handoff_host {
    void *arg;
    /* As in core/available/coord/coord.h. */
    int (*send)(void *arg, uint16_t member, uint16_t worker, const struct msg *m);
    bool (*reachable)(void *arg, uint16_t member, uint16_t worker);
    /* Is the own vnode STANDING_AWAY? Cheap. */
    bool (*away)(void *arg, uint32_t partition);
    /* May this vnode hold hints for the target that are not too old? Cheap; true without need only costs
     * time. */
    bool (*owes)(void *arg, uint32_t partition, const struct node_id *target);
    /* Put up to `max` positions of hints for the target into `out`, from *cursor on, which moves
     * behind them; returns their number (fewer than max: the end was reached) or an error.
     * -ERR_COLD: the host reads them from disk, and then calls handoff_tick(). The cursor has passed no hint. */
    int (*scan)(void *arg, uint32_t partition, const struct node_id *target,
                struct position *cursor, uint32_t max, struct position *out);
    /* The object at a position and its digest; valid until the next call. -ERR_NOTFOUND, or an
     * error: the hint stays. -ERR_COLD likewise. */
    int (*load)(void *arg, uint32_t partition, const struct position *pos, struct slice *object,
                uint64_t *digest);
    /* After -ERR_COLD: this object is needed next. false: the host fetches no more at once. May be NULL if nothing is ever cold. */
    bool (*probe)(void *arg, uint32_t partition, const struct position *pos);
    /* Remove a hint; may become durable later. */
    void (*remove)(void *arg, uint32_t partition, const struct node_id *target,
                   const struct position *pos);
    /* When a backlog on the link to or from this worker last moved, or 0. May be NULL. */
    uint64_t (*saturated_us)(void *arg, uint16_t member, uint16_t worker);
};

struct handoff_stats {
    uint64_t sent;      /* objects */
    uint64_t delivered; /* hints removed after an acknowledgement */
    uint64_t changed;   /* acknowledged, but the object had changed: sent again */
    uint64_t failed;    /* refused, timed out, link broken */
    uint64_t orphaned;  /* hints removed because the target has no part in it any more, or the
                           object is gone for good */
    uint32_t in_flight;
};

struct handoff_remote_stats {
    uint64_t shipped, failed; /* objects that were acknowledged, and that were not */
    uint64_t sent_bytes;
    uint64_t
        oldest_ms; /* of the announced writes that are not acknowledged yet; 0: there is none */
    uint32_t in_flight;
};

/* The target of the hints for a data centre. Node IDs are random, so none begins with eight zero bytes. */
static inline struct node_id handoff_target_of(uint64_t datacenter)
{
    struct node_id target = {0};

    store_le64(target.b + 8, datacenter);
    return target;
}

/* The reverse; 0 if the target is a node. */
static inline uint64_t handoff_datacenter_of(const struct node_id *target)
{
    return load_le64(target->b) == 0 ? load_le64(target->b + 8) : 0;
}

size_t handoff_size(const struct handoff_conf *conf);

/* memory: handoff_size() bytes, 16-byte aligned, owned by the caller. conf and host are copied. */
struct handoff *handoff_init(void *memory, const struct handoff_conf *conf,
                             const struct handoff_host *host);

/* Another rate from now on. */
void handoff_set_rate(struct handoff *h, uint32_t per_second);

/* A new ring view, borrowed until the next call, with its index. Until the first one nothing is done. A
 * hint for a member that has no part in its partition any more goes without delivery: the object is
 * owed to others now, to whom anti-entropy brings it. */
void handoff_set_view(struct handoff *h, const struct ring_view *view,
                      const struct ring_index *index);

/* Is this the number of a request of handoff? */
static inline bool handoff_owns(uint64_t request)
{
    return (request & HANDOFF_REQUEST_BIT) != 0;
}

/* A MERGED with such a number. Unknown and late ones are ignored. Call handoff_tick() soon. */
void handoff_receive(struct handoff *h, const struct msg_MERGED *m, uint64_t now_us);

/* The link to a worker broke: what is in flight there will not be answered. */
void handoff_link_down(struct handoff *h, uint16_t member, uint16_t worker, uint64_t now_us);

/* Do a bounded amount of work. Returns when to call again at the latest; never UINT64_MAX. */
uint64_t handoff_tick(struct handoff *h, uint64_t now_us);

/* There is a new hint: end the pause after a round that found nothing. */
void handoff_wake(struct handoff *h);

/* The object at this position is owed to a data centre. Call it each time that such a hint is added, also if it was there
 * already, and call handoff_tick() soon. */
void handoff_enqueue(struct handoff *h, uint64_t datacenter, const struct position *pos,
                     uint64_t write_ms);

/* There are hints for a data centre on disk that were never announced, or that `owes` has denied. oldest_ms may be 0.
 * All times of writes are shipping times (core/available/handoff/ship_gaps.h). */
void handoff_rescan(struct handoff *h, uint64_t datacenter, uint64_t oldest_ms);

/* Bytes per second to all remote data centres together; 0, as at first: no limit. */
void handoff_set_bandwidth(struct handoff *h, uint64_t bytes_per_second);

/* Of the hints for local nodes. */
void handoff_stats(const struct handoff *h, struct handoff_stats *out);

/* Since a view first listed the data centre. O(remote_in_flight). */
void handoff_remote_stats(const struct handoff *h, uint64_t datacenter,
                          struct handoff_remote_stats *out);

#endif
