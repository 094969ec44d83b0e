/* How fast background work may go, by how long clients wait. antientropyd applies this rule to the bytes of all copies of
 * its node (base/copy_throttle.h), and each worker to its hints. One thread; nothing blocks.
 *
 * - Work starts without a limit.
 * - A delay of more than twice the usual one, in two samples in a row, halves the rate. Each good sample adds an eighth.
 * - The floor is a quarter of the speed that the work has without a limit. So it suits both slow and fast hardware.
 * - A delay that stays high at the floor has another cause, or cannot be avoided. It becomes the usual one. */
#ifndef CLOCKWISE_SHM_PACE_H
#define CLOCKWISE_SHM_PACE_H

#include "shm/worker_seg.h"

struct pace {                               /* zero bytes: nothing is known yet */
    uint64_t rate;                          /* the result; 0: no limit */
    uint64_t full_speed;                    /* of the work without a limit */
    uint64_t usual_us, average_us, last_us; /* delays */
    uint32_t idle_samples, floor_samples;
};

/* Add the requests of a worker since the last look to `out`; `before` is kept by the caller for each worker,
 * zeroed at first. */
void pace_recent(struct hist *before, const struct worker_body *body, struct hist *out);

/* The 99th percentile, or 0 if there are hardly any requests. */
uint64_t pace_delay_us(const struct hist *recent);

/* Take a sample of 100 to 500 ms. `delay_us` is 0 if nobody has waited. `speed` is the work per second, and 0 at rest.
 * The floor is never below `least`. Returns whether it has cut the rate. */
bool pace_step(struct pace *p, uint64_t delay_us, uint64_t speed, uint64_t least);

#endif
