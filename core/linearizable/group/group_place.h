/* Which group holds a database, and where the ring wants each group. Pure. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_PLACE_H
#define CLOCKWISE_CORE_GROUP_GROUP_PLACE_H

#include "core/ring/datacenter.h"

/* A client names a database, which is a plain number. Its request goes to a group, which has this type. Messages and
 * files name a group by its `number`: its database + LIMIT_DATABASES * its shard. */
struct group_id {
    uint32_t number;
};

/* Every group's number is below this. */
#define GROUP_NUMBERS (LIMIT_DATABASES * LIMIT_SHARDS)

static inline struct group_id group_id(uint32_t number)
{
    return (struct group_id){number};
}

static inline struct group_id group_of_shard(uint32_t database, uint32_t shard)
{
    return group_id(database + LIMIT_DATABASES * shard);
}

/* Shard 0. It has all keys of an unsharded database, and the leases and locks of any. */
static inline struct group_id group_of(uint32_t database)
{
    return group_id(database);
}

static inline uint32_t group_shard(struct group_id group)
{
    return group.number / LIMIT_DATABASES;
}

static inline uint32_t group_database(struct group_id group)
{
    return group.number % LIMIT_DATABASES;
}

/* The partition whose primaries hold a group. Neighbouring partitions often have the same few owners, so a database's
 * shards are the golden ratio of the ring apart. The stride is odd, so they use every partition before any twice. */
static inline uint32_t group_partition(struct group_id group, uint32_t partitions)
{
    uint32_t stride = partitions * 618 / 1000 | 1;

    return (group_database(group) + group_shard(group) * stride) % partitions;
}

/* Is this database linearizable? The answer does not depend on whether the groups are bootstrapped. */
static inline bool group_exists(const struct ring_groups *groups, uint32_t database)
{
    return database < groups->databases && (database > 0 || groups->db0_linearizable);
}

/* The number of shards that hold a database's keys. */
static inline uint32_t group_shards(const struct ring_view *view, uint32_t database)
{
    return 1u << view->shards[database].bits;
}

/* The number of shards that have replicas. It is higher while a database is being sharded. */
static inline uint32_t group_announced_shards(const struct ring_view *view, uint32_t database)
{
    return 1u << view->shards[database].announced_bits;
}

static inline bool group_is_announced(const struct ring_view *view, struct group_id group)
{
    return group_exists(&view->groups, group_database(group)) &&
           group_shard(group) < group_announced_shards(view, group_database(group));
}

/* The first announced group from this shard of this database on. GROUP_NUMBERS if there is none. */
static inline struct group_id group_announced_from(const struct ring_view *view, uint32_t database,
                                                   uint32_t shard)
{
    for (; database < LIMIT_DATABASES; database++, shard = 0)
        if (group_exists(&view->groups, database) && shard < group_announced_shards(view, database))
            return group_of_shard(database, shard);
    return group_id(GROUP_NUMBERS);
}

/* By database, and then by shard. */
#define GROUP_FOR_ANNOUNCED(g, view)                                                               \
    for (struct group_id g = group_announced_from(view, 0, 0); (g).number < GROUP_NUMBERS;         \
         (g) = group_announced_from(view, group_database(g), group_shard(g) + 1))

/* The worker that owns a node's replica of a group. The quotients spread the groups that one node
 * leads, which are often `workers` apart. A member that has not been heard of shows 0 workers. */
static inline uint16_t group_worker_of(struct group_id group, uint16_t workers)
{
    uint32_t database = group_database(group), shard = group_shard(group);

    return workers > 0
               ? (uint16_t)((database + database / workers + shard + shard / workers) % workers)
               : 0;
}

/* Data centres. Every node must come to the same result, so the choice between them goes by their sizes
 * and IDs. Their numbers would not do, because each view counts from its own. */

/* The data centre whose voters should lead a database. That is its home, unless the home is not active. DATACENTER_NONE if no
 * data centre is. */
uint8_t group_place_home(const struct ring_view *view, uint32_t database);

/* May a request to this database have to cross to another data centre? */
static inline bool group_is_distant(const struct ring_view *view, uint32_t database)
{
    return view->remote_datacenters > 0 &&
           (view->placement[database].survive == RING_SURVIVE_DATACENTER ||
            group_place_home(view, database) != 0);
}

/* request_timeout for this database. The longer one outlasts a failover to another data centre. */
static inline uint32_t group_place_timeout_ms(const struct ring_view *view, uint32_t database,
                                              uint32_t timeout_ms)
{
    return view != NULL && group_is_distant(view, database) ? timeout_ms * 5 / 2 : timeout_ms;
}

/* What each group of a database should have in each data centre. */
struct group_layout {
    uint8_t home;      /* DATACENTER_NONE: a ring that matters is unknown, and the rest is zero */
    uint8_t voter_dcs; /* the number of data centres with voters */
    uint8_t voters[LIMIT_DATACENTERS];
    uint8_t learners[LIMIT_DATACENTERS]; /* non-voting replicas: 0 or 1 */
};

/* Only active data centres get voters. It does not depend on which members are up.
 *   RING_SURVIVE_ZONE        the home's N voters
 *   RING_SURVIVE_DATACENTER  2 + 2 + 1 in three data centres, or 1 + 1 + 1 unless two data centres have two nodes. With only two data centres
 *                            left, 2 + 2 or 1 + 1: every commit still reaches both. With one, as for a zone
 * A data centre of `replicas_in` gets a learner unless it has a voter or is leaving. */
void group_place_layout(const struct ring_view *view, const struct ring_index *index,
                        const struct ring_placement *placement, struct group_layout *out);

/* Are half of a database's voters, or more, in other data centres whose nodes are all down? */
bool group_place_is_cut_off(const struct ring_view *view, const struct ring_index *index,
                            uint32_t database);

/* The members that should hold a group. All functions return their number. */

/* If the local data centre were the only one: the primaries of a fixed partition, in the table that the ring moves to. */
static inline uint32_t group_place_locally(const struct ring_view *view,
                                           const struct ring_index *index, struct group_id group,
                                           uint16_t members[LIMIT_REPLICAS])
{
    uint32_t partition = group_partition(group, index->partitions);
    bool next_is_other =
        index->other[partition].count > 0 && view->phase[partition] < RING_SWITCHED;
    const struct ring_walk *walk =
        next_is_other ? &index->other[partition] : &index->walk[partition];

    for (uint32_t i = 0; i < walk->primaries; i++)
        members[i] = walk->member[i];
    return walk->primaries;
}

/* The voters, those at home first: in each data centre, the first members of that partition's walk. They may be remote. There
 * are none while the layout is unknown. */
uint32_t group_place(const struct ring_view *view, const struct ring_index *index,
                     struct group_id group, uint16_t members[LIMIT_REPLICAS]);

/* The non-voting replicas. They avoid the members that are lost (core/member/standby_watch.h). */
uint32_t group_place_learners(const struct ring_view *view, const struct ring_index *index,
                              struct group_id group, uint16_t members[LIMIT_DATACENTERS]);

/* As a voter or as a non-voting replica. */
bool group_is_placed_on(const struct ring_view *view, const struct ring_index *index,
                        struct group_id group, uint16_t member);

/* SENTINEL FAILOVER rotates the candidates for the leader of shard 0. All nodes then prefer the same new leader, so the
 * leadership does not return. */
void group_place_rotate(const struct ring_view *view, struct group_id group, uint16_t *members,
                        uint32_t count);

/* The members of group_place(), the preferred leader first. That is the first primary at home, unless another voter there leads fewer groups on
 * the group's worker, or as many there and fewer in all. It does not depend on which members are up.
 * Shard 0 is compared with shard 0 of the other databases, and any other shard with the lower shards of its own. So a new
 * shard moves no other leader. Nor does a rotation, which is applied last. */
uint32_t group_place_leader_first(const struct ring_view *view, const struct ring_index *index,
                                  struct group_id group, uint16_t members[LIMIT_REPLICAS]);

#endif
