/* The urgent handover of a vnode that its node does not own. Pure; runs in antientropyd and in the simulator.
 *
 * A fallback's write normally has a hint, which delivers it and which health counts. The hint may expire, exceed its cap or lose
 * its target, and a restarted worker cannot tell whether that has happened. The write may then be on no primary. So the worker
 * notes the time, and reports the vnode to health. The vnode does not wait for `surplus_after`: a *round* compares it with each
 * primary at once. The worker's note ends when every primary has all that the vnode held at the noted time.
 *
 * A round keeps its goal although more hints are dropped, so that it ends under load. While a primary is down, its hints may be
 * dropped for days. So the next round begins only when that primary has returned.
 *
 * All times are of the node's monotonic clock. */
#ifndef CLOCKWISE_CORE_ANTIENTROPY_HANDOVER_H
#define CLOCKWISE_CORE_ANTIENTROPY_HANDOVER_H

#include "core/available/antientropy/exchange.h"
#include "core/available/object/horizon.h"

/* Of one vnode. All zero at first. Only handover.c reads the fields. */
struct handover {
    uint64_t goal_us;     /* of the round; 0: there is none */
    uint8_t primaries_up; /* a bit for each place in the preference list */
    struct horizon given; /* each peer has what the vnode accepted before this time */
};

/* Call it with each view. `walk` is the partition's. */
void handover_note_view(struct handover *h, const struct ring_view *view,
                        const struct ring_walk *walk);

/* The worker has reported the vnode's ID and its note, or 0 if it has none. */
void handover_note_vnode(struct handover *h, const struct ring_view *view,
                         const struct ring_walk *walk, uint64_t vnode, uint64_t unhinted_us);

/* Is the vnode to be compared with this primary now? */
bool handover_is_due(const struct handover *h, const struct node_id *peer);

/* Must the vnode be flushed first? Its oldest buffered write is `buffered_ms` old. */
bool handover_needs_flush(const struct handover *h, uint64_t now_us, uint64_t buffered_ms);

/* An exchange with any peer is over, whatever its outcome. The host took the exchange's side at `began_us` or later. */
void handover_note_exchange(struct handover *h, const struct node_id *peer,
                            const struct exchange *x, uint64_t began_us);

/* Every primary has what the vnode accepted before this time, so an earlier note ends. 0: no such time is known. */
uint64_t handover_given_us(const struct handover *h, const struct ring_view *view,
                           const struct ring_walk *walk);

#endif
