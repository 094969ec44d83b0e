/* Health reports of the members, for `clockwise cluster status`, `health` and `wait`.
 *
 * Reports are requested for each command and for status.seg, and are never gossiped. A report counts
 * for a request only if it echoes a sequence number issued after that request arrived, so a verdict
 * never rests on old figures. A poll uses datagrams, and TCP for members that do not answer those.
 * It includes the members of other data centres.
 * Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_ADMIN_REPORT_H
#define CLOCKWISE_GOSSIPD_HEALTH_ADMIN_REPORT_H

#include "gossipd/health/admin_shard_report.h"
#include "gossipd/health/admin_utilization.h"
#include "gossipd/health/datacenter_report.h"
#include "shm/datacenter_stats.h"
#include "shm/node_seg.h"

#define REPORT_NEVER UINT32_MAX

/* Sent between nodes: never renumber. */
enum report_problem {
    REPORT_STARTING = 1 << 0,   /* a worker does not serve yet, or still counts its hints */
    REPORT_STOPPING = 1 << 1,   /* the node is shutting down */
    REPORT_STALLED = 1 << 2,    /* a worker's event loop does not run */
    REPORT_CONNECTING = 1 << 3, /* a link to a live member is not up */
    REPORT_DISK_FULL = 1 << 4,
    REPORT_RELOAD_FAILED = 1 << 5, /* the last reload */
    REPORT_DISK_SLOW = 1 << 6,     /* a recent sync has outlasted request_timeout */
    REPORT_REFUSED = 1 << 7,       /* it has recently refused a command that Redis would run */
    REPORT_DEGRADED = 1 << 8,      /* it has a bad disk, network or link; for other data centres */
    REPORT_CERTIFICATE_EXPIRES = 1 << 13, /* within four weeks */
    REPORT_CERTIFICATE_OVERDUE = 1 << 14, /* it should have been renewed by now */
    REPORT_CERTIFICATE_EXPIRED = 1 << 15,
    REPORT_CERTIFICATES = 7 << 13,
    REPORT_RESTORING = 1 << 20,      /* it stores the marker key */
    REPORT_LOST_PAGES = 1 << 21,     /* of a large collection */
    REPORT_LOST_DATA = 1 << 28,      /* see data_loss_host.h; from PROTOCOL_MISSING_FILES on */
    REPORT_NO_SEEDS = 1 << 29,       /* its seeds name no other node */
    REPORT_NEAR_MAP_SIZE = 1 << 24,  /* see REPORT_MAP_SIZE_PERCENT */
    REPORT_DISK_UNREADABLE = 1 << 16 /* a read hangs or has just failed */
};

/* Health warns once a partition uses so much of map_size. Writes are refused from 87.5 % at the earliest. */
#define REPORT_MAP_SIZE_PERCENT 75

struct report {
    uint64_t epoch;
    uint32_t problems;    /* enum report_problem */
    uint32_t out_of_sync; /* replicas that are incomplete, stale or not open */
    uint64_t hints;       /* held by the member */
    uint32_t handovers;   /* its vnodes that may hold writes without hints, as a fallback */
    uint32_t in_sync;     /* replicas */
    uint64_t keys, bytes; /* in those */
    uint64_t saved_bytes; /* the part of `bytes` that compression saves */
    uint64_t tombstones;
    uint32_t spare_files; /* the least clients_capacity of its workers */
    struct disk_utilization disk;
    /* Seconds since every replica of the member was last repaired against every other replica.
     * REPORT_NEVER: not since its start. */
    uint32_t repair_age_s;
    uint32_t dropped_age_s; /* since it last dropped a hint for its size or age, or REPORT_NEVER */
    /* By index or data centre in this node's view. What the sender says about a ring at another epoch is left out. */
    uint8_t unreachable[MEMBER_BITS];
    uint32_t hints_for[LIMIT_MEMBERS]; /* only of a local sender */
    struct datacenter_report datacenters[LIMIT_DATACENTERS];
    uint32_t vnodes, vnodes_done; /* see struct datacenter_stats */
    uint32_t superseded;          /* a bit for each database of which it keeps a superseded copy */
    uint64_t mono_ms;             /* the member's monotonic clock, when it made the report */
    uint8_t least_w;              /* the lowest write quorum of its keys in database 0 */
    struct report_copy {
        uint64_t done_bytes, left_bytes;
        uint32_t restarts;
    } copy; /* of the partitions that it is receiving */
    /* Shard 0, by database. Use report_replica() for any group. */
    struct group_status replicas[LIMIT_DATABASES];
    uint64_t requests_per_ks[LIMIT_DATABASES];
    uint32_t sharded; /* a bit for each database of which the member knows several shards */
    struct crossing_utilization crossing[LIMIT_DATABASES]; /* of those */
    const struct admin_shard_report
        *shards; /* their other shards; NULL if there are none, or no memory */
};

static inline const struct group_status *report_replica(const struct report *r,
                                                        struct group_id group)
{
    static const struct group_status absent = {.state = GROUP_ABSENT},
                                     unknown = {.state = GROUP_OPENING};

    if (group_shard(group) == 0)
        return &r->replicas[group_database(group)];
    /* A member that has not heard of the shards has not looked for them. */
    if (r->shards == NULL || !(r->sharded >> group_database(group) & 1))
        return &unknown;
    const struct report_replica *found = admin_shard_report_find(r->shards, group);

    return found != NULL ? &found->status : &absent;
}

/* The load of a replica that is open. */
static inline uint64_t report_requests_per_ks(const struct report *r, struct group_id group)
{
    return group_shard(group) == 0 ? r->requests_per_ks[group_database(group)]
                                   : admin_shard_report_find(r->shards, group)->requests_per_ks;
}

static inline bool report_cannot_reach(const struct report *r, uint16_t member)
{
    return (r->unreachable[member / 8] >> member % 8 & 1) != 0;
}

/* Has the member a problem that takes its links down, although the network works? */
static inline bool report_explains_lost_links(const struct report *r)
{
    return (r->problems & (REPORT_STARTING | REPORT_STOPPING | REPORT_STALLED)) != 0;
}

/* A member that has left still reports while it runs, because it may hold replicas of the groups. */
static inline bool report_is_expected(const struct member *m)
{
    return m->state < MEMBER_FAULTY || m->lingers;
}

/* One round of requests. */
struct report_poll {
    uint64_t sequence;
    uint64_t started_us;
    unsigned attempts;
    uint8_t contact[LIMIT_MEMBERS]; /* enum worker_contact, at the start of the round */
    bool names_keys; /* its result goes to an administrator, and not to the status page */
    uint64_t targets[GROUP_NUMBERS]; /* of admin_group_assess(); they outlast the round */
};

/* Starts a round; `poll` is all zero before the first. Call admin_report_continue() every few
 * milliseconds until it returns false: all live members have answered, or a second has passed. Fetching the reports of shards may add 400 ms. */
void admin_report_begin(struct gossipd *g, struct report_poll *poll);
bool admin_report_continue(struct gossipd *g, struct report_poll *poll);

/* The answer of a member to this poll, or NULL. Valid until the next message is received. */
const struct report *admin_report_of(const struct report_poll *poll, const struct node_id *id);

/* This node's own report. `view` and `index` describe the current ring. out->shards is valid until the next call. */
void admin_report_local(struct gossipd *g, const struct ring_view *view,
                        const struct ring_index *index, struct report *out);

/* What the supervisor last published, or all zero. It is valid until the next call. */
const struct node_view *admin_report_node(const struct gossipd *g);

/* Handles REPORT_REQUEST, the parts of a report, RECOVER and DELETE_SUPERSEDED from a verified sender. false: `m` is another
 * message. */
bool admin_report_receive(struct gossipd *g, const struct node_id *sender,
                          const struct member_endpoint *from, const struct gossip *m);

#endif
