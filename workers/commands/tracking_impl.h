/* What the files of client tracking share (workers/tracking/tracking.h). */
#ifndef CLOCKWISE_WORKERS_COMMANDS_TRACKING_IMPL_H
#define CLOCKWISE_WORKERS_COMMANDS_TRACKING_IMPL_H

#include "workers/client/cmd.h"

/* tracking_keys.c */

/* The connection is to drop its whole cache, so nothing that it has read is tracked any more. */
void tracking_invalidate_all(struct conn *conn);

void tracking_start(struct conn *conn, enum tracking_mode mode);

/* Returns false without memory. */
bool tracking_add_prefix(struct conn *conn, struct slice bytes);

/* tracking_send.c */

/* Add an invalidation to `queue` or `blocked`. Consecutive keys with the same `prefix` share a message, unless that
 * is 0. Returns false if there is no room. */
bool tracking_send_key(struct conn *conn, struct buf *queue, uint32_t prefix, struct slice key);

/* Replace the queued invalidations by a null invalidation. */
void tracking_send_null(struct conn *conn, struct buf *queue);

/* Give the redirect target what is left, without waiting, and free the queues. */
void tracking_send_rest(struct conn *conn);

/* Look a connection of this node up. *out is 0 if there is none. Returns false if the command must run again. */
bool tracking_find_target(struct call *call, uint64_t id, uint64_t *out);

#endif
