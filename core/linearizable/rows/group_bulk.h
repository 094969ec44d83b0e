/* Bulk changes in memory: the row batches and deleted spans (data_effects.h) of an overlay, in the order of the log. They lie
 * between the overlay's rows and its lower layer, so each costs one item however many rows it changes. Pure.
 *
 * Every read visits the list, so its owner keeps it short. */
#ifndef CLOCKWISE_CORE_ROWS_GROUP_BULK_H
#define CLOCKWISE_CORE_ROWS_GROUP_BULK_H

#include "base/row_batch.h"
#include "core/linearizable/data/data_effects.h"

struct group_bulk {
    struct group_bulk *older, *newer;
    struct data_effect effect; /* a copy */
    size_t bytes;              /* of memory */
    uint64_t index;            /* for the owner */
    bool hides_overlay;        /* a span: the overlay's own rows in it count as deleted too */
    struct row_batch rows;     /* a span has none */

    /* Of each row, from the start of the batch. */
    struct group_bulk_place {
        uint32_t row, key, key_len;
    } places[];
};

/* All zero is empty. */
struct group_bulks {
    struct group_bulk *oldest, *newest;
    size_t count, spans;
    size_t bytes;
    struct buf plain; /* the last value that was decompressed */
};

/* A row of a batch. */
struct group_bulk_row {
    const struct group_bulk *batch; /* NULL: none */
    uint32_t place;
};

/* Make an item that is in no list, and that free() releases. -ERR_FORMAT, -ERR_NOMEM. */
int group_bulk_new(const struct data_effect *effect, struct group_bulk **out);

static inline bool group_bulk_is_span(const struct group_bulk *bulk)
{
    return bulk->effect.kind == DATA_EFFECT_DELETE_SPAN;
}

static inline struct slice group_bulk_key(struct group_bulk_row row)
{
    const struct group_bulk_place *place = &row.batch->places[row.place];

    return slice_of(row.batch->effect.row.value.data + place->key, place->key_len);
}

void group_bulk_add(struct group_bulks *list, struct group_bulk *bulk);

/* The caller frees the item. */
void group_bulk_remove(struct group_bulks *list, struct group_bulk *bulk);
void group_bulk_free_all(struct group_bulks *list);

/* Among `first` and the newer items: a span that holds the key, or NULL. */
const struct group_bulk *group_bulk_span_at(const struct group_bulk *first, struct slice key);

/* The same among the spans that hide the overlay. */
const struct group_bulk *group_bulk_hider_at(const struct group_bulks *list, struct slice key);

/* The newest item that puts or deletes the key, or none. `batch` may thus be a span. */
struct group_bulk_row group_bulk_find(const struct group_bulks *list, struct slice key);

/* The first row of any batch at a key, or with `after` beyond it, that no newer item replaces or deletes. */
struct group_bulk_row group_bulk_seek(const struct group_bulks *list, struct slice key, bool after);

struct stored_value group_bulk_stored(struct group_bulk_row row);

/* The plain value, until the next call. -ERR_NOTFOUND for a span, -ERR_CORRUPT, -ERR_NOMEM. */
int group_bulk_value(struct group_bulks *list, struct group_bulk_row row, struct slice *value);

/* As group_bulk_value(), for a row of a batch. A value that has a summary reads as that and zeros, and is not decompressed. */
int group_bulk_summary(struct group_bulks *list, struct group_bulk_row row, struct slice *value);

#endif
