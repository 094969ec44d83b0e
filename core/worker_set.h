/* A set of the workers of one node, by index. All zero is the empty set. Pure. */
#ifndef CLOCKWISE_CORE_WORKER_SET_H
#define CLOCKWISE_CORE_WORKER_SET_H

#include "core/limits.h"

#include <stdint.h>

#define WORKER_SET_WORDS (LIMIT_WORKERS / 64)

static_assert(LIMIT_WORKERS % 64 == 0, "whole words");

struct worker_set {
    uint64_t word[WORKER_SET_WORDS];
};

static inline void worker_set_add(struct worker_set *s, uint32_t worker)
{
    s->word[worker / 64] |= UINT64_C(1) << worker % 64;
}

static inline void worker_set_remove(struct worker_set *s, uint32_t worker)
{
    s->word[worker / 64] &= ~(UINT64_C(1) << worker % 64);
}

static inline bool worker_set_has(const struct worker_set *s, uint32_t worker)
{
    return (s->word[worker / 64] >> worker % 64 & 1) != 0;
}

static inline bool worker_set_is_empty(const struct worker_set *s)
{
    uint64_t any = 0;

    for (uint32_t i = 0; i < WORKER_SET_WORDS; i++)
        any |= s->word[i];
    return any == 0;
}

#endif
