/* Names the members that have kept tombstones from being purged for longer than hint_age. Every node asks every member
 * (core/available/antientropy/census.h), so this node's antientropyd knows them. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_TOMBSTONE_HEALTH_H
#define CLOCKWISE_GOSSIPD_HEALTH_TOMBSTONE_HEALTH_H

#include "gossipd/health/admin_health.h"

/* Call it once the reports are collected. */
void tombstone_health_check(struct gossipd *g, struct health *h);

#endif
