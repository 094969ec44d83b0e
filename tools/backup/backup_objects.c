/* Packs the objects of database 0 into blocks. See backup_objects.h. */
#include "tools/backup/backup_objects.h"

#include "base/err.h"
#include "core/object/object_backup.h"

#define BLOCK_BYTES ((size_t)128 << 10)

static bool write_block(struct job *job, struct backup_objects_part *part)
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

static bool open_part(struct backup_objects *o, uint32_t index)
{
    struct backup_objects_part *part = &o->parts[index];
    struct archive_file file = {.kind = ARCHIVE_OBJECTS, .part = index};

    part->open = job_archive_ok(o->job, archive_write_begin(&part->stream, &o->job->archive, file));
    if (!part->open)
        archive_stream_close(&part->stream);
    return part->open;
}

bool backup_objects_begin(struct backup_objects *o, struct job *job, bool full)
{
    *o = (struct backup_objects){.job = job};
    job->progress.label = "database 0";
    job->progress.done = 0;
    job->progress.total = job->partitions;
    for (uint32_t i = 0; full && i < ARCHIVE_PARTS; i++)
        if (!open_part(o, i))
            return false;
    return true;
}

bool backup_objects_encode(struct backup_objects *o, const struct object *object,
                           struct archive_object *record)
{
    buf_clear(&o->body);
    int rc = object_backup_encode(object, o->job->started_ms, &o->body);

    *record = (struct archive_object){ARCHIVE_TYPE_SIBLINGS, object->key, buf_slice(&o->body)};
    if (rc != 0)
        return job_fail(o->job, "cannot save a key of database 0: %s", err_text(rc));
    if (record->body.len > 0 && slice_equal(object->key, slice_str(JOB_MARKER)))
        return job_fail(o->job,
                        "a restore of this cluster is unfinished: run clockwise restore again, "
                        "or delete the key " JOB_MARKER " to keep the data as it is");
    return true;
}

bool backup_objects_add(struct backup_objects *o, const struct position *position,
                        const struct archive_object *record)
{
    uint32_t index = position->b[0] * ARCHIVE_PARTS / 256;
    struct backup_objects_part *part = &o->parts[index];

    if (!part->open && !open_part(o, index))
        return false;
    if (archive_add_object(&part->block, record) != 0)
        return job_fail(o->job, "out of memory");
    part->stream.file.keys++;
    o->job->progress.keys++;
    return buf_len(&part->block) < BLOCK_BYTES || write_block(o->job, part);
}

bool backup_objects_end(struct backup_objects *o, bool ok)
{
    for (struct backup_objects_part *part = o->parts; part < o->parts + ARCHIVE_PARTS; part++) {
        if (!part->open)
            continue;
        if (ok)
            ok = write_block(o->job, part) &&
                 job_archive_ok(o->job, archive_write_end(&part->stream));
        else
            archive_write_cancel(&part->stream);
        archive_stream_close(&part->stream);
        buf_free(&part->block);
    }
    buf_free(&o->body);
    return ok;
}

static bool add_object(void *o, const struct object *object)
{
    struct position position = position_of(object->key);
    struct archive_object record;

    return backup_objects_encode(o, object, &record) &&
           (record.body.len == 0 || backup_objects_add(o, &position, &record));
}

bool backup_objects_write(struct job *job, backup_objects_read_fn *read_objects, void *source)
{
    struct backup_objects o;
    bool ok = backup_objects_begin(&o, job, true) && read_objects(source, add_object, &o);

    return backup_objects_end(&o, ok);
}
