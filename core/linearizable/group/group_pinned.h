/* The rows that a replica's disk always has in memory. `get` of group_disk.h never misses them, so they need no deferred read.
 *
 * They are those of a replica's status: the state row, the split row, the restore row and the report of forced recoveries. The
 * disk itself reads the replication slots. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_PINNED_H
#define CLOCKWISE_CORE_GROUP_GROUP_PINNED_H

#include "core/linearizable/data/data_split.h"
#include "core/linearizable/group/group_slots.h"
#include "core/linearizable/value/data_restore.h"

enum {
    GROUP_PINNED_ROWS = 5,
    GROUP_PINNED_BYTES = 512, /* no valid value is longer */
    GROUP_PINNED_REPORT_TABLE = 9
};

static_assert(DATA_STATE_MAX <= GROUP_PINNED_BYTES &&
                  VARINT_RECORD_MAX(data_split) <= GROUP_PINNED_BYTES,
              "the state row and the split row can be pinned");
static_assert(GROUP_SLOTS_BYTES <= GROUP_PINNED_BYTES, "the slots can be pinned");

static inline struct slice group_pinned_key(size_t index)
{
    static const uint8_t keys[GROUP_PINNED_ROWS][2] = {
        {DATA_SPACE_STATE},
        {DATA_SPACE_INTENTS, DATA_SPLIT_TABLE},
        {DATA_SPACE_INTENTS, GROUP_PINNED_REPORT_TABLE},
        {GROUP_SLOTS_SPACE},
        {DATA_RESTORE_SPACE}};

    return slice_of(keys[index], keys[index][1] == 0 ? 1 : 2);
}

/* GROUP_PINNED_ROWS for any other row. */
static inline size_t group_pinned_index(struct slice key)
{
    for (size_t i = 0; key.len <= 2 && i < GROUP_PINNED_ROWS; i++)
        if (slice_equal(key, group_pinned_key(i)))
            return i;
    return GROUP_PINNED_ROWS;
}

#endif
