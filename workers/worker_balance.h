/* Which workers of the node should take new connections. */
#ifndef CLOCKWISE_WORKERS_WORKER_BALANCE_H
#define CLOCKWISE_WORKERS_WORKER_BALANCE_H

#include "workers/worker.h"

/* Set the engine's wake_emptiest and find_busy_leader. They read the counters of all workers. */
void worker_balance_open(struct worker *w);

#endif
