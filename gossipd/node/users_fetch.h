/* How a node that waits to be joined gets the cluster's users. It reads no clock and no file. Runs in gossipd.
 *
 *   QUERYING ─a later version─► PAGING ─last page─► COMPLETE ─users_fetch_stored()─► QUERYING
 *
 * The node queries the live members in turn by datagram, so a silent or stale one delays it by one interval. It fetches the
 * pages of a later version from the member that has named it, each over a stream. It never returns to an earlier version. */
#ifndef CLOCKWISE_GOSSIPD_NODE_USERS_FETCH_H
#define CLOCKWISE_GOSSIPD_NODE_USERS_FETCH_H

#include "base/buf.h"
#include "core/member/member.h"

#define USERS_FETCH_INTERVAL_US 250000u
#define USERS_FETCH_PAGE_US     2000000u  /* and ten round trips: the timeout of a page */
#define USERS_FETCH_GIVE_UP_US  10000000u /* without a page: the first copy is no longer pending */

enum users_fetch_stage { USERS_QUERYING, USERS_PAGING, USERS_COMPLETE };

/* All zero at first. */
struct users_fetch {
    enum users_fetch_stage stage;
    uint64_t sequence;
    uint64_t next_us;  /* of the next message */
    uint16_t last_row; /* that was queried */

    bool reaches_cluster;   /* a member is alive */
    bool is_expected;       /* live members may yet supply a copy */
    uint64_t progress_us;   /* when they appeared, or sent the last page; 0: there are none */
    unsigned declined;      /* answers in a row that had no version */
    uint64_t version, hash; /* of the stored copy; version 0: there is none */
    uint64_t confirmed_ms; /* wall time at which that copy was last known to be current; 0: never */

    struct users_transfer {
        struct node_id source;
        uint64_t version, hash, deadline_us;
        uint64_t confirmed_ms;
        struct buf text; /* when it is complete, the host stores it */
    } transfer;
};

/* Is the node of this view, or its data centre, still outside the cluster? */
static inline bool users_fetch_is_needed(const struct ring_view *v)
{
    return v->epoch == 0 || v->self == RING_NO_OWNER ||
           v->datacenters[0].state == DATACENTER_WAITING;
}

/* Send what is due through the membership's host. `view` is the published one. Call it after each message and each change
 * of the members. Returns when to call it again at the latest, or UINT64_MAX once the node has joined. */
uint64_t users_fetch_step(struct users_fetch *f, const struct membership *m,
                          const struct ring_view *view, uint64_t now_us);

void users_fetch_take_version(struct users_fetch *f, const struct node_id *sender,
                              const struct gossip_USERS_VERSION *answer, uint64_t now_us,
                              uint64_t wall_ms);
void users_fetch_take_page(struct users_fetch *f, const struct node_id *sender,
                           const struct gossip_USERS_PAGE *page, uint64_t now_us);

/* End USERS_COMPLETE. If the host could not store the text, it is fetched again. */
void users_fetch_stored(struct users_fetch *f, bool stored, uint64_t now_us);

#endif
