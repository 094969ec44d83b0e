/* Upgrades, holds and rollbacks (core/member/member_upgrade.h), in virtual time. */
#ifndef CLOCKWISE_TESTS_GOSSIP_UPGRADE_H
#define CLOCKWISE_TESTS_GOSSIP_UPGRADE_H

#include <stdint.h>

/* Run `runs` seeds, starting at `seed`. Prints the first failure. */
bool upgrade_check(uint64_t seed, unsigned runs);

#endif
