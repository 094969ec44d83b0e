/* Decides whether a node opens replica_port although its configuration does not ask for it. Runs in the supervisor; blocks.
 *
 * An upgraded node does not. Its firewall may block the port, and some clients fail if a listed replica is unreachable. */
#ifndef CLOCKWISE_SUPERVISOR_REPLICA_PORT_H
#define CLOCKWISE_SUPERVISOR_REPLICA_PORT_H

#include "conf/conf.h"

void replica_port_resolve(struct conf *c);

#endif
