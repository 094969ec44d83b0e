/* Closes the gaps in shipping (core/available/handoff/ship_gaps.h) by anti-entropy. Part of remote.h. Pure.
 *
 * A *round* begins after a gap. It ends when each vnode of this node, also a fallback's or a former owner's, has since
 * agreed with half of the primaries in the other data centre. That data centre then has all that this node held when the
 * round began. A gap during a round waits for the next one, so rounds end under a steady overflow too.
 *
 * A replica may receive older writes afterwards: when it is rebuilt, or from a fallback with an open gap. That voids the
 * last round. */
#ifndef CLOCKWISE_CORE_ANTIENTROPY_REMOTE_GAPS_H
#define CLOCKWISE_CORE_ANTIENTROPY_REMOTE_GAPS_H

#include "core/available/antientropy/remote.h"

/* Does this node have a vnode of a partition that it does not keep? */
typedef bool remote_gaps_holds_fn(void *arg, uint32_t partition);

/* Call it several times a second for each remote data centre, with the last gap of any worker. O(1) between rounds. */
void remote_gaps_tick(struct remote *r, uint8_t dc, uint64_t gap_us, remote_gaps_holds_fn *holds,
                      void *arg, struct remote_time now);

/* When the last complete round began. Zero if there is none, or if it is void. */
struct remote_time remote_gaps_closed(const struct remote *r, uint8_t dc);

#endif
