/* The host and the ports of a member that clients are given. Behind NAT, or with certificates for host names, they differ
 * from those that the nodes use. Pure. */
#ifndef CLOCKWISE_CORE_RING_ENDPOINT_H
#define CLOCKWISE_CORE_RING_ENDPOINT_H

#include "core/ring/ring.h"

static inline const char *endpoint_host(const struct member *m)
{
    return m->client.host[0] != 0 ? m->client.host : m->address;
}

static inline uint16_t endpoint_front_port(const struct member *m)
{
    return m->client.port != 0 ? m->client.port : m->port;
}

static inline uint16_t endpoint_worker_port(const struct member *m, uint16_t worker)
{
    return (uint16_t)((m->client.worker_port != 0 ? m->client.worker_port : m->worker_port) +
                      worker);
}

/* These two return 0 if the member has no such port. */

static inline uint16_t endpoint_sentinel_port(const struct member *m)
{
    return m->client.sentinel_port != 0 ? m->client.sentinel_port : m->sentinel_port;
}

static inline uint16_t endpoint_replica_port(const struct member *m)
{
    return m->client.replica_port;
}

#endif
