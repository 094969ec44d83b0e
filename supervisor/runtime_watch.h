/* Keeps a node alive when its runtime directory is cleaned or deleted. Runs in the supervisor.
 *
 * systemd-tmpfiles spares a directory that is locked, so the supervisor locks the runtime and data directories. A logout or another
 * cleaner deletes the files all the same. A mapped segment cannot get its name back, so the node then restarts its processes. */
#ifndef CLOCKWISE_SUPERVISOR_RUNTIME_WATCH_H
#define CLOCKWISE_SUPERVISOR_RUNTIME_WATCH_H

#include "supervisor/node.h"

/* Call it at each start, once the supervisor has created its own files. */
void runtime_watch_open(struct node *n);

/* Note the files that exist, and call stages_restart() if one that existed is gone. Returns whether a restart is in progress. */
bool runtime_watch_check(struct node *n);

#endif
