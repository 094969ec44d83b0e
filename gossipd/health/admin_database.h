/* The size and the state of each database in the whole cluster, from the members' reports. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_ADMIN_DATABASE_H
#define CLOCKWISE_GOSSIPD_HEALTH_ADMIN_DATABASE_H

#include "gossipd/health/admin_health.h"

/* Fill in all LIMIT_DATABASES sizes. That of a linearizable database is its leader's, or else that of the most
 * advanced replica that reports. That of an available database 0 is extrapolated from the replicas that are in
 * sync. */
void admin_database_sizes(const struct health *h, struct status_database *sizes);

/* The table of `clockwise database list`, and a line for each reason why databases do not serve. */
void admin_database_print(const struct health *h, const struct status_database *sizes, FILE *out);

/* The same as the member "databases" of the JSON object that is open. */
void admin_database_json(const struct health *h, const struct status_database *sizes,
                         struct json *j);

#endif
