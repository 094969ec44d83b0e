/* What an upgrade waits for. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_UPGRADE_HEALTH_H
#define CLOCKWISE_GOSSIPD_HEALTH_UPGRADE_HEALTH_H

#include "gossipd/health/admin_health.h"

/* Does a member keep the cluster below this build's protocol version? Then `why` names it, with the remedy. */
bool upgrade_health_is_blocked(const struct gossipd *g, char why[WARNING_TEXT]);

/* Add a note if this node's build has been newer than the version in force for a day. */
void upgrade_health_check(const struct gossipd *g, struct health *h);

#endif
