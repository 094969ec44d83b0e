/* Detects the nodes of a data centre that are up, but have a bad disk or bad links. Pure; gossipd and the simulators run it.
 * docs/internals/degraded-nodes.md gives the rules and their reasons.
 *
 * A node exchanges heartbeats with a few *neighbours*. It compares its own figures with theirs, judges only itself, and
 * puts the result into its *report*. Heartbeats relay the reports, so all nodes reach the same result, also across a
 * broken link. The result is advice: it orders choices that are all safe.
 *
 * Members are indices of the view. Of a member in another data centre, a node judges only its own link to it. */
#ifndef CLOCKWISE_CORE_DEGRADED_DEGRADED_H
#define CLOCKWISE_CORE_DEGRADED_DEGRADED_H

#include "core/degraded/degraded_meter.h"
#include "core/degraded/degraded_state.h"
#include "core/proto/gossip.h"
#include "core/ring/ring.h"

#define DEGRADED_TICK_MS    100u
#define DEGRADED_NEIGHBOURS 8

/* What the host observes on its own node. The time of a sync is its age while it is unfinished. */
struct degraded_sample {
    uint32_t log_sync_ms;            /* the longest current sync of a journal or group log */
    uint32_t probe_sync_ms;          /* the last probe, or an unfinished one if that is longer */
    bool worker_stalled;             /* a worker is not running its event loop */
    bool no_worker_runs;             /* so `unreachable` says nothing */
    bool unreachable[LIMIT_MEMBERS]; /* for some worker that runs */
    struct degraded_segments segments[LIMIT_MEMBERS];
};

struct degraded_host {
    void *arg;
    /* Send a datagram. The message is borrowed during the call. */
    void (*send)(void *arg, uint16_t member, const struct gossip *heartbeat);
};

struct degraded_report {
    uint64_t version; /* rises with each tick of its author */
    enum degraded_cause cause;
    bool recovering;
    bool isolated;         /* most of its links are bad, so their other ends are not at fault */
    uint8_t bad_links[32]; /* a bit for each member */
};

/* The times in a peer are those of `struct degraded`'s now_ms, and 0 means never. */
struct degraded_peer {
    struct node_id id;
    struct degraded_report report;
    uint64_t report_ms, relay_until_ms;
    uint32_t unreachable_ms; /* a leaky bucket */
    struct degraded_state remote_link;

    /* Only for a neighbour. */
    struct degraded_meter meter;
    struct gossip_HEARTBEAT last; /* without its reports */
    uint64_t heard_ms, answered_ms;
    uint64_t sent;           /* heartbeats */
    uint64_t echo_offset_ms; /* its clock at sending minus the host's at arrival, modulo 2^64 */
    bool echo_due;
};

struct degraded {
    struct degraded_host host;
    const struct ring_view *view;
    uint64_t first_sequence, first_version;

    uint64_t tick_ms; /* the host's clock at the last tick */
    uint64_t now_ms;  /* it skips this process's pauses, so that they are not blamed on others */
    uint64_t ticks;
    uint32_t lag_ms; /* how late recent ticks were */

    uint16_t members, neighbour_count; /* 0 while the detector is off */
    uint16_t neighbours[DEGRADED_NEIGHBOURS];
    uint16_t next_relayed;

    bool disk_suspected, probing, has_poor_link;
    uint32_t peak_sync_ms, median_losses, median_delay_ms;
    struct degraded_state disk, network, link;
    struct degraded_peer peers[LIMIT_MEMBERS]; /* this node's has only its report */
    uint8_t causes[LIMIT_MEMBERS];             /* the result */
};

/* The view is borrowed for good, and may change between calls. */
void degraded_init(struct degraded *d, const struct degraded_host *host,
                   const struct ring_view *view, uint64_t wall_ms, uint64_t seed);

/* Is the view one in which nodes can be compared? That takes three members. */
bool degraded_applies(const struct ring_view *view);

/* Judge, and send heartbeats. Call it every DEGRADED_TICK_MS on a monotonic clock, while degraded_applies(). */
void degraded_tick(struct degraded *d, const struct degraded_sample *sample, uint64_t clock_ms);

/* The sender is authenticated, but the fields may be garbage. 0 or -ERR_FORMAT. */
int degraded_receive(struct degraded *d, const struct node_id *sender,
                     const struct gossip_HEARTBEAT *m, uint64_t clock_ms);

/* While this holds, the host *probes* its disk: it writes and syncs a small file a few times a second. */
bool degraded_wants_probe(const struct degraded *d);

/* The result, for `degraded` in struct member. */
enum degraded_cause degraded_cause_of(const struct degraded *d, uint16_t member);

/* Is the member's fault gone, so that it only waits to return? */
bool degraded_is_recovering(const struct degraded *d, uint16_t member);

/* Do both ends report their link as broken, lossy or slow? */
bool degraded_link_is_bad(const struct degraded *d, uint16_t a, uint16_t b);

/* Does a local member miss a remote one that this node or a neighbour reaches? */
bool degraded_remote_link_is_bad(const struct degraded *d, uint16_t local, uint16_t remote);

/* "no", "link", "network" or "disk". */
const char *degraded_cause_name(enum degraded_cause cause);

#endif
