/* Scenarios for the bootstrap of the Raft groups (core/member/group_bootstrap.h). */
#ifndef CLOCKWISE_TESTS_GOSSIP_GROUP_BOOTSTRAP_H
#define CLOCKWISE_TESTS_GOSSIP_GROUP_BOOTSTRAP_H

#include <stdint.h>

/* Run each scenario with `runs` seeds from `seed` on (the random faults with ten times as many), and print the results. False if one has failed. */
bool group_bootstrap_check(uint64_t seed, unsigned runs);

#endif
