/* The shards that a request names. The group set routes the request. The client side needs them only to limit the requests
 * for each shard, to word errors, and for WAIT. Used by workers. */
#ifndef CLOCKWISE_WORKERS_DATABASE_TARGET_H
#define CLOCKWISE_WORKERS_DATABASE_TARGET_H

#include "workers/client/engine.h"

struct call;

struct shard_bitmap {
    uint64_t words[LIMIT_SHARDS / 64];
};

static inline void shard_bitmap_add(struct shard_bitmap *set, uint32_t shard)
{
    set->words[shard / 64] |= UINT64_C(1) << shard % 64;
}

static inline bool shard_bitmap_has(const struct shard_bitmap *set, uint32_t shard)
{
    return set->words[shard / 64] >> shard % 64 & 1;
}

struct database_target {
    struct group_id group; /* its first shard, whose limit it counts against */
    bool direct;           /* it goes to that group whatever its keys are */
    bool to_replica;       /* the connection's reader takes it */

    /* The rest is zero in an unsharded database. */
    uint32_t count;             /* of `shards` */
    struct shard_bitmap shards; /* that it is known to need */
    bool several;               /* it may need more than one */
    bool writes_any;            /* it may write to shards that it does not name */
};

/* A request that names nothing yet. */
static inline struct database_target database_target_of(uint32_t database)
{
    return (struct database_target){.group = group_of(database)};
}

static inline struct database_target database_target_direct(struct group_id group)
{
    struct database_target t = {.group = group, .direct = true, .count = 1};

    shard_bitmap_add(&t.shards, group_shard(group));
    return t;
}

/* Add what a command uses, or the whole database. The database must have shards. */
void database_target_add(struct database_target *t, const struct call *call);
void database_target_add_all(struct database_target *t, const struct engine *e);

/* The shard of a key. */
uint32_t database_target_shard(const struct engine *e, uint32_t database, struct slice key);

#endif
