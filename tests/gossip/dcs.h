/* Simulated data centres for datacenters.c: nodes with disks, gossipd's part in a change, faults, and the invariants. */
#ifndef CLOCKWISE_TESTS_GOSSIP_DCS_H
#define CLOCKWISE_TESTS_GOSSIP_DCS_H

#include "core/member/member_datacenter.h"
#include "tests/unit/kit/member_kit.h"

#define DCS      (KIT_SITES - 1) /* the last is left for a node with a path of its own */
#define DC_NODES 8
#define NO_DC    DCS

struct dc {
    char name[LIMIT_NAME];
    unsigned first, count; /* its nodes */
    uint64_t seeds;        /* a bit for each node */
    uint64_t id;           /* 0: none of its nodes has had a ring yet */
    bool removed;          /* with a commit that the other data centres must obey */
    bool stopped;          /* its nodes are not restarted */
    uint8_t ever_cut;      /* a bit for each data centre */
};

struct dc_node {
    struct buf disk;
    unsigned dc;
    bool exited;         /* its data centre is gone */
    uint8_t state;       /* enum datacenter_state, at the last step */
    uint32_t done;       /* a bit for each state in which it has done its part */
    uint64_t done_at_us; /* in the present state */
    uint8_t gone;        /* a bit for each data centre that it has known to be gone */
};

struct dcs {
    struct kit kit;
    unsigned count, nodes;
    struct dc dc[DCS];
    struct dc_node node[KIT_NODES];
    /* No packet is lost outside a cut, and no node restarts. Then every suspicion without a cause is a failure. */
    bool strict;
    const char *failure; /* the first invariant that was violated */
};

#define FOR_NODES(i, w, s)                                                                         \
    for (unsigned i = (w)->dc[s].first; i < (w)->dc[s].first + (w)->dc[s].count; i++)

void dcs_open(struct dcs *w, uint64_t seed);
void dcs_close(struct dcs *w);

static inline unsigned dcs_draw(struct dcs *w, uint64_t below)
{
    return (unsigned)rand_below(&w->kit.rand, below);
}

/* A data centre whose nodes have not started yet, and are their own seeds. `name` NULL: a new one. */
unsigned dcs_add(struct dcs *w, const char *name, unsigned nodes);
void dcs_start(struct dcs *w, unsigned node);
void dcs_stop(struct dcs *w, unsigned node);
void dcs_run(struct dcs *w, uint64_t us);

/* False if the condition does not come true in time. */
bool dcs_await(struct dcs *w, uint64_t us, bool (*condition)(const struct dcs *w));

/* `to` no longer hears `from`. */
void dcs_cut_one_way(struct dcs *w, unsigned from, unsigned to);
void dcs_cut(struct dcs *w, unsigned a, unsigned b);
void dcs_isolate(struct dcs *w, unsigned dc);
void dcs_cut_at_random(struct dcs *w);
void dcs_heal(struct dcs *w);

/* Run with random cuts, crashes and restarts. Afterwards the network is whole and the crashed nodes run again. */
void dcs_disturb(struct dcs *w, uint64_t us);

/* Stage, plan and commit on a node. False if that is refused. */
bool dcs_commit(struct dcs *w, unsigned node, enum ring_change_kind kind, unsigned dc);

/* Do all running nodes hold each other for alive? */
bool dcs_are_connected(const struct dcs *w);

/* Is every data centre active or gone, with the same list and the same rings on all running nodes? */
bool dcs_are_settled(const struct dcs *w);

#endif
