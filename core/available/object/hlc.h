/* Hybrid logical clock: time stamps that follow the wall clock and do not run backwards when it
 * is set back a little (Kulkarni et al., "Logical Physical Clocks", 2014). Pure: the wall clock is told.
 *
 * A stamp is milliseconds since 1970 << 16 | a logical part that counts events within and beyond
 * the millisecond; it overflows into the milliseconds, which is harmless. Stamps choose the
 * winner of a plain GET, and of a write that was carried out twice the execution that counts; causality
 * is the business of dots. */
#ifndef CLOCKWISE_CORE_HLC_H
#define CLOCKWISE_CORE_HLC_H

#include <stdint.h>

/* A remote stamp further ahead of the wall clock than this is not adopted: one node with a clock in
 * the next century must not drag every other along. */
#define HLC_MAX_AHEAD_MS 60000u

/* A clock that is further ahead of the wall clock than this starts again from it, as after a restart. Otherwise one
 * wrong reading would let this clock's writes win over later ones until the wall clock had caught up. */
#define HLC_RESET_AHEAD_MS (2 * (uint64_t)HLC_MAX_AHEAD_MS)

/* All zero is a valid clock that has seen nothing. */
struct hlc {
    uint64_t last; /* the highest stamp issued or adopted */
};

/* A stamp above every one issued or adopted before, unless that is beyond HLC_RESET_AHEAD_MS. */
uint64_t hlc_now(struct hlc *h, uint64_t wall_ms);

/* Take note of another node's stamp: later stamps of this clock will be above it. false if it lies
 * more than HLC_MAX_AHEAD_MS ahead of the wall clock; the clock is then unchanged. */
bool hlc_observe(struct hlc *h, uint64_t remote, uint64_t wall_ms);

/* Milliseconds since 1970 of a stamp. */
static inline uint64_t hlc_ms(uint64_t stamp)
{
    return stamp >> 16;
}

static inline uint64_t hlc_later_than(uint64_t time, uint64_t earlier)
{
    return time <= earlier && earlier < UINT64_MAX ? earlier + 1 : time;
}

#endif
