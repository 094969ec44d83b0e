/* Repeating a request with a newer ring. For the files of this folder only.
 *
 * A replica refuses a coordinator whose preference lists are outdated (coord_change.h). It first sends its own lists of the partition in
 * a PLACEMENT message, so the coordinator need not wait for gossip. If they are newer than those of the request, the coordinator
 * starts a new quorum with them. It then behaves as if its own view had them, which ring_change.h proves to be safe.
 *
 *   - No answer to the first attempt counts in the second.
 *   - A write is not applied again. Only its object is replicated again.
 *   - Each attempt has a newer ring or phase than the one before, and all have the same deadline.
 *
 * The coordinator cannot use lists that name a node which it does not know, and an older peer sends none. The request then retries until
 * its deadline, and follows the coordinator's own view as soon as that is newer. */
#ifndef CLOCKWISE_CORE_COORD_COORD_REPEAT_H
#define CLOCKWISE_CORE_COORD_COORD_REPEAT_H

#include "core/available/coord/coord_impl.h"

/* Repeat the request that a PLACEMENT names, if it has no reply yet and the lists are newer. Invalid lists are ignored. */
void coord_repeat_take_placement(struct coord *c, const struct msg_PLACEMENT *m);

/* The same with this worker's view, for a REQUEST_PUT, REQUEST_GET or REQUEST_QUERY. true: `r` has been replaced, and may have ended. */
bool coord_repeat_with_view(struct coord *c, struct request *r);

#endif
