/* The CPU time of another thread. base/clock.c reads it. */
#ifndef CLOCKWISE_BASE_CLOCK_CPU_H
#define CLOCKWISE_BASE_CLOCK_CPU_H

#include <stdint.h>
#include <time.h>

/* Nanoseconds of a clock from pthread_getcpuclockid(), or 0 if it cannot be read. */
uint64_t clock_cpu_of_ns(clockid_t id);

#endif
