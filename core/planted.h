/* Planted faults: COORD_BUG(NAME) is 0 and costs nothing, except in the simulator's own build of
 * core/ (-DCLOCKWISE_PLANTED_BUGS), where it asks the variable that the simulator defines. */
#ifndef CLOCKWISE_CORE_PLANTED_H
#define CLOCKWISE_CORE_PLANTED_H

#ifdef CLOCKWISE_PLANTED_BUGS
/* Only these builds read the lists, so a new bug rebuilds no object of the server. */
enum planted_bug {
    BUG_NONE = 0,
#define X(name, ...) BUG_##name,
#include "core/planted.def"
#include "core/planted_catalog.def"
#include "core/planted_datacenters.def"
#include "core/planted_degraded.def"
#include "core/planted_fill.def"
#include "core/planted_filter.def"
#include "core/planted_gossip.def"
#include "core/planted_group.def"
#include "core/planted_mergeable.def"
#include "core/planted_order.def"
#include "core/planted_raft.def"
#include "core/planted_reads.def"
#include "core/planted_shipping.def"
#include "core/planted_starts.def"
#include "core/planted_update.def"
#undef X
};

extern int sim_bug; /* enum planted_bug; defined by the simulator */

#define COORD_BUG(name) (sim_bug == BUG_##name)
#else
#define COORD_BUG(name) 0
#endif

#endif
