/* Reads the clocks. Runs in every process; core code never calls it. */
#include "base/clock.h"

#include "base/clock_cpu.h"

#include <stdatomic.h>
#include <time.h>

#define JUMP_US 60000000u /* a clock that is further ahead of the trusted one has jumped */

static _Atomic int64_t followed_ms, trusted_ms;

static uint64_t read_us(clockid_t id)
{
    struct timespec now;

    clock_gettime(id, &now);
    return (uint64_t)now.tv_sec * 1000000u + (uint64_t)now.tv_nsec / 1000u;
}

uint64_t clock_mono_us(void)
{
    return read_us(CLOCK_MONOTONIC);
}

uint64_t clock_mono_ns(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
}

uint64_t clock_cpu_us(void)
{
    return read_us(CLOCK_PROCESS_CPUTIME_ID);
}

uint64_t clock_thread_cpu_us(void)
{
    return read_us(CLOCK_THREAD_CPUTIME_ID);
}

uint64_t clock_cpu_of_ns(clockid_t id)
{
    struct timespec used = {0};

    clock_gettime(id, &used);
    return (uint64_t)used.tv_sec * 1000000000u + (uint64_t)used.tv_nsec;
}

void clock_follow(int64_t ms)
{
    atomic_store_explicit(&followed_ms, ms, memory_order_relaxed);
}

void clock_trust(int64_t ms)
{
    atomic_store_explicit(&trusted_ms, ms, memory_order_relaxed);
}

static uint64_t followed_us(void)
{
    int64_t ms = atomic_load_explicit(&followed_ms, memory_order_relaxed);

    return ms == 0 ? read_us(CLOCK_REALTIME) : clock_mono_us() + (uint64_t)ms * 1000u;
}

uint64_t clock_wall_us(void)
{
    int64_t ms = atomic_load_explicit(&trusted_ms, memory_order_relaxed);
    uint64_t wall_us = followed_us();
    uint64_t trusted_us = ms == 0 ? wall_us : clock_mono_us() + (uint64_t)ms * 1000u;

    return wall_us > trusted_us + JUMP_US ? trusted_us : wall_us;
}

uint64_t clock_machine_ms(void)
{
    return read_us(CLOCK_REALTIME) / 1000u;
}

uint64_t clock_wall_ms(void)
{
    return clock_wall_us() / 1000u;
}

int64_t clock_set_by_ms(uint64_t *seen)
{
    uint64_t offset = followed_us() / 1000u - clock_mono_us() / 1000u;
    int64_t by = *seen == 0 ? 0 : (int64_t)(offset - *seen);

    *seen = offset;
    return by;
}
