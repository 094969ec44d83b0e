/* A memory table: rows and tombstones that are applied but not flushed. A hash index serves lookups and
 * overwrites. A skip list keeps the order, so only a new key pays for it. Memory is freed all at once.
 * A table that no longer changes may be read by several threads. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_TABLE_H
#define CLOCKWISE_STORE_GROUP_DISK_TABLE_H

#include "core/linearizable/data/data_effects.h"

#define DISK_TABLE_LEVELS 12
#define DISK_TABLE_SHARDS 16

struct disk_node {
    uint8_t *value;
    uint32_t value_len, value_capacity;
    uint16_t key_len;
    uint8_t levels;
    bool deleted;
    struct disk_node *next[]; /* one for each level; the key follows */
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
    size_t bytes; /* allocated */
    size_t count;
    struct disk_node *first[DISK_TABLE_LEVELS];
    struct disk_shard shards[DISK_TABLE_SHARDS];
    struct disk_arena *arena;
};

static inline struct slice disk_node_key(const struct disk_node *n)
{
    return slice_of(n->next + n->levels, n->key_len);
}

static inline struct slice disk_node_value(const struct disk_node *n)
{
    return slice_of(n->value, n->value_len);
}

/* The order of rows. */
static inline int disk_key_compare(struct slice a, struct slice b)
{
    size_t common = a.len < b.len ? a.len : b.len;
    int order = common > 0 ? memcmp(a.data, b.data, common) : 0;

    return order != 0 ? order : (a.len > b.len) - (a.len < b.len);
}

void disk_table_free(struct disk_table *t);

/* Add an effect to `room`, which starts as all zero. `hash` is a hash of its key. */
void disk_table_plan(const struct disk_table *t, const struct data_effect *effect, uint64_t hash,
                     struct disk_room *room);

/* 0 or -ERR_NOMEM. */
int disk_table_reserve(struct disk_table *t, const struct disk_room *room);

/* Store an effect for which room is reserved. Returns false if the table
 * already had a row with this key that was not deleted. */
bool disk_table_store(struct disk_table *t, const struct data_effect *effect, uint64_t hash);

const struct disk_node *disk_table_find(const struct disk_table *t, struct slice key,
                                        uint64_t hash);

/* The first node at or after the key, or NULL. Its next[0] is the following one. */
const struct disk_node *disk_table_seek(const struct disk_table *t, struct slice key);

#endif
