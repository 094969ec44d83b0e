/* The table of struct remote, for the files remote*.c alone: everyone else uses remote.h. */
#ifndef CLOCKWISE_CORE_ANTIENTROPY_REMOTE_IMPL_H
#define CLOCKWISE_CORE_ANTIENTROPY_REMOTE_IMPL_H

#include "core/available/antientropy/remote.h"

/* A replica of the partition in another data centre. */
struct remote_peer {
    struct node_id id;
    uint16_t member;
    bool reachable;
    bool declined;        /* its replica was not in sync when it was last asked */
    uint8_t failures;     /* in a row; bounded */
    uint8_t refusals;     /* for being busy; likewise */
    uint64_t known_ms;    /* when it became a peer of this vnode */
    uint64_t agreed_ms;   /* the newest sync time that counted */
    uint64_t taken_ms;    /* what it had accepted before this time is here */
    uint64_t compared_ms; /* the same, also if its replica was lost */
    uint64_t due_us;      /* of the next regular exchange */
    uint64_t retry_us;    /* no exchange begins before this time */
};

/* The replicas of the partition in one other data centre. */
struct remote_replicas {
    uint8_t count, settled; /* as in struct datacenter_replica_list */
    uint64_t fresh_ms; /* data of this time has come from there, perhaps through a local peer */
    uint64_t carried_until_us; /* an earlier local primary is at work on the backlog */
    uint64_t reopened_ms;      /* the last remote_gaps_reopen() */
    struct remote_peer peer[2 * LIMIT_REPLICAS];
};

struct remote_vnode {
    uint64_t id;
    uint8_t standing;
    bool has_intact_source; /* it has taken the data of a local peer that has lost nothing */
    uint64_t lost_ms;       /* when it was found to be lost; 0: it is not */
    uint64_t caught_up_ms;
    struct remote_replicas in[REMOTE_SLOTS];
};

static inline bool remote_keeps(const struct remote *r, uint32_t partition)
{
    return r->view->self != RING_NO_OWNER && ring_keeps(r->index, partition, r->view->self);
}

static inline const struct ring_datacenter *remote_datacenter(const struct remote *r, unsigned slot)
{
    return &r->view->datacenters[r->slot[slot].dc];
}

/* So many primaries include a member of every majority. */
static inline unsigned remote_half_of(const struct remote_replicas *in)
{
    return in->settled > 0 ? (in->settled + 1u) / 2 : 1;
}

/* ---- remote.c ---- */

/* The slot of a data centre, or of a member's data centre; else REMOTE_SLOTS. */
unsigned remote_find_slot(const struct remote *r, uint64_t id);
unsigned remote_find_slot_of(const struct remote *r, const struct node_id *member);

/* NULL if it is no remote replica of the partition. */
struct remote_peer *remote_find_peer(const struct remote *r, uint32_t partition, unsigned slot,
                                     const struct node_id *id);

/* Does joining, draining, a loss or a gap wait for an exchange with this peer? Then the time that it has to cover; else 0. */
uint64_t remote_peer_needs_ms(const struct remote *r, uint32_t partition, unsigned slot,
                              const struct remote_peer *peer);

/* ---- remote_gaps.c ---- */

/* The replica may have received writes of any age that have no hints. */
void remote_gaps_reopen(struct remote *r, uint32_t partition, unsigned slot);

/* May the vnode hold writes that neither have hints nor have arrived? */
bool remote_gaps_is_open(const struct remote *r, uint32_t partition, unsigned slot);

/* Does the round want exchanges of this vnode now? Then the time that they have to cover; else 0. */
uint64_t remote_gaps_needs_ms(const struct remote *r, uint32_t partition, unsigned slot);

/* ---- remote_schedule.c ---- */

/* The peer is new, or reachable again. */
void remote_schedule_soon(struct remote *r, struct remote_peer *peer, struct remote_time now);

/* A remote exchange is over. */
void remote_schedule_next(struct remote *r, unsigned slot, const struct node_id *id,
                          const struct exchange *x, struct remote_time now);

/* What local peers tell each other of the other data centres, and what follows from it after a local exchange. */
void remote_schedule_describe(const struct remote *r, struct remote_time now,
                              struct exchange_side *side);
void remote_schedule_hear(struct remote *r, const struct node_id *id, const struct exchange *x,
                          struct remote_time now);

#endif
