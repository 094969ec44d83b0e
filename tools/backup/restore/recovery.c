/* Chooses the recovery point for a restore, and checks its files. See recovery.h. */
#include "tools/backup/restore/recovery.h"

#include "base/clock.h"
#include "base/number.h"
#include "tools/backup/format/point_gaps.h"
#include "tools/backup/format/point_time.h"
#include "tools/lib_secret.h"

#include <inttypes.h>
#include <stdio.h>

/* The newest point stands for the time until the next one is due, and at least for this long. */
#define NEWEST_COVERS_MS 60000
#define CLOCK_SKEW_MS    2000

struct range {
    uint64_t oldest_ms, newest_ms;
    uint64_t interval_ms; /* between the last two points */
};

static bool fail_storage(struct recovery *r)
{
    return job_fail(r->job, "%s", r->storage.why);
}

bool recovery_open(struct recovery *r)
{
    if (!storage_init(&r->storage, r->path, r->job->store_retry_for_us) ||
        !timeline_open(&r->timeline, &r->storage))
        return fail_storage(r);
    return r->timeline.newest > 0 ||
           job_fail(r->job,
                    "%s: there is no recovery point: this is not an archive, or " TIMELINE_FOLDER
                    "/0000000001.manifest is missing because the first copy is incomplete",
                    secret_hide(r->path));
}

void recovery_close(struct recovery *r)
{
    point_hold_close(&r->hold, false);
    timeline_close(&r->timeline);
}

void recovery_warn_unfinished(struct recovery *r)
{
    if (r->timeline.has_unfinished)
        job_warn(r->job,
                 "%s/" TIMELINE_FOLDER "/%010" PRIu64
                 ".manifest is missing: that recovery point is being written, was interrupted, or "
                 "is lost",
                 secret_hide(r->path), r->timeline.newest + 1);
}

static bool parse_time(struct recovery *r, const char *at, struct range range, uint64_t *time_ms)
{
    char oldest[POINT_TIME_TEXT], newest[POINT_TIME_TEXT], meant[POINT_TIME_TEXT];
    uint64_t now_ms = clock_wall_ms();
    uint64_t end_ms = clamp_u64(now_ms + CLOCK_SKEW_MS, range.newest_ms,
                                range.newest_ms + max_u64(range.interval_ms, NEWEST_COVERS_MS));
    const char *why = point_time_parse(at, now_ms, range.oldest_ms, time_ms);

    if (why != NULL)
        job_fail(r->job, "--at '%s' %s", at, why);
    else if (*time_ms < range.oldest_ms || *time_ms > end_ms)
        job_fail(r->job, "--at '%s' means %s, which is %s", at, point_time_format(*time_ms, meant),
                 *time_ms < range.oldest_ms
                     ? "before the oldest recovery point"
                     : "after the newest recovery point. Omit --at to restore that one");
    else
        return true;
    return job_fail(r->job, "%s has recovery points from %s to %s", secret_hide(r->path),
                    point_time_format(range.oldest_ms, oldest),
                    point_time_format(range.newest_ms, newest));
}

static bool select_backup(struct recovery *r, const char *at, uint32_t chains)
{
    struct archive *a = &r->job->archive;
    uint32_t kept = 0;

    if (!job_archive_ok(r->job, archive_open(a, r->path)) ||
        (at != NULL &&
         !parse_time(r, at, (struct range){a->started_ms, a->started_ms, 0}, &(uint64_t){0})))
        return false;
    for (uint32_t i = 0; i < a->count; i++)
        if (chains & 1u << point_chain_of(&a->files[i]))
            a->files[kept++] = a->files[i];
    a->count = kept;
    return chains == 1u << POINT_USERS || job_verify_files(r->job);
}

/* Of the points whose manifests are readable. */
static bool find_range(struct timeline *t, struct range *range)
{
    struct point p;

    if (!timeline_find(t, UINT64_MAX, &p))
        return false;
    *range = (struct range){.newest_ms = p.time_ms};
    if (p.number < t->newest)
        range->interval_ms = INT64_MAX; /* the damage is the better explanation */
    else if (timeline_find(t, range->newest_ms - 1, &p))
        range->interval_ms = range->newest_ms - p.time_ms;
    for (uint64_t number = t->oldest; !timeline_get(t, number, &p); number++)
        if (t->storage->unreachable || number == t->newest)
            return false;
    range->oldest_ms = p.time_ms;
    return true;
}

static bool choose_point(struct recovery *r, const char *at, uint64_t *number)
{
    struct timeline *t = &r->timeline;
    struct range range;
    struct point p;
    uint64_t time_ms;

    if (!find_range(t, &range))
        return fail_storage(r);
    if (!parse_time(r, at, range, &time_ms))
        return !timeline_get(t, t->oldest, &p) && fail_storage(r);
    if (!timeline_find(t, time_ms, &p))
        return fail_storage(r);
    *number = p.number;
    /* If the next manifest is unreadable, it may be the one that was asked for. */
    if (p.time_ms < time_ms && *number < t->newest && !timeline_get(t, *number + 1, &p))
        ++*number;
    return true;
}

/* Move the users from the last file to where a backup has them. */
static bool load_users(struct archive *a)
{
    struct archive_stream stream;
    struct slice text;

    if (a->count == 0 || a->files[a->count - 1].kind != ARCHIVE_ACL)
        return true;
    bool ok = archive_read_begin(&stream, a, &a->files[--a->count]);

    while (ok && (ok = archive_read(&stream, &text)) && text.len > 0)
        ok = buf_append(&a->users_text, text.data, text.len) == 0 ||
             archive_fail(a, NULL, "out of memory");
    archive_stream_close(&stream);
    return ok && archive_set_users(a, a->users_state);
}

static int compare_ages(const void *left, const void *right, void *files)
{
    uint32_t a = *(const uint32_t *)left, b = *(const uint32_t *)right;
    const struct archive_file *f = files;

    if (f[a].location.point != f[b].location.point)
        return f[a].location.point < f[b].location.point ? -1 : 1;
    return (a > b) - (a < b);
}

/* In the order of the points, so that a pack with several databases is downloaded once. */
static bool verify_files(struct recovery *r)
{
    struct archive *a = &r->job->archive;
    uint32_t *order = calloc(a->count + 1, sizeof *order);
    bool ok = true;

    if (order == NULL) {
        r->storage.unreachable = true;
        return job_fail(r->job, "out of memory");
    }
    for (uint32_t i = 0; i < a->count; i++)
        order[i] = i;
    qsort_r(order, a->count, sizeof *order, compare_ages, a->files);
    for (uint32_t i = 0; ok && i < a->count; i++) {
        r->timeline.broken = a->files[order[i]].location.point;
        ok = job_archive_ok(r->job, job_verify_file(r->job, &a->files[order[i]]));
    }
    free(order);
    return ok;
}

/* After a failure, the timeline says which point is broken. */
static bool open_point(struct recovery *r, uint64_t number, uint32_t chains)
{
    struct job *job = r->job;
    struct archive *a = &job->archive;

    if (!timeline_resolve(&r->timeline, number, chains, a))
        return fail_storage(r);
    progress_start(&job->progress, "verify", job->quiet);
    job->progress.total = archive_bytes(a);
    if (!verify_files(r))
        return false;
    progress_clear(&job->progress);
    return job_archive_ok(job, load_users(a));
}

static void name_last_intact_point(struct recovery *r, uint32_t chains)
{
    struct timeline *t = &r->timeline;
    char time[POINT_TIME_TEXT];
    struct point p;

    while (t->broken > t->oldest && !r->storage.unreachable) {
        uint64_t number = t->broken - 1;

        if (timeline_get(t, number, &p) && open_point(r, number, chains)) {
            job_fail(r->job,
                     "the last intact recovery point before the damage is number %" PRIu64
                     ": restore it with --at %s",
                     number, point_time_format(p.time_ms, time));
            return;
        }
    }
    if (!r->storage.unreachable)
        job_fail(r->job, "no earlier recovery point is intact. clockwise backup --verify shows "
                         "whether a later one is");
}

/* A database without a base would be restored as an empty one. */
static bool check_gaps(struct recovery *r, uint64_t number, uint32_t chains)
{
    char gap[POINT_GAP_TEXT];
    struct point p;

    if (!timeline_get(&r->timeline, number, &p))
        return !r->storage.unreachable || fail_storage(r); /* open_point() reports damage */
    for (uint32_t rest = chains; point_gaps_next(&p, &rest, gap);)
        job_warn(r->job, "in this recovery point, %s", gap);
    if (r->job->allow_partial && r->job->only == 0)
        return true;
    for (uint32_t database = 0; database < p.databases; database++)
        if (chains & 1u << database && p.chains[database].time_ms == 0)
            return job_fail(
                r->job,
                "the archive had no full copy of database %u at that time. Choose another point "
                "with --at, or the other databases with --db. --allow-partial takes it for empty",
                database);
    return true;
}

static bool find_unfinished(struct recovery *r, uint64_t *number)
{
    struct timeline *t = &r->timeline;
    struct point p;

    for (uint64_t n = t->newest;
         r->is_unfinished != NULL && n >= t->oldest && !r->storage.unreachable; n--) {
        if (timeline_get(t, n, &p) && r->is_unfinished(&p)) {
            if (!r->job->quiet)
                printf("continuing the unfinished restore\n");
            *number = n;
            return true;
        }
    }
    return false;
}

/* An operator who may only read the archive can still restore it. */
static bool hold_point(struct recovery *r, uint64_t number)
{
    if (r->hold.databases == 0)
        return true;
    if (!point_hold_take(&r->hold, &r->storage, number))
        job_warn(r->job,
                 "cannot protect the recovery point from --keep, so stop the writer if the point "
                 "is about to expire: %s",
                 r->hold.storage.why);
    return timeline_check_kept(&r->timeline, number) || fail_storage(r);
}

bool recovery_select(struct recovery *r, const char *at, uint32_t chains)
{
    char time[POINT_TIME_TEXT];

    if (!timeline_is_archive(r->path))
        return select_backup(r, at, chains);
    if (!recovery_open(r))
        return false;
    uint64_t number = r->timeline.newest;

    if (!find_unfinished(r, &number) && at != NULL && !choose_point(r, at, &number))
        return false;
    if (r->storage.unreachable)
        return fail_storage(r);
    if (!hold_point(r, number) || !check_gaps(r, number, chains))
        return false;
    if (number == r->timeline.newest)
        recovery_warn_unfinished(r);
    if (!open_point(r, number, chains)) {
        name_last_intact_point(r, chains);
        return false;
    }
    if (!r->job->quiet)
        printf("recovery point %" PRIu64 " at %s\n", number,
               point_time_format(r->job->archive.started_ms, time));
    fflush(stdout);
    return true;
}
