/* See popcount.h. The baseline of x86-64 has no POPCNT, so the instruction is chosen at run time. */
#include "base/popcount.h"

#include "base/varint.h"

static inline __attribute__((always_inline)) size_t count(const uint8_t *bytes, size_t len)
{
    size_t sum = 0, i = 0;

#pragma GCC unroll 4
    for (; i < len / 8 * 8; i += 8)
        sum += (size_t)__builtin_popcountll(load_le64(bytes + i));
    for (; i < len; i++)
        sum += (size_t)__builtin_popcount(bytes[i]);
    return sum;
}

#ifdef __x86_64__
static __attribute__((target("popcnt"))) size_t count_with_popcnt(const uint8_t *bytes, size_t len)
{
    return count(bytes, len);
}
#endif

size_t popcount_bytes(const uint8_t *bytes, size_t len)
{
#ifdef __x86_64__
    if (__builtin_cpu_supports("popcnt"))
        return count_with_popcnt(bytes, len);
#endif
    return count(bytes, len);
}
