/* Coldness, by which shards compare their keys (core/linearizable/data/data_evict.h). It is on the wire. Pure.
 *
 *   LRU            1 + the idle time
 *   LFU            255 - the counter, and below that 48 bits as for LRU
 *   volatile-ttl   DATA_COLDEST - the TTL
 *   random         DATA_COLDEST
 *
 * Times are durations in milliseconds, so the leaders' clocks need not agree. */
#include "base/number.h"
#include "core/linearizable/data/data_recency.h"

#define IDLE_BITS 48
#define IDLE_MASK (((uint64_t)1 << IDLE_BITS) - 1)

/* Times that differ by less than one part in so many count as equal. An exact order would take a round trip per key. */
#define IDLE_TOLERANCE 8
#define TTL_TOLERANCE  32

uint64_t data_coldness_of(uint64_t policy, struct data_use use, uint64_t ttl_ms)
{
    uint64_t idle = min_u64(1 + use.idle_ms, IDLE_MASK);

    if (data_evict_uses_recency(policy))
        return idle;
    if (data_evict_uses_frequency(policy))
        return (uint64_t)(UINT8_MAX - use.frequency) << IDLE_BITS | idle;
    return DATA_COLDEST - (policy == DATA_VOLATILE_TTL ? min_u64(ttl_ms, DATA_COLDEST - 1) : 0);
}

uint64_t data_coldness_after(uint64_t policy, uint64_t coldness, uint64_t elapsed_ms)
{
    if (!data_evict_uses_frequency(policy))
        return min_u64(coldness + elapsed_ms, DATA_COLDEST);
    uint64_t before = coldness & IDLE_MASK, idle = min_u64(before + elapsed_ms, IDLE_MASK);
    uint64_t decay = idle / DATA_FREQUENCY_DECAY_MS - before / DATA_FREQUENCY_DECAY_MS;

    return min_u64((coldness >> IDLE_BITS) + decay, UINT8_MAX) << IDLE_BITS | idle;
}

uint64_t data_coldness_cutoff(uint64_t policy, uint64_t coldness)
{
    uint64_t tolerance = policy == DATA_VOLATILE_TTL ? (DATA_COLDEST - coldness) / TTL_TOLERANCE
                                                     : (coldness & IDLE_MASK) / IDLE_TOLERANCE;

    return coldness > tolerance ? coldness - tolerance : 1;
}
