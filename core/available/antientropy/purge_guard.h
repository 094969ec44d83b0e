/* Keeps purged values from a replica that has no tombstone GC watermark, because it is new or has lost data. Such a replica
 * would store and serve them, and its next write to a collection would make their members part of a new version.
 *
 * A vnode that is stale or no longer owned may hold such values. It drops them in an exchange with a primary that has a
 * watermark. So it postpones exchanges with peers that have none, until it has *consulted* every other primary that is up:
 * it has completed an exchange with that primary, or heard that it has no watermark either.
 *
 * A stale primary must have begun that exchange, because only the initiator gets the merged objects back. So the consulted
 * peers are those with a time in `taken`, the host's table of exchange_taken_until().
 * Pure; runs in antientropyd and in the simulator. */
#ifndef CLOCKWISE_CORE_ANTIENTROPY_PURGE_GUARD_H
#define CLOCKWISE_CORE_ANTIENTROPY_PURGE_GUARD_H

#include "core/available/antientropy/exchange.h"
#include "core/available/object/horizon.h"

/* Sets side->needs_watermark for an exchange with `peer`. Call it after remote_describe(). */
void purge_guard_describe(const struct horizon *taken, const struct ring_view *view,
                          const struct ring_walk *walk, const struct node_id *peer,
                          struct exchange_side *side);

/* An exchange is over, whatever its outcome. */
void purge_guard_ended(struct horizon *taken, const struct node_id *peer, const struct exchange *x);

#endif
