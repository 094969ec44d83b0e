/* Tells the cluster of a new recovery point, so that health, the metrics and the status page show its age. */
#ifndef CLOCKWISE_TOOLS_BACKUP_ARCHIVE_POINT_REPORT_H
#define CLOCKWISE_TOOLS_BACKUP_ARCHIVE_POINT_REPORT_H

#include "tools/backup/cluster/job.h"

struct point_report {
    const char *archive;  /* as on the command line */
    uint64_t time_ms;     /* of the point, as wall time */
    uint64_t interval_ms; /* --every; 0 for a single run */
};

/* Call this once the point is safely stored. It uses job->node, on which no reply may be pending.
 * A failure is only a warning, because the point exists anyway. */
void point_report_send(struct job *job, const struct point_report *report);

#endif
