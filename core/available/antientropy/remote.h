/* Anti-entropy between data centres: which replicas are compared when, which exchanges count, and what follows from
 * them. Pure; one `struct remote` per node, in antientropyd and in the simulator. The exchange itself is the same as
 * within a data centre (core/available/antientropy/exchange.h).
 *
 * Topology. Views may be stale, so both ends of an exchange send a hash of what they assume: the list of data centres,
 * and for a remote peer also the versions of both rings. An exchange repairs in any case. It *counts* only if the hashes
 * are equal, and only until this node's hash changes. A remote exchange also needs a peer that is in sync.
 *
 * Watermark. It covers the local primaries and the replicas of every other data centre of the view, reachable or not
 * (core/available/object/horizon.h). It stands still while a remote ring is unknown, and until the local data centre is active.
 *
 * Who takes part. Replicas that are in sync compare in both directions. Others are rebuilt locally, so a cut delays no
 * rebuild. There are three exceptions, and the first two only initiate:
 *
 *   JOINING   A replica comes in sync only when it is *filled*: from each serving data centre it has taken the data of
 *             every reachable primary, and of at least half of them. So it has met every write quorum.
 *   DRAINING  A vnode, also a fallback's or a surplus one, is *drained* when at least half of the primaries of each
 *             remaining data centre have its data; all replicas, if the partition moves there. From LEAVING on, no vnode
 *             is deleted before it is drained.
 *   Lost      A replica has been compared with its local peers, and neither it nor any of them is intact. It stays incomplete
 *             until it has taken the data of one serving data centre's replicas that are reachable and in sync. All data
 *             centres may have lost the partition. So lost replicas also serve each other, and it is enough to have
 *             been compared with the reachable replicas of every one.
 *
 * A vnode that this node does not keep also initiates to close a gap in shipping (remote_gaps.h).
 *
 * A backlog crosses once. A replica is *behind* a data centre if it has nothing recent from there, or nothing from after
 * a cut. Of the local replicas that are behind, only the first live primary talks to that data centre:
 *
 *   a1 <──── 1 ────> b1       1  the first live primaries repair each other
 *   │ 2              │ 2      2  each repairs its local peers at once, and tells them how recent its data is
 *   a2, a3 <── 3 ──> b2, b3   3  those are no longer behind, and the other pairs find little to repair
 *
 * The others stop waiting if no earlier primary says in local exchanges that it is at work. Hints go first: a node that
 * has a backlog of them for a data centre, or hears of a local peer's, neither begins nor accepts exchanges with it.
 *
 * The host calls, for local and remote exchanges alike: remote_heard() with the vnode's state, remote_describe() before
 * it begins or serves, and remote_ended() at the end. For remote ones it also calls remote_next() and remote_admit(). */
#ifndef CLOCKWISE_CORE_ANTIENTROPY_REMOTE_H
#define CLOCKWISE_CORE_ANTIENTROPY_REMOTE_H

#include "base/rand.h"
#include "core/available/antientropy/exchange.h"
#include "core/available/object/horizon.h"
#include "core/ring/datacenter.h"

#define REMOTE_SLOTS (LIMIT_DATACENTERS - 1)

struct remote_time {
    uint64_t mono_us, wall_ms;
};

/* The host may change it at any time. */
struct remote_conf {
    uint64_t interval_ms; /* between two exchanges of a pair */
    uint64_t hint_age_ms;
    uint64_t request_timeout_ms; /* for so long after a change of state, a write may be in flight */
};

/* See remote_gaps.h. A round is running while `began` and `closed` differ. */
struct remote_gaps {
    struct remote_time began,
        closed;       /* the start of the last round, and of the last complete one */
    uint64_t last_us; /* the workers' last gap */
    bool urgent;      /* the round does not wait for the regular exchanges */
};

/* Another data centre. It keeps its slot while its index in the view changes. */
struct remote_slot {
    uint64_t id; /* 0: the slot is free */
    uint8_t dc;
    bool reachable; /* one of its members is not faulty */
    uint64_t topology;
    uint64_t since_ms;           /* when `topology` changed: only later sync times count */
    uint64_t lost_ms;            /* when it last became unreachable */
    uint64_t returned_us;        /* when it last became reachable */
    uint64_t own_hints_until_us; /* this node has a backlog of hints for it */
    uint64_t hints_since_us, hints_until_us; /* this node or a local peer has */
    struct remote_gaps gaps;
};

struct remote_vnode;

/* Only remote*.c reads the fields, `conf` excepted. */
struct remote {
    struct remote_conf conf;
    const struct ring_view *view;
    const struct ring_index *index;
    struct rand rand;
    uint64_t newest_ms; /* of the wall clock, which may step back a little unnoticed */
    uint64_t list_hash, list_since_ms;
    uint8_t state; /* enum datacenter_state of the local one */
    uint64_t state_since_ms;
    struct remote_slot slot[REMOTE_SLOTS];
    uint32_t partitions;
    struct remote_vnode
        *vnodes; /* by partition; NULL in a cluster that has always had one data centre */
};

/* ---- the node ---- */

void remote_init(struct remote *r, const struct remote_conf *conf, uint32_t partitions,
                 uint64_t seed);

/* The table of remote sync times. Only a view with remote data centres needs it. `memory` has remote_table_size() zero
 * bytes, is aligned as by malloc(), and stays the caller's. */
bool remote_needs_table(const struct remote *r, const struct ring_view *view);
size_t remote_table_size(const struct remote *r);
void remote_set_table(struct remote *r, void *memory);

/* Call with every new view, also if only a member's state has changed. Both are borrowed until the next call. Everything
 * below needs a view. */
void remote_set_view(struct remote *r, const struct ring_view *view, const struct ring_index *index,
                     struct remote_time now);

/* Notes a reading of the wall clock, and returns the latest so far. No sync time is later than that, even if the clock
 * has stepped back a little since. */
uint64_t remote_note_time(struct remote *r, uint64_t wall_ms);

/* The wall clock has been set: all sync times are void. */
void remote_clock_set(struct remote *r, struct remote_time now);

/* This node's hints for a data centre are a backlog that shipping is to carry. Repeat it at least once a second. */
void remote_note_hints(struct remote *r, uint8_t dc, struct remote_time now);

/* The vnode of a partition has this ID and standing now. A new ID voids its sync times. */
void remote_heard(struct remote *r, uint32_t partition, uint64_t vnode, enum standing standing);

/* ---- exchanges ---- */

/* The remote member with which the vnode is to begin an exchange now, or RING_NO_OWNER. The vnode must exist. The host
 * runs one remote exchange of a partition at a time. */
uint16_t remote_next(const struct remote *r, uint32_t partition, struct remote_time now);

/* May the vnode, as last heard of, begin a remote exchange at all? */
bool remote_may_begin(const struct remote *r, uint32_t partition);

/* May it serve a remote peer's OPEN? 0, or the refusal: -ERR_DENIED if the view lacks the peer, -ERR_NOTWHOLE if the vnode
 * is not a replica in sync, unless both are lost, -ERR_BUSY if hints or another replica go first. */
int remote_admit(const struct remote *r, const struct node_id *peer, const struct repair_OPEN *open,
                 struct remote_time now);

/* While the vnode joins, drains, is lost or closes a gap: the time that an exchange with this remote peer has to cover. Else 0. */
uint64_t remote_needs_ms(const struct remote *r, uint32_t partition, const struct node_id *peer);

/* Completes a side for an exchange with any peer. For a remote one it also sets needs_ms. */
void remote_describe(const struct remote *r, const struct node_id *peer, struct remote_time now,
                     struct exchange_side *side);

/* An exchange with any peer is over, whatever its outcome. Returns whether it was an agreement that counts. Only then may
 * the host record a local one in the table that it passes to remote_move_horizon(). */
bool remote_ended(struct remote *r, const struct node_id *peer, const struct exchange *x,
                  struct remote_time now);

/* The exchange that remote_next() asked for did not begin. -ERR_BUSY and -ERR_AGAIN are no failures. */
void remote_not_begun(struct remote *r, uint32_t partition, const struct node_id *peer, int error,
                      struct remote_time now);

/* The vnode caught up with another data centre at this time, or 0. A local peer whose sync time is not later is to be
 * compared at once. */
uint64_t remote_caught_up_ms(const struct remote *r, uint32_t partition);

/* Likewise while the vnode waits for an earlier primary: it asks its local peers every few seconds, because a restart
 * makes them forget whom they have to tell. */
uint64_t remote_poll_ms(const struct remote *r, uint32_t partition, struct remote_time now);

/* ---- what follows ---- */

/* horizon_move() for all data centres. It replaces that function, also in a cluster with one. */
bool remote_move_horizon(const struct remote *r, uint32_t partition, const struct horizon *local,
                         uint64_t now_ms, uint64_t late_ms, uint64_t *horizon_ms);

/* Does a watermark of the partition wait for a sync time with this member of the view, or is it this node's replica? */
bool remote_is_replica(const struct remote *r, uint32_t partition, uint16_t member);

/* The same on two nodes of any data centres if they list the same data centres, and know the same ring of each. */
uint64_t remote_rings_hash(const struct remote *r);

/* Do the vnodes of a ring that is being bootstrapped lack nothing? Not in a data centre that has yet to join. */
static inline bool remote_bootstraps_in_sync(const struct ring_view *view)
{
    return view->datacenters[0].state != DATACENTER_WAITING &&
           view->datacenters[0].state != DATACENTER_JOINING;
}

/* The local rules would bring the replica in sync. Returns the standing that it is to take instead of its present one.
 * A replica has kept its data if it has a watermark, or was in sync until a power cut or a long absence. */
enum standing remote_judge_rebuilt(struct remote *r, uint32_t partition, bool has_kept_data,
                                   struct remote_time now);

/* Has that found the replica lost, and is it still out of sync? */
bool remote_is_lost(const struct remote *r, uint32_t partition);

/* These add to the local rules. May the replica come in sync? May the surplus vnode be deleted? */
bool remote_allows_in_sync(const struct remote *r, uint32_t partition);
bool remote_allows_drop(const struct remote *r, uint32_t partition);

/* While the local data centre joins or drains: from when on may the host look whether its vnodes are done? */
uint64_t remote_work_since_ms(const struct remote *r);

/* Is the vnode done with JOINING or DRAINING? `vnode` and `standing` are what its worker reports. Joining concerns the
 * vnodes that the ring wants on this node, and draining also all others that exist. */
bool remote_is_done(const struct remote *r, uint32_t partition, uint64_t vnode,
                    enum standing standing);

/* The oldest sync time of this node's replicas with a data centre. A pair without one counts from when it was first known. */
uint64_t remote_oldest_sync_ms(const struct remote *r, uint8_t dc, uint64_t now_ms);

#endif
