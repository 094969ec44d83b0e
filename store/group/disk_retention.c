/* Decides how much of its flushed log a replica keeps. Each reader of the log has a limit in bytes, beyond which it needs a full
 * copy instead. Runs in the event loop. docs/internals/group-store.md has the table of limits. */
#include "store/group/disk_replica.h"

#include "base/check.h"
#include "core/linearizable/group/group_slots.h"

enum {
    KEEP_SHARE = 32, /* of keep_log_bytes is kept even if no member needs it */
    ROOMY_SHARE =
        5, /* of the disk is free while one replica's log may be as large as the free space */
    CROWDED_SHARE = 4 /* of the free space is otherwise the limit for a whole database */
};

void disk_retention_set(void *context, struct raft_retention retention)
{
    ((struct disk_replica *)context)->retention = retention;
}

/* The only member has no follower to keep the log for. But while the log reaches back to the founding, it can rebuild
 * damaged rows. */
static bool needs_no_old_log(const struct disk_replica *r)
{
    return r->rows->applied.config.count == 1 && r->log.state.base.point.index > 1;
}

/* An archive holds the log back as a follower does. But it can make a full copy instead, so it gives way on a filling disk. */
static bool archive_needs(const struct disk_replica *r, uint64_t index)
{
    struct slice slots;

    return r->space.level == SPACE_AMPLE &&
           disk_rows_get(r->rows, group_slots_key(), &slots) == 0 &&
           index > group_slots_log_needed(slots, r->log.state.base.point.index);
}

/* All replicas on a disk see the same free bytes, and hundreds of them may wait for the same dead node. */
static uint64_t spare_bytes(const struct disk_replica *r)
{
    uint64_t free_bytes = r->space.free_bytes;

    if (r->space.level != SPACE_AMPLE)
        return 0;
    return free_bytes >= r->measured.disk.bytes / ROOMY_SHARE
               ? free_bytes
               : disk_share(r, free_bytes / CROWDED_SHARE, 0);
}

/* A logged byte also takes one from the free space, and may become a byte of rows. */
uint64_t disk_retention_room(const struct disk_replica *r)
{
    uint64_t kept = r->log.end - disk_log_segment(&r->log, 0)->position, spare = spare_bytes(r);

    return (spare - disk_min(spare, kept)) / 3;
}

/* Does anyone need the entry at `index`, which `kept` bytes of log follow? */
static bool is_needed(const struct disk_replica *r, uint64_t index, uint64_t kept)
{
    uint64_t keep_bytes = r->store->conf.keep_log_bytes;
    /* Neither the log nor a snapshot is compressed. */
    uint64_t copy_bytes = disk_snapshot_bytes(r) + r->rows->runs.saved_bytes;

    if (disk_stubs_need(r, index))
        return true;
    if (r->space.admission != SPACE_OPEN || kept >= r->space.free_bytes)
        return false;
    if (kept < disk_share(r, keep_bytes / KEEP_SHARE, 0) && r->space.level < SPACE_SHORT &&
        !needs_no_old_log(r))
        return true;
    if (kept < spare_bytes(r) &&
        (index > r->retention.advancing || (index > r->retention.any && kept < copy_bytes)))
        return true;
    return kept < disk_max(disk_share(r, keep_bytes, DISK_SHARD_LOG_MIN), r->rows->file_bytes) &&
           (index > r->log_needed || archive_needs(r, index));
}

bool disk_retention_is_read(const struct disk_replica *r, uint64_t index, bool by_anyone)
{
    return disk_stubs_need(r, index) || index > r->log_needed || index > r->retention.advancing ||
           (by_anyone && (index > r->retention.any || archive_needs(r, index)));
}

/* The search starts at the base and ends at the first needed segment, so its cost does not grow with the log. */
struct raft_point disk_retention_discard_point(const struct disk_replica *r)
{
    const struct disk_log *l = &r->log;
    uint64_t base = l->state.base.point.index;
    struct raft_point point = {0};

    ASSERT(disk_log_segment_count(l) > 0);
    for (size_t i = disk_max(disk_log_unused_segments(l), 1);
         i < disk_log_segment_count(l) && !r->damaged; i++) {
        const struct disk_segment *segment = disk_log_segment(l, i);
        uint64_t index = segment->first.index;
        bool keeps_damage = disk_max(point.index, base) < l->unreadable;

        if (index <= base)
            continue;
        if (index > r->rows->flushed.applied.point.index ||
            (!keeps_damage && is_needed(r, index, l->end - segment->position)))
            break;
        point = segment->first;
    }
    return point;
}
