/* A memory table: rows and tombstones that are applied but not flushed. A hash index serves lookups and
 * overwrites. An overlay keeps the order, so only a put or delete that changes a row's existence pays for it.
 * Memory is freed all at once. A flush may walk a table that no longer changes while the event loop reads it. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_TABLE_H
#define CLOCKWISE_STORE_GROUP_DISK_TABLE_H

#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/rows/group_overlay.h"

#define DISK_TABLE_SHARDS 16

struct disk_node {
    uint8_t *value;
    uint32_t value_len, value_capacity;
    struct group_overlay_row key; /* a tombstone is not listed */
};

/* A part of the hash index. The parts grow at different times, so that no write moves all rows. */
struct disk_shard {
    struct disk_slot *slots;
    size_t slot_count; /* a power of two */
    size_t count;
};

/* The room that some effects need. */
struct disk_room {
    size_t count, bytes;
    uint32_t in_shard[DISK_TABLE_SHARDS];
};

/* All zero is an empty table. */
struct disk_table {
    size_t bytes;             /* allocated */
    size_t count, tombstones; /* the first includes the second */
    struct group_overlay overlay;
    struct disk_shard shards[DISK_TABLE_SHARDS];
    struct disk_arena *arena;
};

static inline struct slice disk_node_key(const struct disk_node *n)
{
    return group_overlay_key(&n->key);
}

static inline const struct disk_node *disk_node_of(const struct group_overlay_row *row)
{
    return (const void *)((const char *)row - offsetof(struct disk_node, key));
}

static inline struct slice disk_node_value(const struct disk_node *n)
{
    return slice_of(n->value, n->value_len);
}

void disk_table_free(struct disk_table *t);

/* Add an effect to `room`, which starts as all zero. `hash` is a hash of its key. */
void disk_table_plan(const struct data_effect *effect, uint64_t hash, struct disk_room *room);

/* 0 or -ERR_NOMEM. */
int disk_table_reserve(struct disk_table *t, const struct disk_room *room);

/* Store an effect for which room is reserved. After the last one, the caller drains `queue` into t->overlay. */
void disk_table_store(struct disk_table *t, const struct data_effect *effect, uint64_t hash,
                      struct group_overlay_queue *queue);

/* Store all nodes of a newer table. All or none: 0 or -ERR_NOMEM. */
int disk_table_merge(struct disk_table *t, const struct disk_table *newer);

struct disk_node *disk_table_find(const struct disk_table *t, struct slice key, uint64_t hash);

/* The two steps of prefetching a row. The second returns whether the table probably has it. */
void disk_table_prefetch_slot(const struct disk_table *t, uint64_t hash);
bool disk_table_prefetch_node(const struct disk_table *t, uint64_t hash);

/* A position in the order of all nodes, tombstones included. It may be copied. */
struct disk_walk {
    const struct group_overlay_row *listed;
    const struct disk_node *const *tombstones;
    size_t tombstones_left;
};

/* Sort the tombstones, and go to the first node. It blocks. The walk uses *memory, which the caller frees.
 * *steps rises during the sort. 0 or -ERR_NOMEM. */
int disk_table_begin_walk(const struct disk_table *t, struct disk_walk *walk, void **memory,
                          _Atomic uint64_t *steps);

static inline bool disk_table_walk_ended(const struct disk_walk *walk)
{
    return walk->listed == NULL && walk->tombstones_left == 0;
}

/* Take the next node of a walk that has not ended. */
const struct disk_node *disk_table_walk(struct disk_walk *walk);

#endif
