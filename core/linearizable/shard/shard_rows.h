/* The rows of a transaction at its coordinator: what the shards have sent, and what the transaction has written over it.
 * A node says whether a row exists, and whether any row exists between the previous node and itself. Pure. */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_ROWS_H
#define CLOCKWISE_CORE_SHARD_SHARD_ROWS_H

#include "base/rand.h"
#include "core/linearizable/rows/group_overlay.h"

enum shard_row_state { SHARD_ROW_UNKNOWN, SHARD_ROW_ABSENT, SHARD_ROW_PRESENT };

struct shard_row {
    struct slice stored_value;
    uint8_t *written_value;
    uint32_t written_len, written_capacity;
    struct shard_row *next_written;
    uint8_t stored, written; /* enum shard_row_state; a row that is not written is UNKNOWN */
    bool follows;            /* its shard has no row between the previous node and this one */
    struct group_overlay_row key;
};

/* All zero, with `rand` seeded, is empty. */
struct shard_rows {
    struct group_overlay overlay;
    struct rand rand;
    struct shard_row *first_written;
    struct shard_chunk *chunks;
    size_t bytes;
};

static inline struct slice shard_row_key(const struct shard_row *row)
{
    return group_overlay_key(&row->key);
}

static inline enum shard_row_state shard_row_state(const struct shard_row *row)
{
    return row->written != SHARD_ROW_UNKNOWN ? row->written : row->stored;
}

static inline struct slice shard_row_written(const struct shard_row *row)
{
    return slice_of(row->written_value, row->written_len);
}

/* The first node at or after a key, the one with that key, and the one after a node. NULL if there is none. */
struct shard_row *shard_rows_seek(struct shard_rows *rows, struct slice key);
struct shard_row *shard_rows_find(struct shard_rows *rows, struct slice key);
struct shard_row *shard_rows_next(const struct shard_row *row);

/* Find or add a node. NULL without memory. */
struct shard_row *shard_rows_add(struct shard_rows *rows, struct slice key);

/* Say what the shard has, unless that is known. Without a value, the row is absent. False without memory. */
bool shard_rows_learn(struct shard_rows *rows, struct slice key, const struct slice *value);

/* The shard has no row from `from` up to `end`, but for those that were learnt. False without memory. */
bool shard_rows_cover(struct shard_rows *rows, struct slice from, struct slice end);

/* Without a value it deletes the row. False without memory. */
bool shard_rows_write(struct shard_rows *rows, struct shard_row *row, const struct slice *value);

/* Memory that lasts until shard_rows_free(). NULL if there is none. */
void *shard_rows_allocate(struct shard_rows *rows, size_t bytes);

/* Forget the writes, or everything. */
void shard_rows_undo(struct shard_rows *rows);
void shard_rows_free(struct shard_rows *rows);

#endif
