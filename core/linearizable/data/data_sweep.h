/* The background step on the expiry index, for keys and for the fields of hashes. Pure. */
#ifndef CLOCKWISE_CORE_DATA_DATA_SWEEP_H
#define CLOCKWISE_CORE_DATA_DATA_SWEEP_H

#include "core/linearizable/data/data_txn.h"

/* Delete up to `most` expired fields of a hash that also has live ones. `name` points into the row that was read last.
 * Returns the work done, in fields. */
typedef uint32_t data_sweep_fields_fn(struct data_txn *txn, struct slice name, uint32_t most);

/* With NULL this is data_expire_step(). Otherwise it does the same for the table of fields. */
uint64_t data_sweep_expiry(struct data_txn *txn, uint32_t most,
                           data_sweep_fields_fn *delete_fields);

#endif
