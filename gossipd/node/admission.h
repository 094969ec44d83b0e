/* Keeps unknown nodes out of a cluster that has a password but no secret. Runs in gossipd.
 *
 * The supervisor lets no such cluster form (supervisor/peer_secret.h). But an existing one can be upgraded, or get its
 * password by a command. Workers and antientropyd talk only to the nodes of the ring, so gossip is the only way in. */
#ifndef CLOCKWISE_GOSSIPD_NODE_ADMISSION_H
#define CLOCKWISE_GOSSIPD_NODE_ADMISSION_H

#include "gossipd/node/gossipd.h"

/* Does this node of a ring ignore the nodes that have never been in it? */
bool admission_is_closed(struct gossipd *g);

/* May a packet of this sender be read? A refusal is logged. */
bool admission_allows(struct gossipd *g, const struct node_id *sender, const char *address);

#endif
