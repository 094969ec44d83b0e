/* Decides which syncs go through the shared log, and runs its batches and checkpoints. See disk_shared.h. */
#include "store/group/disk_shared.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"

#include <unistd.h>

enum {
    CAPACITY_MAX = 16 << 20,
    BATCH_BYTES = 2 << 20,
    CREDIT = 8,
    CHECKPOINTS = 2, /* at a time, which leaves threads for the direct syncs */
    HEADER_US = 1000000
};

void disk_shared_init(struct disk_shared *s, struct disk_jobs *jobs,
                      struct group_store_stats *stats, const struct group_store_conf *conf)
{
    *s = (struct disk_shared){.jobs = jobs,
                              .stats = stats,
                              .conf = conf,
                              .file.capacity = min_u64(conf->segment_bytes, CAPACITY_MAX),
                              .cleanup.group = {DISK_NO_GROUP},
                              .job.group = {DISK_NO_GROUP}};
    TAILQ_INIT(&s->members);
    TAILQ_INIT(&s->pins);
}

bool disk_shared_busy(const struct disk_shared *s)
{
    return s->state != DISK_SHARED_ABSENT || s->cleanup.busy;
}

static struct disk_shared *shared_of(struct disk_job *job)
{
    return DISK_OWNER(job, struct disk_shared, job);
}

static void start_job(struct disk_shared *s, void (*run)(struct disk_job *job),
                      void (*done)(struct disk_job *job))
{
    s->job.run = run;
    s->job.done = done;
    disk_jobs_start(s->jobs, DISK_LANE_SHARED, &s->job);
}

static uint64_t idle_us(const struct disk_shared *s)
{
    return s->conf->shared_idle_ms * UINT64_C(1000);
}

/* The file. */

static void run_create(struct disk_job *job)
{
    struct disk_shared *s = shared_of(job);

    s->batch.records = malloc(BATCH_BYTES);
    s->status = s->batch.records == NULL ? -ERR_NOMEM
                                         : disk_shared_file_create(&s->file, s->conf->data_dir);
}

static void become_absent(struct disk_job *job)
{
    struct disk_shared *s = shared_of(job);

    ASSERT(TAILQ_EMPTY(&s->members) && TAILQ_EMPTY(&s->pins) && s->waiting == NULL);
    free(s->batch.records);
    s->batch.records = NULL;
    s->state = DISK_SHARED_ABSENT;
    s->cleanup_wanted |= s->keeps_file;
    s->keeps_file = false;
    s->overlaps = 0;
}

/* The replicas' segments have every write, so a failure of the shared log loses nothing. */
static void report_failure(struct disk_shared *s)
{
    log_warn("cannot write a shared log in %s/groups: %s; each replica syncs its own log for now",
             s->conf->data_dir, err_text(s->status));
    s->retry_us = clock_mono_us() + idle_us(s);
}

static void end_create(struct disk_job *job)
{
    struct disk_shared *s = shared_of(job);

    ASSERT(s->state == DISK_SHARED_CREATING);
    s->state = DISK_SHARED_ACTIVE;
    s->end = s->written_start = s->synced_start = 0;
    s->header_due_us = DISK_NEVER;
    if (s->status != 0) {
        report_failure(s);
        become_absent(job);
    }
}

static void run_close(struct disk_job *job)
{
    const struct disk_shared *s = shared_of(job);

    if (!s->keeps_file)
        unlink(s->file.path);
    close(s->file.fd);
}

static void run_cleanup(struct disk_job *job)
{
    disk_shared_file_remove_unused(DISK_OWNER(job, struct disk_shared, cleanup)->conf->data_dir);
}

static void end_cleanup(struct disk_job *job)
{
    (void)job;
}

static void start_cleanup(struct disk_shared *s)
{
    s->cleanup_wanted = false;
    s->cleanup.run = run_cleanup;
    s->cleanup.done = end_cleanup;
    disk_jobs_start(s->jobs, DISK_LANE_OPEN, &s->cleanup);
}

/* Members. */

static void unpin(struct disk_shared *s, struct disk_log *l)
{
    if (l->member.is_pinned)
        TAILQ_REMOVE(&s->pins, l, member.pin);
    l->member.is_pinned = false;
}

static void remove_member(struct disk_shared *s, struct disk_log *l)
{
    ASSERT(l->member.number != 0 && !l->sync.job.busy);
    unpin(s, l);
    TAILQ_REMOVE(&s->members, l, member.link);
    l->member = (struct disk_member){0};
}

static bool is_failing(const struct disk_log *l)
{
    return l->error != 0 || l->retry_us != 0;
}

static void request_checkpoint(struct disk_log *l, bool leaves)
{
    ASSERT(l->member.number != 0);
    l->member.needs_checkpoint = true;
    l->member.leaves |= leaves;
    if (!is_failing(l))
        disk_log_start_sync(l);
}

void disk_shared_leave(struct disk_shared *s, struct disk_log *l)
{
    if (l->member.number == 0)
        return;
    request_checkpoint(l, true);
    if (l->sync.job.busy)
        return;
    /* The replica needs its copies when it is opened again, so nothing may overwrite them. */
    ASSERT(is_failing(l));
    s->state = DISK_SHARED_RETIRING;
    s->keeps_file = true;
    remove_member(s, l);
}

static void start_checkpoints(struct disk_shared *s)
{
    bool retires = s->state == DISK_SHARED_RETIRING;
    struct disk_log *l = retires ? TAILQ_FIRST(&s->members) : TAILQ_FIRST(&s->pins);

    for (uint32_t running = 0; l != NULL && running < CHECKPOINTS;) {
        if (!retires && s->end - l->member.oldest < s->file.capacity / 2)
            break;
        request_checkpoint(l, retires);
        running += !is_failing(l);
        l = retires ? TAILQ_NEXT(l, member.link) : TAILQ_NEXT(l, member.pin);
    }
}

/* The syncs of the logs. */

static uint64_t sync_bytes(const struct disk_log *l)
{
    return l->sync.end - l->synced;
}

/* Only entries are shared. Votes, truncations, snapshots and new segments have state records, and a flush waits for a direct
 * sync. So a replica that loses the shared log lacks only its last entries. */
static bool is_shareable(const struct disk_log *l)
{
    return sync_bytes(l) > 0 && sync_bytes(l) <= DISK_SHARED_WRITE_MAX &&
           l->sync.slot == DISK_NO_SLOT && l->state_end <= l->stored &&
           l->store_wanted <= l->stored && l->has_keys == l->synced_has_keys &&
           !l->member.needs_checkpoint && !is_failing(l);
}

static void start_direct(struct disk_shared *s, struct disk_log *l)
{
    ASSERT(!l->member.leaves || l->member.needs_checkpoint);
    l->sync.kind = l->member.needs_checkpoint ? DISK_SYNC_CHECKPOINT : DISK_SYNC_DIRECT;
    if (l->member.number != 0 && !l->member.leaves)
        l->sync.shared = (struct disk_membership){s->file.id, l->member.number};
    l->sync.job.busy = false;
    disk_jobs_start(s->jobs, DISK_LANE_SYNC, &l->sync.job);
}

/* Count a shareable sync. Returns whether other logs are busy too: a lone log gains nothing from a second copy. */
static bool note_overlap(struct disk_shared *s, const struct disk_log *l)
{
    uint64_t now_us = l->sync.started_us;

    if (s->syncing == 1) {
        s->credit -= s->credit > 0;
        return s->credit > 0;
    }
    if (now_us > s->overlap_us + idle_us(s))
        s->overlaps = 0;
    s->overlaps += l->has_keys; /* the elections of unused databases are not worth a file */
    s->overlap_us = now_us;
    s->credit = CREDIT;
    if (s->state == DISK_SHARED_ABSENT && s->allowed && s->overlaps >= s->conf->shared_overlaps &&
        now_us >= s->retry_us) {
        s->state = DISK_SHARED_CREATING;
        start_job(s, run_create, end_create);
    }
    return true;
}

void disk_shared_start_sync(struct disk_shared *s, struct disk_log *l)
{
    ASSERT(!l->sync.job.busy);
    s->syncing++;
    bool shares = l->has_ample_space && is_shareable(l) && note_overlap(s, l) &&
                  s->state == DISK_SHARED_ACTIVE;

    if (shares && l->member.number != 0) {
        l->sync.job.busy = true;
        l->member.next = s->waiting;
        s->waiting = l;
        return;
    }
    if (shares) {
        l->member = (struct disk_member){.number = ++s->last_member, .needs_checkpoint = true};
        TAILQ_INSERT_TAIL(&s->members, l, member.link);
    }
    start_direct(s, l);
}

void disk_shared_end_sync(struct disk_shared *s, struct disk_log *l)
{
    ASSERT(s->syncing > 0);
    s->syncing--;
    if (l->sync.kind != DISK_SYNC_CHECKPOINT || l->sync.status != 0)
        return;
    ASSERT(l->stored == l->synced);
    unpin(s, l);
    l->member.needs_checkpoint = l->member.leaves;
    if (l->sync.shared.id == 0)
        remove_member(s, l);
}

/* Batches. */

static size_t encode_write(const struct disk_shared *s, const struct disk_log *l, size_t at)
{
    uint8_t *record = s->batch.records + at, *bytes = record + DISK_SHARED_WRITE_HEAD;
    size_t len = 0;

    for (uint32_t i = 0; i < l->sync.part_count; len += l->sync.parts[i++].len)
        memcpy(bytes + len, l->sync.parts[i].data, l->sync.parts[i].len);
    const struct disk_shared_write w = {l->member.number, l->sync.segment, l->sync.offset,
                                        slice_of(bytes, len)};

    disk_shared_file_encode(&s->file, s->end + at, &w, record);
    return DISK_SHARED_WRITE_HEAD + len;
}

static void run_batch(struct disk_job *job)
{
    struct disk_shared *s = shared_of(job);
    uint64_t started_us = clock_mono_us();
    size_t len = 0;

    for (const struct disk_log *l = s->batch.logs; l != NULL; l = l->member.next)
        len += encode_write(s, l, len);
    ASSERT(len == s->batch.bytes);
    s->status = disk_shared_file_append(&s->file, s->end, slice_of(s->batch.records, len));
    /* The disk works on the batch meanwhile. */
    for (struct disk_log *l = s->batch.logs; l != NULL; l = l->member.next)
        disk_log_write_unsynced(l);
    if (s->status == 0)
        s->status = disk_shared_file_sync(&s->file, s->batch.start, s->end + len);
    s->batch.took_us = clock_mono_us() - started_us;
}

static void end_batch(struct disk_job *job)
{
    struct disk_shared *s = shared_of(job);

    disk_log_count_sync(s->stats, s->batch.took_us);
    if (s->status == 0) {
        s->stats->shared_syncs++;
        s->stats->written_bytes += s->batch.bytes;
        s->end += s->batch.bytes;
        s->synced_start = s->written_start;
        s->written_start = s->batch.start;
        s->header_due_us = s->batch.bytes > 0 ? clock_mono_us() + HEADER_US : DISK_NEVER;
    } else {
        report_failure(s);
        s->state = DISK_SHARED_RETIRING;
    }
    for (struct disk_log *l; (l = s->batch.logs) != NULL;) {
        s->batch.logs = l->member.next;
        if (s->status != 0 && l->sync.status == 0)
            start_direct(s, l);
        else
            disk_jobs_finish(s->jobs, &l->sync.job);
    }
}

static bool add_to_batch(struct disk_shared *s, struct disk_log *l)
{
    uint64_t bytes = s->batch.bytes + DISK_SHARED_WRITE_HEAD + sync_bytes(l);

    ASSERT(l->member.number != 0 && l->sync.job.busy);
    if (s->state != DISK_SHARED_ACTIVE || !is_shareable(l) || bytes > BATCH_BYTES)
        return false;
    if (s->end + bytes > s->synced_start + s->file.capacity) {
        if (s->synced_start < s->batch.start)
            s->header_due_us = 0; /* its sync makes room */
        return false;
    }
    if (!l->member.is_pinned) {
        l->member.is_pinned = true;
        l->member.oldest = s->end;
        TAILQ_INSERT_TAIL(&s->pins, l, member.pin);
    }
    l->sync.kind = DISK_SYNC_SHARED;
    l->member.next = s->batch.logs;
    s->batch.logs = l;
    s->batch.bytes = bytes;
    return true;
}

static void start_batch(struct disk_shared *s, uint64_t now_us)
{
    ASSERT(!s->job.busy && s->batch.logs == NULL);
    s->batch.start = TAILQ_EMPTY(&s->pins) ? s->end : TAILQ_FIRST(&s->pins)->member.oldest;
    s->batch.bytes = 0;
    ASSERT(s->synced_start <= s->written_start && s->written_start <= s->batch.start);
    for (struct disk_log *l; (l = s->waiting) != NULL;) {
        s->waiting = l->member.next;
        /* This takes in what was appended during the wait, which does not count as disk time. */
        if (l->error == 0)
            disk_log_prepare_sync(l);
        if (!add_to_batch(s, l))
            start_direct(s, l);
    }
    if (s->state == DISK_SHARED_ACTIVE && (s->batch.logs != NULL || now_us >= s->header_due_us))
        start_job(s, run_batch, end_batch);
}

void disk_shared_advance(struct disk_shared *s)
{
    if (s->cleanup_wanted && s->allowed && !s->cleanup.busy)
        start_cleanup(s);
    if (s->state == DISK_SHARED_ABSENT || s->job.busy)
        return;
    uint64_t now_us = clock_mono_us(), unused_us = s->overlap_us + idle_us(s);

    if (!s->allowed || now_us >= unused_us)
        s->state = DISK_SHARED_RETIRING;
    start_checkpoints(s);
    start_batch(s, now_us);
    if (s->state == DISK_SHARED_RETIRING && TAILQ_EMPTY(&s->members))
        start_job(s, run_close, become_absent);
    else if (s->state == DISK_SHARED_ACTIVE && !s->job.busy)
        disk_jobs_timer(s->jobs, min_u64(unused_us, s->header_due_us));
}
