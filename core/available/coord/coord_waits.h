/* What a coordinator's requests wait for. Pure. */
#ifndef CLOCKWISE_CORE_COORD_COORD_WAITS_H
#define CLOCKWISE_CORE_COORD_COORD_WAITS_H

#include "core/available/coord/coord.h"
#include "core/waits.h"

/* Add the requests without a reply. It visits each. */
void coord_waits_count(const struct coord *c, struct waits *waits);

#endif
