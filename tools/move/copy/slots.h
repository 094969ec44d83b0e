/* Makes sure that the keys of a Redis Cluster are where its table of slots says. While a slot is open, its keys are on two
 * nodes. Only these two know that, and one of them may have no slots yet. So every primary is asked. */
#ifndef CLOCKWISE_TOOLS_MOVE_COPY_SLOTS_H
#define CLOCKWISE_TOOLS_MOVE_COPY_SLOTS_H

#include "tools/move/copy/copy.h"

/* Stops the copy unless no slot is open, each primary has just its slots of `owners`, and all agree on the rest. `primaries` is
 * an array of struct layout_address. */
bool slots_require_stable(struct copy *c, const struct buf *primaries, const uint16_t *owners);

#endif
