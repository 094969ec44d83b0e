/* Connects a worker's replica of the catalog to its links, its clients and the disk, and fills in engine.scripts. */
#ifndef CLOCKWISE_WORKERS_CATALOG_CATALOG_HOST_H
#define CLOCKWISE_WORKERS_CATALOG_CATALOG_HOST_H

#include "workers/worker.h"

/* Call it before the first ring view. It blocks to read the file. The worker exits after an error. */
int catalog_host_open(struct worker *w);
void catalog_host_close(struct worker *w);

/* w->view is new. */
void catalog_host_view(struct worker *w);

void catalog_host_receive(struct worker *w, uint16_t member, uint16_t worker, struct slice message);

#endif
