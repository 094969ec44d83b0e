/* Which workers of the node should take new connections (struct clients_balancer). */
#ifndef CLOCKWISE_WORKERS_WORKER_BALANCE_H
#define CLOCKWISE_WORKERS_WORKER_BALANCE_H

#include "workers/client/clients.h"

/* Its functions take a struct worker, and read the counters of all workers. */
extern const struct clients_balancer worker_balancer;

#endif
