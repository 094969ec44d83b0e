/* Reports the large collections of database 0 that no replica can repair. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_LOST_PAGES_H
#define CLOCKWISE_GOSSIPD_HEALTH_LOST_PAGES_H

#include "gossipd/health/admin_health.h"

void lost_pages_check(const struct gossipd *g, bool names_keys, struct health *h);

#endif
