/* Packs the objects of database 0 into blocks. See backup_objects.h. */
#include "tools/backup/backup_objects.h"

#include "base/err.h"
#include "core/object/object_backup.h"

#define BLOCK_BYTES ((size_t)128 << 10)

struct objects {
    struct job *job;
    struct archive_stream stream;
    struct buf block, siblings;
};

static bool write_block(struct objects *o)
{
    struct slice records = buf_slice(&o->block);
    struct job *job = o->job;

    buf_clear(&o->block);
    if (!job_archive_ok(job, archive_write(&o->stream, records)))
        return false;
    job->progress.bytes += records.len;
    job_advance(job, records.len);
    return true;
}

static bool add_object(void *arg, const struct object *object)
{
    struct objects *o = arg;
    struct job *job = o->job;

    if (slice_equal(object->key, slice_str(JOB_MARKER)))
        return job_fail(job,
                        "a restore of this cluster is unfinished: run clockwise restore again, "
                        "or delete the key " JOB_MARKER " to keep the data as it is");
    buf_clear(&o->siblings);
    int rc = object_backup_encode(object, job->started_ms, &o->siblings);

    if (rc != 0)
        return job_fail(job, "cannot save a key of database 0: %s", err_text(rc));
    if (buf_len(&o->siblings) == 0) /* its mergeable siblings add up to nothing */
        return true;
    if (archive_add_object(&o->block, &(struct archive_object){ARCHIVE_TYPE_SIBLINGS, object->key,
                                                               buf_slice(&o->siblings)}) != 0)
        return job_fail(job, "out of memory");
    o->stream.file.keys++;
    job->progress.keys++;
    return buf_len(&o->block) < BLOCK_BYTES || write_block(o);
}

bool backup_objects_write(struct job *job, backup_objects_read_fn *read_partition, void *source)
{
    uint32_t per_part = job->partitions / ARCHIVE_PARTS;
    struct objects o = {.job = job};
    bool ok = true;

    job->progress.label = "database 0";
    job->progress.total = job->partitions;
    for (uint32_t part = 0; ok && part < ARCHIVE_PARTS; part++) {
        struct archive_file file = {.kind = ARCHIVE_OBJECTS, .part = part};

        ok = job_archive_ok(job, archive_write_begin(&o.stream, &job->archive, file));
        for (uint32_t i = part * per_part; ok && i < (part + 1) * per_part; i++) {
            job->progress.done = i;
            ok = read_partition(source, i, add_object, &o);
        }
        ok = ok && write_block(&o) && job_archive_ok(job, archive_write_end(&o.stream));
        archive_stream_close(&o.stream);
    }
    buf_free(&o.block);
    buf_free(&o.siblings);
    return ok;
}
