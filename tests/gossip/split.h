/* Scenarios in which nodes could end up as separate stores (core/member/member_split.h), in virtual time. */
#ifndef CLOCKWISE_TESTS_GOSSIP_SPLIT_H
#define CLOCKWISE_TESTS_GOSSIP_SPLIT_H

#include <stdint.h>

/* Run every scenario with `runs` seeds, starting at `seed`. Prints the first failure of each. */
bool split_check(uint64_t seed, unsigned runs);

#endif
