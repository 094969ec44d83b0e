/* How requests avoid degraded nodes (docs/internals/degraded-nodes.md). A degraded primary coordinates last, and a request waits
 * for it only if the quorum needs it. It still gets every write, and no quorum changes. */
#ifndef CLOCKWISE_CORE_COORD_COORD_DEGRADED_H
#define CLOCKWISE_CORE_COORD_COORD_DEGRADED_H

#include "core/available/coord/coord_impl.h"

void coord_degraded_set_view(struct coord *c);

/* Sort the primaries among a request's candidates, the healthiest first, and keep the order of equal ones.
 * With `shared`, all nodes get the same order. */
void coord_degraded_sort(const struct coord *c, struct request *r, uint8_t primaries, bool shared);

/* Bits of the first `count` targets that this node avoids, for this cause or a worse one. */
uint32_t coord_degraded_targets(const struct coord *c, const struct request *r, uint8_t count,
                                enum degraded_cause least);

/* Should this worker refuse to coordinate a write, because its disk is degraded and a healthier primary is reachable?
 * It must do so before it applies the write: afterwards no other coordinator may take it. */
bool coord_degraded_refuses(const struct coord *c, const struct place *place);

#endif
