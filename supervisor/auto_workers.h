/* Fits the number of workers to the host. Runs in the supervisor; blocks. */
#ifndef CLOCKWISE_SUPERVISOR_AUTO_WORKERS_H
#define CLOCKWISE_SUPERVISOR_AUTO_WORKERS_H

#include "conf/conf.h"

/* Lower workers = auto until the node fits the memory, the limit of open files and the runtime directory. `text` then names
 * the bound, or is empty if each CPU has a worker. -ERR_NOMEM, with the remedy in `text`: a number that was set does not fit
 * the memory. descriptors.h and runtime_space.h refuse the other two cases. */
int auto_workers_fit(struct conf *c, char text[CONF_ERROR]);

/* For a reload: workers = auto keeps the bound that the start has found. */
void auto_workers_keep(struct conf *fresh, const struct conf *running);

#endif
