/* Waits until the writes of an available database 0 have crossed between data centres, by the "losses" in the cluster's
 * status. Those need the permission for CW.CLUSTER, and stand still while a sending node is down. So callers
 * must be able to do without. */
#ifndef CLOCKWISE_TOOLS_BACKUP_CLUSTER_WATERMARK_H
#define CLOCKWISE_TOOLS_BACKUP_CLUSTER_WATERMARK_H

#include "tools/backup/cluster/job.h"

enum watermark_direction { WATERMARK_INBOUND, WATERMARK_OUTBOUND };

/* Wait for the writes so far, from each remote data centre to the local one or the other way. It gives up when no watermark
 * has risen for `timeout_us`. *confirmed gets a bit for each data centre that is done. After false, the reason has been printed. */
bool watermark_await(struct job *job, enum watermark_direction direction, uint64_t timeout_us,
                     uint32_t *confirmed);

#endif
