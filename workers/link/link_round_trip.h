/* The round trip to another node, as the longest of its recent samples. The maximum covers jitter. A slow spell is
 * forgotten after ROUND_TRIP_SAMPLES further samples. Pure. */
#ifndef CLOCKWISE_WORKERS_LINK_ROUND_TRIP_H
#define CLOCKWISE_WORKERS_LINK_ROUND_TRIP_H

#include <stdint.h>

#define ROUND_TRIP_SAMPLES 8
#define ROUND_TRIP_NEAR_US 4000u    /* a shorter round trip hardly changes a timeout */
#define ROUND_TRIP_MAX_US  2000000u /* a longer sample counts as this */

/* All zeros: nothing has been measured. */
struct round_trip {
    uint32_t sample_us[ROUND_TRIP_SAMPLES];
    uint32_t next;        /* the oldest sample */
    uint32_t longest_us;  /* the estimate */
    uint64_t measured_us; /* the time of the newest sample */
};

/* Add a sample. Returns true if it is far above or below the estimate. The caller should then measure again at once, so
 * that neither a single stall nor a slow spell that has ended keeps the timeouts long. */
bool link_round_trip_add(struct round_trip *t, uint64_t sample_us, uint64_t now_us);

#endif
