/* Accepting connections without spinning. A listener stays readable while a connection waits, so a
 * process that has run out of descriptors would otherwise retry accept() in every loop iteration.
 * Used by every process that accepts connections. */
#ifndef CLOCKWISE_IPC_ACCEPT_H
#define CLOCKWISE_IPC_ACCEPT_H

#include "ipc/loop.h"

#include <sys/socket.h>

/* Accept one connection from a registered listener and return its descriptor, non-blocking and
 * close-on-exec. `peer` receives the remote address and may be NULL. Returns -1 if there is no
 * connection to serve now. If the cause may last (no descriptors, no memory), it is logged and the
 * listener is paused with loop_pause(); the connection waits in the backlog. Never blocks. */
int accept_next(struct loop *loop, struct loop_watch *listener, struct sockaddr_storage *peer);

#endif
