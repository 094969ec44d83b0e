/* Decides from the members' reports and the index which ranges of a partition a recovery point must read. */
#ifndef CLOCKWISE_TOOLS_BACKUP_ARCHIVE_CHANGE_RANGES_H
#define CLOCKWISE_TOOLS_BACKUP_ARCHIVE_CHANGE_RANGES_H

#include "tools/backup/archive/key_index.h"
#include "tools/backup/cluster/key_scan.h"

/* The cursor of this source's last report, or an empty one. */
struct slice change_ranges_cursor(const struct key_index *x, uint32_t partition, uint64_t source);

/* Replace *ranges by sorted, disjoint struct position_range, and the partition's cursors by those of the reports. The ranges
 * also cover the keys that have expired by `now_ms`. 0, -ERR_FORMAT for a malformed report, or an error of the index. */
int change_ranges_select(struct key_index *x, uint32_t partition, uint64_t now_ms,
                         const struct key_scan_report *reports, uint32_t count, struct buf *ranges);

/* Have the next point read the slot of this position, whether it changes or not. */
void change_ranges_revisit(struct key_index *x, const struct position *position);

#endif
