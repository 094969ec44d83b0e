/* The replicas of one worker: their lives, and the events for its loop. See group_store.h. */
#include "store/group/group_store.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "store/group/disk_replica.h"

#include <inttypes.h>
#include <poll.h>
#include <stdlib.h>

enum {
    FLUSH_AGE_MS = 60000,
    SEGMENT_BYTES = 16 << 20,
    KEEP_LOG_BYTES = 1 << 30,
    SNAPSHOT_RATE = 64 << 20,
    SCRUB_RATE = 4 << 20,
    SCRUB_PAUSE_MS = 6 * 3600 * 1000,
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
        .flush_age_ms = (uint32_t)or_default(conf->flush_age_ms, FLUSH_AGE_MS),
        .segment_bytes = or_default(conf->segment_bytes, SEGMENT_BYTES),
        .keep_log_bytes = or_default(conf->keep_log_bytes, KEEP_LOG_BYTES),
        .snapshot_rate = or_default(conf->snapshot_rate, SNAPSHOT_RATE),
        .scrub_rate = or_default(conf->scrub_rate, SCRUB_RATE),
        .scrub_pause_ms = (uint32_t)or_default(conf->scrub_pause_ms, SCRUB_PAUSE_MS),
    };
    *out = s;
    return 0;
}

int group_store_event_fd(const struct group_store *s)
{
    return disk_jobs_fd(s->jobs);
}

static struct disk_replica *replica_of(struct disk_job *job)
{
    return DISK_OWNER(job, struct disk_replica, job);
}

static void run_open(struct disk_job *job)
{
    replica_of(job)->status = disk_recover_open(replica_of(job));
}

static void report_opened(struct group_store *s, uint32_t group, int status)
{
    /* The host tries again every second. */
    if (status != 0 && status != -ERR_NOTFOUND && status != s->open_status[group])
        log_error("database %" PRIu32 ": cannot open the replica in %s/groups/%" PRIu32 ": %s",
                  group, s->data_dir, group,
                  status == -ERR_BUSY      ? "another process has it open"
                  : status == -ERR_VERSION ? "another release has written it"
                                           : err_text(status));
    s->open_status[group] = status;
    s->opened |= 1u << group;
}

static void end_open(struct disk_job *job)
{
    ASSERT(replica_of(job)->life == DISK_OPENING);
    struct disk_replica *r = replica_of(job);

    report_opened(r->store, r->group, r->status);
    if (r->status == 0) {
        r->life = DISK_OPEN;
        disk_replica_start(r);
    } else {
        r->store->replicas[r->group] = NULL;
        free(r);
    }
}

void group_store_open_replica(struct group_store *s, uint32_t group, uint64_t founding, bool create)
{
    ASSERT(group < LIMIT_DATABASES && s->replicas[group] == NULL && founding != 0);
    struct disk_replica *r = calloc(1, sizeof *r);

    if (r == NULL) {
        report_opened(s, group, -ERR_NOMEM);
        disk_jobs_wake(s->jobs);
        return;
    }
    r->store = s;
    r->group = group;
    r->founding = founding;
    r->create = create;
    r->job = (struct disk_job){.run = run_open, .done = end_open, .group = group};
    s->replicas[group] = r;
    disk_jobs_start(s->jobs, DISK_LANE_OPEN, &r->job);
}

static void run_close(struct disk_job *job)
{
    disk_recover_close(replica_of(job));
}

static void end_close(struct disk_job *job)
{
    ASSERT(replica_of(job)->life == DISK_CLOSING);
    struct disk_replica *r = replica_of(job);

    r->store->closed |= 1u << r->group;
    r->store->replicas[r->group] = NULL;
    free(r);
}

static void drain(struct disk_replica *r)
{
    ASSERT(r->life == DISK_DRAINING && !r->job.busy);
    if (disk_replica_busy(r))
        return;
    r->life = DISK_CLOSING;
    r->job.run = run_close;
    r->job.done = end_close;
    disk_jobs_start(r->store->jobs, DISK_LANE_OPEN, &r->job);
}

void group_store_close_replica(struct group_store *s, uint32_t group, bool remove)
{
    ASSERT(group < LIMIT_DATABASES && s->replicas[group] != NULL);
    struct disk_replica *r = s->replicas[group];

    ASSERT(r->life == DISK_OPEN);
    s->news &= ~(1u << group);
    r->life = DISK_DRAINING;
    r->remove = remove;
    drain(r);
}

static void collect(struct group_store *s)
{
    bool timer;
    uint32_t finished = disk_jobs_collect(s->jobs, &timer);
    uint64_t now_us = timer ? clock_mono_us() : 0;

    /* Only the timer concerns replicas without a finished job. */
    for (uint32_t left = timer ? (1u << LIMIT_DATABASES) - 1 : finished; left != 0;
         left &= left - 1) {
        uint32_t group = (uint32_t)__builtin_ctz(left), bit = 1u << group;
        struct disk_replica *r = s->replicas[group];

        if (r != NULL && r->life == DISK_DRAINING)
            drain(r);
        if (r == NULL || r->life != DISK_OPEN || (s->opened & bit))
            continue;
        if ((finished & bit) || r->due_us <= now_us) {
            disk_replica_advance(r);
            s->news |= bit;
        } else if (timer) {
            disk_jobs_timer(s->jobs, r->due_us);
        }
    }
}

static bool take_event(uint32_t *groups, enum group_store_event_kind kind,
                       struct group_store_event *out)
{
    if (*groups == 0)
        return false;
    *out = (struct group_store_event){.kind = kind, .group = (uint32_t)__builtin_ctz(*groups)};
    *groups &= *groups - 1;
    return true;
}

bool group_store_next(struct group_store *s, struct group_store_event *out)
{
    if (!s->collected)
        collect(s);
    s->collected = true;
    if (take_event(&s->opened, GROUP_STORE_OPENED, out)) {
        out->status = s->open_status[out->group];
        out->disk = out->status == 0 ? &s->replicas[out->group]->disk : NULL;
        return true;
    }
    s->collected = take_event(&s->closed, GROUP_STORE_CLOSED, out) ||
                   take_event(&s->news, GROUP_STORE_NEWS, out);
    return s->collected;
}

void group_store_close(struct group_store *s)
{
    if (s == NULL)
        return;
    for (;;) {
        struct pollfd events = {.fd = group_store_event_fd(s), .events = POLLIN};
        bool any = false;

        for (uint32_t group = 0; group < LIMIT_DATABASES; group++) {
            if (s->replicas[group] != NULL && s->replicas[group]->life == DISK_OPEN)
                group_store_close_replica(s, group, false);
            any |= s->replicas[group] != NULL;
        }
        if (!any)
            break;
        poll(&events, 1, -1);
        collect(s);
    }
    disk_jobs_close(s->jobs);
    free(s);
}

void group_store_set_compaction(struct group_store *s, const struct compaction_conf *conf)
{
    s->compaction = *conf;
    for (uint32_t group = 0; group < LIMIT_DATABASES; group++)
        if (s->replicas[group] != NULL && s->replicas[group]->life == DISK_OPEN)
            disk_replica_wake(s->replicas[group]);
}

void group_store_compact(struct group_store *s)
{
    for (uint32_t group = 0; group < LIMIT_DATABASES; group++)
        if (s->replicas[group] != NULL && s->replicas[group]->life == DISK_OPEN)
            disk_replica_compact(s->replicas[group]);
}

void group_store_stats(const struct group_store *s, struct group_store_stats *out)
{
    *out = s->stats;
    out->memory_limit = s->conf.memory_bytes;
    for (uint32_t group = 0; group < LIMIT_DATABASES; group++) {
        const struct disk_replica *r = s->replicas[group];

        if (r == NULL || r->life != DISK_OPEN)
            continue;
        out->replicas++;
        out->memory_bytes += disk_replica_memory(r);
        out->log_bytes += disk_log_file_bytes(&r->log);
        out->rows_bytes += r->rows->file_bytes;
        out->compaction.reclaimable_bytes += r->rows->reusable_bytes;
        out->compaction.pending += r->rows->compaction.asked || r->rows->compaction.running;
    }
}

uint64_t group_store_bytes(const struct group_store *s, uint32_t group)
{
    ASSERT(group < LIMIT_DATABASES);
    const struct disk_replica *r = s->replicas[group];

    if (r == NULL || r->life != DISK_OPEN)
        return 0;
    const struct disk_rows *rows = r->rows;
    uint64_t unused = rows->reusable_bytes < rows->file_bytes ? rows->reusable_bytes : 0;

    return rows->file_bytes - unused + disk_rows_memory(rows);
}
