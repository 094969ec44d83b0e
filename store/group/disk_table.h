/* A memory table: rows and tombstones that are applied but not flushed. A hash index serves lookups and
 * overwrites. An overlay keeps the order, so only a put or delete that changes a row's existence pays for it.
 *
 * Most head rows are flushed before any cursor comes near them. So a large table only notes a new head row in one of 1,024
 * bins, by the first bits of its id. A cursor that reaches the range of a bin has its rows listed in the overlay.
 *
 * A deleted span only hides the nodes in it. They become tombstones if a row is ever put there again.
 *
 * No row is freed before its table. A flush may walk a table that no longer changes while the event loop reads it. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_TABLE_H
#define CLOCKWISE_STORE_GROUP_DISK_TABLE_H

#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/rows/group_overlay.h"

#define DISK_TABLE_SHARDS 16

struct disk_node {
    uint8_t *value;
    uint32_t value_len, value_capacity : 31;
    uint32_t exists : 1;          /* it is no tombstone */
    struct group_overlay_row key; /* listed if it exists, unless it is in a bin */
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
    size_t row_bytes;         /* of the keys and their newest values */
    size_t long_bytes;        /* allocated for values that are longer than a head or a chunk */
    size_t count, tombstones; /* the first includes the second */
    struct group_overlay overlay;
    struct disk_shard shards[DISK_TABLE_SHARDS];
    struct disk_bins *bins; /* NULL while the table is small */
    struct disk_arena *arena;
    struct disk_arena *spares; /* of an earlier table; `bytes` does not count them */
    size_t spare_bytes;
    struct disk_arena *unused; /* likewise, but they wait for disk_table_release() */
    size_t unused_bytes;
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

/* Are nearly all of its bytes extents or long elements? */
bool disk_table_has_long_rows(const struct disk_table *t);

/* Move the rows to `frozen`, which is empty. The spares become unused, unless the rows are long. */
void disk_table_freeze(struct disk_table *t, struct disk_table *frozen);

/* Empty a table. Its huge pages become the spares of another, because the kernel would clear new ones. The rest of its
 * rows' memory becomes unused memory of that table. */
void disk_table_recycle(struct disk_table *t, struct disk_table *next);

/* The spares become unused. */
void disk_table_drop_spares(struct disk_table *t);

/* Free a few megabytes of unused memory, so that the event loop does not pause. Returns true if there is more. */
bool disk_table_release(struct disk_table *t);

/* Add an effect to `room`, which starts as all zero. `hash` is a hash of its key. */
void disk_table_plan(const struct data_effect *effect, uint64_t hash, struct disk_room *room);

/* 0 or -ERR_NOMEM. */
int disk_table_reserve(struct disk_table *t, const struct disk_room *room);

/* Store an effect for which room is reserved. After the last one, the caller drains `queue` into t->overlay. */
void disk_table_store(struct disk_table *t, const struct data_effect *effect, uint64_t hash,
                      struct group_overlay_queue *queue);

/* Take over a span, or a batch none of whose rows has a node. The queue is drained. */
void disk_table_add_bulk(struct disk_table *t, struct group_bulk *bulk);

/* Store all nodes of a newer table, and take over its bulk changes likewise. All or none: 0 or -ERR_NOMEM. */
int disk_table_merge(struct disk_table *t, struct disk_table *newer);

/* What the table says of a row: 0, -ERR_NOTFOUND, DISK_TABLE_UNCHANGED, or an error of group_bulk_value(). */
#define DISK_TABLE_UNCHANGED 1
int disk_table_get(struct disk_table *t, struct slice key, uint64_t hash, struct slice *value);

struct disk_node *disk_table_find(const struct disk_table *t, struct slice key, uint64_t hash);

/* The three steps of prefetching a row. The second returns the node that probably is the row's, or NULL. */
void disk_table_prefetch_slot(const struct disk_table *t, uint64_t hash);
const struct disk_node *disk_table_prefetch_node(const struct disk_table *t, uint64_t hash);
void disk_table_prefetch_value(const struct disk_node *n);

/* As group_overlay_seek() and group_overlay_next(), for a cursor on t->overlay. They list the rows of a few bins. */
int disk_table_seek(struct disk_table *t, struct group_overlay_cursor *c, struct slice key,
                    struct slice *found);
int disk_table_next(struct disk_table *t, struct group_overlay_cursor *c, struct slice *found);

/* A position in the order of all nodes, tombstones included. It may be copied. */
struct disk_walk {
    struct disk_sorted *next;
    size_t left;
    uint64_t passed_bytes; /* of keys and values */
};

/* Sort the nodes that no span hides, and go to the first node. It blocks. The walk uses *memory, which the caller frees.
 * *steps rises during the sort. 0 or -ERR_NOMEM. */
int disk_table_begin_walk(const struct disk_table *t, struct disk_walk *walk, void **memory,
                          _Atomic uint64_t *steps);

/* Reorder the rest of a walk: first its tombstones, then the other nodes, both sorted. Returns the number of tombstones. */
size_t disk_table_tombstones_first(struct disk_walk *walk, _Atomic uint64_t *steps);

static inline bool disk_table_walk_ended(const struct disk_walk *walk)
{
    return walk->left == 0;
}

/* Take the next node of a walk that has not ended. */
const struct disk_node *disk_table_walk(struct disk_walk *walk);

#endif
