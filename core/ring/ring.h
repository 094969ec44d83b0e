/* The ring: members, owner table, and the walk that finds a key's preference list. Pure values, no
 * pointers, so that a view can be published in shared memory and copied as it is.
 *
 * A view is versioned by (epoch, proposer): the higher epoch wins, then the higher proposer id. A
 * member's index in a view stays the same from one view to the next as long as the member is in the
 * ring; a removed member keeps its index with state MEMBER_LEFT. Source: Dynamo §4.2, §4.3, §6.2
 * (strategy 3: Q equal partitions).
 *
 * While the ring changes a view has two tables: the one in force and the next one. How far a partition
 * is on its way from one to the other is its phase: core/ring/ring_change.h.
 *
 * Each data centre has a ring of its own. A view is that of the local one, and lists the others: core/ring/datacenter.h. */
#ifndef CLOCKWISE_CORE_RING_H
#define CLOCKWISE_CORE_RING_H

#include "core/limits.h"

#include <stddef.h>
#include <stdint.h>

#define NODE_ID_BYTES 16
#define RING_NO_OWNER UINT16_MAX

enum member_state {
    MEMBER_ALIVE = 0,
    MEMBER_SUSPECT = 1, /* still routed to */
    MEMBER_FAULTY = 2,  /* routed around; still an owner */
    MEMBER_LEFT = 3     /* owns nothing any more */
};

/* Why a member that is up should be avoided, from best to worst (core/degraded/degraded.h). */
enum degraded_cause {
    DEGRADED_NO = 0,
    DEGRADED_LINK = 1,    /* it is an end of a bad link, so it should not lead */
    DEGRADED_NETWORK = 2, /* most of its links are bad */
    DEGRADED_DISK = 3
};

/* What is to become of a member; part of the ring document. */
enum member_going {
    MEMBER_STAYS = 0,
    MEMBER_LEAVES = 1, /* it gives away what it has, and has left when the change is complete */
    MEMBER_GONE = 2    /* replaced or removed by force: likewise, but nobody waits for it */
};

/* The phases of a partition, in their order. What they mean is said in core/ring/ring_change.h. */
enum ring_phase {
    RING_SETTLED = 0,
    RING_MOVING = 1,
    RING_JOINT = 2,
    RING_GUARDED = 3,
    RING_FENCED = 4,
    RING_SWITCHED = 5,
    RING_CLOSED = 6
};

struct node_id {
    uint8_t b[NODE_ID_BYTES];
};

/* Where clients reach a member, if that differs from its own address and ports. Read it with core/ring/endpoint.h. */
struct member_client {
    char host[LIMIT_HOST];
    uint16_t port, worker_port, sentinel_port;
    uint16_t replica_port; /* 0: none */
};

struct member {
    struct node_id id;
    char name[LIMIT_NAME];
    char zone[LIMIT_NAME];
    char datacenter[LIMIT_NAME]; /* as configured; may be empty in a cluster with one */
    char address[LIMIT_ADDR];    /* numeric, as announced to peers */
    uint16_t port;               /* front port */
    uint16_t worker_port;        /* worker i's client port is worker_port + i */
    uint16_t peer_port;          /* worker i's peer port is peer_port + i */
    uint16_t gossip_port;
    uint16_t workers;
    uint16_t weight;
    uint8_t state;                     /* enum member_state, as this node sees it */
    uint8_t protocol, protocol_oldest; /* what it speaks: core/protocol.h; newest 0: not known */
    uint16_t repair_port;              /* antientropyd's; 0: not announced */
    uint64_t incarnation;              /* SWIM incarnation */
    uint8_t going;                     /* enum member_going */
    uint8_t lingers; /* MEMBER_LEFT, but it is still there, to hand on what it owes to others */
    /* MEMBER_GONE, and it was faulty when that was decided: what it alone has is not waited for */
    uint8_t written_off;
    uint8_t site;     /* in a view: the index of its data centre; 0 is the local one */
    uint8_t degraded; /* in a view, for the local data centre: enum degraded_cause */
    uint8_t lost;     /* in a view: it holds no standby any more (core/member/standby_watch.h) */
    /* In a view: MEMBER_LEFT, but it has not handed off all its data yet, whether it is up or not */
    uint8_t unfinished, spare;
    uint16_t sentinel_port; /* 0: none */
    struct member_client client;
};

/* The linearizable databases of a cluster. */
struct ring_groups {
    uint64_t founding; /* the id of the founding record; 0 until every member has synced it */
    uint8_t databases; /* SELECT takes the numbers below this; at most LIMIT_DATABASES */
    uint8_t db0_linearizable; /* db0_mode */
    uint8_t spare[6];
};

/* The shards of one linearizable database. All zero: it has one. The log of each shard decides these numbers, and gossip
 * only spreads them, so a stale copy costs a retry. */
struct ring_shards {
    uint8_t bits;           /* 2^bits shards hold the keys */
    uint8_t ordered;        /* a pipeline keeps its order across them */
    uint8_t announced_bits; /* at least `bits`: so many have replicas */
    uint8_t failover;       /* the ID of the latest (core/linearizable/group/group_failover.h) */
};

static inline bool ring_shards_valid(struct ring_shards s)
{
    return s.bits <= s.announced_bits && s.announced_bits <= LIMIT_SHARD_BITS && s.ordered <= 1;
}

/* Both numbers only rise, and `ordered` changes only with `bits`. But a failover discards the splits of the history
 * that it supersedes. Returns whether *into has changed. */
static inline bool ring_shards_merge(struct ring_shards *into, struct ring_shards from)
{
    struct ring_shards before = *into;

    if (from.failover != into->failover ? from.failover > into->failover
        : from.bits != into->bits       ? from.bits > into->bits
                                        : from.ordered > into->ordered) {
        into->failover = from.failover;
        into->bits = from.bits;
        into->ordered = from.ordered;
    }
    if (from.announced_bits > into->announced_bits)
        into->announced_bits = from.announced_bits;
    return before.bits != into->bits || before.ordered != into->ordered ||
           before.announced_bits != into->announced_bits || before.failover != into->failover;
}

/* The life of a data centre. The state only rises, and may skip to DATACENTER_REMOVED.
 *
 *   WAITING ─commit─► JOINING ─in sync─► ACTIVE ─commit─► LEAVING ─no writes─► DRAINING ─handed over─► LEFT */
enum datacenter_state {
    DATACENTER_ACTIVE_ALONE = 0, /* the only one that the cluster has ever had */
    DATACENTER_WAITING,          /* has a ring, and is no part of the cluster yet */
    DATACENTER_JOINING, /* receives writes and counts in every watermark; refuses database 0 */
    DATACENTER_ACTIVE,
    DATACENTER_LEAVING,  /* refuses database 0, though some of its workers may not know yet */
    DATACENTER_DRAINING, /* takes no more writes, and hands its data and its voters to the others */
    DATACENTER_LEFT,
    DATACENTER_REMOVED /* by force */
};

/* One data centre of a view. Entry 0 is the local one: it has no use for the fields from `epoch` on. */
struct ring_datacenter {
    uint64_t id; /* never 0 once the cluster has several, and never used again. A name may be. */
    char name[LIMIT_NAME];
    uint8_t state; /* enum datacenter_state; of a remote one JOINING to DRAINING */
    uint8_t n;
    uint16_t first, count; /* its part of `members` */
    uint8_t spare[2];
    uint64_t epoch; /* of its ring, as far as known here; 0: not yet, and it has no members */
    struct node_id proposer;
    uint16_t owner[LIMIT_PARTITIONS], next[LIMIT_PARTITIONS]; /* indices of the view's members */
};

enum ring_survival { RING_SURVIVE_ZONE = 0, RING_SURVIVE_DATACENTER = 1 };

/* Where the groups of a linearizable database should be. All zero: in the local data centre. */
struct ring_placement {
    uint8_t home;        /* index of a data centre of the view */
    uint8_t survive;     /* enum ring_survival */
    uint8_t replicas_in; /* a bit for each index: that data centre has a non-voting replica */
    uint8_t spare;
};

/* While a node or its data centre waits to be joined, its gossipd keeps a copy of the cluster's users in this file of the runtime
 * directory. Each line is "BIRTH user NAME RULES". `users_copy` is 0 if there is no copy, RING_USERS_PENDING while the first one is
 * on its way, and otherwise a higher number that changes with the file. */
#define RING_USERS_FILE    "cluster-users"
#define RING_USERS_PENDING 1

/* What a node must do while its disk may be an old copy (core/member/start_check.h). */
enum ring_disk {
    RING_DISK_HOLDS_DOTS = 1, /* a vnode with an ID from an earlier run issues no dot */
    RING_DISK_RENEWS = 2,     /* such a vnode takes a new ID before it issues one */
    RING_DISK_HOLDS_VOTES = 4 /* Raft replicas send nothing to other nodes */
};

/* What a node must not serve yet, because a failover may have superseded it (core/member/failover_check.h). */
struct ring_hold {
    uint32_t databases; /* a bit for each linearizable database that it must not lead */
    uint8_t catalog;    /* see ring_holds_catalog() */
    uint8_t spare[3];
};

#define RING_GATES 32

/* A tool has closed these databases to clients (core/member/gate_table.h). All zero: there is no gate. */
struct ring_gate {
    uint64_t token;
    uint32_t databases; /* a bit for each */
    uint32_t restores;  /* 1: reads are refused too */
};

struct ring_view {
    uint64_t epoch; /* 0: no ring has been founded yet */
    struct node_id proposer;
    uint64_t version; /* of this publication: also rises when only member states change */
    char cluster[LIMIT_NAME];
    uint8_t q_bits;        /* Q = 1 << q_bits */
    uint8_t n;             /* replicas per key, cluster default */
    uint16_t member_count; /* of the local ring. Those of other data centres follow them: */
    uint16_t remote_count; /* so many. Their indices change when a ring grows, their IDs do not. */
    uint8_t remote_datacenters; /* entries of `datacenters` after the first */
    uint8_t protocol_min;       /* the oldest protocol version that this node accepts */
    uint16_t self;              /* index of this node, or RING_NO_OWNER */
    uint8_t
        clock_unconfirmed; /* the ring has other members, and their clocks have not confirmed this node's */
    uint8_t disk;          /* bits of enum ring_disk */
    int64_t trusted_ms;  /* for clock_trust() */
    int64_t clock_ms;    /* for clock_follow(): this node's wall clock is wrong; 0: it is not */
    uint64_t users_copy; /* see RING_USERS_FILE */
    struct ring_groups groups;
    struct ring_hold hold;
    struct ring_gate gates[RING_GATES];
    struct ring_shards shards[LIMIT_DATABASES];
    uint32_t rotation[LIMIT_DATABASES]; /* of the preferred leader: see group_place_rotate() */
    struct ring_placement placement[LIMIT_DATABASES];
    struct ring_datacenter datacenters[LIMIT_DATACENTERS];
    struct member members[LIMIT_MEMBERS];
    uint16_t owner[LIMIT_PARTITIONS]; /* the table in force: member index, or RING_NO_OWNER */
    uint16_t next[LIMIT_PARTITIONS];  /* the table that is moved to; the same if nothing moves */
    uint8_t phase[LIMIT_PARTITIONS];  /* enum ring_phase, as far as this node knows */
};

/* The walk of one partition: distinct members clockwise from it. The first `primaries` are the
 * preference list; the rest are the fallbacks in order. Down members are in it too. */
struct ring_walk {
    uint8_t count;
    uint8_t primaries;
    uint16_t member[LIMIT_WALK];
    uint32_t
        print; /* of the set of the primaries' ids, never 0: lists with equal prints are equal */
};

/* The print of the first n of them. */
uint32_t ring_walk_print(const struct ring_view *v, const struct ring_walk *walk, uint8_t n);

/* The start of a walk. */
struct ring_walk_start {
    uint8_t count, primaries;
    uint16_t member[LIMIT_REPLICAS];
};

/* The walks of all partitions, computed once per view. `walk` is the list that reads go to: of the
 * table in force, or, from RING_SWITCHED on, of the next one. `other` is the list of the other table
 * while the partition moves, else empty (count 0). */
struct ring_index {
    uint32_t partitions;
    struct ring_walk walk[LIMIT_PARTITIONS];
    struct ring_walk other[LIMIT_PARTITIONS];
    /* Only with several data centres: by site, in the table that its ring moves to. Empty while that ring is unknown.
     * They are outdated when the view's `datacenters` change. */
    struct ring_walk_start sites[LIMIT_DATACENTERS][LIMIT_PARTITIONS];
};

/* Are the numbers within bounds and the tables consistent with the members and the phases? Call on
 * every view that comes from outside. */
bool ring_view_valid(const struct ring_view *v);

/* <0, 0, >0 by (epoch, proposer). */
int ring_compare(const struct ring_view *a, const struct ring_view *b);

/* One table of a view, made ready for walking: who owns anything in it, and in how many zones. */
struct ring_walker {
    const struct ring_view *view;
    const uint16_t *owner;
    uint16_t owners, zones;
    uint16_t zone[LIMIT_MEMBERS]; /* members of a zone have the same number */
};

/* Both arguments are borrowed for the life of the walker. `owner` is v->owner or v->next, or any other
 * table whose entries are members of v or RING_NO_OWNER. O(Q + members * zones). */
void ring_walker_init(struct ring_walker *w, const struct ring_view *v, const uint16_t *owner);

/* The walk for one partition with n replicas wanted: the owners met clockwise, distinct members;
 * primaries take distinct zones while there are zones not yet taken (members skipped for their zone
 * come first among the fallbacks), n capped by the number of owning members. O(Q) at worst; where
 * there are enough zones and members, about LIMIT_WALK steps. */
void ring_walker_walk(const struct ring_walker *w, uint32_t partition, unsigned n,
                      struct ring_walk *out);

/* Both at once, for a single walk in the table in force. */
void ring_walk_partition(const struct ring_view *v, uint32_t partition, unsigned n,
                         struct ring_walk *out);

/* All walks. O(Q * walk length) amortised. */
void ring_index_build(const struct ring_view *v, unsigned n, struct ring_index *out);

/* Index of a member among the primaries of a walk, or -1. */
int ring_walk_primary(const struct ring_walk *walk, uint16_t member);

/* Is a member a primary of the partition, in either table? Such a member keeps a vnode of it; anybody
 * else's is surplus. */
static inline bool ring_keeps(const struct ring_index *index, uint32_t partition, uint16_t member)
{
    return ring_walk_primary(&index->walk[partition], member) >= 0 ||
           (index->other[partition].count > 0 &&
            ring_walk_primary(&index->other[partition], member) >= 0);
}

/* The newest protocol version that every member of every data centre speaks, including members that are down. 0 while the version of a
 * member is unknown. */
uint8_t ring_protocol(const struct ring_view *v);

/* Does the view have a change under way? O(Q). */
bool ring_is_changing(const struct ring_view *v);

/* The worker of a node with `workers` workers that owns its vnode of a partition. The same function
 * on every node, so that anyone can address the owning worker: multiplication by 2^32/phi spreads
 * every arithmetic progression of partitions evenly. */
static inline uint16_t ring_worker_of(uint32_t partition, uint16_t workers)
{
    return (uint16_t)(((uint64_t)(uint32_t)(partition * 2654435769u) * workers) >> 32);
}

/* The entries of `members`: the local ring, then the other data centres. */
static inline uint16_t ring_node_count(const struct ring_view *v)
{
    return (uint16_t)(v->member_count + v->remote_count);
}

/* Must this node acknowledge no change to users and function libraries, because another data centre may have taken them over? */
static inline bool ring_holds_catalog(const struct ring_view *v)
{
    return v->hold.catalog != 0;
}

/* Is the member itself at fault, and not just one of its links? That holds for a minority at most. */
static inline bool ring_is_degraded(const struct ring_view *v, uint16_t member)
{
    return v->members[member].degraded > DEGRADED_LINK;
}

/* Should this node's requests do without the member if they can? Two ends of bad links probably share one. */
static inline bool ring_avoids(const struct ring_view *v, uint16_t member)
{
    return ring_is_degraded(v, member) ||
           (v->members[member].degraded == DEGRADED_LINK && member != v->self &&
            v->self != RING_NO_OWNER && v->members[v->self].degraded == DEGRADED_LINK);
}

/* Index of the local ring's member with this id, or RING_NO_OWNER. */
uint16_t ring_find(const struct ring_view *v, const struct node_id *id);

/* The same among the members of all data centres. */
uint16_t ring_find_anywhere(const struct ring_view *v, const struct node_id *id);

/* Count the partitions that each member owns. counts has LIMIT_MEMBERS entries. */
void ring_count_owned(const struct ring_view *v, uint32_t *counts);

static inline bool node_id_equal(const struct node_id *a, const struct node_id *b)
{
    return __builtin_memcmp(a->b, b->b, NODE_ID_BYTES) == 0;
}

static inline bool node_id_is_zero(const struct node_id *a)
{
    static const struct node_id zero;
    return node_id_equal(a, &zero);
}

/* 32 hex digits and a final 0. */
void node_id_format(const struct node_id *id, char out[2 * NODE_ID_BYTES + 1]);
/* -ERR_INVAL if text is not 32 hex digits. */
int node_id_parse(struct node_id *id, const char *text);

/* The name of an enum member_state. */
const char *ring_state_name(uint32_t state);

/* The index of `id` in a list, or RING_NO_OWNER. */
uint16_t node_id_find(const struct node_id *ids, size_t count, const struct node_id *id);
bool node_id_is_among(const struct node_id *ids, size_t count, const struct node_id *id);

#endif
