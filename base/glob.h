/* Glob patterns as Redis has them: '*', '?', "[a-z]", "[^x]" and '\\'. Pure. */
#ifndef CLOCKWISE_BASE_GLOB_H
#define CLOCKWISE_BASE_GLOB_H

#include "base/slice.h"

/* Bounds of one comparison. Redis stops after as many stars, too. */
#define GLOB_STARS 1000u
#define GLOB_STEPS (1u << 22)

/* Does the whole text match? A text for which the bounds do not suffice does not: only patterns that
 * are made to be slow get there. */
bool glob_match(struct slice pattern, struct slice text, bool any_case);

/* The same, for a caller that bounds the work of many comparisons. *steps is the work of this one. If
 * it is GLOB_STEPS or more and the result is false, the comparison may have been cut short. */
bool glob_match_counted(struct slice pattern, struct slice text, bool any_case, size_t *steps);

/* The same with a lower bound than GLOB_STEPS. */
bool glob_match_within(struct slice pattern, struct slice text, bool any_case, size_t most,
                       size_t *steps);

#endif
