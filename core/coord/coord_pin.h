/* Lets a backup pin the pages of a large collection in this worker's vnode. No function uses the host. */
#ifndef CLOCKWISE_CORE_COORD_COORD_PIN_H
#define CLOCKWISE_CORE_COORD_COORD_PIN_H

#include "core/coord/coord.h"

/* Keep the pages of the object that is stored now, if it has any, for COORD_PIN_US. -ERR_BUSY, -ERR_LIMIT, -ERR_NOMEM. */
int coord_pin_object(struct coord *c, const struct position *pos, uint64_t id, struct slice object,
                     uint64_t now_us, uint64_t wall_ms);

/* Keep them for so long from now on, unless the pin has ended. */
void coord_pin_renew(struct coord *c, const struct position *pos, uint64_t id, uint64_t for_us,
                     uint64_t now_us, uint64_t wall_ms);

/* The vnode has been deleted. End its pins, and the pulls and rewrites that count on its pages. */
void coord_pin_drop_vnode(struct coord *c, uint32_t partition);

#endif
