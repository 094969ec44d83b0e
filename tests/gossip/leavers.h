/* Members that leave, and finish their handoff or die first (core/member/member_leaver.h), in virtual time. */
#ifndef CLOCKWISE_TESTS_GOSSIP_LEAVERS_H
#define CLOCKWISE_TESTS_GOSSIP_LEAVERS_H

#include "tests/gossip/dcs.h"

/* A scenario of datacenters_check(). Returns the failure, or NULL. */
const char *leavers_scenario(struct dcs *w);

#endif
