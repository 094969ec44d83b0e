/* Where a linearizable database should be, and whether its groups are there. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_PLACEMENT_SUMMARY_H
#define CLOCKWISE_GOSSIPD_HEALTH_PLACEMENT_SUMMARY_H

#include "base/table.h"
#include "gossipd/health/admin_health.h"

#define PLACEMENT_COLUMNS "home|survives|replicas in|placement"

enum placement_state {
    PLACEMENT_REACHED,
    PLACEMENT_MOVING,  /* the members of a shard are not yet the wanted ones */
    PLACEMENT_UNKNOWN, /* no replica of a shard reports, or the ring of a data centre is not known */
    PLACEMENT_REDUCED  /* it should survive a data centre, but fewer than three are active */
};

enum placement_state placement_summary_state(const struct health *h, uint32_t database);

/* The cells of PLACEMENT_COLUMNS, also for an available database 0. */
void placement_summary_add_cells(const struct health *h, uint32_t database, struct table *t);

/* The member "placement" of the JSON object that is open. */
void placement_summary_json(const struct health *h, uint32_t database, struct json *j);

#endif
