/* Compares contexts by their dots, whatever their times. */
#ifndef CLOCKWISE_TESTS_UNIT_KIT_CAUSAL_KIT_H
#define CLOCKWISE_TESTS_UNIT_KIT_CAUSAL_KIT_H

#include "core/available/object/causal.h"

static inline bool causal_equal(const struct causal *a, const struct causal *b)
{
    return causal_includes(a, b) && causal_includes(b, a);
}

#endif
