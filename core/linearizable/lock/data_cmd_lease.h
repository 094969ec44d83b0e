/* The background step of leases. The rules for steps in data/data.h apply. Pure. */
#ifndef CLOCKWISE_CORE_LOCK_DATA_CMD_LEASE_H
#define CLOCKWISE_CORE_LOCK_DATA_CMD_LEASE_H

#include "core/linearizable/data/data.h"

/* End the leases whose time was up at `cutoff_ms` on the lease clock, until about `most` of them and their keys are gone.
 * Returns 0 if work is left, or the milliseconds from the cutoff to the next deadline, or UINT64_MAX. Any later write can
 * make that earlier. */
uint64_t data_lease_step(struct data_txn *txn, uint32_t most, uint64_t cutoff_ms);

#endif
