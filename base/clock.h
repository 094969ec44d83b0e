/* The only file that reads a clock. Everything else is told the time. */
#ifndef CLOCKWISE_BASE_CLOCK_H
#define CLOCKWISE_BASE_CLOCK_H

#include <stdint.h>

/* Microseconds of the monotonic clock: for timers and latencies; meaningless across machines. */
uint64_t clock_mono_us(void);

/* The same in nanoseconds. */
uint64_t clock_mono_ns(void);

/* Microseconds of CPU time that all threads of this process have used. */
uint64_t clock_cpu_us(void);

/* The same for the calling thread. */
uint64_t clock_thread_cpu_us(void);

/* Milliseconds since 1970 of the wall clock: for expiry and for people; may jump. */
uint64_t clock_wall_ms(void);

/* Microseconds since 1970 of the wall clock. */
uint64_t clock_wall_us(void);

/* The machine's wall clock is wrong: from now on that of this process is the monotonic one and so many ms. 0: it is the
 * machine's again. */
void clock_follow(int64_t ms);

/* Most members' wall clocks are the monotonic one plus `ms`. From now on this process keeps to that time while its own
 * is over a minute ahead, so a jump expires nothing. clock_set_by_ms() still reports the jump. 0 ends this. */
void clock_trust(int64_t ms);

/* The machine's wall clock, whatever is followed. */
uint64_t clock_machine_ms(void);

/* By how many ms the wall clock has been set forward (or back) since the call before; *seen is kept by the caller, 0 at
 * first. */
int64_t clock_set_by_ms(uint64_t *seen);

#endif
