/* The round trip to another node: see link_round_trip.h. */
#include "workers/link/link_round_trip.h"

bool link_round_trip_add(struct round_trip *t, uint64_t sample_us, uint64_t now_us)
{
    uint32_t sample = sample_us < ROUND_TRIP_MAX_US ? (uint32_t)sample_us : ROUND_TRIP_MAX_US;
    bool rose = sample > 2 * t->longest_us;

    t->sample_us[t->next] = sample;
    t->next = (t->next + 1) % ROUND_TRIP_SAMPLES;
    t->measured_us = now_us;
    t->longest_us = 0;
    for (unsigned i = 0; i < ROUND_TRIP_SAMPLES; i++)
        if (t->sample_us[i] > t->longest_us)
            t->longest_us = t->sample_us[i];
    return t->longest_us > ROUND_TRIP_NEAR_US && (rose || sample < t->longest_us / 4);
}
