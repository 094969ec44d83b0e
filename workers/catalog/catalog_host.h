/* Connects a worker's replica of the catalog to its links, its clients and the disk, and fills in engine.scripts. */
#ifndef CLOCKWISE_WORKERS_CATALOG_CATALOG_HOST_H
#define CLOCKWISE_WORKERS_CATALOG_CATALOG_HOST_H

#include "workers/worker.h"

/* Call it before the first ring view. It blocks to read the file. The worker exits after an error. */
int catalog_host_open(struct worker *w);
void catalog_host_close(struct worker *w);

/* w->view is new. */
void catalog_host_view(struct worker *w);

/* Returns false if the message is not the catalog's. */
bool catalog_host_receive(struct worker *w, uint16_t member, uint16_t worker, const struct msg *m);

void catalog_host_link_down(struct worker *w);

/* Worker 0 of this node has ended. */
void catalog_host_hub_down(struct worker *w);

/* The rest is for worker 0. */

/* It has read the node's files, as struct catalog_files has them. `users` is NULL if the aclfile has an error. Their edits take
 * effect as soon as they can. 0 or -ERR_NOMEM. */
int catalog_host_read_files(struct worker *w, struct slice requirepass, const struct slice *users);

/* Within a reload that has read the files: it ends only when their edits are in force, or fails if that takes too long.
 * False if the files were edited, but this node takes part in no order of changes yet. */
bool catalog_host_defer_reload(struct worker *w);

/* Replace the catalog's file, which keeps the text of deleted scripts, functions and users until then. */
void catalog_host_erase(struct worker *w);
bool catalog_host_is_erasing(const struct worker *w);

#endif
