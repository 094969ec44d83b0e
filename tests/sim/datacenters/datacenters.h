/* The runs of a seed that have two to four data centres. They use the nodes, clients, faults and oracle of sim.h, with the
 * real shipping, relay, watermark and repair policy. Only membership is a model: build/gossip-sim tests the real one.
 *
 *   view.c     a node's ring view, from what it knows
 *   gossip.c   how that knowledge spreads; a data centre's own steps
 *   change.c   ring changes within a data centre
 *   admin.c    cuts, and administrators who add, remove and destroy data centres
 *   clients.c  who uses which key where; reads with AFTER
 *   check.c    what must hold between data centres
 *   loss.c     the shipping watermark
 *   scenes.c   staged races that chance seldom brings about
 *   run.c      set-up, chaos, healing and the final checks */
#ifndef CLOCKWISE_TESTS_SIM_DATACENTERS_DATACENTERS_H
#define CLOCKWISE_TESTS_SIM_DATACENTERS_DATACENTERS_H

#include "core/available/handoff/ship_gaps.h"
#include "core/ring/datacenter.h"
#include "tests/sim/repair.h"

enum {
    DC_NONE = SIM_SITES,
    DC_NODES = 5, /* at most */
    DC_Q_BITS = 3,
    DC_PARTITIONS = 1 << DC_Q_BITS,
    DC_REPLICAS = 3,
    DC_HOT_KEYS = 4,  /* the first keys are written all the time, and the others in rare bursts */
    DC_SKEW_MS = 1000 /* no clock is further from the true time */
};

/* Member i is the data centre's node i. */
struct dc_ring {
    uint64_t epoch; /* 0: not known */
    uint8_t proposer, count;
    uint8_t going[DC_NODES];
    bool left[DC_NODES], written_off[DC_NODES];
    uint16_t weight[DC_NODES];
    uint16_t owner[DC_PARTITIONS], next[DC_PARTITIONS];
};

/* What gossip carries. `step` and `done` are about the members and the ring of the sender's data centre. */
struct knowledge {
    uint8_t state[SIM_SITES]; /* enum datacenter_state; WAITING: not listed */
    struct dc_ring ring[SIM_SITES];
    uint8_t step[DC_NODES][DC_PARTITIONS];
    uint8_t done[DC_NODES]; /* the state that the member has finished */
};

struct dc_node {
    struct knowledge known;
    uint32_t faulty;              /* a bit for each node */
    uint64_t heard_us[SIM_NODES]; /* when a remote node was last reachable */
    uint64_t confirmed_us;        /* when an active data centre last had the same list */
    uint64_t deaf_until;          /* it hears nothing about other data centres */
    uint64_t change_ms, fenced_ms[DC_PARTITIONS]; /* wall times of the ring change in flight */
    uint64_t topology_us;                         /* when its ring or its list last changed */
    struct ship_gaps gaps[SIM_WORKERS][SIM_SITES];
};

struct dc {
    unsigned first, nodes;
    unsigned initial_nodes; /* of its ring; the other nodes are spares */
    uint8_t state;          /* the highest that any node knows */
    unsigned dead;          /* a node that has died for good, or SIM_NODES */
    bool destroyed;         /* or cut off until it is removed */
    /* The events of strict keys that a write quorum here has acknowledged; the same when a join was committed. */
    struct bits settled[SIM_KEYS], settled_at_join[SIM_KEYS];
    struct bits arrived[SIM_KEYS]; /* the events that check_arrived() has found here */
    uint32_t unshipped[SIM_KEYS];  /* write requests elsewhere, less the objects sent here */
};

struct dcs {
    unsigned count;
    struct dc dc[SIM_SITES];
    struct dc_node node[SIM_NODES];
    /* The parts in this run, or DC_NONE. The anchor never goes. */
    unsigned anchor, joiner, leaver, doomed;
    uint64_t gossip_us, detect_us;
    bool ships_edits; /* no page may cross between data centres */
    bool faultless;   /* nothing at all goes wrong or changes */
    bool aims;        /* a cut often follows a change at once */
    bool retired;     /* the data centres that are gone stay switched off */
};

static inline bool dc_is_listed(uint8_t state)
{
    return state >= DATACENTER_JOINING && state <= DATACENTER_DRAINING;
}

static inline bool dc_is_gone(uint8_t state)
{
    return state >= DATACENTER_LEFT;
}

static inline bool dc_is_serving(uint8_t state)
{
    return state == DATACENTER_ACTIVE_ALONE || state == DATACENTER_ACTIVE;
}

static inline struct dc *dc_of(const struct sim *s, unsigned node)
{
    return &s->dcs->dc[s->node[node].site];
}

static inline struct dc_ring *dc_own_ring(const struct sim *s, unsigned node)
{
    return &s->dcs->node[node].known.ring[s->node[node].site];
}

/* A spare, or a node that has been destroyed or switched off. */
static inline bool dc_node_is_off(const struct sim *s, unsigned node)
{
    return (s->removed >> node & 1) != 0;
}

#define FOR_DC_NODES(s, index, n)                                                                  \
    for (unsigned n = (s)->dcs->dc[index].first;                                                   \
         n < (s)->dcs->dc[index].first + (s)->dcs->dc[index].nodes; n++)

/* After this long a watermark would have passed a write, if nothing held it back. */
static inline uint64_t dc_long_us(const struct sim *s)
{
    return MS(s->conf.late_after_ms + 2 * DC_SKEW_MS) + 2 * s->repair_interval_us;
}

/* --- view.c --- */

/* Make *v a view of this ring alone, as `self` would have it. */
void view_of_ring(const struct sim *s, unsigned self, const struct dc_ring *ring,
                  struct ring_view *v);
struct dc_ring view_to_ring(const struct ring_view *v);
/* Rebuild the node's view from what it knows, and have its processes act on it. */
void view_publish(struct sim *s, unsigned node);

/* --- gossip.c --- */

void gossip_start(struct sim *s);
/* The node decides that a data centre has this state. */
void gossip_raise(struct sim *s, unsigned node, unsigned dc, enum datacenter_state state);

/* --- change.c --- */

enum change_kind {
    CHANGE_JOIN,
    CHANGE_LEAVE,
    CHANGE_SWAP,
    CHANGE_WEIGHT,
    CHANGE_REMOVE,
    CHANGE_KINDS
};

/* The node takes a newer ring of its own data centre. The caller publishes the view. */
void change_adopt(struct sim *s, unsigned node, const struct dc_ring *ring);
/* Set the phases of the node's view. Returns whether one has changed. */
bool change_set_phases(struct sim *s, unsigned node);
/* Take the steps that the node's sync times and the other members' steps allow. */
void change_advance(struct sim *s, unsigned node);
/* Do all nodes of the data centre have one ring, without a change in flight? */
bool change_is_settled(const struct sim *s, unsigned dc);
/* Commit a change at a node. `member` leaves, dies or gets another weight. false: it is not possible now. */
bool change_commit(struct sim *s, unsigned node, enum change_kind kind, unsigned member);

/* --- admin.c --- */

/* Nothing gets from one data centre to another; between one and all others. */
void admin_cut(struct sim *s, unsigned from, unsigned to, uint64_t duration);
void admin_isolate(struct sim *s, unsigned dc, uint64_t duration);
/* Switch all nodes of a data centre off for good; on again. */
void admin_switch_off(struct sim *s, unsigned dc);
void admin_switch_on(struct sim *s, unsigned dc);
/* A data centre's ring or state has changed: perhaps a fault follows. */
void admin_aim(struct sim *s, unsigned dc);
/* A node has died for good. The operator repeats each commit that it had told no other node. */
void admin_repeat_lost_commits(struct sim *s);
/* Plan the cuts and changes of a chaos that lasts so long. */
void admin_start(struct sim *s, uint64_t duration);

/* --- clients.c --- */

void dc_start_clients(struct sim *s, uint64_t duration);

/* --- check.c --- */

/* A data centre has just reached this state at the first node. */
void check_dc_state(struct sim *s, unsigned dc);
/* A key whose replicas differ in the data centres that remain, as text; NULL: there is none. */
const char *check_dcs_differ(struct sim *s);
/* A node reports that a data centre has all writes of the node's own before this true wall time. */
void check_arrived(struct sim *s, unsigned node, unsigned dc, uint64_t watermark_ms);

/* --- loss.c --- */

/* NULL if every node reports that the other data centres lack nothing. */
const char *loss_find_gap(struct sim *s);

/* --- run.c --- */

struct layout {
    unsigned count, initial_nodes[SIM_SITES], spares[SIM_SITES];
    unsigned anchor, joiner, leaver, doomed;
};

/* The first half draws the settings, which the caller may change. The second starts the nodes. */
struct sim *dcs_create(const struct sim_options *options, const struct layout *layout,
                       uint64_t stream);
void dcs_boot(struct sim *s);
/* Heal everything, and make the final checks. Returns the trace. */
uint64_t dcs_finish(struct sim *s);

/* --- scenes.c --- */

/* Run the scene that the options name, or else the seed's. */
uint64_t scenes_run(const struct sim_options *options);

#endif
