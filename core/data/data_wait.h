/* For a host whose clients wait for keys (struct data_wait): which keys have changed. Pure. */
#ifndef CLOCKWISE_CORE_DATA_DATA_WAIT_H
#define CLOCKWISE_CORE_DATA_DATA_WAIT_H

#include "core/data/data.h"

static inline bool data_wait_same_key(struct hash128 a, struct hash128 b)
{
    return a.high == b.high && a.low == b.low;
}

/* Is this the row that every write or deletion of one key changes? Then *id is that key's. */
bool data_wait_row_is_key(const struct data_row *row, struct hash128 *id);

/* Is this the row that every transaction writes? Then *epoch is a number that rises with FLUSHDB. */
bool data_wait_row_is_state(const struct data_row *row, uint64_t *epoch);

/* The type of a key, which may have expired, or DATA_NONE. It changes nothing. Errors as of data_end(). */
int data_wait_key_type(const struct data_keyspace *keyspace, struct hash128 id,
                       enum data_type *type);

#endif
