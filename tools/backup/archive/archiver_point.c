/* Collects the files of one recovery point from the sources of changes, and decides when a chain gets a new base. */
#include "base/hash.h"
#include "base/number.h"
#include "base/rand.h"
#include "base/varint.h"
#include "tools/backup/archive/archiver.h"
#include "tools/backup/archive/changes.h"
#include "tools/backup/archive/object_changes.h"
#include "tools/backup/archive/row_changes.h"
#include "tools/backup/cluster/backup_users.h"
#include "tools/backup/cluster/key_scan.h"
#include "tools/backup/cluster/scripts.h"

#include <stdio.h>

/* A chain may always grow this much. Beyond that, a point costs a restore as much as POINT_WEIGHT bytes of a base. */
#define CHANGE_BYTES_LEAST  ((uint64_t)64 << 10)
#define CHANGE_POINTS_LEAST 2000
#define POINT_WEIGHT        ((uint64_t)64 << 10)

#define CLOCK_SKEW_MS 5000

struct draft {
    struct archiver *archiver;
    struct job *job;
    struct point point;
    struct changes changes[POINT_CHAINS];
};

static bool storage_ok(struct draft *d, bool ok)
{
    return ok || job_fail(d->job, "%s", d->archiver->storage.why);
}

static bool outweighs_base(const struct point_chain *c)
{
    return c->change_bytes > max_u64(c->base_bytes, CHANGE_BYTES_LEAST) ||
           c->change_points > max_u64(c->base_bytes / POINT_WEIGHT, CHANGE_POINTS_LEAST);
}

/* Sources. */

static bool replay_file(struct job *job, struct archive *a, const struct archive_file *file,
                        object_records_fn *each, void *arg)
{
    struct archive_stream stream;
    struct slice records;
    bool readable = archive_read_begin(&stream, a, file), ok = true;

    while (ok && readable && (readable = archive_read(&stream, &records)) && records.len > 0)
        ok = each(arg, records);
    archive_stream_close(&stream);
    return readable ? ok : job_fail(job, "%s", a->why);
}

static bool replay_objects(void *source, object_records_fn *each, void *arg)
{
    struct draft *d = source;
    struct archiver *w = d->archiver;
    struct archive a = {.dir = -1};
    struct timeline t;
    bool opened = timeline_open(&t, &w->storage);
    bool ok = storage_ok(d, opened && timeline_resolve(&t, w->last.number, 1, &a));

    for (uint32_t i = 0; ok && i < a.count; i++)
        ok = replay_file(d->job, &a, &a.files[i], each, arg);
    /* The next attempt must not meet the same damage. */
    w->rebase |= !ok && opened && !w->storage.unreachable;
    archive_close(&a);
    timeline_close(&t);
    return ok;
}

static bool copy_database(struct draft *d, struct changes *changes)
{
    if (changes->database == 0 && !d->job->db0_linearizable)
        return object_changes_write(d->job, changes, &(struct object_history){replay_objects, d});
    return row_changes_copy(d->job, changes);
}

/* For a chain whose position is a digest of its content. Sets changes->full if that has changed. */
static bool compare_digest(struct job *job, struct changes *changes, uint64_t digest)
{
    if (buf_append_varint(&changes->next_position, digest) != 0)
        return job_fail(job, "out of memory");
    changes->full = !slice_equal(changes->position, buf_slice(&changes->next_position));
    return true;
}

static bool copy_scripts(struct job *job, struct changes *changes)
{
    uint64_t digest;

    if (!scripts_digest(job, &digest) || !compare_digest(job, changes, digest))
        return false;
    if (!changes->full)
        return true;
    /* They may have changed again, and the position must describe the file. */
    buf_clear(&changes->next_position);
    changes->position = slice_str("");
    return scripts_copy(job, &digest) && compare_digest(job, changes, digest);
}

static bool copy_users(struct job *job, struct changes *changes)
{
    struct archive *a = &job->archive;
    struct archive_stream stream;

    if (!backup_users_copy(job))
        return false;
    struct slice text = buf_slice(&a->users_text);

    if (!compare_digest(job, changes, hash64(text.data, text.len)))
        return false;
    if (changes->full)
        backup_users_warn(job);
    if (!changes->full || text.len == 0)
        return true;
    bool ok = archive_write_begin(&stream, a, (struct archive_file){.kind = ARCHIVE_ACL}) &&
              archive_write(&stream, text) && archive_write_end(&stream);

    archive_stream_close(&stream);
    return job_archive_ok(job, ok);
}

/* Chains. */

/* The chain's files are those from `first` on. */
static void link_chain(struct draft *d, uint32_t chain, uint32_t first)
{
    const struct changes *changes = &d->changes[chain];
    const struct point *last = &d->archiver->last;
    const struct archive *a = &d->job->archive;
    struct point_chain *c = &d->point.chains[chain];
    uint64_t bytes = 0;

    for (uint32_t i = first; i < a->count; i++) {
        ASSERT(point_chain_of(&a->files[i]) == chain);
        bytes += pack_stored_bytes(a->packs, &a->files[i].location);
    }
    if (changes->full) {
        *c = (struct point_chain){.base_bytes = bytes};
    } else {
        ASSERT(changes->position.len > 0);
        *c = last->chains[chain];
        c->previous = point_chain_head(last, chain);
        c->change_bytes += bytes;
        c->change_points += bytes > 0;
    }
    c->files = a->count - first;
    c->keys = changes->keys;
    c->position = buf_slice(&changes->next_position);
    d->point.bytes += bytes;
}

static bool copy_chain(struct draft *d, uint32_t chain)
{
    const struct point_chain *before = &d->archiver->last.chains[chain];
    struct changes *changes = &d->changes[chain];
    struct job *job = d->job;
    uint32_t first = job->archive.count;
    bool outweighed = outweighs_base(before);

    *changes = (struct changes){.archive_id = d->point.archive_id, .database = chain};
    changes->position =
        outweighed || d->archiver->rebase & 1u << chain ? slice_str("") : before->position;
    job->failing_since_us = 0;
    if (!(chain == POINT_SCRIPTS ? copy_scripts(job, changes)
          : chain == POINT_USERS ? copy_users(job, changes)
                                 : copy_database(d, changes)))
        return false;
    const char *why = outweighed ? "its changes outweigh the last copy" : changes->why_full;

    if (changes->full && why != NULL && !job->quiet) {
        progress_clear(&job->progress);
        printf("database %u is copied in full: %s\n", chain, why);
    }
    link_chain(d, chain, first);
    return storage_ok(d, pack_end_database(job->archive.packs));
}

/* The point. */

static bool begin_point(struct draft *d)
{
    struct archiver *w = d->archiver;
    struct job *job = d->job;

    d->point = (struct point){.number = w->last.number + 1,
                              .id = rand_id(),
                              .archive_id = w->last.archive_id,
                              .cluster_id = job->cluster_id,
                              .databases = job->databases,
                              .db0_linearizable = job->db0_linearizable,
                              .cluster = slice_str(job->cluster)};
    job->archive = (struct archive){.path = w->path,
                                    .dir = -1,
                                    .id = d->point.archive_id,
                                    .has_field_expiry = w->last.has_field_expiry != 0,
                                    .files = calloc(ARCHIVE_FILES, sizeof(struct archive_file)),
                                    .packs = calloc(1, sizeof(struct pack_set))};
    if (job->archive.files == NULL || job->archive.packs == NULL)
        return job_fail(job, "out of memory");
    *job->archive.packs = (struct pack_set){
        .storage = &w->storage, .point = d->point.number, .point_id = d->point.id};
    progress_start(&job->progress, "backup", job->quiet);
    return key_scan_probe_dcs(job);
}

/* A point is dated at its end, so that it holds nothing from after its time. */
static bool end_point(struct draft *d, struct buf *manifest)
{
    struct job *job = d->job;
    uint64_t now_ms;

    ASSERT(!job->archive.partial && job->skipped_dcs == 0);
    if (!job_read_time(job, &now_ms) || !storage_ok(d, pack_end_point(job->archive.packs)))
        return false;
    if (now_ms + CLOCK_SKEW_MS < d->archiver->last.time_ms)
        job_warn(job,
                 "the clock of %s is behind the last recovery point, so this one is dated too "
                 "late: check the nodes' clocks",
                 job->node.address);
    d->point.time_ms = max_u64(now_ms, d->archiver->last.time_ms + 1);
    d->point.has_field_expiry = job->archive.has_field_expiry;
    d->point.users_state = job->archive.users_state;
    return point_encode(&d->point, &job->archive, manifest) || job_fail(job, "out of memory");
}

bool archiver_write_point(struct archiver *w, struct buf *manifest)
{
    struct draft d = {.archiver = w, .job = w->job};
    bool ok = begin_point(&d);

    for (uint32_t database = 0; ok && database < d.point.databases; database++)
        ok = copy_chain(&d, database);
    ok = ok && copy_chain(&d, POINT_SCRIPTS) && copy_chain(&d, POINT_USERS) &&
         end_point(&d, manifest);
    for (uint32_t chain = 0; chain < POINT_CHAINS; chain++)
        buf_free(&d.changes[chain].next_position);
    archive_close(&w->job->archive);
    return ok;
}
