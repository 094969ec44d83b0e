/* What would one data centre lack of a database if another one were destroyed now? Status, health, the metrics and the plan
 * of a forced removal all show this answer. It may be worse than the truth, but never better. Runs in gossipd.
 *
 *   LOSS_NOTHING     It has every acknowledged write.
 *   LOSS_SINCE       It has every write that was acknowledged more than lag_ms before health.polled_ms.
 *   LOSS_UNKNOWN     It may lack writes of any age.
 *   LOSS_EVERYTHING  It has no copy from which the database could be served.
 *
 * The sources are core/available/handoff/ship_gaps.h, core/linearizable/group/group_watermark.h and core/linearizable/follower/group_fresh.c.
 * Each measures an age on one node's monotonic clock. The wall clock only turns the result into a date. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_LOSS_H
#define CLOCKWISE_GOSSIPD_HEALTH_LOSS_H

#include "gossipd/health/admin_health.h"

#define LOSS_TEXT 128

struct loss {
    enum loss_kind kind;
    uint64_t lag_ms; /* 0 unless LOSS_SINCE */
};

/* A node that sends no report is as far behind as its last gossip digest said, plus the time since then. */
void loss_read_digests(const struct membership *m, uint64_t polled_us, struct health *h);

/* `from` and `to` are different data centres. A linearizable database needs h->groups. */
struct loss loss_of(const struct health *h, uint32_t database, uint8_t from, uint8_t to);

/* The same, without the writes of database 0 that have arrived, and that only nodes which are down may have. */
struct loss loss_by_lag(const struct health *h, uint32_t database, uint8_t from, uint8_t to);

/* The answer for all data centres that would remain: that of the best one. */
struct loss loss_without(const struct health *h, uint32_t database, uint8_t from);

/* The answers for each database, from each data centre that accepts its writes to each other one. They are sorted by
 * `from`, `to` and database. Returns their number. */
uint32_t loss_list(const struct health *h, struct status_loss out[STATUS_LOSSES]);

/* "nothing", "the writes since TIME (AGE)", "unknown" or "everything". */
const char *loss_text(const struct health *h, struct loss loss, char out[LOSS_TEXT]);

/* The table of `clockwise cluster status`, and the members of the JSON object that is open. */
void loss_print(const struct health *h, FILE *out);
void loss_json(const struct health *h, struct json *j);

#endif
