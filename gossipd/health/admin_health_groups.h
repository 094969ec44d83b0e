/* The findings about the linearizable databases and their shards. Only admin_health.c calls these. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_ADMIN_HEALTH_GROUPS_H
#define CLOCKWISE_GOSSIPD_HEALTH_ADMIN_HEALTH_GROUPS_H

#include "gossipd/health/admin_health.h"

/* Once the reports are collected: complete the view's shards from them, and clear those shards in h->groups. */
void admin_health_groups_prepare(struct health *h);

/* Fill h->groups, and add the findings. This node is in the ring. */
void admin_health_groups_check(const struct gossipd *g, struct report_poll *poll, struct health *h);

/* A bit for each linearizable database that clients use. */
uint32_t admin_health_groups_in_use(const struct health *h);

#endif
