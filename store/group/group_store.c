/* The replicas of one worker: their lives, and the events for its loop. See group_store.h. */
#include "store/group/group_store.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "core/linearizable/group/group_name.h"
#include "store/group/disk_replica.h"

#include <inttypes.h>
#include <poll.h>
#include <stdlib.h>

enum {
    FLUSH_AGE_MS = 60000,
    SEGMENT_BYTES = 16 << 20,
    KEEP_LOG_BYTES = 1 << 30,
    SCRUB_RATE = 4 << 20,
    SCRUB_PAUSE_MS = 6 * 3600 * 1000,
    REPLAY_BYTES = 192 << 20,
    BTREE_BYTES = 4 << 20,
    NAME_ROOM = 128 /* for the longest path below a directory of the configuration */
};

static uint64_t or_default(uint64_t value, uint64_t fallback)
{
    return value != 0 ? value : fallback;
}

int group_store_open(struct group_store **out, const struct group_store_conf *conf)
{
    if (strlen(conf->data_dir) > FILE_PATH - NAME_ROOM ||
        (conf->runtime_dir != NULL && strlen(conf->runtime_dir) > FILE_PATH - NAME_ROOM))
        return -ERR_INVAL;
    struct group_store *s = calloc(1, sizeof *s);
    int err = s == NULL ? -ERR_NOMEM : disk_jobs_open(&s->jobs);

    if (err != 0) {
        free(s);
        return err;
    }
    file_path(s->data_dir, "%s", conf->data_dir);
    if (conf->runtime_dir != NULL)
        file_path(s->runtime_dir, "%s", conf->runtime_dir);
    s->conf = (struct group_store_conf){
        .data_dir = s->data_dir,
        .runtime_dir = conf->runtime_dir != NULL ? s->runtime_dir : NULL,
        .memory_bytes = conf->memory_bytes,
        .no_compression = conf->no_compression,
        .boot = or_default(conf->boot, rand_id() | 1),
        .flush_age_ms = (uint32_t)or_default(conf->flush_age_ms, FLUSH_AGE_MS),
        .segment_bytes = or_default(conf->segment_bytes, SEGMENT_BYTES),
        .keep_log_bytes = or_default(conf->keep_log_bytes, KEEP_LOG_BYTES),
        .snapshot_rate = or_default(conf->snapshot_rate, UINT64_MAX),
        .scrub_rate = or_default(conf->scrub_rate, SCRUB_RATE),
        .scrub_pause_ms = (uint32_t)or_default(conf->scrub_pause_ms, SCRUB_PAUSE_MS),
        .replay_bytes =
            or_default(conf->replay_bytes, disk_max(REPLAY_BYTES, conf->memory_bytes / 4)),
        .btree_bytes = or_default(conf->btree_bytes, BTREE_BYTES),
    };
    disk_shared_init(&s->shared, s->jobs, &s->stats, conf);
    s->most_replicas = UINT64_MAX;
    *out = s;
    return 0;
}

int group_store_event_fd(const struct group_store *s)
{
    return disk_jobs_fd(s->jobs);
}

void group_store_submit(struct group_store *s)
{
    disk_shared_advance(&s->shared);
}

static struct disk_replica *replica_of(struct disk_job *job)
{
    return DISK_OWNER(job, struct disk_replica, job);
}

static void set_has_files(struct disk_replica *r, bool has_files)
{
    r->store->replica_count += (uint32_t)has_files - (uint32_t)r->has_files;
    r->has_files = has_files;
}

static void run_open(struct disk_job *job)
{
    replica_of(job)->status = disk_recover_open(replica_of(job));
}

static void end_open(struct disk_job *job)
{
    ASSERT(replica_of(job)->life == DISK_OPENING);
    struct disk_replica *r = replica_of(job);

    ASSERT((r->status == 0) == (r->rows != NULL));
    /* The host tries again every second. */
    if (r->status != 0 && r->status != -ERR_NOTFOUND && r->status != r->logged_status)
        log_error("%s: cannot open the replica in %s: %s", group_name(r->group).text, r->dir,
                  r->status == -ERR_BUSY      ? "another process has it open"
                  : r->status == -ERR_VERSION ? "another release has written it"
                                              : err_text(r->status));
    r->logged_status = r->status;
    r->event = GROUP_STORE_OPENED;
    r->life = r->status == 0 ? DISK_OPEN : DISK_CLOSED;
    set_has_files(r, r->status == 0);
    if (r->status == 0)
        disk_replica_start(r);
}

int group_store_open_replica(struct group_store *s, struct group_id group, uint64_t founding,
                             bool create)
{
    struct disk_replica *r = group_table_add(&s->replicas, group, sizeof *r);

    if (r == NULL)
        return -ERR_NOMEM;
    if (create && group_shard(group) > 0 && s->replica_count >= s->most_replicas) {
        log_limited(
            &s->files_log, LOG_ERROR,
            "%s: the limit of open files leaves this worker no room for the replica: raise it "
            "with prlimit, and with LimitNOFILE= in the systemd unit",
            group_name(group).text);
        return -ERR_NOMEM;
    }
    ASSERT(r->life == DISK_CLOSED && !r->has_files && !r->has_news && r->counted.tables == 0 &&
           founding != 0);
    *r = (struct disk_replica){.store = s,
                               .group = group,
                               .life = DISK_OPENING,
                               .logged_status = r->logged_status,
                               .job = {.run = run_open, .done = end_open, .group = group},
                               .founding = founding,
                               .create = create};
    set_has_files(r, create);
    disk_jobs_start(s->jobs, DISK_LANE_OPEN, &r->job);
    return 0;
}

static void run_close(struct disk_job *job)
{
    disk_recover_close(replica_of(job));
}

static void end_close(struct disk_job *job)
{
    ASSERT(replica_of(job)->life == DISK_CLOSING);
    ASSERT(replica_of(job)->lock_fd < 0 && replica_of(job)->rows == NULL);
    replica_of(job)->event = GROUP_STORE_CLOSED;
    replica_of(job)->life = DISK_CLOSED;
    set_has_files(replica_of(job), false);
}

static void drain(struct disk_replica *r)
{
    ASSERT(r->life == DISK_DRAINING && !r->job.busy);
    ASSERT(r->counted.tables == 0 && r->counted.caches == 0);
    disk_shared_leave(&r->store->shared, &r->log);
    if (disk_replica_busy(r))
        return;
    r->life = DISK_CLOSING;
    r->job.run = run_close;
    r->job.done = end_close;
    disk_jobs_start(r->store->jobs, DISK_LANE_OPEN, &r->job);
}

void group_store_close_replica(struct group_store *s, struct group_id group, enum group_close how)
{
    struct disk_replica *r = group_table_get(&s->replicas, group);

    ASSERT(r != NULL && r->life == DISK_OPEN);
    r->has_news = false;
    r->life = DISK_DRAINING;
    r->closing = how;
    disk_replica_account(r);
    drain(r);
}

static void note_finished(void *store, struct group_id group)
{
    struct disk_replica *r = group_table_get(&((struct group_store *)store)->replicas, group);

    ASSERT(r->life != DISK_OPENING && r->life != DISK_CLOSING);
    r->has_news = true;
    disk_replica_account(r);
}

/* Attend to a due replica. Returns false if the host need not know. */
static bool take_event(struct disk_replica *r, struct group_store_event *out)
{
    ASSERT(r->life == DISK_OPEN || r->has_news);
    *out = (struct group_store_event){r->event, r->group, r->status,
                                      r->life == DISK_OPEN ? &r->disk : NULL};
    r->event = GROUP_STORE_NEWS;
    r->has_news = false;
    if (r->life == DISK_OPEN && out->kind == GROUP_STORE_NEWS)
        disk_replica_advance(r);
    disk_replica_account(r);
    if (r->life != DISK_DRAINING)
        return true;
    drain(r);
    return false;
}

bool group_store_next(struct group_store *s, struct group_store_event *out)
{
    ASSERT(s->pass_us != 0 || s->pass_from == 0);
    if (s->pass_us == 0) {
        disk_jobs_collect(s->jobs, note_finished, s);
        s->pass_us = clock_mono_us();
    }
    GROUP_FOR_DUE (g, &s->replicas.schedule, s->pass_from, s->pass_us) {
        s->pass_from = g.number + 1;
        if (take_event(group_table_get(&s->replicas, g), out))
            return true;
    }
    s->pass_us = s->pass_from = 0;
    disk_jobs_timer(s->jobs, group_schedule_earliest(&s->replicas.schedule));
    return false;
}

void group_store_close(struct group_store *s)
{
    if (s == NULL)
        return;
    s->shared.is_closing = true;
    for (;;) {
        bool any = false;

        GROUP_FOR_ROWS (struct disk_replica, r, &s->replicas) {
            if (r->life == DISK_OPEN)
                group_store_close_replica(s, r->group, GROUP_CLOSE_KEEP);
            any |= r->life != DISK_CLOSED;
        }
        group_store_submit(s);
        if (!any)
            break;
        poll(&(struct pollfd){.fd = group_store_event_fd(s), .events = POLLIN}, 1, -1);
        while (group_store_next(s, &(struct group_store_event){0}))
            continue;
    }
    ASSERT(s->usage.tables == 0 && s->usage.caches == 0 && s->usage.large_bytes == 0);
    disk_jobs_close(s->jobs);
    group_table_free(&s->replicas);
    free(s);
}

void group_store_set_compaction(struct group_store *s, const struct compaction_conf *conf)
{
    s->compaction = *conf;
    GROUP_FOR_ROWS (struct disk_replica, r, &s->replicas)
        if (r->life == DISK_OPEN)
            disk_replica_wake(r);
}

void group_store_set_snapshot_rate(struct group_store *s, uint64_t rate)
{
    ASSERT(rate > 0);
    s->conf.snapshot_rate = rate;
}

void group_store_set_memory(struct group_store *s, uint64_t memory_bytes)
{
    s->conf.memory_bytes = memory_bytes;
}

void group_store_set_shards(struct group_store *s, const struct ring_shards shards[LIMIT_DATABASES])
{
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        s->shard_bits[database] = shards[database].bits;
}

uint32_t group_store_replicas(const struct group_store *s)
{
    return s->replica_count;
}

void group_store_set_most_replicas(struct group_store *s, uint64_t most)
{
    s->most_replicas = most;
}

void group_store_set_protocol(struct group_store *s, uint8_t protocol)
{
    s->protocol = protocol;
}

void group_store_set_vnodes_full(struct group_store *s, bool full)
{
    if (s->vnodes_full == full)
        return;
    s->vnodes_full = full;
    GROUP_FOR_ROWS (struct disk_replica, r, &s->replicas)
        if (r->life == DISK_OPEN)
            disk_replica_wake(r);
}

void group_store_compact(struct group_store *s)
{
    GROUP_FOR_ROWS (struct disk_replica, r, &s->replicas)
        if (r->life == DISK_OPEN)
            disk_replica_compact(r);
}

void group_store_erase(struct group_store *s, struct group_id group, uint64_t index)
{
    struct disk_replica *r = group_table_get(&s->replicas, group);

    if (r != NULL && r->life == DISK_OPEN)
        disk_erasure_start(r, index);
}

void group_store_shrink(struct group_store *s, struct group_id group, bool trimmed)
{
    struct disk_replica *r = group_table_get(&s->replicas, group);

    if (r != NULL && r->life == DISK_OPEN && s->compaction.threshold != 0)
        disk_replica_shrink(r, trimmed);
}

void group_store_stats(const struct group_store *s, struct group_store_stats *out)
{
    *out = s->stats;
    disk_memory_stats(s, out);
    GROUP_FOR_ROWS (const struct disk_replica, r, &s->replicas) {
        if (r->life != DISK_OPEN)
            continue;
        out->replicas++;
        if (r->log.sync.job.busy &&
            (out->sync_started_us == 0 || r->log.sync.started_us < out->sync_started_us))
            out->sync_started_us = r->log.sync.started_us;
        out->memory_bytes += disk_replica_memory(r);
        out->flushing_bytes += r->rows->frozen.bytes;
        out->log_bytes += disk_log_file_bytes(&r->log);
        out->rows_bytes += disk_rows_disk_bytes(r->rows);
        out->runs += r->rows->runs.runs;
        out->garbage_bytes += r->rows->runs.garbage_bytes;
        out->compaction.reclaimable_bytes += r->rows->reusable_bytes - r->rows->hole_bytes;
        out->compaction.pending += r->rows->compaction.asked || r->rows->compaction.running ||
                                   r->erasure.stage != DISK_ERASURE_NONE;
    }
}

uint64_t group_store_bytes(const struct group_store *s, struct group_id group)
{
    const struct disk_replica *r = group_table_get(&s->replicas, group);

    return r != NULL && r->life == DISK_OPEN ? disk_snapshot_bytes(r) : 0;
}

uint64_t group_store_saved_bytes(const struct group_store *s, struct group_id group)
{
    const struct disk_replica *r = group_table_get(&s->replicas, group);

    return r != NULL && r->life == DISK_OPEN ? r->rows->runs.saved_bytes : 0;
}
