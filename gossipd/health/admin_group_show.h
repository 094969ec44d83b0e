/* The groups in `clockwise cluster status`, as a table and as JSON. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_ADMIN_GROUP_SHOW_H
#define CLOCKWISE_GOSSIPD_HEALTH_ADMIN_GROUP_SHOW_H

#include "gossipd/health/admin_health.h"

#define GROUP_MEMBERS_TEXT (GROUP_SEATS * (LIMIT_NAME + 32))

/* Both show the shards of shard_summary_choose(). The JSON array "groups" always has shard 0. */
void admin_group_show_table(struct gossipd *g, const struct health *h, FILE *out);
void admin_group_show_json(struct gossipd *g, const struct health *h, struct json *j);

/* The array "groups" with all shards of one database. */
void admin_group_show_database(struct gossipd *g, const struct health *h, uint32_t database,
                               struct json *j);

/* "db2, db3 (down), db1". The preferred leader comes first. Returns `out`. */
const char *admin_group_show_members(struct gossipd *g, const struct health *h,
                                     struct group_id group, char out[GROUP_MEMBERS_TEXT]);

#endif
