/* The count of a database's bytes: the sum over its keys of the name and the value. Pure.
 *
 * A string counts with its length. Any other value counts as its items are stored (collection_row.h, stream_row.h):
 * members, fields and values, each with a length prefix, and scores and entry IDs. Indexes, consumer groups, locks,
 * scripts and garbage do not count.
 *
 * A head holds the bytes of its value, so deleting a key is O(1). Heads from an older format or from a backup do
 * not. data_count_step() therefore counts in the background, while commands go on:
 *
 *   1. It adds the heads in the order of their ids. A command adjusts the count only for a key behind that position.
 *   2. It adds the items of each large value in the order of their ids. A command adjusts the head only for an item
 *      behind that position. The position is in the head, so RENAME and COPY keep it.
 *
 * Until both have ended, the count is too low. */
#ifndef CLOCKWISE_CORE_DATA_DATA_COUNT_H
#define CLOCKWISE_CORE_DATA_DATA_COUNT_H

#include "core/linearizable/data/data_txn.h"

/* One step reads about this much. */
#define DATA_COUNT_STEP_BYTES (256u << 10)

static inline bool data_count_is_exact(const struct data_state *state)
{
    return state->counts ? state->count_phase == DATA_COUNT_DONE : state->keys == 0;
}

/* Begin to count all keys anew. */
static inline void data_count_restart(struct data_state *state)
{
    state->bytes = state->expiring_hashes = state->count_position = 0;
    state->count_phase = state->counts && state->keys > 0 ? DATA_COUNT_HEADS : DATA_COUNT_DONE;
}

static inline bool data_count_has_key(const struct data_state *state, struct hash128 id)
{
    return state->counts &&
           (state->count_phase != DATA_COUNT_HEADS || id.high < state->count_position);
}

static inline bool data_count_has_item(const struct data_head *head, uint64_t item)
{
    return head->uncounted_item == 0 || item < head->uncounted_item;
}

/* Damaged rows must not wrap a count around, because a cache would then evict everything. */
static inline void data_count_adjust(uint64_t *count, uint64_t removed, uint64_t added)
{
    *count = (*count > removed ? *count - removed : 0) + added;
}

#endif
