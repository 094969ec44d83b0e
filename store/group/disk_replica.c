/* The callbacks of one replica's disk, and the choice of its background work. Runs in the event loop. */
#include "store/group/disk_replica.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "core/linearizable/data/data_row.h"
#include "core/linearizable/group/group_everysec.h"
#include "core/linearizable/group/group_name.h"
#include "core/protocol.h"
#include "store/fs/reserve.h"
#include "store/group/disk_span.h"

#include <inttypes.h>

enum {
    SHARD_SEGMENT_MIN = 256 << 10,
    SMALL_BYTES = 64 << 10, /* less log than this is not worth creating an LMDB file for */
    VOTE_RESERVE = 8 << 10,
    DELETE_RESERVE_MAX = 4 << 20,
    KEPT_SHARE = 8,  /* of the margin stays in the file as free pages, for the flush of deletes */
    BATCH_SHARE = 8, /* of the margin is the log that a typical batch needs at most */
    WATCHED_BYTES = 8 << 20, /* an idle replica of this size goes on measuring the free space */
    IDLE_FLUSH_ROWS = 256,   /* so many changed rows are worth a flush once the replica is idle */
    TRIM_US = 1000,
    PROBE_US = 1000000,
    THROTTLED_PROBE_US = 50000,
    IDLE_PROBE_US = 6000000,
    SOON_US = 2000000,
    IDLE_US = 1000000,
    RESTING_US = 10000000, /* after so long without writes it gives spare segments back */
    SHRINKING_PERCENT =
        25 /* the threshold of compaction after a split, which frees half a file at most */
};

#define SHRINKING_US UINT64_C(3600000000)

static inline bool is_open(const struct disk_replica *r)
{
    return r->life == DISK_OPEN;
}

/* Disk space. */

static void count_space(struct disk_replica *r)
{
    const struct disk_rows *rows = r->rows;
    uint64_t file_bytes = disk_max(disk_rows_disk_bytes(rows), r->measured.file_bytes);

    ASSERT(r->measured.position <= r->log.end);
    r->space.free_bytes = r->space.measured_bytes;
    space_take(&r->space, r->log.end - r->measured.position + file_bytes - r->measured.file_bytes);
    r->space.slack_bytes = rows->reusable_bytes - rows->hole_bytes;
    r->space.pinned_bytes = disk_min(rows->pinned_bytes, r->space.slack_bytes);
    r->space.table_bytes = disk_memory_usage(r).tables;
    r->space.flush_bytes =
        rows->flushing && rows->error == 0
            ? rows->frozen.row_bytes - rows->frozen_written_bytes + rows->frozen.overlay.bulks.bytes
            : 0;
}

static void take_measurement(struct disk_replica *r)
{
    space_measured(&r->space, r->measured.disk.bytes, r->measured.disk.free_bytes);
    count_space(r);
}

/* Can the log take an entry, and still have `reserve` bytes? */
static bool log_has_room(const struct disk_replica *r, size_t data_bytes, uint64_t reserve)
{
    uint64_t len = DISK_ENTRY_HEAD + data_bytes;

    if (r->log.retry_us != 0)
        return false;
    if (r->log.upkeep_us == 0 && len + reserve <= space_available(&r->space, SPACE_FOR_LOG))
        return true;
    return disk_log_fits(&r->log, len, reserve);
}

/* What a client's entry must leave: room for votes, for Raft's own entries and perhaps for deletes. */
static uint64_t reserve_bytes(const struct disk_replica *r, bool frees)
{
    uint64_t for_deletes = disk_min(disk_log_tail(&r->log)->capacity / 4, DELETE_RESERVE_MAX);

    return 2 * (uint64_t)VOTE_RESERVE + (frees ? 0 : for_deletes);
}

/* A larger batch is logged in fragments. One block for all of them could not leave the cache piece by piece. */
#define RESERVED_ENTRY_MAX (4 * (size_t)DISK_BLOCK_BYTES)

static int admits(void *context, size_t bytes, bool frees)
{
    struct disk_replica *r = context;

    ASSERT(is_open(r));
    if (log_has_room(r, bytes, reserve_bytes(r, frees)) &&
        (frees || bytes <= space_available(&r->space, SPACE_FOR_DATA)))
        return bytes <= RESERVED_ENTRY_MAX ? disk_log_reserve(&r->log, bytes) : 0;
    r->store->stats.disk_full++;
    space_refused(&r->space);
    return -ERR_DISKFULL;
}

static void run_probe(struct disk_job *job)
{
    struct disk_replica *r = DISK_OWNER(job, struct disk_replica, probe.job);

    /* A failure only leaves an older lower bound on disk. */
    if (r->probe.syncs_control)
        disk_dir_sync_control(r->dir);
    reserve_fill(r->probe.data_bytes);
    r->probe.result.disk = file_disk_space(r->dir);
}

static void end_probe(struct disk_job *job)
{
    struct disk_replica *r = DISK_OWNER(job, struct disk_replica, probe.job);

    ASSERT(r->measured.position <= r->probe.result.position &&
           r->probe.result.position <= r->log.synced);
    /* A range that was too large for a merge may fit now. */
    if (r->probe.result.disk.free_bytes > r->space.measured_bytes)
        disk_rows_repeat_pass(&r->rows->reclaim);
    r->measured = r->probe.result;
    take_measurement(r);
}

static uint64_t advance_probe(struct disk_replica *r, uint64_t now_us)
{
    const struct space *space = &r->space;
    bool logged = r->measured.position < r->log.synced;
    uint64_t pause_us = space->admission == SPACE_THROTTLED ? THROTTLED_PROBE_US : PROBE_US;

    ASSERT(r->measured.position <= r->log.synced);
    if (r->probe.job.busy)
        return DISK_NEVER;
    if (space->admission == SPACE_OPEN && space->level < SPACE_SHORT && r->warned_until_us == 0 &&
        !logged && r->measured.file_bytes == disk_rows_disk_bytes(r->rows)) {
        /* Others may fill the disk, and this replica may have space to give back. */
        if (r->measured.file_bytes + disk_log_file_bytes(&r->log) < WATCHED_BYTES)
            return DISK_NEVER;
        pause_us = IDLE_PROBE_US;
    }
    if (now_us < r->probe.started_us + pause_us &&
        (!logged || space->free_bytes >= space->measured_bytes / 8 * 7))
        return r->probe.started_us + pause_us;
    r->probe.started_us = now_us;
    /* Shared syncs do not change the control file. */
    r->probe.syncs_control = r->log.member.number == 0 || r->probe.stored != r->log.stored;
    r->probe.stored = r->log.stored;
    r->probe.result.position = r->log.synced;
    r->probe.result.file_bytes = disk_rows_disk_bytes(r->rows);
    r->probe.data_bytes = r->rows->file_bytes + disk_log_file_bytes(&r->log);
    r->probe.job.run = run_probe;
    r->probe.job.done = end_probe;
    disk_jobs_start(r->store->jobs, DISK_LANE_BULK, &r->probe.job);
    return DISK_NEVER;
}

/* The log. */

static void save_vote(void *context, const struct raft_vote *vote)
{
    struct disk_replica *r = context;
    struct disk_state state = r->log.state;

    ASSERT(is_open(r));
    state.vote = *vote;
    disk_log_save(&r->log, &state);
}

static bool puts_key(struct slice effects)
{
    struct data_effect effect;

    while (data_effects_next_logged(&effects, &effect) == 0)
        if (effect.kind == DATA_EFFECT_BATCH ||
            (effect.kind == DATA_EFFECT_PUT && (effect.row.key.data[0] == DATA_SPACE_EPOCH ||
                                                effect.row.key.data[0] == DATA_SPACE_LEASES)))
            return true;
    return false;
}

void disk_replica_set_marker(struct disk_replica *r, uint64_t marker)
{
    if (marker == r->log.state.marker)
        return;
    struct disk_state state = r->log.state;

    state.marker = marker;
    disk_log_save(&r->log, &state);
}

static int append(void *context, const struct raft_entry *entry)
{
    struct disk_replica *r = context;

    ASSERT(is_open(r) && entry->index == r->log.state.last_index + 1);
    /* The old entries would take the room of the snapshot that replaces them. */
    if (r->dropped)
        return -ERR_DISKFULL;
    if (!log_has_room(r, entry->data.len, VOTE_RESERVE)) {
        space_refused(&r->space);
        r->refused_us = clock_mono_us();
        return -ERR_DISKFULL;
    }
    r->refused_us = 0;
    space_take(&r->space, DISK_ENTRY_HEAD + entry->data.len);
    if (!r->log.has_keys && entry->kind == RAFT_ENTRY_DATA)
        r->log.has_keys = puts_key(group_fragment_effects(entry));
    disk_replica_set_marker(r,
                            group_everysec_marker(entry, r->log.state.marker, r->store->conf.boot));
    return disk_log_append(&r->log, entry);
}

static void truncate_log(void *context, uint64_t from)
{
    struct disk_replica *r = context;
    struct disk_state state = r->log.state;

    ASSERT(from > state.base.point.index && from <= state.last_index);
    ASSERT(r->damaged || from > r->rows->applied.point.index);
    state.last_index = from - 1;
    disk_log_save(&r->log, &state);
}

static void compact(void *context, const struct raft_base *base)
{
    struct disk_replica *r = context;
    struct disk_state state = r->log.state;

    ASSERT(base->point.index <= r->rows->flushed.applied.point.index);
    ASSERT(base->point.index > state.base.point.index && base->point.index <= state.last_index);
    state.base = *base;
    uint64_t strict_end = r->log.strict_end;

    disk_log_save(&r->log, &state);
    r->log.strict_end = strict_end; /* a power cut that undoes this only keeps more log */
    /* Only a sync frees the segments, and the requests that would cause one may be waiting for them. */
    if (r->space.admission != SPACE_OPEN)
        disk_log_sync(&r->log);
}

static uint64_t term_at(void *context, uint64_t index)
{
    ASSERT(is_open(context));
    return disk_log_term_at(&((struct disk_replica *)context)->log, index);
}

static int entry_at(void *context, uint64_t index, struct raft_entry *out)
{
    ASSERT(is_open(context));
    return disk_log_entry_at(&((struct disk_replica *)context)->log, index, out);
}

static void describe(void *context, uint64_t index, struct raft_entry *out)
{
    ASSERT(is_open(context));
    disk_log_describe(&((struct disk_replica *)context)->log, index, out);
}

/* `in_flight` stays until it is synced, so that marks are reported even if the log never catches up. */
static void settle_marks(struct disk_replica *r)
{
    ASSERT(r->in_flight.position <= r->newest.position && r->newest.position <= r->log.end);
    uint64_t position = disk_log_acknowledged(&r->log);

    if (r->in_flight.position > position)
        return;
    r->synced = r->newest.position <= position ? r->newest.mark : r->in_flight.mark;
    r->in_flight = r->newest;
}

static void set_timer(struct disk_replica *r, uint64_t at_us)
{
    ASSERT(is_open(r));
    r->due_us = disk_min(r->due_us, at_us);
    disk_replica_account(r);
    disk_jobs_timer(r->store->jobs, at_us);
}

static bool sync_log(void *context, struct raft_mark mark)
{
    struct disk_replica *r = context;

    ASSERT(is_open(r));
    r->newest = (struct disk_mark){mark, r->log.end};
    bool is_early = r->log.state.marker != 0 && disk_log_write_early(&r->log);

    settle_marks(r);
    if (is_early) {
        set_timer(r, r->log.sync_due_us);
        return true;
    }
    disk_log_sync(&r->log);
    if (r->log.sync.job.busy && !r->stalled)
        set_timer(r, r->log.sync.started_us + DISK_STALL_US);
    if (r->log.synced == r->log.end || r->log.error != 0) {
        r->has_news = true;
        disk_replica_account(r);
        disk_jobs_wake(r->store->jobs);
    }
    return false;
}

/* The rows. */

void disk_replica_fail(struct disk_replica *r, const char *what, int err)
{
    ASSERT(err < 0);
    if (r->log.error != 0)
        return;
    log_error("%s: cannot %s in %s: %s", group_name(r->group).text, what, r->dir, err_text(err));
    r->log.error = err;
}

static void mark_damaged(void *context)
{
    struct disk_replica *r = context;
    struct disk_state state = r->log.state;

    ASSERT(is_open(r));
    if (r->damaged)
        return;
    log_error("%s: the rows in %s are damaged; this replica needs a snapshot "
              "from another node",
              group_name(r->group).text, r->dir);
    r->damaged = true;
    r->rows->error = -ERR_CORRUPT;
    r->store->stats.damaged++;
    state.rows_damaged = true;
    state.damage_is_certain = r->store->protocol >= PROTOCOL_CERTAIN_DAMAGE;
    disk_log_save(&r->log, &state);
    disk_log_sync(&r->log);
}

static enum runs_encoding encoding_of(const struct disk_replica *r)
{
    return runs_choose_encoding(!r->store->conf.no_compression);
}

static struct disk_flush_limits flush_limits(const struct disk_replica *r)
{
    uint64_t fitting = space_available(&r->space, SPACE_FOR_FLUSH);
    bool is_short = r->space.level >= SPACE_SHORT || r->space.admission != SPACE_OPEN;

    return (struct disk_flush_limits){
        .step_bytes = disk_min(disk_min(disk_memory_txn_bytes(r), DISK_FLUSH_STEP), fitting),
        .btree_bytes = r->store->conf.btree_bytes,
        .encoding = encoding_of(r),
        .is_gentle = disk_memory_flushes_gently(r),
        .space = is_short ? RUNS_SPACE_SHORT : RUNS_SPACE_AMPLE};
}

uint64_t disk_replica_flush(const struct disk_replica *r, struct disk_rows *rows, uint64_t now_us)
{
    ASSERT((rows == r->rows || rows == r->stage.rows) && rows->after_position <= r->log.end);
    if (!rows->flushing || rows->job.busy || rows->after_position > r->log.stored ||
        (rows->error != 0 && !err_is_shortage(rows->error)))
        return DISK_NEVER;
    if (rows->error != 0 && now_us < rows->retry_us)
        return rows->retry_us;
    disk_rows_flush(rows, flush_limits(r));
    return DISK_NEVER;
}

/* A restart replays the log since the last flush. Hot keys fill it, but not the table. The limits are for all of the
 * worker's replicas together, and those with little log need not flush. */
static bool log_is_long(const struct disk_replica *r)
{
    const struct group_store *s = r->store;
    uint64_t all = s->usage.unflushed - r->counted.unflushed + r->unflushed_bytes;
    uint64_t limit = disk_max(disk_memory_table_budget(s), 4 * s->conf.segment_bytes);

    if (all >= s->conf.replay_bytes &&
        2 * r->unflushed_bytes * s->replica_count >= s->conf.replay_bytes)
        return true;
    return all >= limit && r->unflushed_bytes >= disk_share(r, limit, DISK_SHARD_LOG_MIN);
}

static uint64_t flush_due_us(const struct disk_replica *r)
{
    const struct group_store *s = r->store;
    const struct disk_progress *flushed = &r->rows->flushed;

    ASSERT(!r->rows->flushing && !r->damaged);
    if (r->unflushed_bytes == 0 || r->between_fragments)
        return DISK_NEVER;
    if (r->flush_wanted || log_is_long(r))
        return 0;
    /* Until this flush, a restart would leave rows from a snapshot that only a leader can complete. */
    if (flushed->applied.point.index < flushed->complete &&
        flushed->complete <= r->rows->applied.point.index)
        return 0;
    if (disk_memory_needs_flush(r))
        return 0;
    if (r->rows->tree.env == NULL && r->unflushed_bytes < SMALL_BYTES)
        return DISK_NEVER;
    uint64_t age_us = s->conf.flush_age_ms * UINT64_C(1000);

    if (r->space.level >= SPACE_FILLING || r->flush_soon || disk_rows_deletes_garbage(r->rows))
        age_us = disk_min(age_us, SOON_US);
    return r->first_applied_us + (r->space.admission != SPACE_OPEN ? 0 : age_us);
}

static uint64_t advance_flush(struct disk_replica *r, uint64_t now_us)
{
    struct disk_rows *rows = r->rows;

    if (r->damaged || r->log.error != 0)
        return DISK_NEVER;
    /* The rows for which a flush has found no room may have been deleted since. It starts again without them. */
    if (rows->flushing && rows->error == -ERR_DISKFULL && !rows->job.busy &&
        now_us >= rows->retry_us && rows->live.tombstones + rows->live.overlay.bulks.spans > 0 &&
        !r->between_fragments && disk_rows_thaw(rows))
        r->flush_wanted = true;
    if (!rows->flushing) {
        uint64_t due_us = flush_due_us(r);

        if (due_us > now_us)
            return due_us;
        ASSERT(!r->between_fragments && r->unflushed_bytes > 0);
        disk_rows_freeze(rows);
        count_space(r);
        r->unflushed_bytes = 0;
        r->flush_wanted = r->flush_soon = false;
        /* No effect may reach the disk before its entry. */
        rows->after_position = r->log.end;
        disk_log_store(&r->log);
    }
    return disk_replica_flush(r, rows, now_us);
}

static int apply(void *context, const struct raft_entry *entry)
{
    struct disk_replica *r = context;
    struct raft_base *applied = &r->rows->applied;
    const size_t bulk_bytes = r->rows->live.overlay.bulks.bytes;
    uint64_t now_us = clock_mono_us();
    struct raft_config config;
    int err = 0;

    ASSERT(!r->damaged && entry->index == applied->point.index + 1);
    if (entry->kind == RAFT_ENTRY_DATA && !r->between_fragments &&
        disk_memory_must_yield(r, entry)) {
        r->throttled = r->starved = r->store->has_starved = true;
        disk_replica_account(r);
        return -ERR_AGAIN;
    }
    if (entry->kind == RAFT_ENTRY_DATA)
        err = !r->between_fragments && disk_replica_tables_full(r, r->rows)
                  ? -ERR_AGAIN
                  : disk_stubs_apply(r, entry, now_us);
    r->throttled = err == -ERR_AGAIN;
    if (err == -ERR_FORMAT)
        return err;
    if (err == 0) {
        ASSERT(is_open(r) && entry->index <= r->log.state.last_index);
        if (entry->kind == RAFT_ENTRY_DATA)
            r->between_fragments = group_fragment_continues(entry);
        if (entry->kind == RAFT_ENTRY_CONFIG && raft_config_decode(entry->data, &config) == 0 &&
            raft_config_newer(&config, &applied->config))
            applied->config = config;
        applied->point = (struct raft_point){entry->index, entry->term, entry->time_ms};
        if (r->unflushed_bytes == 0)
            r->first_applied_us = now_us;
        r->unflushed_bytes += DISK_ENTRY_HEAD + entry->data.len;
        r->last_applied_us = now_us;
        r->keys_counted = false;
        copy_throttle_charge(&r->batches, r->rows->live.overlay.bulks.bytes - bulk_bytes, now_us);
    } else if (!r->rows->flushing) {
        r->flush_wanted = r->unflushed_bytes > 0;
    }
    set_timer(r, disk_min(advance_flush(r, now_us), now_us + IDLE_US));
    return err == 0 ? 0 : -ERR_AGAIN;
}

static int get(void *context, struct slice key, struct slice *value)
{
    ASSERT(is_open(context));
    return key.data[0] == DATA_SPACE_CHANGES
               ? disk_stubs_get(context, key, value)
               : disk_rows_get(((struct disk_replica *)context)->rows, key, value);
}

static int seek(void *context, struct slice key, struct data_row *row)
{
    struct disk_replica *r = context;

    ASSERT(is_open(context));
    return disk_rows_seek(r->rows, key, row);
}

static int next(void *context, struct data_row *row)
{
    return disk_rows_next(((struct disk_replica *)context)->rows, row);
}

static int limit_span(void *context, struct slice from, struct data_row_key *end, bool is_large)
{
    struct disk_replica *r = context;
    int rc = disk_span_limit(r->rows, from, end, is_large);

    if (rc == DATA_SPAN_BUSY && r->rows->live.overlay.bulks.spans > 0) {
        r->flush_wanted = true;
        disk_replica_wake(r);
    }
    return rc;
}

static void copy_values(void *context, struct stored_value *value)
{
    ((struct disk_replica *)context)->rows->copied = value;
}

static void prefetch(void *context, const struct slice *keys, uint32_t count)
{
    ASSERT(is_open(context));
    disk_rows_prefetch(((struct disk_replica *)context)->rows, keys, count);
}

void disk_replica_retire(struct disk_replica *r, struct disk_rows *rows)
{
    ASSERT(rows == NULL || rows->next_retired == NULL);
    if (rows == NULL)
        return;
    rows->after_position = r->log.end;
    rows->next_retired = r->retired;
    r->retired = rows;
    disk_log_sync(&r->log);
}

static void advance_retired(struct disk_replica *r)
{
    for (struct disk_rows **link = &r->retired, *rows; (rows = *link) != NULL;) {
        bool ready = !rows->job.busy && rows->after_position <= r->log.synced;

        ASSERT(rows != r->rows && rows != r->stage.rows);
        if (ready && rows->tree.id == 0) {
            *link = rows->next_retired;
            disk_rows_free(rows);
            continue;
        }
        if (ready)
            disk_rows_delete(rows);
        link = &rows->next_retired;
    }
}

static void advance_merge(struct disk_replica *r)
{
    if (r->rows->has_costly && !r->rows->job.busy && r->rows->error == 0)
        disk_rows_merge(r->rows, flush_limits(r));
}

/* A flush that had no room for its merges has left the deleted rows in their runs. */
static void advance_reclaim(struct disk_replica *r)
{
    struct disk_rows *rows = r->rows;

    if (r->space.level >= SPACE_FILLING && rows->runs.garbage_bytes > 0 &&
        rows->reclaim != DISK_PASS_DONE && !rows->job.busy &&
        (rows->error == 0 || rows->error == -ERR_DISKFULL))
        disk_rows_reclaim(rows, flush_limits(r), space_available(&r->space, SPACE_FOR_MERGE));
}

static bool can_punch(const struct disk_replica *r)
{
    return r->rows->punch != DISK_PASS_DONE && !r->damaged &&
           r->space.slack_bytes > 2 * (r->space.margin_bytes / KEPT_SHARE);
}

/* A compaction needs room for a copy. Holes return the free pages to the file system without one. */
static uint64_t advance_punch(struct disk_replica *r, uint64_t now_us)
{
    struct disk_rows *rows = r->rows;
    bool is_full = r->space.admission == SPACE_FULL;

    if (is_full && rows->work.punches_quickly)
        disk_rows_repeat_pass(&rows->punch);
    if (r->space.level == SPACE_AMPLE || !can_punch(r) || rows->job.busy ||
        rows->compaction.running)
        return DISK_NEVER;
    /* LMDB reuses its oldest free pages first. While those are holes, merges take disk space and leave the slack unused. */
    bool is_urgent = rows->hole_bytes > 0 && r->space.slack_bytes > r->space.free_bytes / 4;

    if (now_us < r->punch_us && !is_urgent)
        return r->punch_us;
    r->punch_us = now_us + PROBE_US;
    disk_rows_punch(rows, r->space.margin_bytes / KEPT_SHARE, is_full);
    return DISK_NEVER;
}

/* Jobs of a compaction and of a flush take turns. */
static uint64_t advance_compaction(struct disk_replica *r, uint64_t now_us)
{
    struct group_store *s = r->store;
    struct disk_rows *rows = r->rows;
    struct compaction *c = &rows->compaction;

    ASSERT(rows->compact_after <= rows->applied.point.index);
    if (rows->frozen.overlay.bulks.spans > 0)
        r->next_span_us = now_us + IDLE_US;
    if (rows->job.busy)
        return DISK_NEVER;
    if (r->damaged && !c->running)
        c->asked = c->erases = false;
    /* Deletes that came before the request free their pages only when they are flushed. */
    if (c->asked && !c->running && rows->error == 0 &&
        rows->flushed.applied.point.index < rows->compact_after)
        return DISK_NEVER;
    struct compaction_conf conf = s->compaction;

    if (now_us < r->shrinking_until_us && conf.threshold > SHRINKING_PERCENT)
        conf.threshold = SHRINKING_PERCENT;
    /* It would copy the garbage that is about to be deleted. */
    if (rows->error == 0 && ((rows->flushing && rows->flushes_garbage) ||
                             disk_rows_deletes_garbage(rows) || now_us < r->next_span_us))
        conf.threshold = 0;
    compaction_set_format(c, (struct compaction_format){encoding_of(r), s->conf.btree_bytes},
                          &rows->runs);
    uint64_t due_us = compaction_due(c, &conf, now_us, rows->file_bytes, rows->reusable_bytes);

    if (r->damaged ? !c->running : rows->flushing && rows->compacted_last)
        return DISK_NEVER;
    if (due_us > now_us)
        return now_us < r->next_span_us ? disk_min(due_us, r->next_span_us) : due_us;
    compaction_start(c, &s->compaction, space_needed(&r->space), r->damaged);
    disk_rows_compact(rows, &s->compaction, s->data_dir);
    return DISK_NEVER;
}

void disk_replica_compact(struct disk_replica *r)
{
    struct disk_rows *rows = r->rows;

    ASSERT(is_open(r));
    if (rows->tree.env == NULL && !rows->flushing && r->unflushed_bytes < SMALL_BYTES)
        return;
    rows->compaction.asked = true;
    rows->compact_after = rows->applied.point.index;
    r->flush_wanted = r->unflushed_bytes > 0;
    disk_replica_wake(r);
}

void disk_replica_shrink(struct disk_replica *r, bool trimmed)
{
    r->shrinking_until_us = clock_mono_us() + SHRINKING_US;
    disk_replica_compact(r);
    r->rows->compaction.forced |= trimmed && r->rows->compaction.asked;
}

void disk_replica_wake(struct disk_replica *r)
{
    set_timer(r, clock_mono_us());
}

static bool is_resting(const struct disk_replica *r, uint64_t now_us)
{
    return r->keys_counted && now_us >= r->last_applied_us + RESTING_US;
}

/* A flush lets deletes free their pages, and the log shrink. But other rows are faster to read in the table, so they stay
 * there during a short pause. */
static uint64_t plan_idle_flush(struct disk_replica *r, uint64_t now_us)
{
    const struct disk_table *live = &r->rows->live;

    ASSERT(live->tombstones <= live->count);
    if (!r->keys_counted || live->count < IDLE_FLUSH_ROWS)
        return DISK_NEVER;
    r->flush_soon |= live->tombstones >= live->count / 4 || is_resting(r, now_us);
    return r->flush_soon ? DISK_NEVER : r->last_applied_us + RESTING_US;
}

/* An idle replica gives its cache back, and notes whether its last key is gone. */
static uint64_t advance_idle(struct disk_replica *r, uint64_t now_us)
{
    const uint8_t state_key = DATA_SPACE_STATE;
    uint64_t applied = r->rows->applied.point.index;
    struct data_state state;
    struct slice value;

    if (r->keys_counted || r->damaged || applied != r->log.state.last_index ||
        r->log.synced != r->log.end)
        return DISK_NEVER;
    if (now_us < r->last_applied_us + IDLE_US)
        return r->last_applied_us + IDLE_US;
    r->keys_counted = true;
    disk_log_evict(&r->log, applied, 0);
    if (r->log.has_keys && applied >= r->rows->flushed.complete &&
        disk_rows_get(r->rows, slice_of(&state_key, 1), &value) == 0 &&
        data_row_decode_state(value, &state) == 0 && state.keys == 0 && state.leases == 0)
        r->log.has_keys = false;
    return DISK_NEVER;
}

/* A leader sends refused entries again several times a second. */
static bool is_stuck(const struct disk_replica *r, uint64_t now_us)
{
    return r->log.retry_us != 0 || r->rows->error == -ERR_DISKFULL ||
           (r->stage.rows != NULL && r->stage.rows->error == -ERR_DISKFULL) ||
           (r->refused_us != 0 && now_us < r->refused_us + SOON_US);
}

static bool is_freeing(const struct disk_replica *r)
{
    return r->store->usage.flushes > 0 || (r->rows->job.busy && !r->scrub.started) ||
           r->rows->compaction.running || disk_log_busy(&r->log) || can_punch(r);
}

static void update_space(struct disk_replica *r, uint64_t now_us)
{
    bool was_short = r->space.level >= SPACE_SHORT;
    const struct space_signals signals = {
        .stuck = is_stuck(r, now_us),
        .flush_failed = r->rows->error == -ERR_DISKFULL,
        .log_at_end =
            !log_has_room(r, r->space.margin_bytes / BATCH_SHARE, reserve_bytes(r, false)),
        .freeing = r->space.admission == SPACE_THROTTLED && is_freeing(r),
        .vnodes_full = r->store->vnodes_full,
        .split_target = group_shard(r->group) != 0};

    space_update(&r->space, &signals);
    r->stuck_us = !signals.stuck ? 0 : r->stuck_us != 0 ? r->stuck_us : now_us;
    if (r->space.level >= SPACE_SHORT && !was_short && r->log.has_keys)
        log_limited(&r->store->shortage_log, LOG_WARN,
                    "%s: the disk of %s is filling up; the database keeps at most "
                    "1 MiB of its change stream until there is room",
                    group_name(r->group).text, r->dir);
    if (r->space.admission != SPACE_OPEN) {
        if (r->warned_until_us == 0)
            log_warn("%s: the disk of %s is nearly full; free some space, or delete keys",
                     group_name(r->group).text, r->dir);
        /* On a disk that fills, each flush makes room for a moment. */
        r->warned_until_us = now_us + PROBE_US;
    } else if (r->warned_until_us != 0 && now_us >= r->warned_until_us) {
        log_notice("%s: the disk of %s has room again", group_name(r->group).text, r->dir);
        r->warned_until_us = 0;
    }
}

void disk_replica_advance(struct disk_replica *r)
{
    uint64_t now_us = clock_mono_us();

    ASSERT(is_open(r));
    r->due_us = DISK_NEVER;
    r->log.segment_bytes = disk_share(r, r->store->conf.segment_bytes, SHARD_SEGMENT_MIN);
    if (r->rows->error == -ERR_CORRUPT)
        mark_damaged(r);
    else if (r->rows->error != 0 && !err_is_shortage(r->rows->error))
        disk_replica_fail(r, "write the rows", r->rows->error);
    if (r->log.error != 0)
        return;
    ASSERT(r->rows->flushed.applied.point.index <= r->rows->applied.point.index);
    ASSERT(r->damaged || r->rows->applied.point.index <= r->log.state.last_index);
    /* These entries have waited for the sync of an earlier record, and need not wait for their own. */
    if (r->log.state.marker != 0 && r->newest.position > disk_log_acknowledged(&r->log))
        disk_log_write_early(&r->log);
    settle_marks(r);
    count_space(r);
    /* A refusal may rest on an old measurement, so this comes before update_space() forgets it. */
    uint64_t due_us = advance_probe(r, now_us);

    update_space(r, now_us);
    if (r->space.admission != SPACE_OPEN)
        due_us = advance_probe(r, now_us);
    due_us = disk_min(due_us, disk_log_sync_early_writes(&r->log, now_us));
    due_us = disk_min(due_us, advance_idle(r, now_us));
    due_us = disk_min(due_us, plan_idle_flush(r, now_us));
    due_us = disk_min(due_us, disk_erasure_advance(r, now_us));
    due_us = disk_min(due_us, disk_log_advance(&r->log, now_us, &r->space, is_resting(r, now_us)));
    due_us = disk_min(due_us, disk_stubs_advance(r, now_us));
    /* Snapshots and the scrub are throttled, so they go first and leave the rest to a flush. */
    due_us = disk_min(due_us, disk_snapshot_advance(r, now_us));
    due_us = disk_min(due_us, disk_scrub_advance(r, now_us));
    advance_merge(r);
    due_us = disk_min(due_us, advance_punch(r, now_us));
    due_us = disk_min(due_us, advance_compaction(r, now_us));
    due_us = disk_min(due_us, advance_flush(r, now_us));
    advance_reclaim(r);
    advance_retired(r);
    disk_memory_trim_cache(r);
    if (disk_memory_trim_spares(r))
        due_us = disk_min(due_us, now_us + TRIM_US);
    r->stalled = r->log.sync.job.busy && now_us >= r->log.sync.started_us + DISK_STALL_US;
    if (r->log.sync.job.busy && !r->stalled)
        due_us = disk_min(due_us, r->log.sync.started_us + DISK_STALL_US);
    set_timer(r, due_us);
}

/* A request shows its size only when it has run, and is refused if it does not fit then. So batches become short, and
 * start only while the log has room for one and for a large last request. */
static void pace_deletes(const struct disk_replica *r, struct group_disk_news *news)
{
    uint64_t bytes = disk_min(disk_log_tail(&r->log)->capacity / 4, DELETE_RESERVE_MAX);

    news->batch_bytes = bytes / 4;
    news->awaits_log_room = r->log.retry_us == 0 &&
                            !log_has_room(r, bytes, reserve_bytes(r, true)) &&
                            (disk_log_segment_count(&r->log) > 1 || is_freeing(r));
}

static void turn(void *context, uint64_t log_needed, bool receiving, struct group_disk_news *news)
{
    struct disk_replica *r = context;

    buf_free(&r->log.configs);
    r->log_needed = log_needed;
    if (!receiving)
        disk_stage_discard(r);
    disk_replica_advance(r);
    struct raft_point discard = disk_retention_discard_point(r),
                      erased = disk_erasure_discard_point(r);

    if (erased.index > discard.index)
        discard = erased;
    if (r->log.unreadable > disk_max(discard.index, r->log.state.base.point.index))
        disk_replica_fail(r, "read the log", -ERR_CORRUPT);
    *news = (struct group_disk_news){.synced = r->synced,
                                     .discard = discard,
                                     .flushed_rows = 1 + r->store->stats.flushed_rows +
                                                     *disk_jobs_steps(r->store->jobs),
                                     .snapshot_bytes = disk_snapshot_sent_bytes(r),
                                     .log_room_bytes = disk_retention_room(r),
                                     .copy_due_ms = r->batches.due_us / 1000,
                                     .damaged = r->damaged,
                                     .unfit = r->space.admission == SPACE_FULL || r->stalled,
                                     .space = r->space.level,
                                     .admission = r->space.admission,
                                     .failed = r->log.error != 0};
    if (r->space.admission == SPACE_FULL && !news->failed)
        pace_deletes(r, news);
}

bool disk_replica_busy(const struct disk_replica *r)
{
    ASSERT(r->life == DISK_DRAINING || r->life == DISK_CLOSING);
    for (const struct disk_rows *rows = r->retired; rows != NULL; rows = rows->next_retired)
        if (rows->job.busy)
            return true;
    return disk_log_busy(&r->log) || r->rows->job.busy || r->probe.job.busy ||
           r->scrub.file_job.busy || r->stage_jobs.save.busy ||
           (r->stage.rows != NULL && r->stage.rows->job.busy);
}

void disk_replica_start(struct disk_replica *r)
{
    const struct disk_state *state = &r->log.state;

    ASSERT(is_open(r) && r->rows != NULL);
    ASSERT(r->log.synced == r->log.end && !disk_log_busy(&r->log));
    r->disk = (struct group_disk){
        .log = {.context = r,
                .save_vote = save_vote,
                .append = append,
                .truncate = truncate_log,
                .compact = compact,
                .term_at = term_at,
                .entry_at = entry_at},
        .stored = {.vote = state->vote,
                   .base = state->base,
                   .applied = r->rows->applied.point.index,
                   .complete = r->rows->flushed.complete,
                   .complete_flushed = r->rows->flushed.complete > state->complete,
                   .damaged = r->damaged},
        .last_index = state->last_index,
        .replay_from = r->log.skipped != 0 ? r->rows->applied.point.index : 0,
        .had_keys = r->log.has_keys,
        .lost_power = state->lost_power,
        .describe = describe,
        .admits = admits,
        .sync = sync_log,
        .apply = apply,
        .get = get,
        .seek = seek,
        .next = next,
        .omit_values = disk_rows_omit_values,
        .copy_values = copy_values,
        .prefetch = prefetch,
        .limit_span = limit_span,
        .mark_damaged = mark_damaged,
        .snapshot_bytes = disk_snapshot_watch_bytes,
        .drop_rows = disk_stage_make_room,
        .retain = disk_retention_set,
        .turn = turn,
    };
    disk_snapshot_callbacks(&r->disk.log);
    take_measurement(r);
    r->retention = (struct raft_retention){UINT64_MAX, UINT64_MAX};
    r->probe.job.group = r->group;
    r->due_us = DISK_NEVER;
    disk_scrub_start(r);
    r->store->stats.damaged += r->damaged;
    r->store->stats.new_voter_ids += r->renewed;
}
