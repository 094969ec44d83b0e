/* The size and the state of each database in the whole cluster, from the members' reports. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_ADMIN_DATABASE_H
#define CLOCKWISE_GOSSIPD_HEALTH_ADMIN_DATABASE_H

#include "gossipd/health/admin_health.h"

#define DATABASES_ALL UINT32_MAX

bool admin_database_exists(const struct health *h, uint32_t db);

/* Fill in all LIMIT_DATABASES sizes. That of a linearizable database is the sum over its shards. That of an available
 * database 0 is extrapolated from the replicas that are in sync. */
void admin_database_sizes(const struct health *h, struct status_database *sizes);

/* The output of `clockwise database list`: a table, an overview of each sharded database, and a line for each reason why
 * databases do not serve. `databases` is DATABASES_ALL, or the bit of one, whose shards are then all listed. */
void admin_database_print(struct gossipd *g, const struct health *h,
                          const struct status_database *sizes, uint32_t databases, FILE *out);

/* The same as the member "databases" of the JSON object that is open. It lists either all shards or none. */
void admin_database_json(const struct health *h, const struct status_database *sizes,
                         uint32_t databases, bool with_shards, struct json *j);

#endif
