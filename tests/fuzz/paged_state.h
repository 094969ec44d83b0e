/* Part of fuzz_packed.c: the pages, states and patches of large collections. */
#ifndef CLOCKWISE_TESTS_FUZZ_PAGED_STATE_H
#define CLOCKWISE_TESTS_FUZZ_PAGED_STATE_H

#include "base/slice.h"

void paged_state_fuzz(struct slice input);

#endif
