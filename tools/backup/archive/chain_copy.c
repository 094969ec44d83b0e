/* The thread that copies one chain from its source of changes. See chain_copy.h. */
#include "tools/backup/archive/chain_copy.h"

#include "base/clock.h"
#include "base/hash.h"
#include "base/rand.h"
#include "base/varint.h"
#include "tools/backup/archive/object_changes.h"
#include "tools/backup/archive/row_changes.h"
#include "tools/backup/cluster/backup_users.h"
#include "tools/backup/cluster/key_scan.h"
#include "tools/backup/cluster/scripts.h"
#include "tools/backup/format/timeline.h"

#include <stdio.h>
#include <sys/eventfd.h>

#define FIRST_PASSES_MOST 3
#define STACK_BYTES       ((size_t)8 << 20)

static bool storage_ok(struct chain_copy *c, bool ok)
{
    return ok || job_fail(&c->job, "%s", c->storage.why);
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
    struct chain_copy *c = source;
    struct archive a = {.dir = -1};
    struct timeline t;

    if (c->passes > 0)
        return job_fail(&c->job, "database 0: its new full copy is not in the archive yet");
    bool opened = timeline_open(&t, &c->storage);
    bool ok = storage_ok(c, opened && timeline_resolve(&t, chain_copy_packs(c)->point - 1, 1, &a));

    for (uint32_t i = 0; ok && i < a.count; i++)
        ok = replay_file(&c->job, &a, &a.files[i], each, arg);
    c->found_damage = !ok && opened && !c->storage.unreachable;
    archive_close(&a);
    timeline_close(&t);
    return ok;
}

static bool copy_database(struct chain_copy *c, struct changes *changes)
{
    struct job *job = &c->job;
    bool is_available = c->chain == 0 && !job->db0_linearizable;
    bool ok = is_available
                  ? object_changes_write(job, changes, &(struct object_history){replay_objects, c})
                  : row_changes_copy(job, changes);

    if (ok && c->releases_other && is_available)
        object_changes_release(job, changes->archive_id ^ 1);
    else if (ok && c->releases_other)
        row_changes_release(job, c->chain, changes->archive_id ^ 1);
    /* A new base that cannot catch up would take the chain back in time. */
    return ok && !(changes->is_restoring && c->passes > 0);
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

    /* This short copy probes the data centres for all chains, so that no database waits for one. */
    if ((job->skips_absent && !key_scan_probe_dcs(job)) || !backup_users_copy(job))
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

/* Passes. */

static void describe_skipped_dcs(struct chain_copy *c)
{
    size_t len = 0;

    c->lacks[0] = '\0';
    for (uint32_t dc = 0; dc < c->job.dcs; dc++)
        if (c->job.skipped_dcs & 1u << dc)
            len += (size_t)snprintf(c->lacks + len, sizeof c->lacks - len, "%s %s%s",
                                    len == 0 ? "writes that are only" : " or",
                                    dc == 0 ? "on nodes that were down or out of sync"
                                            : "in data centre ",
                                    dc == 0 ? "" : c->job.dc_names[dc]);
}

/* The pass has added the files from `first` on. */
static void keep_pass(struct chain_copy *c, struct changes *changes, uint32_t first)
{
    struct archive *a = &c->job.archive;

    for (uint32_t i = first; i < a->count; i++)
        a->files[i].is_change = !changes->full;
    if (changes->full) {
        a->count -= first;
        memmove(a->files, a->files + first, a->count * sizeof *a->files);
        c->full = true;
    }
    if (changes->why_full != NULL)
        snprintf(c->why_full, sizeof c->why_full, "%s", changes->why_full);
    describe_skipped_dcs(c);
    buf_free(&c->position);
    c->position = changes->next_position;
    c->keys = changes->keys;
    c->passes++;
}

static bool run_pass(struct chain_copy *c)
{
    struct job *job = &c->job;
    uint32_t first = job->archive.count;

    job->skipped_dcs = 0;
    job->failing_since_us = 0;
    if (!job_connect(job, &c->node.conf))
        return false;
    if (job->cluster_id != c->cluster_id)
        return job_fail(job, "%s does not belong to the archive's cluster", job->node.address);
    uint64_t connected_us = clock_mono_us(), connected_ms = job->started_ms;
    struct changes changes = {.archive_id = job->archive.id ^ c->generation % 2,
                              .database = c->chain,
                              .position = buf_slice(&c->position),
                              .began_us = connected_us};
    bool ok = c->chain == POINT_SCRIPTS ? copy_scripts(job, &changes)
              : c->chain == POINT_USERS ? copy_users(job, &changes)
                                        : copy_database(c, &changes);

    if (!ok || !storage_ok(c, pack_end_database(job->archive.packs))) {
        pack_await(job->archive.packs);
        job->archive.count = first;
        buf_free(&changes.next_position);
        return false;
    }
    keep_pass(c, &changes, first);
    c->time_ms = changes.is_restoring ? 0 : connected_ms + (changes.began_us - connected_us) / 1000;
    return true;
}

static void *run(void *arg)
{
    struct chain_copy *c = arg;
    uint32_t before = c->passes;

    for (bool more = true; more;) {
        uint64_t began_us = clock_mono_us();

        progress_start_lines(&c->job.progress, "backup", c->job.quiet);
        more = run_pass(c) && before == 0 && c->full && c->passes < FIRST_PASSES_MOST &&
               c->catch_up_us != 0 && clock_mono_us() - began_us > c->catch_up_us;
        pipeline_close(&c->job.node);
    }
    c->outcome = c->passes > before ? CHAIN_COPY_DONE : CHAIN_COPY_FAILED;
    eventfd_write(c->wake_fd, 1);
    return NULL;
}

/* The owner's side. */

struct chain_copy *chain_copy_new(const struct job *parent, const struct storage *storage,
                                  const struct point *last, uint32_t chain)
{
    struct chain_copy *c = malloc(sizeof *c);

    if (c == NULL)
        return NULL;
    *c = (struct chain_copy){.generation = last->chains[chain].generation,
                             .chain = chain,
                             .state = CHAIN_COPY_FAILED,
                             .job = JOB_INIT(parent->name),
                             .storage = *storage,
                             .cluster_id = parent->cluster_id};
    struct archive *a = &c->job.archive;

    c->job.quiet = parent->quiet;
    c->job.skips_users = parent->skips_users;
    c->job.retry_for_us = parent->retry_for_us;
    c->job.throttle.per_second = parent->throttle.per_second;
    a->path = storage->path;
    a->id = last->archive_id;
    a->has_field_expiry = last->has_field_expiry != 0;
    a->files = calloc((size_t)(FIRST_PASSES_MOST + 1) * LIMIT_SHARDS, sizeof *a->files);
    a->packs = calloc(1, sizeof *a->packs);
    if (a->files == NULL || a->packs == NULL) {
        chain_copy_free(c);
        return NULL;
    }
    *a->packs = (struct pack_set){
        .storage = &c->storage, .point = last->number + 1, .id = rand_id(), .chain = chain};
    return c;
}

void chain_copy_free(struct chain_copy *c)
{
    ASSERT(c->state != CHAIN_COPY_RUNNING);
    archive_close(&c->job.archive);
    buf_free(&c->position);
    free(c);
}

void chain_copy_start(struct chain_copy *c, int wake_fd)
{
    pthread_attr_t attributes;

    ASSERT(c->state != CHAIN_COPY_RUNNING && c->passes <= FIRST_PASSES_MOST);
    c->wake_fd = wake_fd;
    c->storage.unreachable = false;
    c->outcome = c->state = CHAIN_COPY_RUNNING;
    pthread_attr_init(&attributes);
    pthread_attr_setstacksize(&attributes, STACK_BYTES);
    int error = pthread_create(&c->thread, &attributes, run, c);

    pthread_attr_destroy(&attributes);
    if (error != 0) {
        job_fail(&c->job, "cannot start a thread: %s", strerror(error));
        c->state = CHAIN_COPY_FAILED;
    }
}

void chain_copy_poll(struct chain_copy *c)
{
    if (c->state != CHAIN_COPY_RUNNING || c->outcome == CHAIN_COPY_RUNNING)
        return;
    pthread_join(c->thread, NULL);
    c->state = c->outcome;
    c->failures += c->state == CHAIN_COPY_FAILED;
}
