/* The two questions of `clockwise database shard`. Neither changes anything. Runs in gossipd.
 *
 *   CAN-SHARD DB COUNT [ORDERED]      an error if CW.SHARD would fail or a member has no room; otherwise notes
 *   SHARDS-READY DB COUNT [ORDERED]   TRYAGAIN until every live member has the map, and every shard serves with all its
 *                                     voters on live members */
#ifndef CLOCKWISE_GOSSIPD_ADMIN_SHARD_H
#define CLOCKWISE_GOSSIPD_ADMIN_SHARD_H

#include "gossipd/gossipd.h"

#include <stdio.h>

struct admin_request;

/* The verbs, with the meaning of admin_run(). */
bool admin_shard_check(struct gossipd *g, struct admin_request *r, FILE *out);
bool admin_shard_ready(struct gossipd *g, struct admin_request *r, FILE *out);

#endif
