/* Gaps in shipping: the moments at which a worker's hints stopped accounting for all that another data centre lacks. Pure.
 *
 * Without a gap, the oldest pending hint is the worker's shipping watermark: the data centre has every earlier write. Only
 * anti-entropy closes a gap (core/available/antientropy/remote_gaps.h). There are two kinds:
 *
 *   drop   A hint was dropped for hint_age or hint_bytes. The watermark stays at that write.
 *   reset  Hints of any age may be missing, so the watermark is unknown. The worker has started, and does not know what it
 *          had dropped. Or it has lost hints, or another node may have: a ring has changed, or a local node has returned.
 *
 * Nothing is stored on disk. Gaps and writes are dated by the monotonic clock, which the processes of a node share. So no
 * wall clock moves a watermark. */
#ifndef CLOCKWISE_CORE_COORD_SHIP_GAPS_H
#define CLOCKWISE_CORE_COORD_SHIP_GAPS_H

#include "core/ring/ring.h"

#define SHIP_WATERMARK_UNKNOWN 0
#define SHIP_WATERMARK_NOW     UINT64_MAX /* the data centre has every write */

/* Of one worker and one remote data centre. All zero at first. */
struct ship_gaps {
    uint64_t topology;
    uint64_t reset_us, dropped_us; /* the last gap of each kind */
    uint64_t dropped_ms;           /* shipping time of the oldest write in an open drop; 0: none */
    bool was_faulty[LIMIT_MEMBERS];
};

/* Shipping time is the monotonic clock in milliseconds, with an offset. A hint on disk may be older than the machine's start. */
static inline uint64_t ship_gaps_time_ms(uint64_t mono_us)
{
    return (UINT64_C(1) << 42) + mono_us / 1000;
}

/* The earlier of two times, where 0 stands for none. */
static inline uint64_t ship_gaps_earlier(uint64_t a_ms, uint64_t b_ms)
{
    return a_ms == 0 || (b_ms != 0 && b_ms < a_ms) ? b_ms : a_ms;
}

/* A hash of the rings and states for which a watermark holds. Never 0. */
uint64_t ship_gaps_topology(const struct ring_view *v, uint8_t dc);

/* Call it with every view. */
void ship_gaps_follow(struct ship_gaps *g, const struct ring_view *v, uint8_t dc, uint64_t now_us);

void ship_gaps_reset(struct ship_gaps *g, uint64_t now_us);
void ship_gaps_drop(struct ship_gaps *g, uint64_t write_ms, uint64_t now_us);

/* Anti-entropy has carried all that this node held at `closed_us`. */
void ship_gaps_close(struct ship_gaps *g, uint64_t closed_us);

/* The watermark, as a shipping time or one of the two constants. `oldest_ms` is that of the pending and dropped hints, or 0.
 * It may be wrong for writes before the last reset. */
uint64_t ship_gaps_watermark(uint64_t oldest_ms, uint64_t reset_us, uint64_t closed_us);

#endif
