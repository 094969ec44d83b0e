/* The part of a health report that describes the other data centres, and its form on the wire. Runs in gossipd.
 *
 * Data centres and the indices of remote members differ from one view to the next. So an entry names a data centre by its ID, and
 * its members by their index in its own ring. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_DATACENTER_REPORT_H
#define CLOCKWISE_GOSSIPD_HEALTH_DATACENTER_REPORT_H

#include "base/slice.h"
#include "core/ring/datacenter.h"

#define MEMBER_BITS             (LIMIT_MEMBERS / 8)
#define DATACENTER_REPORT_ENTRY (6 * 8 + 1 + MEMBER_BITS)
#define DATACENTER_REPORT_BYTES ((LIMIT_DATACENTERS - 1) * DATACENTER_REPORT_ENTRY)

/* What a node says about one other data centre: see struct datacenter_stats. */
struct datacenter_report {
    uint64_t lag_ms, objects, bytes, sync_age_ms;
    bool cut_off, overflowed, counting, suspends_tombstones;
    bool listed; /* in the sender's view; otherwise all is zero */
    bool lag_unknown;
};

/* `reports` is by data centre, and `unreachable` has a bit for each member of `v`. Returns the length. */
size_t datacenter_report_encode(const struct ring_view *v, const struct datacenter_report *reports,
                                const uint8_t unreachable[MEMBER_BITS],
                                uint8_t out[DATACENTER_REPORT_BYTES]);

/* The reverse, into the receiver's view. It only sets bits, and skips what `v` does not know. */
void datacenter_report_decode(const struct ring_view *v, struct slice entries,
                              struct datacenter_report *reports, uint8_t unreachable[MEMBER_BITS]);

/* `bits` has a bit for each member of one data centre's ring. Set them in `out`, which is by index in `v`. Returns false, and sets
 * none, unless `v` has that ring at this epoch. */
bool datacenter_report_take_bits(const struct ring_view *v, uint8_t dc, uint64_t epoch,
                                 struct slice bits, uint8_t out[MEMBER_BITS]);

#endif
