/* Changes of the ring in the simulator: see sim.h. Shared by ring*.c alone. */
#ifndef CLOCKWISE_TESTS_SIM_RING_H
#define CLOCKWISE_TESTS_SIM_RING_H

#include "core/available/object/horizon.h"
#include "core/ring/ring_change.h"
#include "tests/sim/sim.h"

#define RINGS 256 /* documents that are remembered */

struct ring_node {
    struct ring_progress progress[SIM_RING_NODES];
    uint64_t phase_since[SIM_PARTITIONS];  /* of the phase that agreements count in */
    struct horizon agreed[SIM_PARTITIONS]; /* of vnode 0: simulated copies are of no id */
    bool copying[SIM_PARTITIONS][SIM_RING_NODES];
    /* As a holder of what is surplus. */
    uint32_t handed[SIM_PARTITIONS]; /* bits of nodes that have it as it is */
    uint64_t written_at[SIM_PARTITIONS];
    const struct blob *seen[SIM_KEYS]; /* when it was looked at last */
    uint64_t seen_stored_us[SIM_KEYS]; /* a later blob can have the same address */
};

struct ring_sim {
    struct ring_node node[SIM_RING_NODES];
    uint64_t gossip_us, copy_us,
        admin_us; /* between two words, looks at what is to be copied, changes */
    uint64_t deaf_until[SIM_RING_NODES]; /* its gossip does not get through, though all else does */
    uint64_t late_until[SIM_RING_NODES]; /* that of others does not reach it */
    uint8_t late_from[SIM_RING_NODES];   /* the phase in which that begins; 0: in none */
    unsigned changes;                    /* still to be committed */
    bool aims;                           /* what breaks is often what a change depends on */
    bool swaps;                          /* plans swap any number of running nodes for spares */
    unsigned commits, superseded, completions, handed_over;
    struct {
        uint64_t epoch, hash;
        struct node_id proposer;
    } rings[RINGS];
    unsigned ring_count;
};

/* ---- ring.c */

static inline struct ring_view *view_of(struct sim *s, unsigned n)
{
    return &s->node[n].view;
}

/* ---- ring_fault.c: what breaks just where a change depends on it. */

/* Nodes go deaf, now and then. */
void ring_fault_start(struct sim *s);
/* The node has just committed a change: perhaps something that it depends on breaks soon. */
void ring_fault_commit(struct sim *s, unsigned node);
/* A plan replaces these running nodes, one bit each. Some of them may be cut off together, and go on serving. */
void ring_fault_swap(struct sim *s, uint32_t replaced);
/* The node sees a partition in another phase than before. */
void ring_fault_phase(struct sim *s, unsigned node, uint8_t phase);
/* After chaos everybody hears again. */
void ring_fault_heal(struct sim *s);

#endif
