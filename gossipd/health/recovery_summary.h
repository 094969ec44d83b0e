/* What forced recoveries have left in the sharded databases: repairs in progress, and torn transactions. Runs in gossipd. The
 * groups of the health are assessed, and `databases` has a bit for each database. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_RECOVERY_SUMMARY_H
#define CLOCKWISE_GOSSIPD_HEALTH_RECOVERY_SUMMARY_H

#include "gossipd/health/admin_health.h"

/* Is one of these still being repaired or audited? */
bool recovery_summary_is_pending(const struct health *h, uint32_t databases);

/* The outcome of a recovery: a line for each sharded database, or the member "torn_transactions". */
void recovery_summary_print(const struct health *h, uint32_t databases, FILE *out);
void recovery_summary_json(const struct health *h, uint32_t databases, struct json *j);

/* Add notes. They never change the verdict. */
void recovery_summary_check(struct health *h);

#endif
