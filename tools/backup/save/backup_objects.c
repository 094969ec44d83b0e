/* Packs the objects of database 0 into blocks. See backup_objects.h. */
#include "tools/backup/save/backup_objects.h"

#include "base/err.h"
#include "core/available/object/object_backup.h"
#include "tools/backup/format/batch_block.h"
#include "tools/backup/save/member_walk.h"

#define BLOCK_BYTES ((size_t)128 << 10)

static void move_records_to_batch(struct backup_objects_part *part)
{
    struct stored_value records = stored_value_plain(buf_slice(&part->block));

    if (records.plain_len > 0)
        batch_block_add(&part->writer, BATCH_BLOCK_RECORDS, &records);
    part->batch_bytes += records.plain_len;
    buf_clear(&part->block);
}

static bool write_block(struct job *job, struct backup_objects_part *part)
{
    size_t bytes = part->batch_bytes + buf_len(&part->block);
    bool is_batch = part->batch_bytes > 0;

    if (is_batch)
        move_records_to_batch(part);
    int rc = is_batch ? row_batch_end(&part->writer) : 0;

    if (rc != 0)
        return job_fail(job, "cannot save a key of database 0: %s", err_text(rc));
    if (!job_archive_ok(job, is_batch ? archive_write_batch(&part->stream, buf_slice(&part->batch))
                                      : archive_write(&part->stream, buf_slice(&part->block))))
        return false;
    part->batch_bytes = 0;
    buf_clear(&part->batch);
    buf_clear(&part->block);
    job->progress.bytes += bytes;
    job_advance(job, bytes);
    buf_shrink(&part->block, 2 * BLOCK_BYTES);
    buf_shrink(&part->batch, 2 * ROW_BATCH_BYTES);
    return true;
}

/* A batch should be large, because it may carry dictionaries. But a low rate limit needs small steps. */
static bool is_full(const struct job *job, const struct backup_objects_part *part)
{
    size_t records = buf_len(&part->block);

    if (part->batch_bytes == 0 || !job_hurries(job))
        return part->batch_bytes + records >= BLOCK_BYTES;
    return buf_len(&part->batch) + records >= ROW_BATCH_BYTES ||
           part->batch_bytes + records >= JOB_PAGE_MOST;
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
    /* The record of any other object depends on the time. */
    if (object->sibling_count != 1 || object_is_mergeable(object))
        o->stored = NULL;
    if (rc != 0)
        return job_fail(o->job, "cannot save a key of database 0: %s", err_text(rc));
    if (record->body.len > 0 && slice_equal(object->key, slice_str(JOB_MARKER)))
        return job_fail(o->job, JOB_MARKER_FOUND);
    return true;
}

static uint32_t part_of(const struct position *position)
{
    return position->b[0] * ARCHIVE_PARTS / 256u;
}

static bool add_record(struct backup_objects *o, const struct position *position,
                       const struct archive_object *record, bool counts)
{
    uint32_t index = part_of(position);
    struct backup_objects_part *part = &o->parts[index];

    if (!part->open && !open_part(o, index))
        return false;
    /* The largest record and a batch do not fit into one block. */
    if (record->body.len > JOB_PAGE_MOST && !write_block(o->job, part))
        return false;
    if (o->stored != NULL && record->type == ARCHIVE_TYPE_SIBLINGS &&
        record->body.data == buf_head(&o->body)) {
        if (part->batch_bytes == 0)
            row_batch_begin(&part->writer, &part->batch);
        move_records_to_batch(part);
        batch_block_add(&part->writer, BATCH_BLOCK_OBJECT, o->stored);
        part->batch_bytes += o->stored->plain_len;
    } else if (archive_add_object(&part->block, record) != 0) {
        return job_fail(o->job, "out of memory");
    }
    part->stream.file.keys += counts;
    o->job->progress.keys += counts;
    return !is_full(o->job, part) || write_block(o->job, part);
}

bool backup_objects_add(struct backup_objects *o, const struct position *position,
                        const struct archive_object *record)
{
    return add_record(o, position, record, true);
}

bool backup_objects_end(struct backup_objects *o, bool ok)
{
    for (struct backup_objects_part *part = o->parts; part < o->parts + ARCHIVE_PARTS; part++) {
        large_keys_free(&part->large);
        if (!part->open)
            continue;
        if (ok)
            ok = write_block(o->job, part) &&
                 job_archive_ok(o->job, archive_write_end(&part->stream));
        else
            archive_write_cancel(&part->stream);
        archive_stream_close(&part->stream);
        buf_free(&part->block);
        buf_free(&part->batch);
    }
    buf_free(&o->body);
    buf_free(&o->changes);
    return ok;
}

/* Large collections. */

static bool add_members(struct backup_objects *o, const struct position *position, struct slice key,
                        const struct member_record *record)
{
    struct buf body = {0};
    bool ok = (member_record_encode(record, &body) == 0 || job_fail(o->job, "out of memory")) &&
              add_record(o, position,
                         &(struct archive_object){ARCHIVE_TYPE_MEMBERS, key, buf_slice(&body)},
                         record->flags & MEMBER_RECORD_COUNTS);

    buf_free(&body);
    return ok;
}

bool backup_members_delete(struct backup_objects *o, const struct position *position,
                           struct slice key)
{
    return add_members(o, position, key, &(struct member_record){.flags = MEMBER_RECORD_REPLACES});
}

struct backup_members backup_members_begin(struct backup_objects *o, const struct pinned_key *key,
                                           bool replaces)
{
    buf_clear(&o->changes);
    o->counted = o->counted && key->is_repeated;
    return (struct backup_members){.files = o, .key = key, .replaces = replaces};
}

static bool flush_members(struct backup_members *m)
{
    struct backup_objects *o = m->files;
    struct member_record record = {.type = m->key->state.type,
                                   .expiry_ms = m->key->state.expiry_ms,
                                   .changes = buf_slice(&o->changes)};

    if (m->replaces && !m->has_records)
        record.flags |= MEMBER_RECORD_REPLACES;
    if (!o->counted && record.changes.len > 0)
        record.flags |= MEMBER_RECORD_COUNTS;
    m->has_records = o->counted = true;
    buf_clear(&o->changes);
    return add_members(o, &m->key->position, m->key->object->key, &record);
}

bool backup_members_add(struct backup_members *m, const struct member_change *change)
{
    struct buf *changes = &m->files->changes;

    if (!member_record_fits(changes, change) && !flush_members(m))
        return false;
    return member_record_add(changes, change) == 0 || job_fail(m->files->job, "out of memory");
}

bool backup_members_end(struct backup_members *m, bool always)
{
    return (buf_len(&m->files->changes) == 0 && !always) || flush_members(m);
}

/* Full copies. */

bool backup_objects_save(struct backup_objects *o, const struct object *object)
{
    struct position position = position_of(object->key);
    struct archive_object record;

    if (large_keys_wants(object, o->job->started_ms))
        return large_keys_note(&o->parts[part_of(&position)].large, o->job, object);
    return backup_objects_encode(o, object, &record) &&
           (record.body.len == 0 || backup_objects_add(o, &position, &record));
}

static bool save_member(void *arg, const struct mergeable_member *member)
{
    struct backup_members *members = arg;
    struct member_change change = member_record_change(members->key->state.type, member);

    return backup_members_add(members, &change);
}

/* The scan or an earlier attempt may have saved an older state of the key. */
static bool save_former_collection(struct backup_objects *o, const struct pinned_key *key)
{
    struct archive_object record = {ARCHIVE_TYPE_SIBLINGS, key->object->key,
                                    buf_slice(&key->siblings)};

    return backup_members_delete(o, &key->position, record.key) &&
           (record.body.len == 0 || backup_objects_add(o, &key->position, &record));
}

static int save_large_key(void *o, struct pinned_key *key)
{
    if (!key->is_collection)
        return save_former_collection(o, key) ? 0 : -ERR_CLOSED;
    struct backup_members members = backup_members_begin(o, key, true);
    int rc = member_walk(key, &(struct member_visitor){.visit = save_member, .arg = &members});

    return rc != 0 || backup_members_end(&members, true) ? rc : -ERR_CLOSED;
}

bool backup_objects_save_large(struct backup_objects *o, uint32_t partition, struct key_scan *scan,
                               struct offline_vnodes *vnodes)
{
    struct large_keys *keys = &o->parts[partition * ARCHIVE_PARTS / o->job->partitions].large;

    return large_keys_read(keys, o->job, scan, vnodes, save_large_key, o);
}

static bool save_object(void *o, const struct object *object)
{
    return backup_objects_save(o, object);
}

static bool end_partition(void *o, struct key_scan *scan, uint32_t partition)
{
    return backup_objects_save_large(o, partition, scan, NULL);
}

bool backup_objects_copy(struct job *job)
{
    struct backup_objects o;
    bool ok =
        backup_objects_begin(&o, job, true) &&
        key_scan_backup(job, &(struct key_scan_hooks){.end = end_partition, .stored = &o.stored},
                        save_object, &o);

    return backup_objects_end(&o, ok);
}
