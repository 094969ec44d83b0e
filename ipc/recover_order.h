/* How gossipd orders a worker to force the recovery of a group: one FORCE_RECOVER datagram on the
 * worker's socket in the runtime directory. The replica's status shows the result.
 * An order that a worker does not live to read is lost. Nothing blocks. */
#ifndef CLOCKWISE_IPC_RECOVER_ORDER_H
#define CLOCKWISE_IPC_RECOVER_ORDER_H

#include "ipc/control.h"

/* gossipd: 0 if the worker's socket has taken the order, -ERR_UNAVAILABLE if it has not. */
int recover_order_send(const char *runtime_dir, uint16_t worker,
                       const struct control_FORCE_RECOVER *order);

/* Worker: create the socket. Returns its descriptor, which the caller closes, or an error. */
int recover_order_listen(const char *runtime_dir, uint16_t worker);

/* Worker: read one datagram. False if there is none, or if it is not a valid order. */
bool recover_order_receive(int fd, struct control_FORCE_RECOVER *order);

#endif
