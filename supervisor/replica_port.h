/* Gives replica_port its default, and warns if that differs from the last run. Runs in the supervisor; blocks. */
#ifndef CLOCKWISE_SUPERVISOR_REPLICA_PORT_H
#define CLOCKWISE_SUPERVISOR_REPLICA_PORT_H

#include "conf/conf.h"

void replica_port_resolve(struct conf *c);

#endif
