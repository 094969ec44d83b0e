/* Which workers of two nodes keep a permanent link. All other links open on demand. Pure. */
#ifndef CLOCKWISE_CORE_RING_PAIRING_H
#define CLOCKWISE_CORE_RING_PAIRING_H

#include <stdint.h>

/* The worker through which `worker` watches a node that has `other_workers`. */
static inline uint16_t pairing_partner(uint16_t worker, uint16_t other_workers)
{
    return worker % other_workers;
}

/* Is either worker the other's partner? So each worker watches every node, and every node watches it. */
static inline bool pairing_holds(uint16_t worker, uint16_t workers, uint16_t other,
                                 uint16_t other_workers)
{
    return pairing_partner(worker, other_workers) == other ||
           pairing_partner(other, workers) == worker;
}

/* The number of such pairs between two nodes. */
static inline uint16_t pairing_count(uint16_t workers, uint16_t other_workers)
{
    return other_workers == 0 || other_workers > workers ? other_workers : workers;
}

#endif
