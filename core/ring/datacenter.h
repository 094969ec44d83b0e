/* The data centres of a ring view, and the replicas that each has of a partition. Pure.
 *
 * A view numbers the data centres from its own: data centre 0 is the local one. So a data centre means nothing to another node, or in
 * another view. Messages and files name a data centre by its ID. */
#ifndef CLOCKWISE_CORE_RING_DATACENTER_H
#define CLOCKWISE_CORE_RING_DATACENTER_H

#include "core/ring/ring.h"

#define DATACENTER_NONE UINT8_MAX

/* The local one included. */
static inline uint8_t datacenter_count(const struct ring_view *v)
{
    return (uint8_t)(v->remote_datacenters + 1);
}

static inline bool datacenter_is_remote(const struct ring_view *v, uint16_t member)
{
    return member >= v->member_count;
}

/* May clients use an available database 0 there? */
static inline bool datacenter_serves(const struct ring_datacenter *d)
{
    return d->state == DATACENTER_ACTIVE_ALONE || d->state == DATACENTER_ACTIVE;
}

/* The index of the data centre with this ID or name, or DATACENTER_NONE. */
uint8_t datacenter_find(const struct ring_view *v, uint64_t id);
uint8_t datacenter_find_name(const struct ring_view *v, const char *name);

const char *datacenter_state_name(enum datacenter_state state);

/* The same on two nodes if their views list the same data centres, in whatever state. 0 with only one. */
uint64_t datacenter_list_hash(const struct ring_view *v);

/* Prepares walks in the table in force of any data centre, or in its next table. Its ring must be known. The walks have the
 * view's member indices, and want datacenter_replicas() primaries. */
void datacenter_walker_init(struct ring_walker *w, const struct ring_view *v, uint8_t dc,
                            bool next);

static inline uint8_t datacenter_replicas(const struct ring_view *v, uint8_t dc)
{
    return dc == 0 ? v->n : v->datacenters[dc].n;
}

/* The nodes of a remote data centre that keep a partition. The phases of a remote ring change are not known here, so
 * these are the primaries of both tables. */
struct datacenter_replica_list {
    uint8_t count;   /* 0: the ring is not known yet */
    uint8_t settled; /* the first so many are the primaries of the table in force */
    uint16_t member[2 * LIMIT_REPLICAS];
};

/* `out` has an entry for each partition. */
void datacenter_remote_replicas(const struct ring_view *v, uint8_t dc,
                                struct datacenter_replica_list *out);

#endif
