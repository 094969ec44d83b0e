/* What the files about data centres share. Sites are numbered by the world, and a set of them is a mask. */
#ifndef CLOCKWISE_TESTS_GROUP_PLACEMENT_DATACENTERS_H
#define CLOCKWISE_TESTS_GROUP_PLACEMENT_DATACENTERS_H

#include "base/number.h"
#include "tests/group/world.h"

#define FOR_SITES(site) for (uint8_t site = 0; (site) < world.site_count; (site)++)

uint32_t datacenters_in_state(enum datacenter_state least, enum datacenter_state most);

static inline uint32_t datacenters_active(void)
{
    return datacenters_in_state(DATACENTER_ACTIVE, DATACENTER_ACTIVE);
}

uint8_t datacenters_any_of(uint32_t sites);

/* Give a database any home and any non-voting replicas. */
void datacenters_place(uint32_t database, enum ring_survival survive);

/* Lose all messages between these sites and the others. */
void datacenters_cut(uint32_t sites, uint32_t others);
void datacenters_kill(uint8_t site, bool noticed);
/* The site loses its disks, and vanishes from the views. */
void datacenters_end(uint8_t site, enum datacenter_state state);
/* The groups have converged, so the sites that leave must have no replica. */
void datacenters_finish_leaving(void);

#endif
