/* Names the bad disks, nodes and links that core/degraded/degraded.h has found in this data centre. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_ADMIN_HEALTH_DEGRADED_H
#define CLOCKWISE_GOSSIPD_HEALTH_ADMIN_HEALTH_DEGRADED_H

#include "core/degraded/degraded.h"
#include "gossipd/health/admin_health.h"

/* Adds the findings, and sets `degraded` in the members of h->view. */
void admin_health_degraded_check(const struct degraded *d, struct health *h);

/* Afterwards: does a finding name the link between these local members? */
bool admin_health_degraded_names_link(const struct degraded *d, const struct health *h, uint16_t a,
                                      uint16_t b);

#endif
