/* Decides whether workers = auto may exceed the 64 that early releases accept. Runs in the supervisor; blocks. */
#ifndef CLOCKWISE_SUPERVISOR_AUTO_WORKERS_H
#define CLOCKWISE_SUPERVISOR_AUTO_WORKERS_H

#include "conf/conf.h"

/* Give the node a worker for each CPU, unless its saved ring is of a cluster that still accepts those releases. */
void auto_workers_resolve(struct conf *c);

#endif
