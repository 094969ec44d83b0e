/* The order of the changes to the catalog's registers. catalog_paxos.h decides on each change, and this file applies it. Pure.
 *
 * A change has a *stamp*, which becomes the timestamp of the registers that it writes. No clock takes part:
 *
 *   stamp   1(bit 61), the era(15 bits), a random tie-break between two recoveries(14 bits), the revision(32 bits)
 *
 * The first change of an era gives its stamp to all registers, and a replica that learns of it drops the older ones. So an
 * era replaces earlier histories as a whole. If two hubs apply that change, their copies merge. Before the first era, timestamps come from clocks, and are below all stamps.
 *
 * A replica's struct catalog_order names the last change up to which it is complete. It may have registers of later changes.
 *
 *   order   0x07, the stamp, lone_founding, the number of voters, then the node ID(16) and the voter ID of each
 *   vote    0x08, CATALOG_VOTE_FIELDS (catalog_order.c), the length of the accepted change, the change; only on disk
 *   change  the order that results, then registers (catalog_register.h) */
#ifndef CLOCKWISE_CORE_CATALOG_CATALOG_ORDER_H
#define CLOCKWISE_CORE_CATALOG_CATALOG_ORDER_H

#include "core/catalog/catalog_register.h"
#include "core/ring/ring.h"

#define CATALOG_FIRST_STAMP (UINT64_C(1) << 61)
#define CATALOG_ERA_MAX     0x7fff

/* It holds all libraries, or all users with their histories. */
#define CATALOG_CHANGE_MAX ((size_t)48 << 20)

/* 0 before the first era. */
static inline uint32_t catalog_order_era(uint64_t stamp)
{
    return stamp >= CATALOG_FIRST_STAMP ? stamp >> 46 & CATALOG_ERA_MAX : 0;
}

/* 0 in an era: the replica has lost registers, and is not complete up to any change. */
static inline uint32_t catalog_order_revision(uint64_t stamp)
{
    return (uint32_t)stamp;
}

/* It names an era with its tie-break, and is below all of its stamps. */
static inline uint64_t catalog_order_era_start(uint64_t stamp)
{
    return stamp - catalog_order_revision(stamp);
}

static inline uint64_t catalog_order_first_of_era(uint32_t era, uint64_t random)
{
    return CATALOG_FIRST_STAMP | (uint64_t)era << 46 | (random & 0x3fff) << 32 | 1;
}

struct catalog_voter {
    struct node_id node;
    uint64_t id; /* 0: the node has not answered yet, and has no vote */
};

/* All zero before the first era. */
struct catalog_order {
    uint64_t stamp;
    uint64_t lone_founding; /* while the cluster has one node: the founding ID of its groups */
    uint32_t voter_count;
    struct catalog_voter voters[LIMIT_REPLICAS]; /* they decide on the next change */
};

const struct catalog_order *catalog_order_of(const struct catalog *c);

static inline bool catalog_order_has_begun(const struct catalog *c)
{
    return catalog_order_of(c)->stamp != 0;
}

/* The highest stamp of any register or order that this replica has merged. */
uint64_t catalog_order_newest(const struct catalog *c);

/* The file has lost registers. The revision becomes 0, so the replica takes the order of any complete peer. */
void catalog_order_note_loss(struct catalog *c);

/* The node has become a member of another cluster. Drop all registers and the order. */
void catalog_order_forget(struct catalog *c);

/* What only this node's disk holds. */

struct catalog_ballot {
    uint64_t number, tiebreak; /* all zero: none */
};

struct catalog_vote {
    uint64_t voter;           /* random. A node that may have forgotten a vote takes a new one. */
    uint64_t inode, birth_ns; /* of the node's ID file. A copy of the data directory has others. */
    uint64_t confirmed_ms;    /* see struct catalog_status */

    uint64_t stamp; /* the rest is about the change that follows this one */
    struct catalog_ballot promised, accepted;
    struct buf change;

    uint64_t serial; /* whoever changes the rest raises it, so that the vote is saved */
};

struct catalog_vote *catalog_order_vote(struct catalog *c);

/* Append it to a batch that reaches the head of the log. The vote for a change must not outlive the one before on disk
 * unless the disk has that change. 0, or the error of `out`. */
int catalog_order_encode_vote(const struct catalog *c, struct buf *out);

/* A change in the making: writes on top of a replica. An error sticks, so that callers check it once. */

struct catalog_draft {
    const struct catalog *base;
    struct catalog *writes;
    int error; /* -ERR_NOMEM; -ERR_FORMAT for what catalog_register_set() refuses */
};

struct catalog_draft catalog_draft_begin(const struct catalog *base, uint64_t seed);
void catalog_draft_free(struct catalog_draft *d);

/* Valid until the next write of this register. */
struct slice catalog_draft_get(const struct catalog_draft *d, enum catalog_kind kind,
                               struct slice name);
void catalog_draft_put(struct catalog_draft *d, enum catalog_kind kind, struct slice name,
                       struct slice value);
void catalog_draft_fail(struct catalog_draft *d, int error);

static inline bool catalog_draft_is_empty(const struct catalog_draft *d)
{
    return d->writes == NULL || catalog_head(d->writes) == 0;
}

/* Changes. Their bytes may be garbage, which gives -ERR_FORMAT. All may return -ERR_NOMEM. */

/* -ERR_LIMIT beyond CATALOG_CHANGE_MAX. */
int catalog_order_encode_change(const struct catalog_draft *d, const struct catalog_order *result,
                                struct buf *out);

/* `d` may be NULL. Otherwise it gets the writes. */
int catalog_order_decode_change(struct slice change, struct catalog_order *result,
                                struct catalog_draft *d);

/* Apply the change that was decided to follow this replica's last one. After -ERR_NOMEM, call it again. */
int catalog_order_apply(struct catalog *c, struct slice change);

#endif
