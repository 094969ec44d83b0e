/* Restarts a node's replicas under new IDs, after gossipd has found that the disk is old (core/member/start_check.h). The
 * supervisor kills the processes that use the replicas, marks the directory as --rolled-back does, and starts them again.
 * The listening sockets stay open. */
#ifndef CLOCKWISE_SUPERVISOR_OLD_DISK_H
#define CLOCKWISE_SUPERVISOR_OLD_DISK_H

#include "supervisor/node.h"

/* A process has died while the node is not stopping. `exited` is its exit status, or -1. Returns true if its restart is
 * arranged here. The last such call blocks for the marks. */
bool old_disk_process_died(struct process *p, int exited);

#endif
