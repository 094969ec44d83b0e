/* Should a load balancer send clients to this node? Runs in gossipd.
 *
 * A node is ready if requests succeed through it, and it is not avoided for its disk or network.
 * A failing database other than 0 is excused if no other node of the data
 * centre could serve it either, because taking all nodes out would stop the other databases too.
 * So is any database that restore --db is loading. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_READINESS_H
#define CLOCKWISE_GOSSIPD_HEALTH_READINESS_H

#include "gossipd/health/admin_health.h"

/* A database that has served may fail for this long, so that an election takes no node out. */
#define READINESS_GRACE_US 2000000u

/* All zero at first. */
struct readiness {
    bool ready;
    uint32_t databases; /* a bit for each database for whose clients the node is ready */
    uint64_t grace_until_us[LIMIT_DATABASES]; /* UINT64_MAX: it served at the last update */
};

void readiness_update(struct readiness *r, const struct health *h, uint64_t now_us);

/* Is this a single node that is still creating or opening its databases? A database that has failed does not count. */
bool readiness_is_opening_alone(const struct gossipd *g, const struct health *h);

#endif
