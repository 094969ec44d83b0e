/* Notes about splits: those that run or have stopped, and those that would help. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_SHARD_ADVICE_H
#define CLOCKWISE_GOSSIPD_HEALTH_SHARD_ADVICE_H

#include "gossipd/health/admin_health.h"

/* Add them to a health whose groups are assessed. They never change the verdict. Only with `names_keys` may one name a key. */
void shard_advice_check(struct health *h, bool names_keys);

/* The workers of a database's home. */
uint32_t shard_advice_workers(const struct ring_view *v, uint32_t database);

#endif
