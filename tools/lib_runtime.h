/* Finds the runtime directory of the node on this host, for tools that read shared memory. */
#ifndef CLOCKWISE_TOOLS_LIB_RUNTIME_H
#define CLOCKWISE_TOOLS_LIB_RUNTIME_H

#include "shm/segment.h"

/* clockwised@NAME.service keeps its segments in a directory NAME below this one. */
#define SYSTEMD_RUNTIME "/run/clockwise"

/* `dir` holds the default runtime directory. If no node is there, it is replaced by the directory of
 * the one instance of the systemd unit. If there are several, this lists them on standard error,
 * under the program's name, and returns false. */
bool runtime_find_node(const char *program, char dir[SEGMENT_PATH_MAX]);

/* Says why `dir` cannot be listed, and what to do. */
const char *runtime_why_unreadable(const char *dir);

#endif
