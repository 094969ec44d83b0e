/* Which worker of which node a key belongs to, as cluster clients are told. Used by workers. */
#ifndef CLOCKWISE_WORKERS_ROUTE_H
#define CLOCKWISE_WORKERS_ROUTE_H

#include "workers/client/engine.h"

/* A client that does not learn is served after so many MOVED since the last news. */
#define ROUTE_MOVED 10

struct call;

/* What a connection has been told. All zero: nothing. */
struct route_told {
    uint64_t epoch, losses; /* the last news */
    uint8_t moved;          /* answers since, and those that are due */
    /* Of the pipeline that is being run: */
    bool served;   /* a slot had too many commands: no further one is sent on */
    uint8_t due;   /* commands that were seen behind one of their slot that was sent on */
    uint8_t count; /* commands that were sent on */
    struct {
        uint16_t slot;
        uint32_t hash; /* of the key */
    } sent_on[ROUTE_MOVED];
};

/* All that has arrived has been run: what comes next is taken for another pipeline. */
static inline void route_pipeline_ends(struct route_told *t)
{
    t->served = false;
    t->due = t->count = 0;
}

/* May clients be sent to this member? */
bool route_is_up(const struct engine *e, uint16_t member);

/* The member and worker that cluster clients should send a slot to: the first owner believed to be
 * up, and this node if none is. false before there is a ring. */
bool route_slot(const struct engine *e, uint16_t slot, uint16_t *member, uint16_t *worker);

/* Are they to send the slots of a partition to this worker? */
bool route_is_here(const struct engine *e, uint32_t partition);

/* The local member that leads a group, as far as this node knows, or else one that can forward to the leader. */
uint16_t route_master_of(const struct engine *e, struct group_id group);

/* Do the shards of a linearizable database 0 make up the slot map? */
static inline bool route_has_shards(const struct engine *e)
{
    return engine_has_ring(e) && e->index != NULL && engine_shards(e, 0) > 1;
}

/* May the slot map have several masters? */
static inline bool route_divides_slots(const struct engine *e)
{
    return engine_has_ring(e) && e->index != NULL &&
           (!engine_groups(e).db0_linearizable || engine_shards(e, 0) > 1);
}

/* With shards, this is the worker that cluster clients should send a shard's slots to: its leader, as far as this node knows. Any
 * other worker would forward to that one. */
void route_shard(const struct engine *e, uint32_t shard, uint16_t *member, uint16_t *worker);
bool route_shard_is_here(const struct engine *e, uint32_t shard);

/* The members that route_shard() tries in turn if it knows no leader. Returns their number. */
uint32_t route_shard_candidates(const struct engine *e, uint32_t shard,
                                uint16_t members[LIMIT_REPLICAS]);

/* On a worker port: reply MOVED if the first key belongs to another worker that answers and this connection has
 * not been told too often since the ring changed or a node was lost; and once after such a loss whatever the key, so
 * that the client asks for a new map. Returns true if it replied.
 *
 * The client sends again later what is answered so, and some libraries repeat a pipeline only as a whole. So the commands
 * of one slot in a pipeline are all sent on, or, where they are seen to be too many for that, all served. Where more of them
 * arrive than were seen, the limit holds for other keys; a key that was sent on is not served, or the later command would
 * take effect first. */
bool route_moved(struct call *call);

#endif
