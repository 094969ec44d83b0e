/* What health and status say about the backup archives. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_ARCHIVE_HEALTH_H
#define CLOCKWISE_GOSSIPD_HEALTH_ARCHIVE_HEALTH_H

#include "gossipd/health/admin_health.h"

/* Add a finding for each archive. Call it last: tools/move/copy/evidence.c concludes from a verdict that begins with such a finding
 * that the replicas are in sync. */
void archive_health_check(struct health *h);

#define ARCHIVE_HEALTH_TEXT 400

/* What the age of the last point does not tell, as clauses that each begin with "; ". Returns `text`. */
const char *archive_health_gaps(const struct archive_list_entry *e, uint64_t wall_ms,
                                char text[ARCHIVE_HEALTH_TEXT]);

/* The member "archives" of the open object. */
void archive_health_json(const struct archive_list *list, uint64_t wall_ms, struct json *j);

#endif
