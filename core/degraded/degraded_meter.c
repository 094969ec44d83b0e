/* The loss and the delay of a link. See degraded_meter.h. */
#include "core/degraded/degraded_meter.h"

#include "base/check.h"
#include "base/number.h"
#include "core/planted.h"

#include <string.h>

#define WORDS (DEGRADED_LOSS_WINDOW / 64)

/* A tick counts as so many segments. So an idle link forgets its losses, and a busy one remembers them for seconds. */
#define TICK_SEGMENTS_MIN 4
#define TICK_SEGMENTS_MAX 16

/* TCP finds a link's capacity by losing segments. That is no fault if few are lost, or if a tick still carries many. */
#define LOSSY_ONE_IN       50
#define CONGESTED_SEGMENTS 2000

static void advance(struct degraded_window *m, uint64_t sequence)
{
    uint64_t distance = max_u64(sequence, m->sequence) - min_u64(sequence, m->sequence);

    ASSERT(sequence > 0);
    /* A sender that restarts continues at a random number. */
    if (m->sequence == 0 || distance >= DEGRADED_LOSS_WINDOW) {
        memset(m->missing, 0, sizeof m->missing);
        m->sequence = sequence;
    }
    while (m->sequence < sequence) {
        m->sequence++;
        m->missing[m->sequence / 64 % WORDS] |= UINT64_C(1) << m->sequence % 64;
    }
    m->missing[sequence / 64 % WORDS] &= ~(UINT64_C(1) << sequence % 64);
}

void degraded_meter_add_arrival(struct degraded_meter *m, uint64_t sequence)
{
    advance(&m->heartbeats, sequence);
}

void degraded_meter_add_segments(struct degraded_meter *m, struct degraded_segments totals)
{
    uint32_t sent = totals.sent - m->totals.sent, lost = totals.lost - m->totals.lost;
    bool is_lossy = lost > sent / LOSSY_ONE_IN &&
                    (sent < CONGESTED_SEGMENTS || COORD_BUG(DEGRADED_BY_CONGESTION));

    m->totals = totals;
    for (uint64_t i = 0; i < clamp_u64(sent, TICK_SEGMENTS_MIN, TICK_SEGMENTS_MAX); i++)
        advance(&m->segments, m->segments.sequence + (i == 0 && is_lossy ? 2 : 1));
}

static uint32_t count_gaps(const struct degraded_window *m)
{
    uint32_t runs = 0;

    for (unsigned i = 0; i < WORDS; i++) {
        uint64_t previous = m->missing[i] << 1 | m->missing[(i + WORDS - 1) % WORDS] >> 63;

        runs += (uint32_t)__builtin_popcountll(
            m->missing[i] & ~(COORD_BUG(DEGRADED_OUTAGE_IS_LOSS) ? 0 : previous));
    }
    return runs;
}

uint32_t degraded_meter_losses(const struct degraded_meter *m)
{
    return (uint32_t)max_u64(count_gaps(&m->heartbeats), count_gaps(&m->segments));
}

void degraded_meter_add_round_trip(struct degraded_meter *m, uint32_t round_trip_ms)
{
    if (m->round_trips == 0 || round_trip_ms < m->best_ms)
        m->best_ms = round_trip_ms;
    m->round_trip_ms[m->round_trips++ % DEGRADED_ROUND_TRIPS] = round_trip_ms;
}

uint32_t degraded_meter_delay_ms(const struct degraded_meter *m)
{
    uint32_t shortest_ms = UINT32_MAX;

    if (m->round_trips < DEGRADED_ROUND_TRIPS)
        return 0;
    for (unsigned i = 0; i < DEGRADED_ROUND_TRIPS; i++)
        shortest_ms = (uint32_t)min_u64(shortest_ms, m->round_trip_ms[i]);
    ASSERT(shortest_ms >= m->best_ms);
    return shortest_ms - (COORD_BUG(DEGRADED_BY_DISTANCE) ? 0 : m->best_ms);
}
