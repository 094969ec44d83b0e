/* Receives snapshots. The pieces fill new rows, which a state record then names. Row batches are appended to their file, and effects
 * go through their memory tables. Runs in the event loop; background jobs write and verify the rows.
 *
 *   staged   checksum(8) version(8) rows(8), then Raft's checkpoint of the last piece that is in those rows' file, then commits(8)
 *
 * That file is replaced after each flush of a resumable snapshot. Any earlier version of it is valid too, because the rows'
 * own file has their complete index. If that file has fewer commits, the disk has lost rows before the checkpoint. */
#include "store/group/disk_replica.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"
#include "core/linearizable/group/group_name.h"

#include <inttypes.h>
#include <unistd.h>

enum {
    FILE_HEAD = 24,
    FILE_TAIL = 8,
    WAITING_PIECES =
        4, /* so many with effects wait for the next flush before the sender is held back */
    QUEUE_BYTES = 8 << 20, /* likewise for row batches. A flush waits for so many, */
    QUEUE_US = 1000000,    /* ... or for so long */
    QUEUE_SHARE = 4,       /* of the tables' budget is the most for a queue */
    SHARD_QUEUE_MIN = 1 << 20,
    IN_FLIGHT_BYTES = 4 << 20, /* beyond the memory budget, for pieces that were sent by then */
    VERIFY_STEPS = 32,         /* of a scan in one job; the verification must outrun the flushes */
    STUCK_US = 3000000,        /* a replica that lacks room for so long does not get it by itself */
    SLACK_SHARE = 8,           /* a snapshot may exceed its estimate by this part, */
    SLACK_BYTES = 1 << 20      /* ... and by so much */
};

static const char file_name[] = "staged";

static struct disk_rows *new_rows(struct disk_replica *r)
{
    return disk_rows_new(r->store->jobs, &r->store->stats, r->dir, r->group, rand_id());
}

void disk_stage_discard(struct disk_replica *r)
{
    ASSERT(r->stage.rows != r->rows);
    if (r->stage.stream == 0 && r->stage.rows == NULL)
        return;
    disk_replica_retire(r, r->stage.rows);
    r->stage = (struct disk_stage){0};
}

static bool awaits_flush(const struct disk_rows *rows)
{
    return rows->live.count > 0 || rows->live.overlay.bulks.bytes > 0;
}

static bool queue_is_full(const struct disk_replica *r)
{
    uint64_t most = disk_min(QUEUE_BYTES, disk_memory_table_budget(r->store) / QUEUE_SHARE + 1);

    return r->stage.rows->live.overlay.bulks.bytes >= disk_share(r, most, SHARD_QUEUE_MIN) ||
           disk_replica_tables_full(r, r->stage.rows);
}

static bool stage_is_on_disk(const struct disk_stage *stage)
{
    ASSERT(!stage->ended || stage->pieces > 0);
    return stage->ended && stage->check == DISK_STAGE_SOUND &&
           (stage->rows == NULL || (!stage->rows->flushing && !awaits_flush(stage->rows)));
}

static void log_discarded(const struct disk_replica *r, int err)
{
    log_warn("%s: cannot use the partial snapshot in %s: %s; the snapshot starts over",
             group_name(r->group).text, r->dir, err_text(err));
}

static void set_checkpoint(struct disk_checkpoint *c, struct slice bytes)
{
    ASSERT(bytes.len <= sizeof c->bytes);
    c->len = bytes.len;
    slice_copy(c->bytes, bytes);
}

/* All zero if there is none. */
static struct raft_checkpoint newest_checkpoint(const struct disk_stage *stage)
{
    struct raft_checkpoint c = {0};

    (void)raft_checkpoint_decode(slice_of(stage->newest.bytes, stage->newest.len), &c);
    return c;
}

/* A failure only leaves an earlier checkpoint on disk. */
static void run_save(struct disk_job *job)
{
    const struct disk_replica *r = DISK_OWNER(job, struct disk_replica, stage_jobs.save);
    const struct disk_checkpoint *c = &r->stage_jobs.checkpoint;
    uint8_t bytes[FILE_HEAD + RAFT_CHECKPOINT_BYTES + FILE_TAIL];
    size_t len = FILE_HEAD + c->len + FILE_TAIL;

    memcpy(store_le64(store_le64(bytes + 8, DISK_VERSION), r->stage_jobs.rows_id), c->bytes,
           c->len);
    store_le64(bytes + len - FILE_TAIL, c->commits);
    store_le64(bytes, hash64(bytes + 8, len - 8));
    (void)file_replace(r->dir, file_name, slice_of(bytes, len));
}

static void end_save(struct disk_job *job)
{
    (void)job;
}

static void advance_checkpoint(struct disk_replica *r)
{
    struct disk_stage *stage = &r->stage;

    if (!stage->rows->flushing && stage->frozen.len > 0) {
        stage->flushed = stage->frozen;
        stage->flushed.commits = stage->rows->commits;
        stage->frozen.len = 0;
    }
    if (stage->flushed.len == 0 || r->stage_jobs.save.busy)
        return;
    r->stage_jobs.checkpoint = stage->flushed;
    r->stage_jobs.rows_id = stage->rows->tree.id;
    r->stage_jobs.save = (struct disk_job){.run = run_save, .done = end_save, .group = r->group};
    stage->flushed.len = 0;
    disk_jobs_start(r->store->jobs, DISK_LANE_BULK, &r->stage_jobs.save);
}

/* Rows that a start has found are read once more. That takes turns with the flushes of new pieces. */
static void advance_verification(struct disk_replica *r)
{
    struct disk_stage *stage = &r->stage;

    if (stage->check == DISK_STAGE_SOUND || stage->rows->job.busy)
        return;
    if (r->stage_jobs.verify.scan.ended) {
        stage->check = DISK_STAGE_SOUND;
    } else if (stage->check == DISK_STAGE_VERIFYING && stage->rows->flushing) {
        stage->check = DISK_STAGE_UNVERIFIED;
    } else {
        stage->check = DISK_STAGE_VERIFYING;
        disk_rows_read(stage->rows, &r->stage_jobs.verify);
    }
}

uint64_t disk_stage_advance(struct disk_replica *r, uint64_t now_us)
{
    struct disk_stage *stage = &r->stage;
    struct disk_rows *rows = stage->rows;

    if (rows == NULL)
        return DISK_NEVER;
    ASSERT(rows != r->rows && rows->applied.point.index == 0);
    if (rows->error != 0 && !err_is_shortage(rows->error)) {
        if (stage->newest.len == 0) {
            disk_replica_fail(r, "store a snapshot", rows->error);
        } else {
            log_discarded(r, rows->error);
            disk_stage_discard(r);
        }
        return DISK_NEVER;
    }
    if (rows->job.busy)
        disk_snapshot_hurry(r);
    advance_checkpoint(r);
    if (stage->ended || stage->waiting > 0 || queue_is_full(r))
        stage->due_us = 0;
    if (!rows->flushing && awaits_flush(rows) && now_us >= stage->due_us) {
        rows->flushed.complete =
            disk_max(rows->flushed.complete, newest_checkpoint(stage).complete);
        disk_rows_freeze(rows);
        stage->frozen = stage->newest;
        stage->waiting = 0;
    }
    advance_verification(r);
    return disk_min(!rows->flushing && awaits_flush(rows) ? stage->due_us
                                                          : disk_replica_flush(r, rows, now_us),
                    stage->throttle.due_us > now_us ? stage->throttle.due_us : DISK_NEVER);
}

/* The deletion of retired rows frees space, and keeps their list short. */
static bool awaits_deletion(const struct disk_replica *r)
{
    return r->retired != NULL && r->retired->next_retired != NULL;
}

/* A batch lies below the nodes of its table, so the effects of earlier pieces need a flush of their own. */
static int queue_batch(struct disk_stage *stage, struct slice batch)
{
    if (stage->waiting > 0) {
        stage->waiting = WAITING_PIECES;
        return -ERR_AGAIN;
    }
    if (stage->rows->live.overlay.bulks.bytes == 0)
        stage->due_us = clock_mono_us() + QUEUE_US;
    return disk_rows_add_batch(stage->rows, batch);
}

static int stage_rows(struct disk_replica *r, uint8_t kind, struct slice body)
{
    struct disk_stage *stage = &r->stage;

    ASSERT(!stage->ended);
    if (body.len == 0)
        return 0;
    if (stage->rows == NULL) {
        if (awaits_deletion(r))
            return -ERR_AGAIN;
        if ((stage->rows = new_rows(r)) == NULL)
            return -ERR_NOMEM;
    }
    if (stage->rows->error != 0)
        return err_is_shortage(stage->rows->error) ? stage->rows->error : -ERR_IO;
    if (disk_replica_tables_full(r, stage->rows) &&
        disk_memory_usage(r).tables >= disk_memory_table_budget(r->store) + IN_FLIGHT_BYTES)
        return -ERR_AGAIN;
    if (kind == DISK_PIECE_BATCH)
        return queue_batch(stage, body);
    int err = disk_rows_apply(stage->rows, body);

    stage->waiting += err == 0;
    return err;
}

static void resume(struct disk_replica *r)
{
    struct disk_stage *stage = &r->stage;

    stage->pieces = 0;
    stage->ended = false;
    log_notice("%s: the snapshot for %s resumes after %" PRIu64 " bytes", group_name(r->group).text,
               r->dir, newest_checkpoint(stage).bytes);
}

/* install() cannot wait. So the last piece is refused until all rows are on disk, and is sent again. */
static int snapshot_stage(void *context, uint64_t piece, struct slice data, bool resumed,
                          struct slice checkpoint)
{
    struct disk_replica *r = context;
    struct disk_stage *stage = &r->stage;
    const uint8_t *p = data.data;

    ASSERT(r->life == DISK_OPEN);
    if (data.len < DISK_PIECE_HEAD || data.len > LIMIT_GROUP_MESSAGE ||
        load_le64(p) != hash64_seed(p + 8, data.len - 8, piece) ||
        (p[8] != DISK_PIECE_EFFECTS && p[8] != DISK_PIECE_BATCH) || p[9] > 1 ||
        load_le64(p + 10) == 0)
        return -ERR_FORMAT;
    uint64_t stream = load_le64(p + 10);

    if (stage->ended && stream == stage->stream && piece + 1 == stage->pieces)
        return stage_is_on_disk(stage) ? 0 : -ERR_AGAIN;
    if (checkpoint.len > 0 && (resumed || piece > 0) && stage->newest.len == 0)
        return -ERR_STALE;
    if (piece == 0) {
        (resumed ? resume : disk_stage_discard)(r);
        stage->stream = stream;
    }
    if (stream != stage->stream || piece != stage->pieces || stage->ended)
        return -ERR_FORMAT;
    int err = stage_rows(r, p[8], slice_of(p + DISK_PIECE_HEAD, data.len - DISK_PIECE_HEAD));

    if (err == 0) {
        copy_throttle_charge(&stage->throttle, data.len, clock_mono_us());
        stage->pieces++;
        stage->ended = p[9];
        set_checkpoint(&stage->newest, checkpoint);
    }
    disk_replica_advance(r);
    return err == 0 && p[9] && !stage_is_on_disk(stage) ? -ERR_AGAIN : err;
}

static bool snapshot_ready(void *context)
{
    const struct disk_replica *r = context;
    const struct disk_stage *stage = &r->stage;

    if (stage->ended)
        return stage_is_on_disk(stage);
    if (stage->rows == NULL)
        return !awaits_deletion(r);
    return stage->rows->error == 0 && stage->waiting < WAITING_PIECES && !queue_is_full(r) &&
           stage->throttle.due_us <= clock_mono_us();
}

static struct slice snapshot_checkpoint(void *context)
{
    const struct disk_replica *r = context;

    return slice_of(r->stage.newest.bytes, r->stage.newest.len);
}

static void install(void *context, const struct raft_base *base, uint64_t complete, bool keep_log)
{
    struct disk_replica *r = context;
    struct disk_state state = r->log.state;
    /* Only a faulty peer ends a snapshot with a piece that does not say it is the last. */
    bool whole = complete == 1 || stage_is_on_disk(&r->stage);

    ASSERT(r->life == DISK_OPEN);
    if (complete == 1 || !whole)
        disk_stage_discard(r);
    struct disk_rows *rows = r->stage.rows != NULL ? r->stage.rows : new_rows(r);

    r->stage = (struct disk_stage){0};
    if (rows == NULL) {
        disk_replica_fail(r, "install a snapshot", -ERR_NOMEM);
        rows = r->rows;
        whole = false;
    }
    ASSERT(rows == r->rows || (!rows->flushing && !awaits_flush(rows)));
    state.base = *base;
    if (!keep_log)
        state.last_index = base->point.index;
    state.rows = rows->tree.id;
    state.origin = base->point.index;
    state.complete = complete;
    state.rows_exist = rows->tree.env != NULL || !whole;
    state.rows_damaged = false;
    r->log.has_keys |= state.rows_exist;
    disk_log_save(&r->log, &state);
    if (rows != r->rows)
        disk_replica_retire(r, r->rows);
    rows->applied = *base;
    rows->flushed = (struct disk_progress){.applied = *base, .complete = complete};
    rows->error = whole ? 0 : -ERR_CORRUPT;
    r->rows = rows;
    r->damaged = r->flush_wanted = r->between_fragments = r->keys_counted = false;
    r->dropped = false;
    r->unflushed_bytes = r->refused_us = 0;
}

/* A restart finds the rows missing or marked as damaged, so their deletion need not wait for a sync of the log. */
static bool drop_rows(struct disk_replica *r)
{
    struct disk_rows *old = r->rows, *none = new_rows(r);
    struct disk_state state = r->log.state;

    if (none == NULL)
        return false;
    log_warn("%s: the disk of %s has no room to catch up; this replica deletes its "
             "rows, and gets a snapshot of the leader's, which now fit",
             group_name(r->group).text, r->dir);
    none->applied = old->applied;
    none->flushed = old->flushed;
    none->error = -ERR_CORRUPT;
    r->rows = none;
    r->damaged = r->dropped = true;
    r->between_fragments = false;
    state.rows_damaged = true;
    disk_log_save(&r->log, &state);
    disk_replica_retire(r, old);
    old->after_position = 0;
    return true;
}

bool disk_stage_make_room(void *context, uint64_t snapshot_bytes)
{
    struct disk_replica *r = context;
    uint64_t room = r->space.measured_bytes + disk_rows_disk_bytes(r->rows) +
                    disk_rows_disk_bytes(r->stage.rows);

    ASSERT(r->life == DISK_OPEN);
    if (r->stuck_us == 0 || clock_mono_us() < r->stuck_us + STUCK_US || snapshot_bytes > room ||
        snapshot_bytes / SLACK_SHARE + SLACK_BYTES > room - snapshot_bytes ||
        (!r->dropped && !drop_rows(r)))
        return false;
    disk_stage_discard(r);
    r->stuck_us = r->refused_us = 0;
    disk_replica_wake(r);
    return true;
}

static int open_rows(struct disk_replica *r, uint64_t id, uint64_t commits, struct slice checkpoint)
{
    struct raft_checkpoint c;

    if (raft_checkpoint_decode(checkpoint, &c) != 0)
        return -ERR_CORRUPT;
    struct disk_rows *rows = disk_rows_new(r->store->jobs, &r->store->stats, r->dir, r->group, id);
    int err = rows != NULL ? disk_rows_open(rows, false) : -ERR_NOMEM;

    /* Such rows were installed, and have been replaced since. */
    if (err == 0 && rows->flushed.applied.point.index != 0)
        err = -ERR_NOTFOUND;
    if (err == 0 && rows->commits < commits)
        err = -ERR_CORRUPT;
    if (err != 0) {
        disk_rows_free(rows);
        return err;
    }
    c.complete = disk_max(c.complete, rows->flushed.complete);
    r->stage = (struct disk_stage){.rows = rows, .check = DISK_STAGE_UNVERIFIED};
    r->stage.newest.len = raft_checkpoint_encode(&c, r->stage.newest.bytes);
    r->stage_jobs.verify = (struct disk_read){.extra_steps = VERIFY_STEPS - 1};
    return 0;
}

int disk_stage_open(struct disk_replica *r, bool suspect)
{
    uint8_t bytes[FILE_HEAD + RAFT_CHECKPOINT_BYTES + FILE_TAIL];
    char path[FILE_PATH];
    size_t len = 0;

    ASSERT(r->life == DISK_OPENING && r->stage.rows == NULL);
    file_path(path, "%s/%s", r->dir, file_name);
    int err = file_load(path, bytes, sizeof bytes, &len);

    if (err == -ERR_NOTFOUND)
        return 0;
    if (err == -ERR_NOMEM || err == -ERR_NOFILES)
        return err;
    if (err != 0 || len <= FILE_HEAD + FILE_TAIL || load_le64(bytes) != hash64(bytes + 8, len - 8))
        err = -ERR_CORRUPT;
    else if (load_le64(bytes + 8) != DISK_VERSION)
        err = -ERR_VERSION;
    else if (load_le64(bytes + 16) == r->log.state.rows)
        err = -ERR_NOTFOUND;
    else
        err = suspect ? -ERR_CORRUPT
                      : open_rows(r, load_le64(bytes + 16), load_le64(bytes + len - FILE_TAIL),
                                  slice_of(bytes + FILE_HEAD, len - FILE_HEAD - FILE_TAIL));
    /* A full disk is the one shortage that discarding the rows relieves. */
    if (err == 0 || err == -ERR_VERSION || err == -ERR_NOMEM || err == -ERR_NOFILES)
        return err;
    if (err != -ERR_NOTFOUND)
        log_discarded(r, err);
    unlink(path);
    return 0;
}

void disk_stage_callbacks(struct raft_host *host)
{
    host->snapshot_stage = snapshot_stage;
    host->snapshot_ready = snapshot_ready;
    host->snapshot_checkpoint = snapshot_checkpoint;
    host->install = install;
}
