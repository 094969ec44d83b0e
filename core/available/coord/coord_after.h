/* A read whose result must cover a context. Part of coord_impl.h. Pure.
 *
 *   local read ─not covered─► wait for the data centres ─one answers─► local read ─not covered, no data centre left─► -ERR_BEHIND
 *
 * The coordinator runs a local quorum read. If that does not cover the context, it asks one primary in each other data centre
 * for a quorum read there. It merges each answer into its own vnode and reads again, which also repairs its peers. A data centre
 * whose primary fails is asked through the next one.
 *
 * A context that is not newer than the vnode's watermark counts as covered: every replica has had those writes, and may
 * have purged them. */
#ifndef CLOCKWISE_CORE_COORD_AFTER_H
#define CLOCKWISE_CORE_COORD_AFTER_H

#include "core/available/coord/coord_impl.h"

/* Coordinate it here. 0 or -ERR_BUSY, as coord_get_here(). */
int coord_after_begin(struct coord *c, const struct asker *asker, const struct place *place,
                      const struct msg_GET *get, struct slice context, uint64_t deadline_us);

/* The local read of the request with this id has ended. */
void coord_after_read_done(struct coord *c, uint64_t id, const struct coord_reply *reply);

/* Another data centre has answered. */
void coord_after_fetched(struct coord *c, const struct asker *from, const struct msg_GET_DONE *m);

/* This worker will not answer. RING_NO_OWNER: no remote one will. */
void coord_after_link_down(struct coord *c, struct request *r, uint16_t member, uint16_t worker);

/* The request is due. */
void coord_after_continue(struct coord *c, struct request *r);

#endif
