/* Asking for memory before it is needed. */
#ifndef CLOCKWISE_BASE_PREFETCH_H
#define CLOCKWISE_BASE_PREFETCH_H

#include <stddef.h>
#include <stdint.h>

#define PREFETCH_LINE 64 /* bytes */

/* Have the CPU begin to fetch so many bytes, from the line of the first on. Harmless whatever the address is,
 * also NULL, which allows no pointer arithmetic. */
static inline void prefetch_bytes(const void *from, size_t bytes)
{
    for (size_t at = 0; at < bytes; at += PREFETCH_LINE)
        __builtin_prefetch((const void *)((uintptr_t)from + at));
}

#endif
