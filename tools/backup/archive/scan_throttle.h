/* Decides how long `backup --follow` pauses between the partitions of database 0. Pure.
 *
 * If clients overwrite much of the database in each interval, points cost about a full scan each and run back to back. A slower
 * scan then leaves the clients more of the nodes, and adds little to the next point. */
#ifndef CLOCKWISE_TOOLS_BACKUP_ARCHIVE_SCAN_THROTTLE_H
#define CLOCKWISE_TOOLS_BACKUP_ARCHIVE_SCAN_THROTTLE_H

#include <stdint.h>

/* The sum of a point's pauses, at most. A point is overdue only after more than a minute. */
#define SCAN_THROTTLE_MAX_US 20000000u

struct scan_work {
    uint64_t us; /* without pauses */
    uint64_t keys, changes;
};

/* Initialize it as {.partitions = N} for each point. */
struct scan_throttle {
    uint32_t partitions, done;
    struct scan_work total;
};

/* Count a finished partition, and return the pause after it. An interval of 0 means no pauses. */
uint64_t scan_throttle_pause_us(struct scan_throttle *t, uint64_t interval_us,
                                struct scan_work partition);

#endif
