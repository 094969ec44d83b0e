/* The state of an archive's writer. It keeps only the newest manifest, and reads that again whenever a write has an unknown
 * outcome. So a restart and a failure take the same path. */
#include "tools/backup/archive/archiver.h"

#include "base/clock.h"
#include "base/number.h"
#include "base/rand.h"
#include "base/table.h"
#include "base/varint.h"
#include "tools/backup/archive/point_report.h"
#include "tools/backup/cluster/backup_users.h"
#include "tools/backup/cluster/key_scan.h"
#include "tools/backup/format/point_gaps.h"
#include "tools/backup/format/point_hold.h"
#include "tools/backup/format/point_time.h"
#include "tools/lib_secret.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/eventfd.h>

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

static void forget_chain(struct archiver *w, uint32_t chain)
{
    const struct chain_copy *copy = w->schedule.tasks[chain].copy;

    w->last.chains[chain] = (struct point_chain){.generation = w->last.chains[chain].generation};
    if (copy != NULL && copy->is_incremental)
        schedule_cancel(&w->schedule, chain);
}

/* A new point must not build on a chain that lacks a file. */
static void check_chains(struct archiver *w, struct timeline *t)
{
    struct archive a = {.dir = -1};

    if (t->newest > 0 && !timeline_resolve(t, t->newest, POINT_ALL_CHAINS, &a) &&
        !w->storage.unreachable) {
        job_warn(w->job, "%s. The next recovery point copies again what depends on it",
                 w->storage.why);
        for (uint32_t chain = 0; chain < POINT_CHAINS; chain++)
            if (!timeline_resolve(t, t->newest, 1u << chain, &a) && !w->storage.unreachable)
                forget_chain(w, chain);
    }
    archive_close(&a);
}

/* The copies remain valid unless another writer has added a point, or a manifest is lost. */
static void settle_copies(struct archiver *w, const struct timeline *t, const struct point *newest)
{
    struct schedule *s = &w->schedule;
    bool is_committed = newest->number == t->newest && newest->id == s->point_id && newest->id != 0;

    if (is_committed || (t->newest == w->last.number && newest->id == w->last.id)) {
        schedule_settle(s, is_committed && newest->id != w->last.id);
    } else {
        for (uint32_t task = 0; task < SCHEDULE_TASKS; task++)
            schedule_cancel(s, task);
        buf_clear(&s->abandoned);
    }
    /* A writer that was stopped has left these. If a later manifest is unreadable, it may have committed them. */
    for (struct slice rest = newest->open_sets, id;
         newest->number == t->newest && slice_take(&rest, sizeof(uint64_t), &id);)
        if (!schedule_owns(s, load_le64(id.data)))
            (void)buf_append(&s->abandoned, id.data,
                             id.len); /* without memory, --keep deletes them */
}

static bool is_abandoned(const struct schedule *s, uint64_t set_id)
{
    for (struct slice rest = buf_slice(&s->abandoned), id; slice_take(&rest, sizeof set_id, &id);)
        if (load_le64(id.data) == set_id)
            return true;
    return false;
}

/* While the lock had lapsed, another writer may have deleted a copy's packs. `stored` has their numbers before the listing. */
static void check_copies(struct schedule *s, const struct timeline *t,
                         const uint64_t stored[SCHEDULE_TASKS])
{
    for (uint32_t task = 0; task < SCHEDULE_TASKS; task++) {
        const struct chain_copy *copy = s->tasks[task].copy;
        uint64_t listed = 0;

        for (size_t i = 0; copy != NULL && listed < stored[task] && i < t->packs.count; i++)
            listed += pack_set_id_of(t->packs.files[i].name) == chain_copy_packs(copy)->id;
        if (listed < stored[task])
            schedule_cancel(s, task);
    }
}

/* Delete the packs of failed attempts. check_chains() has marked those of the newest point as wanted. */
static bool delete_abandoned(struct schedule *s, struct timeline *t)
{
    for (size_t i = 0; i < t->packs.count; i++) {
        struct storage_file *file = &t->packs.files[i];
        uint64_t id = pack_set_id_of(file->name);

        file->obsolete =
            !schedule_owns(s, id) && (pack_point_of(file->name) > t->newest || is_abandoned(s, id));
        ASSERT(!file->obsolete || !file->wanted);
    }
    buf_clear(&s->abandoned);
    return storage_delete(&t->packs);
}

static bool read_newest(struct archiver *w, struct timeline *t)
{
    struct buf manifest = {0};
    struct point p;

    if (!timeline_find(t, UINT64_MAX, &p))
        p = (struct point){.archive_id = w->last.archive_id,
                           .format = POINT_FORMAT_JOINT,
                           .cluster = slice_str("")};
    if (w->storage.unreachable)
        return false;
    settle_copies(w, t, &p);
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
    struct schedule *s = &w->schedule;
    uint64_t stored[SCHEDULE_TASKS];
    struct timeline t;

    if (w->lock == NULL || !storage_lock_check(w->lock)) {
        w->loaded = false;
        storage_lock_release(w->lock);
        if ((w->lock = storage_lock_acquire(&w->storage)) == NULL)
            return storage_ok(w, false);
    }
    if (w->loaded && buf_len(&s->abandoned) == 0)
        return true;
    for (uint32_t task = 0; task < SCHEDULE_TASKS; task++)
        stored[task] =
            s->tasks[task].copy != NULL ? chain_copy_packs(s->tasks[task].copy)->stored : 0;
    w->loaded = timeline_open(&t, &w->storage) && read_newest(w, &t) && storage_lock_check(w->lock);
    if (w->loaded)
        check_copies(s, &t, stored);
    /* A full store must still open, so that --keep can make room. */
    if (w->loaded && !(delete_abandoned(s, &t) && timeline_compact(&t)))
        job_warn(w->job, "%s", w->storage.why);
    timeline_close(&t);
    return storage_ok(w, w->loaded);
}

bool archiver_open(struct archiver *w)
{
    w->last.archive_id = rand_id();
    w->schedule = (struct schedule){.job = w->job,
                                    .storage = &w->storage,
                                    .last = &w->last,
                                    .interval_us = w->follows ? w->every_ms * 1000 : 0,
                                    .rebase = w->new_base ? POINT_ALL_CHAINS : 0,
                                    .wake_fd = eventfd(0, EFD_CLOEXEC)};
    if (w->schedule.wake_fd < 0)
        return job_fail(w->job, "out of file descriptors");
    return storage_ok(w, storage_init(&w->storage, w->path, w->job->store_retry_for_us) &&
                             check_directory(&w->storage) && storage_create(&w->storage)) &&
           load(w);
}

bool archiver_close(struct archiver *w)
{
    storage_lock_release(w->lock);
    buf_free(&w->manifest);
    return schedule_close(&w->schedule);
}

bool archiver_check_cluster(struct archiver *w)
{
    const struct point *last = &w->last;
    struct job *job = w->job;

    if (last->cluster.len == 0)
        return true;
    w->is_foreign = !slice_equal(last->cluster, slice_str(job->cluster));
    if (w->is_foreign)
        return job_fail(
            job,
            "%s is the archive of another cluster, %.*s, and %s belongs to %s: use a new archive",
            secret_hide(w->path), (int)last->cluster.len, (const char *)last->cluster.data,
            job->node.address, job->cluster);
    if (last->cluster_id != 0 && job->cluster_id == 0)
        return job_fail(job,
                        "%s does not report the ID of its cluster yet, so %s may be the archive of "
                        "another cluster",
                        job->node.address, secret_hide(w->path));
    w->is_foreign = (last->cluster_id != 0 && last->cluster_id != job->cluster_id) ||
                    last->db0_linearizable != job->db0_linearizable;
    if (w->is_foreign)
        return job_fail(
            job, "%s is the archive of another cluster, which is also named %s: use a new archive",
            secret_hide(w->path), job->cluster);
    return true;
}

static void print_point(const struct archiver *w)
{
    char time[POINT_TIME_TEXT], count[TABLE_NUMBER], bytes[TABLE_NUMBER], gap[POINT_GAP_TEXT];
    uint64_t keys = 0;

    for (uint32_t database = 0; database < LIMIT_DATABASES; database++) {
        const struct schedule_task *task = &w->schedule.tasks[database];

        keys += w->last.chains[database].keys;
        if (task->is_proposed && task->copy->full && task->copy->why_full[0] != '\0')
            printf("database %u is copied in full: %s\n", database, task->copy->why_full);
    }
    printf("point %" PRIu64 " at %s: %s keys, added %s in %.1f s", w->last.number,
           point_time_format(w->last.time_ms, time), number_count(count, keys),
           number_bytes(bytes, w->last.bytes), progress_seconds(&w->job->progress));
    for (uint32_t chains = POINT_ALL_CHAINS; point_gaps_next(&w->last, &chains, gap);)
        printf("; %s", gap);
    printf("\n");
    fflush(stdout);
}

static bool commit_point(struct archiver *w, uint32_t chains)
{
    bool had_all_writes = w->last.chains[0].lacks.len == 0;
    struct buf manifest = {0};

    for (uint32_t chain = 0; chain < POINT_CHAINS; chain++)
        w->schedule.tasks[chain].is_proposed = chains & 1u << chain;
    /* The round may have taken longer than client_idle. */
    pipeline_close(&w->job->node);
    if (!job_open(w->job, &w->job->node) || !archiver_write_point(w, &manifest) ||
        !storage_ok(w,
                    storage_lock_check(w->lock) &&
                        timeline_commit(&w->storage, w->last.number + 1, buf_slice(&manifest)))) {
        w->loaded = false;
        buf_free(&manifest);
        return false;
    }
    set_last(w, manifest);
    struct slice lacks = w->last.chains[0].lacks;

    if (lacks.len > 0 && (had_all_writes || !w->follows))
        job_warn(w->job,
                 "the recovery point may lack %.*s. A later point adds them once they can be read",
                 (int)lacks.len, (const char *)lacks.data);
    if (!w->job->quiet)
        print_point(w);
    schedule_settle(&w->schedule, true);
    w->loaded = w->last.number % TIMELINE_GROUP != 0;
    point_report_send(w->job, w->path, w->every_ms, &w->last,
                      w->schedule.tasks[POINT_SCRIPTS].has_failed ||
                          w->schedule.tasks[POINT_USERS].has_failed ||
                          backup_users_are_denied(w->job, w->last.users_state));
    return true;
}

bool archiver_add_point(struct archiver *w)
{
    struct schedule *s = &w->schedule;

    if (!load(w) || !archiver_check_cluster(w))
        return false;
    progress_start(&w->job->progress, "backup", w->job->quiet);
    uint32_t chains = schedule_round(s);

    return chains != 0 ? commit_point(w, chains) : schedule_is_progressing(s);
}

void archiver_report_failure(struct archiver *w, const struct resp_client_conf *node)
{
    if (pipeline_open(&w->job->node, node) == 0)
        point_report_state(w->job, w->path, w->every_ms,
                           w->is_foreign ? ARCHIVE_LIST_FOREIGN : ARCHIVE_LIST_FAILED);
    pipeline_close(&w->job->node);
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
    uint64_t held = point_hold_find_oldest(&t->points);

    if (held < oldest && !w->job->quiet)
        printf("a restore holds recovery point %" PRIu64 ", so it stays for now\n", held);
    oldest = clamp_u64(held, t->oldest, oldest);
    if (w->storage.unreachable || !storage_lock_check(w->lock) ||
        !timeline_prune(t, oldest, &freed))
        return false;
    if (!w->job->quiet && (oldest > t->oldest || !w->follows))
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
