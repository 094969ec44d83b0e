/* Scenarios for the founding of the Raft groups (core/member/founding.h). */
#ifndef CLOCKWISE_TESTS_GOSSIP_FOUNDING_H
#define CLOCKWISE_TESTS_GOSSIP_FOUNDING_H

#include <stdbool.h>
#include <stdint.h>

/* Run each scenario with `runs` seeds from `seed` on (the random faults with ten times as many), and print the results. False if one has failed. */
bool founding_check(uint64_t seed, unsigned runs);

#endif
