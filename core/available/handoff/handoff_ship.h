/* The part of hinted handoff that ships objects to the other data centres. Only handoff.c includes this; the rules are in
 * handoff.h.
 *
 * Each remote data centre has a lane. A hint on disk may have an entry in that lane's memory:
 *
 *     new hint, or found by the scan          sent              acknowledged
 *   ────────────────────────────────► QUEUED ──────► IN_FLIGHT ──────────────► the hint is removed
 *                                       ▲                │ the key is written again
 *                                       │ acknowledged   ▼
 *                                       └─────────── OUTDATED
 *
 * A position has at most one entry, so the writes of a hot key coalesce. An entry that cannot be sent, or that fails, is
 * spilled: only the hint on disk remains, and the lane scans the disk again. So does a hint that finds no free entry. */
#ifndef CLOCKWISE_CORE_HANDOFF_SHIP_H
#define CLOCKWISE_CORE_HANDOFF_SHIP_H

#include "base/number.h"
#include "core/available/handoff/handoff.h"

#define SHIP_LANE_SHIFT 48 /* in a request number: 1 + the lane; 0 in those for local nodes */

struct ship;

size_t ship_size(const struct handoff_conf *conf);
/* conf and host are borrowed. Most of the memory stays untouched until a view has a remote data centre. */
struct ship *ship_init(void *memory, const struct handoff_conf *conf,
                       const struct handoff_host *host);

static inline bool ship_owns(uint64_t request)
{
    return (request & ~HANDOFF_REQUEST_BIT) >> SHIP_LANE_SHIFT != 0;
}

/* When an object in flight times out, local or remote. The result may rise later. */
static inline uint64_t handoff_deadline_us(const struct handoff_host *host, uint16_t member,
                                           uint16_t worker, uint64_t sent_us, uint32_t timeout_ms)
{
    uint64_t moved_us =
        host->saturated_us != NULL ? host->saturated_us(host->arg, member, worker) : 0;

    return max_u64(
        sent_us + timeout_ms * 1000ull,
        moved_us != 0 ? min_u64(moved_us + HANDOFF_STALL_US, sent_us + HANDOFF_TRANSIT_US) : 0);
}

/* These do the remote part of their namesakes in handoff.h. ship_tick() may return UINT64_MAX. */
void ship_set_view(struct ship *s, const struct ring_view *view, const struct ring_index *index);
void ship_set_bandwidth(struct ship *s, uint64_t bytes_per_second);
void ship_enqueue(struct ship *s, uint64_t datacenter, const struct position *pos,
                  uint64_t write_ms);
void ship_rescan(struct ship *s, uint64_t datacenter, uint64_t oldest_ms);
void ship_receive(struct ship *s, const struct msg_MERGED *m);
void ship_link_down(struct ship *s, uint16_t member, uint16_t worker);
uint64_t ship_tick(struct ship *s, uint64_t now_us);
void ship_stats(const struct ship *s, uint64_t datacenter, struct handoff_remote_stats *out);

#endif
