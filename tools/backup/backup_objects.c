/* Packs the objects of database 0 into blocks. See backup_objects.h. */
#include "tools/backup/backup_objects.h"

#include "base/err.h"
#include "core/object/object_backup.h"

#define BLOCK_BYTES ((size_t)128 << 10)

struct part {
    struct archive_stream stream;
    struct buf block;
};

struct objects {
    struct job *job;
    struct part parts[ARCHIVE_PARTS];
    struct buf siblings;
};

static bool write_block(struct job *job, struct part *part)
{
    struct slice records = buf_slice(&part->block);

    buf_clear(&part->block);
    if (!job_archive_ok(job, archive_write(&part->stream, records)))
        return false;
    job->progress.bytes += records.len;
    job_advance(job, records.len);
    buf_shrink(&part->block, 2 * BLOCK_BYTES);
    return true;
}

static bool add_object(void *arg, const struct object *object)
{
    struct objects *o = arg;
    struct job *job = o->job;
    struct part *part = &o->parts[position_of(object->key).b[0] * ARCHIVE_PARTS / 256];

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
    if (archive_add_object(&part->block,
                           &(struct archive_object){ARCHIVE_TYPE_SIBLINGS, object->key,
                                                    buf_slice(&o->siblings)}) != 0)
        return job_fail(job, "out of memory");
    part->stream.file.keys++;
    job->progress.keys++;
    return buf_len(&part->block) < BLOCK_BYTES || write_block(job, part);
}

bool backup_objects_write(struct job *job, backup_objects_read_fn *read_objects, void *source)
{
    struct objects o = {.job = job};
    uint32_t opened = 0;
    bool ok = true;

    job->progress.label = "database 0";
    job->progress.done = 0;
    job->progress.total = job->partitions;
    for (; ok && opened < ARCHIVE_PARTS; opened++) {
        struct archive_file file = {.kind = ARCHIVE_OBJECTS, .part = opened};

        ok = job_archive_ok(job, archive_write_begin(&o.parts[opened].stream, &job->archive, file));
    }
    ok = ok && read_objects(source, add_object, &o);
    for (struct part *part = o.parts; part < o.parts + opened; part++) {
        ok = ok && write_block(job, part) && job_archive_ok(job, archive_write_end(&part->stream));
        archive_stream_close(&part->stream);
        buf_free(&part->block);
    }
    buf_free(&o.siblings);
    return ok;
}
