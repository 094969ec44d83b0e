/* Limits the pages of large collections that a node sends in bulk to repair_bandwidth and datacenter_bandwidth. One key can
 * use the whole limit, because each worker also pays for what the other workers have sent. Shipping goes first, and
 * antientropyd takes what is left. */
#ifndef CLOCKWISE_WORKERS_REPLICA_PAGE_RATE_H
#define CLOCKWISE_WORKERS_REPLICA_PAGE_RATE_H

#include "base/copy_throttle.h"
#include "base/token_bucket.h"
#include "core/ring/ring.h"

struct worker;

struct page_budget {
    struct token_bucket bucket;
    uint64_t rate, used_us;
    uint64_t node_bytes; /* the node's total as last seen, plus the own bytes since */
    uint64_t owed_bytes; /* that others have sent */
};

/* All zero at first. */
struct page_rate {
    struct copy_throttle throttle;
    struct page_budget repair, remote;
    uint64_t unpublished[LIMIT_DATACENTERS]; /* bytes by site; ship_backlog.c takes them */
};

/* Count bytes for a member. Returns the microseconds until the limits allow more. */
uint64_t page_rate_charge(struct worker *w, uint16_t member, size_t bytes);

#endif
