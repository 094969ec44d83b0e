/* Which node a Sentinel names as the master of a database. Pure.
 *
 * Every front port serves every database, so any node that runs would do. The choice follows the leader of the
 * database's group: all nodes agree on it without a protocol of their own, it has a majority, and its clients save a
 * hop. An election leaves the choice pending, so that one failure causes one switch. Without a leader, the choice is the
 * first reachable node in an order that follows from the ring, with degraded nodes last.
 *
 * The master is always in this data centre. Where the leader is in another one, the choice is that without a group. */
#ifndef CLOCKWISE_CORE_SENTINEL_SENTINEL_CHOICE_H
#define CLOCKWISE_CORE_SENTINEL_SENTINEL_CHOICE_H

#include "core/ring/ring.h"

/* How long a choice may be pending. That is more than a node needs to notice that it is cut off. */
#define SENTINEL_PENDING_MS 2000u

enum sentinel_reach {
    SENTINEL_DOWN,  /* it has exited, is stopping, or has let a timeout pass */
    SENTINEL_UP,    /* no failure is known */
    SENTINEL_ACTIVE /* it has just answered */
};

/* What one worker knows. */
struct sentinel_facts {
    const struct ring_view *view;
    uint8_t reach[LIMIT_MEMBERS]; /* enum sentinel_reach; this node's entry is not used */
    bool stopping;                /* this node */

    uint16_t
        replicas[LIMIT_REPLICAS]; /* where the ring wants the group, the preferred leader first */
    uint32_t replica_count;

    bool has_group;     /* the database is linearizable, and its group has been bootstrapped */
    uint16_t leader;    /* the last one heard of, or RING_NO_OWNER */
    bool leader_active; /* it has just answered as the leader */

    uint64_t unconfirmed_ms; /* how long the choice has been pending or presumed */
};

enum sentinel_verdict {
    SENTINEL_CONFIRMED, /* the master has just shown that it serves */
    SENTINEL_PENDING,   /* ask again in a moment */
    SENTINEL_PRESUMED,  /* nothing was confirmed in time, but the master is reachable */
    SENTINEL_NO_MASTER  /* this node is cut off, or all nodes are stopping */
};

struct sentinel_choice {
    enum sentinel_verdict verdict;
    uint16_t master; /* RING_NO_OWNER unless it is confirmed or presumed */
};

/* If the group has its home or its leader in another data centre, replace it in the facts by these local nodes. */
void sentinel_choice_keep_local(struct sentinel_facts *f, const uint16_t *local, uint32_t count);

struct sentinel_choice sentinel_choice_make(const struct sentinel_facts *f);

/* Is this member in the ring, and able to take clients? */
bool sentinel_choice_is_up(const struct sentinel_facts *f, uint16_t member);

#endif
