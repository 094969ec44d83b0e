/* What a coordinator knows about the replicas that have not answered a request yet. Pure.
 *
 *                   misses a PING                link given up, or request unanswered for too long
 *     responsive ◄───────────────► doubted ──────────────────────────────────────────────────────► gone
 *
 *   responsive  It is only far or slow. No fallback takes its place.
 *   doubted     It may be frozen, or the network may have become slower. A fallback is asked, but counts only beside
 *               `overlap` primaries: so many that every read quorum shares a primary with every write quorum.
 *   gone        It has failed. A fallback counts in its place (Dynamo §4.6).
 *
 * So a timeout that is too short costs a message and a hint, and never makes a read miss a write. */
#ifndef CLOCKWISE_CORE_LIVENESS_H
#define CLOCKWISE_CORE_LIVENESS_H

#include <stdint.h>

struct liveness {
    uint32_t responsive, gone; /* bits of indices in the request; the others are doubted */
    uint64_t poll_us;          /* how long this holds; 0: for the rest of the request */
};

/* How many primaries a quorum of `own` needs to share one with every quorum of `other`, or as many as it has. */
static inline uint8_t liveness_overlap(uint8_t n, uint8_t own, uint8_t other)
{
    uint8_t needed = other < n ? (uint8_t)(n - other + 1) : 1;

    return needed < own ? needed : own;
}

#endif
