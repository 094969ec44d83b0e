/* What the health checks of load balancers and clients read: PING, ROLE, HELLO and INFO replication. A node that is not ready
 * answers on its front ports like a Redis replica that has lost its master. Used by workers; nothing blocks. */
#ifndef CLOCKWISE_WORKERS_HEALTH_CHECK_H
#define CLOCKWISE_WORKERS_HEALTH_CHECK_H

#include "workers/client/call.h"

/* Must this connection be told that the node is not ready? */
bool health_check_fails(const struct conn *conn);

/* Clients remember a role for long, so they get none while a starting node is about to be ready. True: the connection is
 * stalled, and the command must return CALL_AGAIN. */
bool health_check_waits(struct conn *conn);

#endif
