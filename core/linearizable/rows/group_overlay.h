/* An overlay: changed rows in memory that hide the rows with the same keys in the layer below. A leader's uncommitted
 * rows and the store's memory tables are overlays. This module keeps their order and merges them with the lower layer.
 * The owner supplies the memory, the values and a hash index. Pure.
 *
 * Only rows that exist are in the skip list (Pugh, 1990), so a cursor never visits a tombstone that hides nothing. The
 * cursor looks up each row of the lower layer in the hash index instead. Tombstones that hide consecutive rows form a
 * run, which is a set of a union-find structure. The first cursor that passes them joins them, and later cursors jump
 * to the end of the run with one seek.
 *
 * The cursors of an overlay stop at every DATA_DELETED_ROWS-th tombstone that they pass, and wherever the lower layer
 * stops. The count spans moves, so one move is bounded however the tombstones are spread over the layers.
 *
 * Row batches and deleted spans lie between the overlay's rows and the lower layer (group_bulk.h). The owner adds one only if no
 * row of the overlay is in its way, or if it is a span that `hides_overlay`.
 *
 * The lower layer may change only at keys that the overlay or those have. */
#ifndef CLOCKWISE_CORE_ROWS_GROUP_OVERLAY_H
#define CLOCKWISE_CORE_ROWS_GROUP_OVERLAY_H

#include "core/linearizable/rows/group_bulk.h"

#define GROUP_OVERLAY_LEVELS 12

/* The last member of the owner's row. */
struct group_overlay_row {
    uint32_t epoch; /* of the overlay, when the tombstone joined its run */
    uint16_t key_len;
    uint8_t levels;
    bool listed; /* it is in the skip list */

    /* One for each level; the key follows. In a tombstone, next[0] is a later row of its run, or NULL. */
    struct group_overlay_row *next[];
};

/* All zero is empty. */
struct group_overlay {
    struct group_overlay_row *heads[GROUP_OVERLAY_LEVELS];
    unsigned levels;
    uint32_t epoch;  /* runs of earlier epochs are void */
    size_t joins;    /* of runs in this epoch */
    uint32_t passed; /* tombstones, in this epoch and since a cursor has stopped at one */
    struct group_bulks bulks;
};

static inline struct slice group_overlay_key(const struct group_overlay_row *row)
{
    return slice_of(row->next + row->levels, row->key_len);
}

/* The levels of a new row, from the high bits of a random number. Each level has a quarter of the rows below it. */
static inline unsigned group_overlay_levels(uint64_t bits)
{
    return 1 + (unsigned)__builtin_clzll(bits | UINT64_C(1) << (65 - 2 * GROUP_OVERLAY_LEVELS)) / 2;
}

/* The bytes that follow a row's struct. */
static inline size_t group_overlay_tail(unsigned levels, size_t key_len)
{
    return levels * sizeof(struct group_overlay_row *) + key_len;
}

/* A new row is a tombstone. */
void group_overlay_init_row(struct group_overlay_row *row, unsigned levels, struct slice key);

/* Turn a tombstone into a row that exists, or the reverse. Each costs one search. */
void group_overlay_list(struct group_overlay *o, struct group_overlay_row *row);
void group_overlay_unlist(struct group_overlay *o, struct group_overlay_row *row);

/* The first listed row at or after a key, or NULL. */
struct group_overlay_row *group_overlay_first_from(struct group_overlay *o, struct slice key);

#define GROUP_OVERLAY_PREFETCH 16

/* Does a search probably miss the CPU's caches? */
static inline bool group_overlay_is_large(const struct group_overlay *o)
{
    return o->levels > 8;
}

/* Bring the search paths of up to GROUP_OVERLAY_PREFETCH keys into the CPU's caches. Their misses overlap, so in a
 * large overlay this and the searches together take less than half as long as the searches alone. */
void group_overlay_prefetch(struct group_overlay *o, const struct slice *keys, size_t count);

/* Rows that are about to be listed or unlisted. Their searches overlap in the same way. */
struct group_overlay_queue {
    unsigned count;
    struct group_overlay_row *rows[GROUP_OVERLAY_PREFETCH];
};

/* List a tombstone, or unlist a listed row. The overlay may be used for nothing else until the queue is drained. */
void group_overlay_enqueue(struct group_overlay *o, struct group_overlay_queue *q,
                           struct group_overlay_row *row);
void group_overlay_drain(struct group_overlay *o, struct group_overlay_queue *q);

/* Call this before a row leaves the hash index. It dissolves all runs. */
void group_overlay_remove(struct group_overlay *o, struct group_overlay_row *row);

/* Call this when `bulks` has changed the rows below the overlay. */
void group_overlay_dissolve_runs(struct group_overlay *o);

/* Does the skip list have some thousand rows from a key up to `end`? An estimate. */
bool group_overlay_has_many(struct group_overlay *o, struct slice from, struct slice end);

struct group_overlay_owner {
    /* The overlay's row or tombstone with this key, or NULL. */
    struct group_overlay_row *(*find)(void *context, struct slice key);

    /* The cursor of the lower layer, as in struct data_keyspace. *found is the key of its row. */
    int (*seek)(void *context, struct slice key, struct slice *found);
    int (*next)(void *context, struct slice *found);
};

/* The owner sets the first three members before a seek. The cursor is valid until either layer changes. */
struct group_overlay_cursor {
    struct group_overlay *overlay;
    const struct group_overlay_owner *owner;
    void *context;

    /* The current row, or NULL if it is a row of a batch, or else the current row of the lower layer. */
    const struct group_overlay_row *row;
    bool in_batch;
    struct group_bulk_row batch_row;

    /* The lower layer's candidate, before `batch_row` and the spans are merged with it. */
    struct slice below;
    int below_rc;
    bool below_taken;

    const struct group_overlay_row *upper; /* the candidates of both layers */
    struct slice lower;
    bool has_lower, lower_taken;
    bool lower_deleted; /* the candidate is a stop at a deleted row */
};

/* As in struct data_keyspace. *found is the row's key. `key` must not point into a row of the lower layer. After an
 * error of the lower layer, the next seek still profits from the tombstones that this one has passed. */
int group_overlay_seek(struct group_overlay_cursor *c, struct slice key, struct slice *found);
int group_overlay_next(struct group_overlay_cursor *c, struct slice *found);

#endif
