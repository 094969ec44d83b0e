/* Acknowledges the entries of an everysec database before their sync (core/linearizable/group/group_everysec.h). Runs in the
 * event loop, which writes them to the page cache as it does a journal's batch. The sync job writes the same bytes again, so it
 * works as for any other log, and meets any error itself. */
#include "store/group/disk_log.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/number.h"

enum {
    SYNC_US = 1000000,
    UNSYNCED_SHARE = 4 /* of a segment may wait for a sync; its blocks stay in memory */
};

/* A new segment has no name before its first sync, so a kill would lose it. Writes also wait for a disk that stalls, or a power
 * cut could lose any number of them. */
static bool may_write_early(const struct disk_log *l, uint64_t now_us)
{
    return l->state.marker != 0 && l->strict_end <= l->synced && l->error == 0 &&
           l->retry_us == 0 && disk_log_tail(l)->slot == DISK_NO_SLOT &&
           l->has_keys <= l->synced_has_keys &&
           l->end - l->synced <= l->segment_bytes / UNSYNCED_SHARE &&
           !(l->sync.job.busy && now_us >= l->sync.started_us + DISK_STALL_US);
}

static int write_from(const struct disk_log *l, uint64_t position)
{
    static const uint8_t zeros[FILE_PAGE];
    const struct disk_segment *tail = disk_log_tail(l);
    uint64_t last_page = (tail->used - 1) / FILE_PAGE * FILE_PAGE;
    size_t i = disk_log_block_count(l) - 1;
    int err = 0;

    ASSERT(tail->position <= l->synced && l->synced <= position && position < l->end);
    /* The kernel would first read a page that is written in part. No sync job has bytes in this one. */
    if (tail->position + last_page >= max_u64(position, l->sync.end))
        err = file_write_at(l->sync.fd, zeros, sizeof zeros, last_page);
    while (disk_log_block(l, i)->position > position)
        i--;
    for (; err == 0 && position < l->end; i++) {
        const struct disk_block *b = disk_log_block(l, i);
        size_t done = position - b->position;

        ASSERT(b->segment == tail->number && (b->data != NULL || done == b->bytes));
        if (done < b->bytes)
            err = file_write_at(l->sync.fd, b->data + done, b->bytes - done, b->offset + done);
        position = b->position + b->bytes;
    }
    return err;
}

bool disk_log_write_early(struct disk_log *l)
{
    uint64_t position = disk_log_acknowledged(l), now_us = clock_mono_us();

    if (position == l->end || !may_write_early(l, now_us) || write_from(l, position) != 0)
        return false;
    if (l->written <= l->sync_wanted)
        l->sync_due_us = now_us + SYNC_US;
    l->written = l->end;
    if (l->end - l->sync_wanted >= l->segment_bytes / UNSYNCED_SHARE / 2)
        disk_log_sync(l);
    return true;
}

uint64_t disk_log_sync_early_writes(struct disk_log *l, uint64_t now_us)
{
    ASSERT(l->written <= l->end);
    if (l->written > l->sync_wanted && now_us >= l->sync_due_us)
        disk_log_sync(l);
    return l->written > l->sync_wanted ? l->sync_due_us : DISK_NEVER;
}
