/* The state of an archive's writer. It keeps only the newest manifest, and reads that again whenever a write has an unknown
 * outcome. So a restart and a failure take the same path. */
#include "tools/backup/archive/archiver.h"

#include "base/clock.h"
#include "base/number.h"
#include "base/rand.h"
#include "base/table.h"
#include "tools/backup/archive/point_report.h"
#include "tools/backup/format/point_time.h"

#include <inttypes.h>
#include <stdio.h>

#define PRUNE_EVERY_MS 3600000

static bool storage_ok(struct archiver *w, bool ok)
{
    return ok || job_fail(w->job, "%s", w->storage.why);
}

static bool check_directory(struct storage *s)
{
    struct storage_folder top;
    bool ok = storage_list(s, "", &top);

    if (ok && storage_find(&top, ARCHIVE_MANIFEST) != NULL)
        ok = storage_fail(s, "", "",
                          "the directory holds a single backup, which cannot be extended; use a "
                          "new or empty one");
    for (size_t i = 0; ok && i < top.count && storage_find(&top, TIMELINE_FOLDER) == NULL; i++) {
        const char *name = top.files[i].name;

        if (strcmp(name, PACK_FOLDER) != 0 && strcmp(name, STORAGE_LOCK_FOLDER) != 0 &&
            strcmp(name, "lost+found") != 0)
            ok = storage_fail(s, "", "", "the directory contains '%s'; use a new or empty one",
                              name);
    }
    storage_folder_free(&top);
    return ok;
}

/* Takes over the buffer. */
static void set_last(struct archiver *w, struct buf manifest)
{
    buf_free(&w->manifest);
    w->manifest = manifest;
    bool decoded = point_decode(buf_slice(&w->manifest), &w->last);

    ASSERT(decoded);
}

/* A new point must not build on a chain that lacks a file. */
static void check_chains(struct archiver *w, struct timeline *t)
{
    struct archive a = {.dir = -1};

    if (t->newest > 0 && !timeline_resolve(t, t->newest, POINT_ALL_CHAINS & ~w->rebase, &a) &&
        !w->storage.unreachable) {
        job_warn(w->job, "%s. The next recovery point copies again what depends on it",
                 w->storage.why);
        for (uint32_t chain = 0; chain < POINT_CHAINS; chain++)
            if (!timeline_resolve(t, t->newest, 1u << chain, &a) && !w->storage.unreachable)
                w->rebase |= 1u << chain;
    }
    archive_close(&a);
}

static bool read_newest(struct archiver *w, struct timeline *t)
{
    struct buf manifest = {0};
    struct point p;

    if (!timeline_find(t, UINT64_MAX, &p))
        p = (struct point){.archive_id = w->last.archive_id, .cluster = slice_str("")};
    p.number = t->newest;
    if (!point_encode(&p, &(struct archive){0}, &manifest)) {
        buf_free(&manifest);
        return storage_fail(&w->storage, "", "", "out of memory");
    }
    set_last(w, manifest);
    check_chains(w, t);
    return !w->storage.unreachable;
}

static bool load(struct archiver *w)
{
    struct timeline t;

    if (w->lock == NULL || !storage_lock_check(w->lock)) {
        w->loaded = false;
        storage_lock_release(w->lock);
        if ((w->lock = storage_lock_acquire(&w->storage)) == NULL)
            return storage_ok(w, false);
    }
    if (w->loaded)
        return true;
    w->loaded = timeline_open(&t, &w->storage) && read_newest(w, &t) && storage_lock_check(w->lock);
    /* A full store must still open, so that --keep can make room. */
    if (w->loaded && !timeline_compact(&t))
        job_warn(w->job, "%s", w->storage.why);
    timeline_close(&t);
    return storage_ok(w, w->loaded);
}

bool archiver_open(struct archiver *w)
{
    w->last.archive_id = rand_id();
    return storage_ok(w, storage_init(&w->storage, w->path) && check_directory(&w->storage) &&
                             storage_create(&w->storage)) &&
           load(w);
}

void archiver_close(struct archiver *w)
{
    storage_lock_release(w->lock);
    buf_free(&w->manifest);
}

bool archiver_check_cluster(struct archiver *w)
{
    const struct point *last = &w->last;
    struct job *job = w->job;

    if (last->cluster.len == 0)
        return true;
    if (!slice_equal(last->cluster, slice_str(job->cluster)))
        return job_fail(
            job,
            "%s is the archive of another cluster, %.*s, and %s belongs to %s: use a new archive",
            w->path, (int)last->cluster.len, (const char *)last->cluster.data, job->node.address,
            job->cluster);
    if (last->cluster_id != 0 && job->cluster_id == 0)
        return job_fail(job,
                        "%s does not report the ID of its cluster yet, so %s may be the archive of "
                        "another cluster",
                        job->node.address, w->path);
    if ((last->cluster_id != 0 && last->cluster_id != job->cluster_id) ||
        last->db0_linearizable != job->db0_linearizable)
        return job_fail(
            job, "%s is the archive of another cluster, which is also named %s: use a new archive",
            w->path, job->cluster);
    return true;
}

static void announce(struct archiver *w)
{
    char time[POINT_TIME_TEXT], count[TABLE_NUMBER], bytes[TABLE_NUMBER];
    struct job *job = w->job;
    uint64_t keys = 0;

    progress_clear(&job->progress);
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        keys += w->last.chains[database].keys;
    if (!job->quiet)
        printf("point %" PRIu64 " at %s: %s keys, added %s in %.1f s\n", w->last.number,
               point_time_format(w->last.time_ms, time), number_count(count, keys),
               number_bytes(bytes, w->last.bytes), progress_seconds(&job->progress));
    fflush(stdout);
    point_report_send(job, &(struct point_report){w->path, w->last.time_ms, w->every_ms});
}

bool archiver_add_point(struct archiver *w)
{
    struct buf manifest = {0};

    if (!load(w) || !archiver_check_cluster(w))
        return false;
    uint64_t puts = w->storage.puts;

    if (!archiver_write_point(w, &manifest) ||
        !storage_ok(w,
                    storage_lock_check(w->lock) &&
                        timeline_commit(&w->storage, w->last.number + 1, buf_slice(&manifest)))) {
        w->loaded = w->storage.puts == puts;
        buf_free(&manifest);
        return false;
    }
    set_last(w, manifest);
    w->rebase = 0;
    w->loaded = w->last.number % TIMELINE_GROUP != 0;
    announce(w);
    return true;
}

void archiver_mark_newest(struct archiver *w)
{
    if (w->lock != NULL &&
        !(storage_lock_check(w->lock) && timeline_mark_newest(&w->storage, w->last.number)))
        job_warn(w->job, "%s", w->storage.why);
}

/* The last point before the period stays, so that every moment in the period can be restored. */
static bool prune(struct archiver *w, struct timeline *t)
{
    uint64_t now_ms = clock_wall_ms(), freed;
    char bytes[TABLE_NUMBER];
    struct point p;

    if (t->newest == 0)
        return true;
    /* One wrong clock must not empty the archive. */
    if (w->job->started_ms != 0)
        now_ms = min_u64(now_ms, max_u64(w->job->started_ms, w->last.time_ms));
    uint64_t oldest =
        timeline_find(t, now_ms - min_u64(now_ms, w->keep_ms), &p) ? p.number : t->oldest;

    if (w->storage.unreachable || !storage_lock_check(w->lock) ||
        !timeline_prune(t, oldest, &freed))
        return false;
    if (!w->job->quiet && (oldest > t->oldest || w->every_ms == 0))
        printf("removed %" PRIu64 " of %" PRIu64 " recovery points, and freed %s\n",
               oldest - t->oldest, t->newest - t->oldest + 1, number_bytes(bytes, freed));
    fflush(stdout);
    return true;
}

bool archiver_maintain(struct archiver *w)
{
    uint64_t now_us = clock_mono_us();
    struct timeline t;

    if (!load(w))
        return false;
    if (w->keep_ms == 0 || (w->pruned_us != 0 && (now_us - w->pruned_us) / 1000 <
                                                     min_u64(w->keep_ms / 10, PRUNE_EVERY_MS)))
        return true;
    w->pruned_us = now_us;
    bool ok = timeline_open(&t, &w->storage) && prune(w, &t);

    timeline_close(&t);
    return ok || job_fail(w->job, "cannot remove old recovery points: %s", w->storage.why);
}
