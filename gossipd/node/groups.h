/* The bootstrap of the linearizable databases, in gossipd. The rules are in core/member/group_bootstrap.h. This module
 * supplies the disk, on a background thread, and the messages for operators. */
#ifndef CLOCKWISE_GOSSIPD_NODE_GROUPS_H
#define CLOCKWISE_GOSSIPD_NODE_GROUPS_H

#include "core/member/group_bootstrap.h"
#include "gossipd/node/warnings.h"
#include "ipc/aside.h"

struct gossipd;

struct groups {
    struct group_bootstrap bootstrap;
    struct aside disk;
    struct loop_timer timer;
    struct loop_task task, failed_task;
    struct ring_view view; /* for placing the groups */
    struct ring_index index;
};

/* Load the founding record, after the saved ring. Exits if the record contradicts the configuration. Blocks. */
void groups_open(struct gossipd *g);
void groups_close(struct gossipd *g);

/* Advance the bootstrap and the shard map at the end of this iteration of the event loop. */
void groups_wake(struct gossipd *g);

/* -ERR_FORMAT for values that no member sends. */
int groups_receive(struct gossipd *g, const struct node_id *sender,
                   const struct gossip_FOUNDING *m);

void groups_fill_view(const struct gossipd *g, struct ring_groups *out);

/* While this is true, the ring is neither saved nor published: see group_bootstrap_is_foreign(). */
bool groups_hold_ring(const struct gossipd *g);

/* The number of databases of which this node's workers still have a replica, or may have one. */
uint32_t groups_replicas_held(struct gossipd *g);

/* Log an error if a replica on this node holds keys. It blocks, so call it only before an exit. */
void groups_warn_of_keys(const struct gossipd *g);

/* See group_bootstrap_is_lost() and group_bootstrap_force(). */
bool groups_are_lost(const struct gossipd *g);
void groups_force(struct gossipd *g);

/* Are the groups bootstrapped? If not, `text` says what the bootstrap waits for, and names the members:
 * "waiting for db3 to finish the next step". group_bootstrap_waits_for() gives the reason for each member. */
bool groups_describe(const struct gossipd *g, char *text, size_t size);

void groups_warnings(struct gossipd *g, warning_fn *each, void *arg);

#endif
