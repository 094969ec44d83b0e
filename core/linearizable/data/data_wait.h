/* For a host whose clients wait for keys (struct data_wait): which keys have changed. Pure. */
#ifndef CLOCKWISE_CORE_DATA_DATA_WAIT_H
#define CLOCKWISE_CORE_DATA_DATA_WAIT_H

#include "core/linearizable/data/data.h"
#include "core/linearizable/data/data_effects.h"

static inline bool data_wait_same_key(struct hash128 a, struct hash128 b)
{
    return a.high == b.high && a.low == b.low;
}

/* Is this the row that every write or deletion of one key changes? Then *id is that key's. */
bool data_wait_row_is_key(const struct data_row *row, struct hash128 *id);

/* A row of a lease or a lock has two ids for which commands wait. The queue is served first. */
enum data_wait_role { DATA_WAIT_QUEUE, DATA_WAIT_OBSERVERS };

static inline struct hash128 data_wait_row_id(struct slice key, enum data_wait_role role)
{
    return hash128_seed(key.data, key.len, role);
}

/* Can a command wait for this change of such a row? */
bool data_wait_row_is_awaited(const struct data_effect *effect);

/* Remove the first pattern of a list in which each has a varint length. False at the end. */
bool data_wait_take_pattern(struct slice *rest, struct slice *pattern);

/* Append to such a list. 0 or the error of buf_append(). */
int data_wait_add_pattern(struct buf *list, struct slice pattern);

/* Is this the row that every transaction writes? Then *epoch is a number that rises with FLUSHDB. */
bool data_wait_row_is_state(const struct data_row *row, uint64_t *epoch);

/* The type of a key, which may have expired, or DATA_NONE. It changes nothing. Errors as of data_end(). */
int data_wait_key_type(const struct data_keyspace *keyspace, struct hash128 id,
                       enum data_type *type);

#endif
