/* The shards of one linearizable database, summed up for operators. An unsharded database has one. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_SHARD_SUMMARY_H
#define CLOCKWISE_GOSSIPD_HEALTH_SHARD_SUMMARY_H

#include "gossipd/health/admin_health.h"

#define SHARDS_LEADER_TEXT (LIMIT_NAME + 16)

struct shard_summary {
    uint32_t count, serving;
    const struct group_health *worst; /* its state is the database's */
    struct status_database size;      /* a sum is known if all its parts are */
    uint64_t requests_per_ks;
    struct crossing_utilization crossing; /* of all members that report */
    uint32_t busiest, largest;            /* shards */
    uint32_t leaders;                     /* members that lead a shard */
    uint16_t led[LIMIT_MEMBERS];          /* the shards of each */
};

void shard_summary_make(const struct health *h, uint32_t database, struct shard_summary *out);

/* One shard, as status.seg and JSON have it. Its size is its leader's, or else that of the most advanced replica. */
struct status_shard shard_summary_describe(const struct health *h, struct group_id group);

/* The one member that leads all shards that serve, "3 nodes", or "-". Returns `out`. */
const char *shard_summary_leader_text(const struct health *h, const struct shard_summary *s,
                                      char out[SHARDS_LEADER_TEXT]);

/* The shards that an overview shows, in ascending order: all of a database with few, and otherwise the least healthy of
 * those that are not ok. Returns their number. */
uint32_t shard_summary_choose(const struct health *h, uint32_t database, uint8_t out[LIMIT_SHARDS]);

/* "170 degraded, 86 ok", worst first. */
void shard_summary_print_states(const struct health *h, uint32_t database, FILE *out);

#endif
