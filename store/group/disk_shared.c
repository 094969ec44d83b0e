/* Decides which syncs go through the commit log, and runs its batches and checkpoints. See disk_shared.h. */
#include "store/group/disk_shared.h"

#include "base/check.h"
#include "base/clock.h"

enum { CHECKPOINTS = 2 /* at a time, which leaves threads for the direct syncs */ };

void disk_shared_init(struct disk_shared *s, struct disk_jobs *jobs,
                      struct group_store_stats *stats, const struct group_store_conf *conf)
{
    *s = (struct disk_shared){.jobs = jobs, .stats = stats, .job.group = {DISK_NO_GROUP}};
    TAILQ_INIT(&s->members);
    TAILQ_INIT(&s->pins);
    commit_client_open(&s->client, conf->commit_area, conf->worker, conf->workers, COMMIT_GROUPS);
}

static struct disk_shared *shared_of(struct disk_job *job)
{
    return DISK_OWNER(job, struct disk_shared, job);
}

static bool is_usable(const struct disk_shared *s)
{
    return !s->is_closing && commit_client_is_open(&s->client);
}

/* Members. */

static void publish_pin(const struct disk_shared *s)
{
    s->client.slot->pin =
        TAILQ_EMPTY(&s->pins) ? COMMIT_NO_PIN : TAILQ_FIRST(&s->pins)->member.oldest;
}

static void unpin(struct disk_shared *s, struct disk_log *l)
{
    if (l->member.is_pinned)
        TAILQ_REMOVE(&s->pins, l, member.pin);
    l->member.is_pinned = false;
    publish_pin(s);
}

static void remove_member(struct disk_shared *s, struct disk_log *l)
{
    ASSERT(l->member.number != 0 && !l->sync.job.busy);
    unpin(s, l);
    TAILQ_REMOVE(&s->members, l, member.link);
    l->member = (struct disk_member){0};
    if (TAILQ_EMPTY(&s->members))
        commit_client_detach(&s->client);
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
    commit_area_seal(s->client.area, s->client.file);
    remove_member(s, l);
}

static void start_checkpoints(struct disk_shared *s)
{
    bool retires = !is_usable(s);
    struct disk_log *l = retires ? TAILQ_FIRST(&s->members) : TAILQ_FIRST(&s->pins);

    for (uint32_t running = 0; l != NULL && running < CHECKPOINTS;) {
        if (!retires && !commit_client_lags(&s->client, l->member.oldest))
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
 * sync. So a replica that loses the commit log lacks only its last entries. */
static bool is_shareable(const struct disk_log *l)
{
    return sync_bytes(l) > 0 && COMMIT_WRITE_HEAD + sync_bytes(l) <= COMMIT_WRITE_MAX &&
           l->sync.slot == DISK_NO_SLOT && l->state_end <= l->stored &&
           l->store_wanted <= l->stored && l->has_keys == l->synced_has_keys &&
           !l->member.needs_checkpoint && !is_failing(l);
}

static void start_direct(struct disk_shared *s, struct disk_log *l)
{
    ASSERT(!l->member.leaves || l->member.needs_checkpoint);
    l->sync.kind = l->member.needs_checkpoint ? DISK_SYNC_CHECKPOINT : DISK_SYNC_DIRECT;
    if (l->member.number != 0 && !l->member.leaves)
        l->sync.shared = (struct commit_membership){s->client.file, l->member.number};
    l->sync.job.busy = false;
    disk_jobs_start(s->jobs, DISK_LANE_SYNC, &l->sync.job);
}

void disk_shared_start_sync(struct disk_shared *s, struct disk_log *l)
{
    ASSERT(!l->sync.job.busy);
    commit_client_count_sync(&s->client, 1);
    /* The elections of unused databases are not worth a file. */
    bool shares = !s->is_closing && l->has_ample_space && is_shareable(l) &&
                  commit_client_shares(&s->client, l->has_keys);

    if (shares && l->member.number != 0) {
        l->sync.job.busy = true;
        l->member.next = s->waiting;
        s->waiting = l;
        return;
    }
    if (shares) {
        l->member =
            (struct disk_member){.number = ++s->client.area->last_member, .needs_checkpoint = true};
        TAILQ_INSERT_TAIL(&s->members, l, member.link);
    }
    start_direct(s, l);
}

void disk_shared_end_sync(struct disk_shared *s, struct disk_log *l)
{
    commit_client_count_sync(&s->client, -1);
    if (l->sync.kind != DISK_SYNC_CHECKPOINT || l->sync.status != 0)
        return;
    ASSERT(l->stored == l->synced);
    unpin(s, l);
    l->member.needs_checkpoint = l->member.leaves;
    if (l->sync.shared.id == 0)
        remove_member(s, l);
}

/* Batches. */

static void run_batch(struct disk_job *job)
{
    struct disk_shared *s = shared_of(job);
    uint64_t started_us = clock_mono_us();
    size_t len = 0;

    for (const struct disk_log *l = s->batch.logs; l != NULL; l = l->member.next) {
        const struct commit_write w = {
            .member = l->member.number, .segment = l->sync.segment, .offset = l->sync.offset};

        len += commit_file_encode(s->client.file, &w, l->sync.parts, l->sync.part_count,
                                  s->client.buffer + len);
    }
    ASSERT(len == s->batch.bytes);
    commit_client_post(&s->client, len);
    /* The disk works on the batch meanwhile. */
    for (struct disk_log *l = s->batch.logs; l != NULL; l = l->member.next)
        disk_log_write_unsynced(l);
    s->batch.synced = commit_client_await(&s->client);
    s->batch.took_us = clock_mono_us() - started_us;
}

static void end_batch(struct disk_job *job)
{
    struct disk_shared *s = shared_of(job);

    disk_log_count_sync(s->stats, s->batch.took_us);
    if (s->batch.synced) {
        s->stats->shared_syncs++;
        s->stats->written_bytes += s->batch.bytes;
    }
    for (struct disk_log *l; (l = s->batch.logs) != NULL;) {
        s->batch.logs = l->member.next;
        if (!s->batch.synced && l->sync.status == 0)
            start_direct(s, l);
        else
            disk_jobs_finish(s->jobs, &l->sync.job);
    }
}

static bool add_to_batch(struct disk_shared *s, struct disk_log *l)
{
    uint64_t bytes = s->batch.bytes + COMMIT_WRITE_HEAD + sync_bytes(l);

    ASSERT(l->member.number != 0 && l->sync.job.busy);
    if (!is_usable(s) || !is_shareable(l) || bytes > s->client.buffer_bytes)
        return false;
    if (!l->member.is_pinned) {
        l->member.is_pinned = true;
        l->member.oldest = s->client.area->end;
        TAILQ_INSERT_TAIL(&s->pins, l, member.pin);
        publish_pin(s);
    }
    l->sync.kind = DISK_SYNC_SHARED;
    l->member.next = s->batch.logs;
    s->batch.logs = l;
    s->batch.bytes = bytes;
    return true;
}

static void start_batch(struct disk_shared *s)
{
    ASSERT(!s->job.busy && s->batch.logs == NULL);
    s->batch.bytes = 0;
    for (struct disk_log *l; (l = s->waiting) != NULL;) {
        s->waiting = l->member.next;
        /* This takes in what was appended during the wait, which does not count as disk time. */
        if (l->error == 0)
            disk_log_prepare_sync(l);
        if (!add_to_batch(s, l))
            start_direct(s, l);
    }
    s->job.run = run_batch;
    s->job.done = end_batch;
    if (s->batch.logs != NULL)
        disk_jobs_start(s->jobs, DISK_LANE_SHARED, &s->job);
}

void disk_shared_advance(struct disk_shared *s)
{
    ASSERT(TAILQ_EMPTY(&s->members) == (s->client.file == 0));
    if (s->client.file == 0 || s->job.busy)
        return;
    start_checkpoints(s);
    start_batch(s);
    if (!s->job.busy)
        disk_jobs_timer(s->jobs, clock_mono_us() + COMMIT_POLL_US);
}
