/* The background jobs of the log: syncing, and preparing and deleting segments. */
#include "store/group/disk_log.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "core/linearizable/group/group_name.h"
#include "store/fs/reserve.h"
#include "store/group/disk_shared.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    GROWTH = 8, /* from one segment to the next */
    OVERSIZED_MIN = 4 << 20,
    BURST_SPARE_MIN = 1 << 20,
    LARGE_SYNC = 128 << 10,
    RECYCLED_MOST = 64, /* segments that wait to become spares */
    BUSY_US = 3000000,
    RETRY_US = 250000
};

bool disk_log_busy(const struct disk_log *l)
{
    return l->sync.job.busy || l->load.job.busy || l->upkeep.job.busy;
}

/* Syncing. One job writes to one segment, so a segment is on disk before the next one exists. */

static bool sync_needed(const struct disk_log *l)
{
    return l->synced < l->sync_wanted || l->stored < l->store_wanted ||
           l->has_keys != l->synced_has_keys || l->member.needs_checkpoint;
}

void disk_log_prepare_sync(struct disk_log *l)
{
    size_t i = disk_log_block_count(l) - 1, s = disk_log_segment_count(l) - 1;

    ASSERT(l->error == 0 && l->stored <= l->synced && l->synced <= l->end);
    while (disk_log_segment(l, s)->position > l->synced)
        s--;
    while (i > 0 && disk_log_block(l, i)->position > l->synced)
        i--;
    const struct disk_segment *segment = disk_log_segment(l, s);

    l->sync.kind = DISK_SYNC_DIRECT;
    l->sync.shared = (struct commit_membership){0};
    l->sync.segment = segment->number;
    l->sync.slot = segment->slot;
    l->sync.offset = l->synced - segment->position;
    l->sync.has_keys = l->has_keys;
    /* Until its log is synced, a replica can neither flush deletes nor give up its rows. */
    l->sync.uses_reserve = l->retry_us != 0;
    l->sync.end = l->synced;
    l->sync.part_count = 0;
    for (; i < disk_log_block_count(l) && l->sync.part_count < DISK_SYNC_PARTS; i++) {
        const struct disk_block *b = disk_log_block(l, i);
        size_t done = l->sync.end - b->position;

        if (b->segment > segment->number)
            break;
        if (done == b->bytes)
            continue;
        ASSERT(b->data != NULL && done < b->bytes && b->segment == segment->number);
        l->sync.parts[l->sync.part_count++] = slice_of(b->data + done, b->bytes - done);
        l->sync.end = b->position + b->bytes;
    }
    l->sync.started_us = clock_mono_us();
}

/* A failed sync is never tried again: the kernel may have dropped the pages. */
static int must_succeed(struct disk_log *l, int err)
{
    l->sync.failed |= err != 0;
    return err;
}

static int write_parts(struct disk_log *l, uint64_t *offset)
{
    ASSERT(l->sync.part_count <= DISK_SYNC_PARTS);
    for (uint32_t i = 0; i < l->sync.part_count; i++) {
        int err = file_write_at(l->sync.fd, l->sync.parts[i].data, l->sync.parts[i].len, *offset);

        if (err != 0)
            return err == -ERR_DISKFULL ? err : must_succeed(l, err);
        *offset += l->sync.parts[i].len;
        l->sync.dirty = true;
    }
    return 0;
}

void disk_log_write_unsynced(struct disk_log *l)
{
    ASSERT(l->sync.kind == DISK_SYNC_SHARED && !l->sync.failed);
    ASSERT(l->sync.control.shared.member == l->member.number &&
           l->sync.control.segment == l->sync.segment);
    l->sync.status = write_parts(l, &(uint64_t){l->sync.offset});
    if (l->sync.failed)
        journal_guard_trip(&l->guard);
}

static int sync_segment(struct disk_log *l)
{
    bool dirty = l->sync.dirty;

    l->sync.dirty = false;
    return dirty ? must_succeed(l, file_sync(l->sync.fd)) : 0;
}

static int write_segment(struct disk_log *l, uint64_t *offset)
{
    int err = write_parts(l, offset);

    return err != 0 ? err : sync_segment(l);
}

/* A segment gets its name after its first sync, so a named segment always has a first record. */
static int write_new_segment(struct disk_log *l, uint64_t *offset)
{
    char spare[FILE_PATH], path[FILE_PATH];

    ASSERT(l->sync.slot >= 0 && l->sync.slot < DISK_SPARES && *offset == 0);
    disk_dir_spare_path(spare, l->dir, (uint32_t)l->sync.slot);
    disk_dir_segment_path(path, l->dir, l->sync.segment);
    int err = sync_segment(l);

    if (err != 0)
        return err;
    /* Closing first guarantees a free descriptor. */
    if (l->sync.fd >= 0)
        close(l->sync.fd);
    l->sync.fd = open(spare, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    err = l->sync.fd < 0 ? err_from_errno(errno) : write_segment(l, offset);
    l->sync.dirty = false; /* after an error, the next attempt writes all of it again */
    if (err == 0 && rename(spare, path) != 0)
        err = err_from_errno(errno);
    if (err != 0)
        return err;
    err = file_sync_dir(l->dir);
    /* Opening the replica again syncs the directory. */
    return err_is_shortage(err) ? -ERR_IO : must_succeed(l, err);
}

static int write_and_sync(struct disk_log *l)
{
    struct disk_control *control = &l->sync.control;
    uint64_t offset = l->sync.offset;
    int err = 0;

    ASSERT(l->sync.control_fd >= 0 && (l->sync.slot != DISK_NO_SLOT || l->sync.fd >= 0));
    if (l->sync.has_keys && !control->has_keys) {
        control->has_keys = true;
        err = disk_dir_write_control(l->sync.control_fd, control);
        if (err == 0)
            err = file_sync(l->sync.control_fd);
        control->has_keys = err == 0;
    }
    if (err == 0)
        err = l->sync.slot == DISK_NO_SLOT ? write_segment(l, &offset)
                                           : write_new_segment(l, &offset);
    if (err != 0)
        return err;
    control->segment = l->sync.segment;
    control->offset = offset;
    control->has_keys = l->sync.has_keys;
    control->shared = l->sync.shared;
    err = disk_dir_write_control(l->sync.control_fd, control);
    /* The position is a lower bound, so a failure loses nothing. But the membership must be exact. */
    return l->sync.kind == DISK_SYNC_CHECKPOINT ? err : 0;
}

static void run_sync(struct disk_job *job)
{
    struct disk_log *l = DISK_OWNER(job, struct disk_log, sync.job);
    uint64_t started_us = clock_mono_us();

    ASSERT(!l->sync.failed);
    if (l->sync.uses_reserve)
        reserve_begin_use();
    l->sync.status = write_and_sync(l);
    if (l->sync.uses_reserve)
        reserve_end_use();
    l->sync.took_us = clock_mono_us() - started_us;
    if (l->sync.kind == DISK_SYNC_CHECKPOINT && l->sync.status == 0) {
        started_us += l->sync.took_us; /* the disk is judged by the time of one sync */
        /* This one may be tried again, because each attempt writes the whole file. */
        l->sync.status = file_sync(l->sync.control_fd);
        l->sync.took_us = max_u64(l->sync.took_us, clock_mono_us() - started_us);
    }
    if (l->sync.failed)
        journal_guard_trip(&l->guard);
}

static void finish_sync(struct disk_log *l)
{
    int err = l->sync.status;

    ASSERT(l->synced <= l->sync.end && l->sync.end <= l->end);
    if (l->sync.failed || (err != 0 && !err_is_shortage(err))) {
        log_error("%s: cannot write the log in %s: %s", group_name(l->sync.job.group).text, l->dir,
                  err_text(err));
        l->error = err;
        return;
    }
    if (err != 0 && l->retry_us == 0)
        log_warn("%s: cannot write the log in %s: %s; trying again",
                 group_name(l->sync.job.group).text, l->dir, err_text(err));
    l->retry_us = err != 0 ? clock_mono_us() + RETRY_US : 0;
    if (err != 0)
        return;
    l->synced = l->sync.end;
    if (l->sync.kind != DISK_SYNC_SHARED)
        l->stored = l->synced;
    l->synced_has_keys = l->sync.has_keys;
    if (l->sync.slot == DISK_NO_SLOT)
        return;
    ASSERT(l->spares[l->sync.slot].taken);
    l->spares[l->sync.slot] = (struct disk_spare){0};
    for (size_t i = 0; i < disk_log_segment_count(l); i++)
        if (disk_log_segment(l, i)->number == l->sync.segment)
            disk_log_segment(l, i)->slot = DISK_NO_SLOT;
}

void disk_log_count_sync(struct group_store_stats *stats, uint64_t took_us)
{
    stats->syncs++;
    stats->last_sync_us = took_us;
    stats->max_sync_us = max_u64(stats->max_sync_us, took_us);
}

static void end_sync(struct disk_job *job)
{
    struct disk_log *l = DISK_OWNER(job, struct disk_log, sync.job);
    uint64_t before = l->synced;

    finish_sync(l);
    disk_shared_end_sync(l->shared, l);
    *(l->synced - before >= LARGE_SYNC ? &l->large_sync_bytes : &l->small_sync_bytes) +=
        l->synced - before;
    l->stats->written_bytes += l->synced - before;
    l->stats->syncs += l->sync.kind == DISK_SYNC_CHECKPOINT;
    if (l->sync.kind != DISK_SYNC_SHARED)
        disk_log_count_sync(l->stats, l->sync.took_us);
}

void disk_log_start_sync(struct disk_log *l)
{
    if (l->sync.job.busy || l->error != 0 || !sync_needed(l))
        return;
    disk_log_prepare_sync(l);
    l->sync.job.run = run_sync;
    l->sync.job.done = end_sync;
    disk_shared_start_sync(l->shared, l);
}

void disk_log_sync(struct disk_log *l)
{
    ASSERT(l->sync_wanted <= l->end);
    l->sync_wanted = l->end;
    if (l->retry_us == 0)
        disk_log_start_sync(l);
}

void disk_log_store(struct disk_log *l)
{
    l->store_wanted = l->end;
    disk_log_sync(l);
}

int disk_log_sync_now(struct disk_log *l)
{
    ASSERT(!disk_log_busy(l) && l->member.number == 0);
    l->sync_wanted = l->end;
    while (l->error == 0 && (sync_needed(l) || l->sync.control.shared.id != 0)) {
        disk_log_prepare_sync(l);
        if (l->sync.control.shared.id != 0)
            l->sync.kind = DISK_SYNC_CHECKPOINT;
        run_sync(&l->sync.job);
        finish_sync(l);
        if (l->sync.status != 0)
            return l->sync.status;
    }
    ASSERT(l->error != 0 || l->synced == l->end);
    return l->error != 0 ? l->error : file_sync(l->sync.control_fd);
}

/* Upkeep. A sync of blocks that were written before changes no metadata, so a spare is either filled with
 * zeros or recycled. For large syncs the zeros would cost more than the metadata. */

static int make_spare(const char *path, uint64_t bytes, bool fills)
{
    ASSERT(bytes > 0 && bytes % FILE_PAGE == 0);
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);

    if (fd < 0)
        return err_from_errno(errno);
    int err = !fills && fallocate(fd, 0, 0, (off_t)bytes) == 0 ? 0 : disk_dir_fill(fd, 0, bytes);

    if (err == 0)
        err = file_sync(fd);
    close(fd);
    if (err != 0)
        unlink(path);
    return err;
}

static void run_upkeep(struct disk_job *job)
{
    struct disk_log *l = DISK_OWNER(job, struct disk_log, upkeep.job);
    char spare[FILE_PATH], path[FILE_PATH];
    int *status = &l->upkeep.status;

    ASSERT(l->upkeep.segment != 0 || l->upkeep.slot != DISK_NO_SLOT);
    disk_dir_segment_path(path, l->dir, l->upkeep.segment);
    if (l->upkeep.slot == DISK_NO_SLOT) {
        *status = unlink(path) == 0 ? 0 : err_from_errno(errno);
        return;
    }
    disk_dir_spare_path(spare, l->dir, (uint32_t)l->upkeep.slot);
    if (l->upkeep.segment == 0 && l->upkeep.bytes == 0)
        *status = unlink(spare) == 0 ? 0 : err_from_errno(errno);
    else if (l->upkeep.segment == 0)
        *status = make_spare(spare, l->upkeep.bytes, l->upkeep.fills);
    else /* the old name must be gone for good before the content changes */
        *status = rename(path, spare) == 0 ? file_sync_dir(l->dir) : err_from_errno(errno);
}

static void end_upkeep(struct disk_job *job)
{
    struct disk_log *l = DISK_OWNER(job, struct disk_log, upkeep.job);
    int err = l->upkeep.status;

    ASSERT(l->upkeep.segment == 0 || l->upkeep.segment == disk_log_segment(l, 0)->number);
    ASSERT(l->upkeep.slot == DISK_NO_SLOT || l->spares[l->upkeep.slot].bytes == 0);
    if (err != 0 && err != -ERR_NOTFOUND) {
        if (l->upkeep_us == 0)
            log_warn("%s: cannot %s a log segment in %s: %s", group_name(job->group).text,
                     l->upkeep.segment == 0 ? "prepare" : "remove", l->dir, err_text(err));
        l->upkeep_us = clock_mono_us() + 4 * (uint64_t)RETRY_US;
        return;
    }
    l->upkeep_us = 0;
    if (l->upkeep.segment == 0 && l->upkeep.bytes == 0 && l->upkeep.slot != DISK_NO_SLOT)
        l->erasure.old_spares &= (uint8_t) ~(1u << l->upkeep.slot);
    if (l->upkeep.segment != 0)
        buf_consume(&l->segments, sizeof(struct disk_segment));
    if (err == 0 && l->upkeep.slot != DISK_NO_SLOT)
        l->spares[l->upkeep.slot].bytes = l->upkeep.bytes;
}

static bool has_room_for_deletes(const struct disk_log *l)
{
    return disk_log_tail(l)->used <= disk_log_tail(l)->capacity / 4 * 3;
}

/* A spare from before the disk filled may hold more than all the free space. It goes while the last segment has room
 * for deletes, and a smaller one follows. A resting log keeps a large spare only if it has no other such room. An erasure
 * deletes the spares that may have been segments. */
static int unwanted_spare(const struct disk_log *l, const struct space *space, bool resting)
{
    bool has_room = has_room_for_deletes(l);

    for (int slot = 0; slot < DISK_SPARES; slot++) {
        const struct disk_spare *spare = &l->spares[slot];

        if (!spare->taken && l->erasure.old_spares >> slot & 1)
            return slot;
        if (spare->taken || spare->bytes < OVERSIZED_MIN)
            continue;
        if (has_room && (resting || spare->bytes > space->free_bytes))
            return slot;
        has_room |= resting;
    }
    return DISK_NO_SLOT;
}

/* Choose the next piece of upkeep, if any. */
static bool plan_upkeep(struct disk_log *l, const struct space *space, bool resting)
{
    const struct disk_segment *oldest = disk_log_segment(l, 0), *tail = disk_log_tail(l);
    uint64_t bytes = GROWTH * tail->capacity;
    bool ready = false;

    ASSERT(!l->upkeep.job.busy && oldest->number <= tail->number);
    l->upkeep.slot = DISK_NO_SLOT;
    for (int slot = 0; slot < DISK_SPARES; slot++) {
        ready |= l->spares[slot].bytes > 0 && !l->spares[slot].taken;
        if (l->spares[slot].bytes == 0)
            l->upkeep.slot = slot;
    }
    bytes = min_u64(min_u64(bytes, l->segment_bytes), space_available(space, SPACE_FOR_SEGMENT));
    /* With a single segment on a full disk, no flush could make room in the log. */
    bool scarce =
        space->admission != SPACE_OPEN || (bytes < tail->capacity && bytes < l->segment_bytes);

    if (oldest->number < disk_log_block(l, 0)->segment) {
        ASSERT(oldest != tail && oldest->slot == DISK_NO_SLOT);
        l->upkeep.segment = oldest->number;
        l->upkeep.bytes = disk_segment_file_bytes(oldest);
        if (l->erasure.is_running ||
            (scarce ? ready : l->upkeep.bytes < bytes || l->upkeep.bytes > 2 * l->segment_bytes))
            l->upkeep.slot = DISK_NO_SLOT;
        return true;
    }
    l->upkeep.segment = 0;
    if (unwanted_spare(l, space, resting) != DISK_NO_SLOT) {
        l->upkeep.slot = unwanted_spare(l, space, resting);
        l->upkeep.bytes = 0;
        return true;
    }
    bool rotates = l->erasure.is_running && l->erasure.first_segment == 0;

    /* Each erasure would make the log eight times as large. */
    if (rotates)
        bytes = min_u64(bytes, min_u64(tail->capacity, BURST_SPARE_MIN));
    l->upkeep.bytes = bytes / FILE_PAGE * FILE_PAGE;
    /* After a failure the log must not grow, and only a success shows that it may again. */
    bool can_wait = resting && has_room_for_deletes(l) && l->upkeep_us == 0;

    return !ready && l->upkeep.slot != DISK_NO_SLOT && bytes >= 4 * (uint64_t)FILE_PAGE &&
           (rotates || (tail->used >= tail->capacity / 2 && !can_wait));
}

/* One flush can free more segments than there are spares. A busy log would soon have to fill as many with zeros. */
static bool will_recycle_oldest(const struct disk_log *l, uint64_t now_us,
                                const struct space *space)
{
    return !l->erasure.is_running && l->upkeep.segment != 0 && l->upkeep.slot == DISK_NO_SLOT &&
           l->upkeep.bytes >= OVERSIZED_MIN && l->upkeep.bytes >= l->segment_bytes &&
           l->upkeep.bytes <= 2 * l->segment_bytes && now_us < l->spare_made_us + BUSY_US &&
           disk_log_unused_segments(l) <= RECYCLED_MOST &&
           disk_log_file_bytes(l) < space_available(space, SPACE_FOR_SEGMENT);
}

/* A short burst of writes should not pay for a whole segment of zeros, which the next rest may delete unused. */
static void limit_zeros(struct disk_log *l)
{
    uint64_t burst = (l->end - l->rested_at) / FILE_PAGE * FILE_PAGE;

    if (l->upkeep.segment == 0 && l->upkeep.fills && l->has_ample_space)
        l->upkeep.bytes = min_u64(l->upkeep.bytes, max_u64(burst, BURST_SPARE_MIN));
}

uint64_t disk_log_advance(struct disk_log *l, uint64_t now_us, const struct space *space,
                          bool resting)
{
    uint64_t due_us = DISK_NEVER;

    ASSERT(l->synced <= l->end && l->sync_wanted <= l->end);
    if (l->error != 0)
        return due_us;
    l->has_ample_space = space->level == SPACE_AMPLE;
    l->rested_at = resting ? l->end : l->rested_at;
    if (now_us < l->retry_us)
        due_us = l->retry_us;
    else
        disk_log_start_sync(l);
    disk_log_prune(l);
    disk_log_shrink_index(l);
    if (l->upkeep.job.busy || !plan_upkeep(l, space, resting))
        return due_us;
    if (now_us < l->upkeep_us)
        return l->upkeep_us < due_us ? l->upkeep_us : due_us;
    if (will_recycle_oldest(l, now_us, space))
        return min_u64(due_us, l->spare_made_us + BUSY_US);
    if (l->upkeep.slot != DISK_NO_SLOT) {
        l->spares[l->upkeep.slot].bytes = 0;
        l->spare_made_us = now_us;
        l->upkeep.fills = l->small_sync_bytes >= l->large_sync_bytes;
        l->small_sync_bytes = l->large_sync_bytes = 0;
        limit_zeros(l);
    }
    l->upkeep.job.run = run_upkeep;
    l->upkeep.job.done = end_upkeep;
    disk_jobs_start(l->jobs, DISK_LANE_BULK, &l->upkeep.job);
    return due_us;
}

bool disk_log_fits(const struct disk_log *l, uint64_t len, uint64_t reserve)
{
    const struct disk_segment *tail = disk_log_tail(l);
    uint64_t room = disk_segment_file_bytes(tail) - tail->used;
    /* A record that does not fit the last segment leaves the rest of it unused. */
    bool placed = room >= len;

    if (!placed)
        room = 0;
    for (int slot = 0; slot < DISK_SPARES; slot++) {
        if (l->spares[slot].bytes == 0 || l->spares[slot].taken)
            continue;
        room += l->spares[slot].bytes - DISK_STATE_MAX;
        if (!placed && room < len)
            return false;
        placed = true;
    }
    return room >= len + reserve;
}

uint64_t disk_log_file_bytes(const struct disk_log *l)
{
    uint64_t bytes = disk_log_files_end(l) - disk_log_segment(l, 0)->files_before;

    for (int slot = 0; slot < DISK_SPARES; slot++)
        bytes += l->spares[slot].taken ? 0 : l->spares[slot].bytes;
    return bytes;
}
