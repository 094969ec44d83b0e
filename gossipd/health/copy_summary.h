/* The copies of data that are in progress, as operators see them. Those of one database to one node are summed over its
 * partitions or shards. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_COPY_SUMMARY_H
#define CLOCKWISE_GOSSIPD_HEALTH_COPY_SUMMARY_H

#include "gossipd/health/admin_health.h"

/* Fill h->copies_running from the reports, and add the findings. The rates come from the progress between calls. */
void copy_summary_check(struct health *h, uint64_t now_us);

/* Append the first copies to a list of reasons. */
void copy_summary_print(const struct health *h, FILE *out);

/* The member "transfers" of the JSON object that is open. */
void copy_summary_json(const struct health *h, struct json *j);

#endif
