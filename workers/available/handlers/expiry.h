/* The expiry in a command of database 0. Used by workers. */
#ifndef CLOCKWISE_WORKERS_EXPIRY_H
#define CLOCKWISE_WORKERS_EXPIRY_H

#include "core/linearizable/data/data_options.h"
#include "workers/table/command.h"

/* data_options_time() for argument i, at the engine's time. A time before 1970 becomes 1, because 0 means
 * "never". */
int expiry_try(const struct call *call, uint32_t i, enum data_time_unit unit, bool positive,
               uint64_t *expiry_ms);

/* The same, but replies Redis's error and returns false. */
bool expiry_read(struct call *call, uint32_t i, enum data_time_unit unit, bool positive,
                 uint64_t *expiry_ms);

#endif
