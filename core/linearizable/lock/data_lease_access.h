/* The ACL check of CW.LEASE REVOKE, which deletes keys and releases locks that it does not name. Pure. */
#ifndef CLOCKWISE_CORE_LOCK_DATA_LEASE_ACCESS_H
#define CLOCKWISE_CORE_LOCK_DATA_LEASE_ACCESS_H

#include "core/linearizable/data/data_lease.h"

/* May the request's user write every key and lock of the lease? If not, it replies NOPERM. It changes no row. */
bool data_lease_access_check(struct data_call *call, const struct data_lease *lease);

#endif
