/* Measures the loss and the delay of one link, from its heartbeats and TCP retransmissions. Pure. */
#ifndef CLOCKWISE_CORE_DEGRADED_DEGRADED_METER_H
#define CLOCKWISE_CORE_DEGRADED_DEGRADED_METER_H

#include <stdint.h>

#define DEGRADED_LOSS_WINDOW 512 /* packets */
#define DEGRADED_ROUND_TRIPS 10

/* Running totals of the workers' TCP segments to one member. They wrap, and they fall when a worker restarts. */
struct degraded_segments {
    uint32_t sent, lost;
};

struct degraded_window {
    uint64_t sequence;                           /* the highest that has arrived */
    uint64_t missing[DEGRADED_LOSS_WINDOW / 64]; /* a bit for each sequence number */
};

/* All zero: nothing has arrived. */
struct degraded_meter {
    struct degraded_window heartbeats, segments;
    struct degraded_segments totals;
    uint64_t round_trips; /* measured so far */
    uint32_t round_trip_ms[DEGRADED_ROUND_TRIPS], best_ms;
};

/* Sequence numbers are above 0, and may arrive out of order. */
void degraded_meter_add_arrival(struct degraded_meter *m, uint64_t sequence);
void degraded_meter_add_round_trip(struct degraded_meter *m, uint32_t round_trip_ms);

/* Call it once a tick. */
void degraded_meter_add_segments(struct degraded_meter *m, struct degraded_segments totals);

/* The runs of missing packets in the worse window. An outage or a full socket buffer thus counts as one loss. */
uint32_t degraded_meter_losses(const struct degraded_meter *m);

/* By how much the shortest recent round trip exceeds the shortest ever. Distance alone is no fault. */
uint32_t degraded_meter_delay_ms(const struct degraded_meter *m);

#endif
