/* The verdict on the cluster, as seen from this node, with its reasons. Runs in gossipd.
 *
 *   OK           every member is up, connected and in sync
 *   DEGRADED     requests with the default quorums succeed, but something needs attention or time
 *   UNAVAILABLE  reads or writes with the default quorums fail in at least one partition, or a
 *                linearizable database that is in use cannot serve. Both mean requests to this node
 *
 * One shard that cannot serve is enough, and a sharded database always counts as in use.
 * Any other linearizable database that no client has ever written makes the cluster DEGRADED at worst. So the
 * verdict keeps its meaning for a cluster that uses only an available database 0. So does one that fails only because of
 * another data centre, unless it is database 0: a cut must not take the nodes on both sides out of a load balancer. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_ADMIN_HEALTH_H
#define CLOCKWISE_GOSSIPD_HEALTH_ADMIN_HEALTH_H

#include "base/json.h"
#include "core/available/quorum/availability.h"
#include "core/catalog/catalog_status.h"
#include "core/ring/ring_balance.h"
#include "gossipd/health/admin_group.h"
#include "gossipd/health/group_mask.h"
#include "gossipd/node/warnings.h"
#include "shm/status_seg.h"

#define HEALTH_FINDINGS 64
#define HEALTH_WAITING  4 /* data centres that are shown as waiting to be joined */

#define HEALTH_SETTLE_US                                                                           \
    1000000u /* a request polls again for this long while health.settling is set */

struct health_finding {
    enum health_verdict verdict; /* HEALTH_OK: a note */
    bool unsafe;                 /* no other node should be stopped while this holds */
    char text[WARNING_TEXT];
};

struct datacenter_health {
    uint16_t nodes, nodes_up;
    uint32_t vnodes, vnodes_done; /* summed over its own nodes */
    struct datacenter_report sum; /* over the local nodes, but `cut_off` is this node's */
};

struct datacenter_waiting {
    char name[LIMIT_NAME];
    uint16_t nodes, nodes_up;
};

/* The users and function libraries, as this node knows them. */
struct health_catalog {
    bool is_published; /* otherwise the status is zero */
    struct catalog_status status;
    bool lacks_secret; /* gossipd/node/admission.h */
    /* For a node that waits to be joined (gossipd/node/users_copy.h): */
    bool has_seeds, reaches_cluster, has_copy;
    uint64_t copy_confirmed_ms;
};

struct health {
    uint64_t wall_ms;
    uint64_t polled_ms; /* wall time at which the poll began: no report is older */
    struct ring_view view;
    struct ring_index index;
    const struct report *report[LIMIT_MEMBERS]; /* by index in the view; NULL: none arrived */
    /* The same, and the reports of members that have left but may still hold replicas. */
    const struct report *group_report[LIMIT_MEMBERS];
    uint64_t digest_lag_ms[LIMIT_MEMBERS]; /* see loss_read_digests(); 0: unknown */
    struct report own;
    uint8_t contact[LIMIT_MEMBERS];    /* of the poll */
    uint64_t hints_for[LIMIT_MEMBERS]; /* summed over all reports */
    uint16_t members, members_up;      /* of the local ring, without those that have left */
    uint8_t copies;                    /* that a key without a prefix rule really has */
    struct datacenter_health datacenters[LIMIT_DATACENTERS]; /* by data centre */
    struct failover_wait failover_wait; /* while the view holds something back */
    uint32_t waiting_count;
    struct datacenter_waiting waiting[HEALTH_WAITING];
    struct availability availability;
    struct ring_balance balance;
    struct health_catalog catalog;
    struct status_copies copies_running;
    uint64_t snapshot_rate; /* this node's setting */
    struct archive_list archives;
    /* A bit for each database with a shard that does not serve, or else with one that only just does. */
    uint32_t groups_failing, groups_degraded;
    struct group_mask failing; /* the groups that do not serve through this node */
    uint32_t shards_moving;    /* of sharded databases: see group_health.moving */
    enum health_verdict verdict;
    bool safe_to_stop;
    bool settling; /* a finding about the groups may be gone in a moment */
    unsigned count;
    struct health_finding finding[HEALTH_FINDINGS];
    /* By group number. Only shard 0 of each database and the announced shards are valid, so that the memory of the
     * others is never touched. */
    struct group_health groups[GROUP_NUMBERS];
};

/* Judges the cluster by the answers to a finished poll. The result is valid until gossipd's event
 * loop runs again. */
const struct health *admin_health_assess(struct gossipd *g, struct report_poll *poll);

/* A ring change is complete when its partitions and all shards have moved. */
static inline bool health_is_changing(const struct health *h)
{
    return h->view.epoch != 0 && (ring_change_is_open(&h->view) || h->shards_moving > 0);
}

/* Since when a remote data centre has held the tombstone GC watermark, as wall time. */
static inline uint64_t health_last_sync_ms(const struct health *h, uint8_t dc)
{
    uint64_t age_ms = h->datacenters[dc].sum.sync_age_ms;

    return h->wall_ms > age_ms ? h->wall_ms - age_ms : 0;
}

/* Is this node in a ring, and its data centre in the cluster? Otherwise it does not judge the groups. */
static inline bool health_is_joined(const struct health *h)
{
    uint8_t state = h->view.datacenters[0].state;

    return h->view.epoch != 0 && h->view.self != RING_NO_OWNER && state != DATACENTER_WAITING &&
           state < DATACENTER_LEFT;
}

/* The verdict and its reasons on one line, then a line for each note. */
void admin_health_print(const struct health *h, FILE *out);

/* The same as members of the JSON object that is open. "verdict" comes first. `with_members`: list the nodes of the other data centres. */
void admin_health_json(const struct health *h, bool with_members, struct json *j);

/* An array with the numbers of the bits that are set. */
void admin_health_json_databases(struct json *j, const char *name, uint32_t databases);

/* Why it is not safe to stop a node, without a final newline. */
void admin_health_print_unsafe(const struct health *h, FILE *out);

#endif
