/* Runs gossipd/node/migrate.h if the data directory may come from an older protocol. Runs in the supervisor; blocks. */
#ifndef CLOCKWISE_SUPERVISOR_MIGRATION_H
#define CLOCKWISE_SUPERVISOR_MIGRATION_H

#include "supervisor/node.h"

/* Call it after listeners_open(), and before anything writes to the directory. Returns 0, or an error with a reason:
 * -ERR_VERSION if a member still runs an older protocol. */
int migration_run(const struct node *n, char *error, size_t error_size);

#endif
