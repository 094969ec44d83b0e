/* Operations on whole values, which need to know every type. Pure. */
#ifndef CLOCKWISE_CORE_VALUE_DATA_VALUE_H
#define CLOCKWISE_CORE_VALUE_DATA_VALUE_H

#include "core/linearizable/data/data_txn.h"

/* Record a value in the change stream, after data_change_defer() (data/data_change.h). */
void data_change_value(struct data_txn *txn, struct slice name, bool renamed);

/* A background step, like data_reclaim_step(). It counts the database's bytes (data/data_count.h). */
bool data_count_step(struct data_txn *txn, uint32_t most);

#endif
