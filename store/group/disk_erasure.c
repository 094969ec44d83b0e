/* Removes the text of deleted values from a replica's files. Runs in the event loop.
 *
 *   stage        the replica waits until
 *   CATCHING_UP  it has applied the entry with which the leader has deleted the last such row
 *   ROTATING     its log writes to a new segment, and has no spare that was once a segment
 *   APPLYING     it has applied all entries of the older segments
 *   FLUSHING     it has flushed those. The compaction of the rows then starts (store/compact/compaction.h).
 *   DISCARDING   the older segments are deleted
 *   COMPACTING   the compaction has ended */
#include "store/group/disk_replica.h"

#include "base/clock.h"
#include "base/log.h"
#include "core/linearizable/data/data_row.h"
#include "core/linearizable/group/group_name.h"

constexpr uint64_t POLL_US = 20'000;
constexpr uint64_t STAGE_US = 120'000'000;
constexpr uint64_t NO_STUBS_US = 1'000'000;

/* An archive that follows, or a member that restarts, needs no full copy if it reads the log within this time. */
constexpr uint64_t GRACE_US = 30'000'000;

static void enter(struct disk_erasure *e, enum disk_erasure_stage stage, uint64_t now_us)
{
    e->stage = stage;
    e->since_us = now_us;
}

void disk_erasure_start(struct disk_replica *r, uint64_t index)
{
    r->erasure = (struct disk_erasure){.index = index};
    enter(&r->erasure, DISK_ERASURE_CATCHING_UP, clock_mono_us());
    disk_replica_wake(r);
}

static bool was_never_written(struct disk_replica *r)
{
    const uint8_t key = DATA_SPACE_STATE;

    return r->rows->tree.env == nullptr && !r->log.has_keys && r->retired == nullptr &&
           disk_rows_get(r->rows, slice_of(&key, 1), &(struct slice){}) == -ERR_NOTFOUND;
}

static void flush(struct disk_replica *r)
{
    r->flush_wanted |= !r->rows->flushing && r->unflushed_bytes > 0;
}

static void start_compaction(struct disk_replica *r)
{
    if (r->rows->tree.env != nullptr)
        compaction_erase(&r->rows->compaction);
}

/* Does all that the present stage allows, and returns whether that stage is over. */
static bool run_stage(struct disk_replica *r, uint64_t now_us)
{
    struct disk_erasure *e = &r->erasure;
    const struct disk_rows *rows = r->rows;

    switch (e->stage) {
    case DISK_ERASURE_CATCHING_UP:
        return rows->applied.point.index >= e->index;
    case DISK_ERASURE_ROTATING:
        e->index = r->log.state.last_index;
        e->rows_id = rows->tree.id;
        return disk_log_rotate(&r->log);
    case DISK_ERASURE_APPLYING:
        e->point = rows->applied.point;
        /* A new leader may have truncated the log. */
        return e->point.index >= disk_min(e->index, r->log.state.last_index) &&
               !r->between_fragments;
    case DISK_ERASURE_FLUSHING:
        if (rows->flushed.applied.point.index < e->point.index) {
            flush(r);
            return false;
        }
        start_compaction(r);
        return true;
    case DISK_ERASURE_DISCARDING:
        if (disk_stubs_need(r, e->point.index)) {
            r->plain_until_us = disk_max(r->plain_until_us, now_us + NO_STUBS_US);
            if (rows->stubs.first == 0 || rows->stubs.first > e->point.index)
                flush(r);
        }
        if (r->log.state.base.point.index >= e->point.index)
            disk_log_sync(&r->log); /* only that frees the segments */
        return disk_log_end_erasure(&r->log);
    case DISK_ERASURE_COMPACTING:
        return !rows->compaction.asked && !rows->compaction.running && r->retired == nullptr;
    case DISK_ERASURE_NONE:
        break;
    }
    UNREACHABLE();
}

/* NULL while the erasure can go on. */
static const char *find_obstacle(const struct disk_replica *r, uint64_t now_us)
{
    const struct disk_erasure *e = &r->erasure;

    if (r->damaged)
        return "its rows are damaged";
    if (e->stage == DISK_ERASURE_COMPACTING)
        return nullptr;
    /* The spares are the room for deletes. */
    if (r->space.admission == SPACE_FULL)
        return "the disk is full";
    if (now_us < e->since_us + STAGE_US)
        return nullptr;
    if (e->stage == DISK_ERASURE_DISCARDING)
        return "another member is still copying its log";
    return e->stage == DISK_ERASURE_CATCHING_UP || e->stage == DISK_ERASURE_APPLYING
               ? "it is behind its leader, or has none"
               : "its disk is too slow";
}

uint64_t disk_erasure_advance(struct disk_replica *r, uint64_t now_us)
{
    struct disk_erasure *e = &r->erasure;

    if (e->stage == DISK_ERASURE_NONE)
        return DISK_NEVER;
    const char *obstacle = find_obstacle(r, now_us);

    if (obstacle != nullptr) {
        log_warn("%s: cannot erase the deleted values in %s, because %s; run clockwise compact "
                 "again later",
                 group_name(r->group).text, r->dir, obstacle);
        r->store->stats.compaction.failed++;
        r->log.erasure = (struct disk_log_erasure){};
        e->stage = DISK_ERASURE_NONE;
        return DISK_NEVER;
    }
    /* A snapshot has replaced the rows, and may have brought the sender's dictionaries. */
    if (e->stage > DISK_ERASURE_ROTATING && e->rows_id != r->rows->tree.id)
        disk_erasure_start(r, 0);
    while (e->stage != DISK_ERASURE_NONE && run_stage(r, now_us)) {
        bool is_last = e->stage == DISK_ERASURE_COMPACTING ||
                       (e->stage == DISK_ERASURE_CATCHING_UP && was_never_written(r));

        enter(e, is_last ? DISK_ERASURE_NONE : e->stage + 1, now_us);
        if (e->stage == DISK_ERASURE_ROTATING)
            disk_log_begin_erasure(&r->log);
    }
    return e->stage == DISK_ERASURE_NONE ? DISK_NEVER : now_us + POLL_US;
}

struct raft_point disk_erasure_discard_point(const struct disk_replica *r)
{
    const struct disk_erasure *e = &r->erasure;

    if (e->stage != DISK_ERASURE_DISCARDING || r->damaged || e->rows_id != r->rows->tree.id ||
        e->point.index <= r->log.state.base.point.index ||
        disk_retention_is_read(r, e->point.index, clock_mono_us() < e->since_us + GRACE_US))
        return (struct raft_point){};
    return e->point;
}
