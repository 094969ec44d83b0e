/* The settings and the size of a linearizable database, for CONFIG GET and INFO. Used by workers.
 *
 * The leader is asked first, because this node's replica lags or does not exist. If no leader answers, that replica's
 * last status is shown, so both commands work during an outage. */
#ifndef CLOCKWISE_WORKERS_DATABASE_INFO_H
#define CLOCKWISE_WORKERS_DATABASE_INFO_H

#include "workers/client/call.h"

/* Ask the leader, if `asks`. After CALL_AGAIN, the command must return that and call this again. */
enum call_result database_info_fetch(struct call *call, uint32_t database, bool asks);

/* What the leader has answered to this connection, or else what `local` says. `conn` may be NULL. */
struct database_info database_info_get(const struct conn *conn, const struct worker_info *local,
                                       uint32_t database);

#endif
