/* Deltas in a coordinator's messages (delta_cache.h). The receiver rebuilds the sender's object byte for byte before it does
 * anything else, so merging, quorums and storage see only whole objects.
 *
 *   message                  if the receiver lacks the base
 *   MERGE                    it answers DELTA_LACKS_BASE, which counts neither as a copy nor as a failure; the whole object follows
 *   READ_DONE (READ_DELTA)   it reads again without that flag
 *
 * The second attempt is never a delta, so a missing base costs one round trip. */
#ifndef CLOCKWISE_CORE_COORD_DELTA_H
#define CLOCKWISE_CORE_COORD_DELTA_H

#include "core/available/coord/coord.h"
#include "core/available/coord/delta_cache.h"

/* The coordinator's cache. The host sets its `conf` before the first view, lends it to handoff, and frees it. */
struct delta_cache *coord_delta_cache(struct coord *c);

/* The rest is for core/available/coord/coord*.c. */

/* Send a MERGE or READ_DONE whose object the cache takes, unless `whole` as a delta. Returns as the host's send. */
int coord_delta_send(struct coord *c, uint16_t member, uint16_t worker, const struct msg *m,
                     bool whole);

/* Note an object that a member has sent, and replace a delta by its object. That is valid until the next message.
 * DELTA_LACKS_BASE: the whole object is needed. -ERR_COLD: the call can be repeated. */
int coord_delta_receive(struct coord *c, uint16_t member, struct slice *object);

/* A MERGED that belongs to no request. Returns whether it answers the delta of a background read repair. */
bool coord_delta_repaired(struct coord *c, uint16_t member, uint16_t worker,
                          const struct msg_MERGED *m);

#endif
