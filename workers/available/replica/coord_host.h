/* Binds the pure coordination of core/available/coord/coord.h to this worker's store and links. */
#ifndef CLOCKWISE_WORKERS_COORD_HOST_H
#define CLOCKWISE_WORKERS_COORD_HOST_H

#include "core/available/coord/coord.h"

struct worker;

/* The callbacks of struct coord_host over a worker; `arg` of each is the worker. */
void coord_host_fill(struct worker *w, struct coord_host *out);

/* Is there a vnode of this partition here that can be believed when it says that a key is not there? */
bool coord_host_whole(const struct worker *w, uint32_t partition);

#endif
