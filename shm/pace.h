/* How fast work in the background may go while clients have to wait for its sake: requests' 99th
 * percentile of the last while against what it was at rest. A given part more, twice in a row, is too much:
 * the aim is less than twice over all, which scripts/bench measures. Used by antientropyd for its
 * bytes and by workers for hints; the unit of a budget is its user's. One thread; nothing blocks. */
#ifndef CLOCKWISE_SHM_PACE_H
#define CLOCKWISE_SHM_PACE_H

#include "shm/worker_seg.h"

struct pace { /* zero bytes: nothing is known yet */
    uint64_t rest_us, budget;
    uint64_t work_us; /* the percentile while there is work in the background, on average */
    bool slow;        /* clients had to wait when last looked at */
    bool quiet;       /* there were hardly any */
};

/* Add the requests of a worker since the last look to `out`; `before` is kept by the caller for each worker,
 * zeroed at first. */
void pace_recent(struct hist *before, const struct worker_body *body, struct hist *out);

/* What may become of a budget. */
struct pace_rule {
    uint64_t least, most;
    uint32_t percent; /* of the percentile at rest: more is too much */
    uint32_t growth;  /* while it is not: one in so many more with each step */
};

#define PACE_PERCENT 150 /* where somebody waits for the work */
#define PACE_GROWTH  4   /* likewise */

/* Every 100 ms or more: from the requests since the last look, and from whether there was work in the
 * background, to a new p->budget. true: it was cut. */
bool pace_step(struct pace *p, const struct hist *recent, bool working,
               const struct pace_rule *rule);

#endif
