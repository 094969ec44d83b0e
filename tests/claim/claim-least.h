/* How little can move at least: a bound for build/claim-sim. */
#ifndef CLOCKWISE_TESTS_BENCH_CLAIM_LEAST_H
#define CLOCKWISE_TESTS_BENCH_CLAIM_LEAST_H

#include "core/limits.h"

#include <stdint.h>

struct least_question {
    const uint16_t *before; /* the old table, q entries */
    unsigned q, n, members;
    uint16_t member[LIMIT_MEMBERS]; /* those who may own anything, as they are called in `before` */
    uint32_t low[LIMIT_MEMBERS], high[LIMIT_MEMBERS]; /* partitions that each of them may have */
};

/* So many partitions must move at least. Stops looking for a better bound at `enough`. There must be more members
 * than n, and n be more than 1. */
double claim_least(const struct least_question *ask, double enough);

/* Is it certain that more than `most` partitions must move? Tries all there is (claim-search.c); false if that takes too
 * long. */
bool claim_must_move_more(const struct least_question *ask, unsigned most);

#endif
