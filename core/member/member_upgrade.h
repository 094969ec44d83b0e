/* The protocol version in force, which only rises. Pure.
 *
 * A node offers the newest version that its build, its protocol_max and the cluster's hold allow. A version then passes
 * through three stages at each node:
 *
 *   reached   All members offer it. The node never offers less again, and refuses nodes that do.
 *   stored    The node's data directory says so, and older builds refuse that directory.
 *   in force  All members have stored it. Only now does a view show it, so no directory gets data that is newer than it says.
 *
 * One member's word is enough to follow it to a stage. To be the first, a node must have heard from every member since its
 * own start, and all must be up: a saved offer may be older than a hold or a rollback.
 *
 * The hold is a last-writer-wins register. Each DIGEST carries it, with the sender's stages. */
#ifndef CLOCKWISE_CORE_MEMBER_MEMBER_UPGRADE_H
#define CLOCKWISE_CORE_MEMBER_MEMBER_UPGRADE_H

#include "core/ring/ring.h"

struct membership;

/* What a node stores and gossips. All zero for a new node. */
struct upgrade_state {
    uint8_t reached, in_force;
    uint8_t hold; /* no node offers more; 0: no hold */
    uint64_t hold_version;
};

struct member_upgrade {
    struct upgrade_state state;
    uint8_t stored;
    uint8_t allowed; /* by the build and protocol_max; 0 before member_upgrade_begin() */
    uint8_t
        limit; /* the same, but a reload only lowers it: the step cannot be undone, so it needs an order */
};

/* Call this after the saved ring has been loaded. `last_offer` is this node's in that ring, or 0. The host must stop if
 * state.reached then exceeds `allowed`. */
void member_upgrade_begin(struct membership *m, struct upgrade_state saved, uint8_t last_offer);

/* Act on what the members have said. The host calls this before it saves or publishes anything. */
void member_upgrade_step(struct membership *m);

/* A state with this value of `reached` is on disk. */
void member_upgrade_stored(struct membership *m, uint8_t version);

/* A reload has read this protocol_max, which is at least state.reached. */
void member_upgrade_allow(struct membership *m, uint8_t version);

/* Hold the cluster at a version. 0 ends the hold, and lets each node offer all that it is allowed to. */
void member_upgrade_order(struct membership *m, uint8_t hold);

/* Exchange DIGESTs with all nodes that are up, without waiting for the round of probes. */
void member_upgrade_announce(struct membership *m);

/* Make ring_protocol() of a view equal the version in force, unless a member is unknown. */
void member_upgrade_fill_view(const struct membership *m, struct ring_view *v);

/* Does an upgrade wait for this member of a view? */
static inline bool member_upgrade_counts(const struct member *m)
{
    return m->state == MEMBER_LEFT ? m->lingers != 0 : m->going != MEMBER_GONE;
}

static inline bool upgrade_state_equal(struct upgrade_state a, struct upgrade_state b)
{
    return a.reached == b.reached && a.in_force == b.in_force && a.hold == b.hold &&
           a.hold_version == b.hold_version;
}

#endif
