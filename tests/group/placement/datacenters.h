/* What the files about data centres share. Data centres are numbered by the world, and a set of them is a mask. */
#ifndef CLOCKWISE_TESTS_GROUP_PLACEMENT_DATACENTERS_H
#define CLOCKWISE_TESTS_GROUP_PLACEMENT_DATACENTERS_H

#include "base/number.h"
#include "tests/group/world.h"

#define FOR_DCS(dc) for (uint8_t dc = 0; (dc) < world.dc_count; (dc)++)

uint32_t datacenters_in_state(enum datacenter_state least, enum datacenter_state most);

static inline uint32_t datacenters_active(void)
{
    return datacenters_in_state(DATACENTER_ACTIVE, DATACENTER_ACTIVE);
}

uint8_t datacenters_any_of(uint32_t dcs);

/* Give a database any home and any non-voting replicas. */
void datacenters_place(uint32_t database, enum ring_survival survive);

/* Lose all messages between these data centres and the others. */
void datacenters_cut(uint32_t dcs, uint32_t others);
void datacenters_kill(uint8_t dc, bool noticed);
/* The data centre loses its disks, and vanishes from the views. */
void datacenters_end(uint8_t dc, enum datacenter_state state);
/* The groups have converged, so the data centres that leave must have no replica. */
void datacenters_finish_leaving(void);

/* outages.c: from the first call to the second, the nodes run the failover check and the standby watch. */
void outages_begin(uint64_t standby_timeout_ms);
void outages_end(void);
void outages_step(void);
void outages_fill_view(struct ring_view *v, const struct node *n);
/* Start the nodes of a data centre that is down. The timeout is their failover_check_timeout. */
void outages_restart(uint8_t dc, uint64_t timeout_ms);
/* An operator ends the wait, on one node. */
void outages_end_wait(uint8_t dc);

#endif
