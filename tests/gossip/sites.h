/* Simulated data centres for datacenters.c: nodes with disks, gossipd's part in a change, faults, and the invariants. */
#ifndef CLOCKWISE_TESTS_GOSSIP_SITES_H
#define CLOCKWISE_TESTS_GOSSIP_SITES_H

#include "core/member/member_datacenter.h"
#include "tests/unit/kit/member_kit.h"

#define SITES      (KIT_SITES - 1) /* the last is left for a node with a path of its own */
#define SITE_NODES 8
#define NO_SITE    SITES

struct site {
    char name[LIMIT_NAME];
    unsigned first, count; /* its nodes */
    uint64_t seeds;        /* a bit for each node */
    uint64_t id;           /* 0: none of its nodes has had a ring yet */
    bool removed;          /* with a commit that the other sites must obey */
    bool stopped;          /* its nodes are not restarted */
    uint8_t ever_cut;      /* a bit for each site */
};

struct site_node {
    struct buf disk;
    unsigned site;
    bool exited;         /* its data centre is gone */
    uint8_t state;       /* enum datacenter_state, at the last step */
    uint32_t done;       /* a bit for each state in which it has done its part */
    uint64_t done_at_us; /* in the present state */
    uint8_t gone;        /* a bit for each site that it has known to be gone */
};

struct sites {
    struct kit kit;
    unsigned count, nodes;
    struct site site[SITES];
    struct site_node node[KIT_NODES];
    /* No packet is lost outside a cut, and no node restarts. Then every suspicion without a cause is a failure. */
    bool strict;
    const char *failure; /* the first invariant that was violated */
};

#define FOR_NODES(i, w, s)                                                                         \
    for (unsigned i = (w)->site[s].first; i < (w)->site[s].first + (w)->site[s].count; i++)

void sites_open(struct sites *w, uint64_t seed);
void sites_close(struct sites *w);

static inline unsigned sites_draw(struct sites *w, uint64_t below)
{
    return (unsigned)rand_below(&w->kit.rand, below);
}

/* A site whose nodes have not started yet, and are their own seeds. `name` NULL: a new one. */
unsigned sites_add(struct sites *w, const char *name, unsigned nodes);
void sites_start(struct sites *w, unsigned node);
void sites_stop(struct sites *w, unsigned node);
void sites_run(struct sites *w, uint64_t us);

/* False if the condition does not come true in time. */
bool sites_await(struct sites *w, uint64_t us, bool (*condition)(const struct sites *w));

/* `to` no longer hears `from`. */
void sites_cut_one_way(struct sites *w, unsigned from, unsigned to);
void sites_cut(struct sites *w, unsigned a, unsigned b);
void sites_isolate(struct sites *w, unsigned site);
void sites_cut_at_random(struct sites *w);
void sites_heal(struct sites *w);

/* Run with random cuts, crashes and restarts. Afterwards the network is whole and the crashed nodes run again. */
void sites_disturb(struct sites *w, uint64_t us);

/* Stage, plan and commit on a node. False if that is refused. */
bool sites_commit(struct sites *w, unsigned node, enum ring_change_kind kind, unsigned site);

/* Do all running nodes hold each other for alive? */
bool sites_are_connected(const struct sites *w);

/* Is every site active or gone, with the same list and the same rings on all running nodes? */
bool sites_are_settled(const struct sites *w);

#endif
