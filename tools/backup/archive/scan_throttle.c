/* The pauses of a scan that cannot keep its interval. See scan_throttle.h. */
#include "tools/backup/archive/scan_throttle.h"

#include "base/number.h"

/* With fewer changes, a late point is due to a slow link or a fault, and a pause would save no work. */
enum { CHANGES_MIN = 10000, KEYS_PER_CHANGE_MAX = 4 };

uint64_t scan_throttle_pause_us(struct scan_throttle *t, uint64_t interval_us,
                                struct scan_work partition)
{
    uint64_t share_us = interval_us / t->partitions;

    t->done++;
    t->total.us += partition.us;
    t->total.keys += partition.keys;
    t->total.changes += partition.changes;
    bool is_late = partition.us > share_us && t->total.us > share_us * t->done;
    bool is_heavy = t->total.changes >= max_u64(t->total.keys / KEYS_PER_CHANGE_MAX, CHANGES_MIN);

    if (interval_us == 0 || !is_late || !is_heavy)
        return 0;
    return min_u64(partition.us - share_us, SCAN_THROTTLE_MAX_US / t->partitions);
}
