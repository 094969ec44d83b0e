/* What the files of client tracking share (workers/services/tracking.h). */
#ifndef CLOCKWISE_WORKERS_TRACKING_IMPL_H
#define CLOCKWISE_WORKERS_TRACKING_IMPL_H

#include "workers/client/call.h"
#include "workers/services/tracking.h"

/* tracking_leaders.c */

/* Are there leaders that could report? */
bool tracking_leaders_report(const struct engine *e);

/* Tell the leaders what to report, after a change of the counts in struct tracking. */
void tracking_leaders_update(struct clients *c);

/* Have all of them confirmed that? */
bool tracking_leaders_confirmed(const struct clients *c);

/* Wait a limited time for that. Returns false if the command must run again. */
bool tracking_leaders_await(struct conn *conn);

/* tracking_keys.c */

/* The connection is to drop its whole cache, so nothing that it has read is tracked any more. */
void tracking_invalidate_all(struct conn *conn);

void tracking_start(struct conn *conn, enum tracking_mode mode);

/* The most memory that a prefix takes, and that the prefixes of this worker may still take. */
size_t tracking_prefix_bytes(size_t len);
uint64_t tracking_prefix_room(const struct clients *c);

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
