/* Scenarios with several data centres (core/member/member_datacenter.h), in virtual time. */
#ifndef CLOCKWISE_TESTS_GOSSIP_DATACENTERS_H
#define CLOCKWISE_TESTS_GOSSIP_DATACENTERS_H

#include <stdint.h>

/* Run every scenario with `runs` seeds, starting at `seed`. Prints the first failure of each. */
bool datacenters_check(uint64_t seed, unsigned runs);

#endif
