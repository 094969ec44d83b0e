/* For a host whose clients wait for keys (struct data_wait): which keys have changed. Pure. */
#ifndef CLOCKWISE_CORE_DATA_DATA_WAIT_H
#define CLOCKWISE_CORE_DATA_DATA_WAIT_H

#include "core/linearizable/data/data.h"
#include "core/linearizable/data/data_effects.h"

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

/* Remove the first pattern of a list that buf_append_string() has made. False at the end. */
bool data_wait_take_pattern(struct slice *rest, struct slice *pattern);

/* Is this the row that every transaction writes? Then *epoch is a number that rises with FLUSHDB. */
bool data_wait_row_is_state(const struct data_row *row, uint64_t *epoch);

/* Read the head and the inline value of a key, which may have expired. It changes nothing. False if there is none. */
struct data_key;
bool data_wait_peek_key(struct data_txn *txn, struct hash128 id, struct data_key *key);

#endif
