/* Read-modify-write requests: writes whose effect or reply depends on the old value (DEL, GETDEL, GETSET, SET with GET
 * or KEEPTTL, the EXPIRE family). Internal to core/available/coord/coord*.c.
 *
 * Every node forwards such a request, flagged PUT_READ_FIRST, to the key's first reachable primary. That coordinator
 * reads every primary that answers, at least R replicas, and merges what they hold into its own vnode. It then applies
 * the write to that vnode in one step. So while all nodes choose the same coordinator, these requests take effect one
 * after the other. coord_order.h says how plain SETs fit in between them.
 *
 *   forward -> read replicas   -> apply to the own vnode -> replicate to W -> reply
 *                    |                     |
 *                    |                     +-> nothing to write, and the read confirmed the own state -> reply
 *                    +-> no read quorum -> error with PUT_UNHEARD; nothing is written
 *
 * A request that writes nothing may have seen another request's write that is still in flight. Unless the read
 * confirmed the own state, the coordinator replicates that state before it replies. */
#ifndef CLOCKWISE_CORE_COORD_RMW_H
#define CLOCKWISE_CORE_COORD_RMW_H

#include "core/available/coord/coord_impl.h"

/* Does a read precede this write of a client? */
bool coord_rmw_applies(const struct place *place, const struct msg_PUT *put);

/* Take such a write from a client. 0 or -ERR_BUSY, as coord_put(). */
int coord_rmw_submit(struct coord *c, const struct asker *asker, const struct place *place,
                     const struct msg_PUT *put);

/* Keep the write and start its read. -ERR_BUSY: there is no room, and nothing has happened. */
int coord_rmw_begin(struct coord *c, const struct asker *asker, const struct place *place,
                    const struct msg_PUT *put);

/* The read of a write, coordinated here, is about to answer: record which replicas it has heard. */
void coord_rmw_note_read(struct coord *c, const struct request *read);

/* The read of the write with this id has answered. The write follows in the next coord_tick(). */
void coord_rmw_read_done(struct coord *c, uint64_t id, const struct coord_reply *reply);

/* The request is due: carry out its write, or answer why not. */
void coord_rmw_continue(struct coord *c, struct request *r);

/* Fallbacks that never had the key cannot tell that there is nothing to delete or to expire. Nor can they tell that an
 * old value still exists. */
#define COORD_UNPROVEN                                                                             \
    ((struct coord_reply){.status = -ERR_NOPRIMARIES, .need = 1, .flags = PUT_UNHEARD})

#endif
