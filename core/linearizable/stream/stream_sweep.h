/* The background steps of streams and lists. The rules for steps in data/data.h apply. Both do nothing unless the leader
 * `lists_streams`. Pure. */
#ifndef CLOCKWISE_CORE_STREAM_STREAM_SWEEP_H
#define CLOCKWISE_CORE_STREAM_STREAM_SWEEP_H

#include "core/linearizable/data/data.h"

/* Like data_reclaim_step(), for trimmed entries and items, and for destroyed consumer groups. */
bool data_stream_reclaim_step(struct data_txn *txn, uint32_t most);

/* Search up to `most` keys for values whose garbage is not listed: an earlier release or a restore has written them.
 * Returns false once it has seen all keys of the epoch. */
bool data_stream_search_step(struct data_txn *txn, uint32_t most);

#endif
