/* Tells the cluster of a new recovery point, so that health, the metrics and the status page show its age. */
#ifndef CLOCKWISE_TOOLS_BACKUP_ARCHIVE_POINT_REPORT_H
#define CLOCKWISE_TOOLS_BACKUP_ARCHIVE_POINT_REPORT_H

#include "core/member/archive_list.h"
#include "tools/backup/cluster/job.h"
#include "tools/backup/format/point.h"

/* Both use job->node, on which no reply may be pending. `archive` is as on the command line, and `every_ms` may be 0. */

/* Call this once the point is safely stored. A failure is only a warning, because the point exists anyway.
 * `has_stale_catalog`: the last copy of the users or of the scripts has failed. */
void point_report_send(struct job *job, const char *archive, uint64_t every_ms,
                       const struct point *point, bool has_stale_catalog);

/* Report the writer's state without a point, so that the cluster also misses a first point. It prints nothing. */
void point_report_state(struct job *job, const char *archive, uint64_t every_ms,
                        enum archive_list_state state);

#endif
