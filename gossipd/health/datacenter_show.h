/* The data centres in `clockwise cluster status`, as tables and as JSON. Both print nothing in a cluster with one. Runs in
 * gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_DATACENTER_SHOW_H
#define CLOCKWISE_GOSSIPD_HEALTH_DATACENTER_SHOW_H

#include "gossipd/health/admin_health.h"

void datacenter_show_tables(const struct health *h, FILE *out);

/* The member "datacenters" of the JSON object that is open. */
void datacenter_show_json(const struct health *h, bool with_members, struct json *j);

/* Begin a member's object. The caller adds to it, and ends it. */
void datacenter_show_member(const struct member *m, struct json *j);

#endif
