/* Commands on counters, hashes, sets and sorted sets in the available database: cmd_mergeable.c and cmd_mergeable_read.c. */
#ifndef CLOCKWISE_WORKERS_CMD_MERGEABLE_H
#define CLOCKWISE_WORKERS_CMD_MERGEABLE_H

#include "workers/client/call.h"

/* Run a command of core/linearizable/data in the available database, on the keys' values or on its first key. */
enum call_result cmd_mergeable_read(struct call *call);
enum call_result cmd_mergeable_write(struct call *call);

/* A read of one key. Unless that is paged, `finish` replies. It finds the object in p->parts, if there is one. */
enum call_result cmd_mergeable_read_with(struct call *call, pending_finish_fn *finish);

/* Append the command as a data request with these options. */
int cmd_mergeable_encode(const struct call *call, uint8_t options, struct buf *request);

/* Why the available database refuses this line of a CMD_MERGEABLE command, as an error reply. NULL if it does not. */
const char *cmd_mergeable_refusal(const struct call *call, char text[CALL_ERROR_SIZE]);

/* Why this key cannot have a mergeable type, as part of an error text. NULL if it can. */
const char *cmd_mergeable_unavailable(const struct engine *e, struct slice key);

/* Can this command line be a part of an update? */
bool cmd_mergeable_runs(const struct call *call);

#endif
