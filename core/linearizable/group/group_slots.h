/* Replication slots, as in PostgreSQL: where in the log each backup archive continues. This is a format on disk and in the log. Pure.
 *
 *   row     key    value
 *   slots   0x0c   up to GROUP_SLOTS records of struct group_slot, the most recently saved one first
 *
 * The row is replicated like any other, so every replica keeps the same part of the log, also after a restart.
 * core/linearizable/copy/group_archive.h writes it, and the disk reads it. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_SLOTS_H
#define CLOCKWISE_CORE_GROUP_GROUP_SLOTS_H

#include "base/varint_record.h"

enum { GROUP_SLOTS = 4, GROUP_SLOTS_SPACE = 0x0c };

/* The log leads from one state of the rows to another only while these stay the same. */
struct group_timeline {
    uint64_t era, shard_bits, epoch, script_epoch;
};

#define GROUP_TIMELINE_FIELDS(F)                                                                   \
    F(timeline.era) F(timeline.shard_bits) F(timeline.epoch) F(timeline.script_epoch)

/* A recovery point has the effects of the entries up to `index`. The tool chooses the ID at random. 0: there is none. */
struct group_slot_point {
    uint64_t id, index;
};

/* The tool saves a point here before it stores it. It may be killed in between, so the previous point stays too. */
struct group_slot {
    uint64_t archive;
    struct group_timeline timeline;
    struct group_slot_point stored, pending;
};

#define GROUP_SLOT_FIELDS(F)                                                                       \
    F(archive) GROUP_TIMELINE_FIELDS(F) F(stored.id) F(stored.index) F(pending.id) F(pending.index)
VARINT_RECORD(group_slot, GROUP_SLOT_FIELDS);

#define GROUP_SLOTS_BYTES (GROUP_SLOTS * VARINT_RECORD_MAX(group_slot))

static inline struct slice group_slots_key(void)
{
    static const uint8_t key = GROUP_SLOTS_SPACE;

    return slice_of(&key, 1);
}

/* The archives need the entries after the returned index, which is UINT64_MAX if they need none. A point before the base of
 * the log cannot be continued, so an abandoned archive stops holding the log back. */
static inline uint64_t group_slots_log_needed(struct slice row, uint64_t base_index)
{
    uint64_t needed = UINT64_MAX;
    struct group_slot slot;

    while (group_slot_unpack(&row, &slot)) {
        const struct group_slot_point points[] = {slot.stored, slot.pending};

        for (size_t i = 0; i < 2; i++)
            if (points[i].id != 0 && points[i].index >= base_index && points[i].index < needed)
                needed = points[i].index;
    }
    return needed;
}

#endif
