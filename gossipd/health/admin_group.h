/* The linearizable databases, as the members' reports show them. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_ADMIN_GROUP_H
#define CLOCKWISE_GOSSIPD_HEALTH_ADMIN_GROUP_H

#include "gossipd/health/admin_report.h"

#define GROUP_LIST_TEXT 64
#define GROUP_SEATS     (LIMIT_RAFT_MEMBERS + LIMIT_REPLICAS + LIMIT_DATACENTERS)

/* The groups that hold keys. A shard that is only announced has none, so no request needs it. */
#define GROUP_FOR_OPEN(g, view)                                                                    \
    GROUP_FOR_ANNOUNCED (g, view)                                                                  \
        if (group_shard(g) < group_shards(view, group_database(g)))

enum group_service {
    SERVICE_NONE,        /* the database is not linearizable, or the groups are not bootstrapped */
    SERVICE_OK,          /* a leader serves */
    SERVICE_ELECTING,    /* none does, but a majority can elect one */
    SERVICE_CUT,         /* a majority of the voters runs, but they cannot reach each other */
    SERVICE_DAMAGED,     /* a majority runs, but none of them has usable rows */
    SERVICE_NO_MAJORITY, /* too many voters are down, or have lost their replica */
    SERVICE_COUNT
};

/* How one node stands in a group. */
enum seat_state {
    SEAT_OK,
    SEAT_DOWN,
    SEAT_REMOVED, /* it has left the ring */
    SEAT_SILENT,  /* it is not known to be down, but has sent no report */
    SEAT_OPENING,
    SEAT_BROKEN,
    SEAT_LOST,     /* it no longer has the replica that the configuration names */
    SEAT_RESTORED, /* it has the data, but under a new voter id */
    SEAT_JOINING,  /* the ring wants it, and it is no voter yet */
    SEAT_DAMAGED,
    SEAT_LAGGING,
    SEAT_UNFIT,
    SEAT_LEAVING, /* the ring no longer wants it */
    SEAT_COUNT
};

struct group_seat {
    struct node_id node;
    uint16_t member;                          /* in the view, or RING_NO_OWNER */
    const struct group_member_status *listed; /* in the configuration; NULL: only wanted */
    bool wanted;
    bool non_voting; /* it is wanted as a learner that is never promoted */
    bool present;    /* it runs the replica that the configuration names */
    enum seat_state state;
};

struct group_health {
    enum group_service service;
    bool written;  /* a client has changed the database at some time */
    bool stuck;    /* starting the nodes that are down will not make it serve */
    bool fenced;   /* all replicas that report are from before the database's last failover */
    bool cut_off;  /* it serves, but this node is not linked with its leader */
    bool moving;   /* its members are not yet the nodes that the ring wants */
    bool remote;   /* it has voters in other data centres, and all local ones run */
    bool isolated; /* half of its voters, or more, are in data centres that are cut off */
    bool
        needs_local; /* remote voters are missing, so that its majority depends on every local one */
    uint16_t leader; /* in the view, or RING_NO_OWNER */
    /* The leader's report, else that of the most advanced replica, else NULL. */
    const struct group_status *best;
    uint64_t requests_per_ks; /* summed over the replicas, because the leader may have changed */
    uint32_t voters, present; /* of its configuration */
    uint32_t seat_count;
    struct group_seat seats[GROUP_SEATS]; /* the wanted ones first */
};

/* The reports of one poll, by index in the view. NULL: none arrived. */
struct group_reports {
    const struct ring_view *view;
    const struct ring_index *index;
    const struct report *const *report;
    const uint8_t *contact; /* of struct report_poll; may be NULL */
};

static inline bool admin_group_seat_is_remote(const struct ring_view *v, const struct group_seat *s)
{
    return s->member != RING_NO_OWNER && datacenter_is_remote(v, s->member);
}

/* Judge a bootstrapped group. A member lags unless it has synced the entries that were committed when a poll
 * of this request first reached the leader. *target keeps that index, and is 0 at first. `out` points into
 * the reports. */
void admin_group_assess(const struct group_reports *r, struct group_id group, uint64_t *target,
                        struct group_health *out);

/* Do the links between two members work in both directions? A request needs both, because its answer
 * travels on the link of the member that answers. A member without a report is given the benefit of the doubt. */
bool admin_group_linked(const struct group_reports *r, uint16_t a, uint16_t b);

/* The replica that a member reports, if it is open. Otherwise NULL. */
const struct group_status *admin_group_replica(const struct group_reports *r, uint16_t member,
                                               struct group_id group);

static inline bool admin_group_is_lost(const struct group_health *h)
{
    return h->service == SERVICE_NO_MAJORITY || h->service == SERVICE_DAMAGED;
}

/* Could a forced recovery start from this replica? Not if a superseded history has split it further. */
static inline bool admin_group_can_recover(const struct ring_view *v, struct group_id group,
                                           const struct group_status *s)
{
    const struct ring_shards *map = &v->shards[group_database(group)];

    return s->recoverable && (s->shards.failover == map->failover || s->shards.bits <= map->bits);
}

/* Compare by (failover ID, era, last_term, last_index). */
bool admin_group_is_ahead(const struct group_status *a, const struct group_status *b);

/* A bit for each linearizable database. */
uint32_t admin_group_all(const struct ring_view *v);

/* "1-3,7" for a set of bits. Both return `out`. */
const char *admin_group_numbers(uint32_t databases, char out[GROUP_LIST_TEXT]);
/* "database 1" or "databases 1-3,7". */
const char *admin_group_list(uint32_t databases, char out[GROUP_LIST_TEXT]);

/* Does it serve, although a member is no caught-up voter? */
bool admin_group_is_degraded(const struct group_health *h);

const char *admin_group_seat_text(enum seat_state state);
const char *admin_group_state_text(const struct group_health *h);

#endif
