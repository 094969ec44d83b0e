/* Compares the changed ranges of database 0 with the index, and writes the differences. See object_changes.h. */
#include "tools/backup/object_changes.h"

#include "base/err.h"
#include "base/hash.h"
#include "tools/backup/backup_objects.h"
#include "tools/backup/change_ranges.h"

/* The partition that is being read in one part of the ring. */
struct part {
    struct key_index_edit edit;
    struct buf ranges;
    const struct position_range *next, *end; /* those that are not compared completely */
};

struct point {
    struct job *job;
    struct key_index index;
    int index_error; /* it has not been printed */
    struct backup_objects files;
    struct part parts[ARCHIVE_PARTS];
    struct position replayed; /* the last record */
};

static bool index_ok(struct point *p, int rc)
{
    if (rc != 0)
        p->index_error = rc;
    return rc == 0;
}

static uint32_t partition_of(const struct point *p, const struct position *position)
{
    return position_partition(position, (unsigned)__builtin_ctz(p->index.count));
}

static struct part *part_of(struct point *p, uint32_t partition)
{
    return &p->parts[partition * ARCHIVE_PARTS / p->index.count];
}

static void close_parts(struct point *p)
{
    for (struct part *part = p->parts; part < p->parts + ARCHIVE_PARTS; part++) {
        key_index_abort(&part->edit);
        buf_free(&part->ranges);
    }
}

/* Comparing. */

static struct slice cursor_of(void *arg, uint32_t partition, uint64_t source)
{
    struct point *p = arg;

    /* If the clock has been set back, keys that counted as expired may be live again. */
    return p->job->started_ms < p->index.time_ms
               ? slice_str("")
               : change_ranges_cursor(&p->index, partition, source);
}

static bool begin_partition(void *arg, uint32_t partition, const struct key_scan_report *reports,
                            uint32_t count, struct slice *ranges)
{
    struct point *p = arg;
    struct part *part = part_of(p, partition);
    int rc = change_ranges_select(&p->index, partition, p->job->started_ms, reports, count,
                                  &part->ranges);

    if (rc == -ERR_FORMAT)
        return job_unexpected_reply(p->job);
    *ranges = buf_slice(&part->ranges);
    part->next = part->end = (const struct position_range *)ranges->data;
    if (rc == 0 && ranges->len > 0) {
        part->end += ranges->len / sizeof *part->end;
        rc = key_index_begin(&p->index, partition, &part->edit);
    }
    return index_ok(p, rc);
}

/* Remove the next key from the index that lies in a range, and not after `last`. */
static bool take_indexed(struct part *part, const struct position *last, struct indexed_key *key)
{
    for (; part->next != part->end; part->next++) {
        if (position_compare(last, &part->next->last) <= 0)
            return key_index_take(&part->edit, &part->next->first, last, key);
        if (key_index_take(&part->edit, &part->next->first, &part->next->last, key))
            return true;
    }
    return false;
}

static bool write_delete(struct point *p, const struct indexed_key *key)
{
    return backup_objects_add(
        &p->files, &key->position,
        &(struct archive_object){ARCHIVE_TYPE_DELETED, key->key, slice_str("")});
}

static uint64_t next_expiry(const struct object *object, uint64_t now_ms)
{
    uint64_t earliest_ms = 0;
    size_t cursor = 0;

    for (struct sibling s; object_next(object, &cursor, &s);)
        if (s.expiry_ms > now_ms && (earliest_ms == 0 || s.expiry_ms < earliest_ms))
            earliest_ms = s.expiry_ms;
    return earliest_ms;
}

static bool compare_object(void *arg, const struct object *object)
{
    struct point *p = arg;
    struct indexed_key old, key = {.position = position_of(object->key),
                                   .key = object->key,
                                   .digest = object_digest(object),
                                   .expiry_ms = next_expiry(object, p->job->started_ms)};
    struct part *part = part_of(p, partition_of(p, &key.position));
    struct archive_object record;
    bool archived = false, unchanged = false,
         ok = backup_objects_encode(&p->files, object, &record);

    if (part->next == part->end)
        return job_unexpected_reply(p->job);
    key.body_hash = hash64(record.body.data, record.body.len);
    while (ok && take_indexed(part, &key.position, &old)) {
        /* If another key shares the position and still exists, it follows as a new one. */
        if (!slice_equal(old.key, key.key)) {
            ok = write_delete(p, &old);
        } else {
            archived = true;
            unchanged = old.body_hash == key.body_hash;
        }
    }
    if (!ok || !index_ok(p, part->edit.tree.error))
        return false;
    if (record.body.len == 0)
        return !archived || write_delete(p, &key);
    key_index_insert(&part->edit, &key);
    if (unchanged)
        job_advance(p->job, record.body.len);
    return unchanged || backup_objects_add(&p->files, &key.position, &record);
}

static bool end_partition(void *arg, uint32_t partition, bool same_sources)
{
    struct point *p = arg;
    struct part *part = part_of(p, partition);
    struct position last = position_from_high(UINT64_MAX, UINT8_MAX);

    for (struct indexed_key old; take_indexed(part, &last, &old);)
        if (!write_delete(p, &old))
            return false;
    /* A cursor says that the index reflects all of a member's earlier changes. */
    if (!same_sources)
        buf_clear(&p->index.partitions[partition].cursors);
    return index_ok(p, key_index_commit(&part->edit));
}

static bool write_point(struct point *p, struct changes *changes)
{
    static const struct key_scan_filter filter = {cursor_of, begin_partition, end_partition};
    uint8_t version[KEY_INDEX_VERSION];
    bool ok = backup_objects_begin(&p->files, p->job, changes->full) &&
              key_scan_changes(p->job, &filter, compare_object, p);

    close_parts(p);
    p->index.time_ms = p->job->started_ms;
    key_index_next_version(changes->position, version);
    buf_clear(&changes->next_position);
    ok = ok && index_ok(p, key_index_save(&p->index, version)) &&
         index_ok(p, buf_append(&changes->next_position, version, sizeof version));
    changes->keys = 0;
    for (uint32_t i = 0; i < p->index.count; i++)
        changes->keys += p->index.partitions[i].file.keys;
    return backup_objects_end(&p->files, ok);
}

/* Rebuilding the index. Records have no digests, so the next point reads all keys. It writes only those that differ. */

static int replay_record(struct point *p, const struct archive_object *record)
{
    struct key_index_edit *edit = &p->parts[0].edit;
    struct indexed_key old, key = {.position = position_of(record->key),
                                   .key = record->key,
                                   .body_hash = hash64(record->body.data, record->body.len)};
    uint32_t partition = partition_of(p, &key.position);

    if (edit->index == NULL || edit->partition != partition ||
        position_compare(&key.position, &p->replayed) <= 0) {
        int rc = key_index_commit(edit);

        if (rc != 0 || (rc = key_index_begin(&p->index, partition, edit)) != 0)
            return rc;
    }
    p->replayed = key.position;
    while (key_index_take(edit, &key.position, &key.position, &old))
        if (!slice_equal(old.key, key.key))
            key_index_insert(edit, &old);
    if (record->type != ARCHIVE_TYPE_DELETED)
        key_index_insert(edit, &key);
    return edit->tree.error;
}

static bool replay_block(void *p, struct slice records)
{
    for (struct archive_object record; archive_take_object(&records, &record);)
        if (!index_ok(p, replay_record(p, &record)))
            return false;
    return true;
}

static bool begin_full_copy(struct point *p, struct changes *changes, const char *why)
{
    changes->full = true;
    changes->why_full = changes->position.len > 0 ? why : NULL;
    return index_ok(p, key_index_clear(&p->index));
}

static bool rebuild_index(struct point *p, struct changes *changes,
                          const struct object_history *history)
{
    job_warn(p->job,
             "database 0: the index in %s is missing, outdated or damaged; rebuilding it from the "
             "archive",
             p->index.path);
    p->index_error = 0;
    bool ok = index_ok(p, key_index_clear(&p->index)) &&
              history->replay(history->source, replay_block, p) &&
              index_ok(p, key_index_commit(&p->parts[0].edit)) &&
              index_ok(p, key_index_save(&p->index, changes->position.data));

    close_parts(p);
    return ok ||
           (p->index_error == 0 && begin_full_copy(p, changes, "its earlier files cannot be read"));
}

static bool write_changes(struct point *p, struct changes *changes,
                          const struct object_history *history)
{
    if (changes->position.len != KEY_INDEX_VERSION)
        return begin_full_copy(p, changes, "the last point has another format") &&
               write_point(p, changes);
    changes->full = false;
    if (index_ok(p, key_index_load(&p->index, changes->position)) && write_point(p, changes))
        return true;
    return p->index_error == -ERR_CORRUPT && rebuild_index(p, changes, history) &&
           write_point(p, changes);
}

bool object_changes_write(struct job *job, struct changes *changes,
                          const struct object_history *history)
{
    ASSERT(!job->allow_partial); /* a key that cannot be read would count as deleted */
    struct point p = {.job = job};
    bool ok = index_ok(&p, key_index_open(&p.index, changes->archive_id, job->partitions)) &&
              write_changes(&p, changes, history);

    if (p.index_error == -ERR_BUSY)
        job_fail(job, "another backup of this archive is running, and uses %s", p.index.path);
    else if (p.index_error != 0)
        job_fail(
            job,
            "database 0: cannot keep the index in %s: %s; set CACHE_DIRECTORY to another folder",
            p.index.path, err_text(p.index_error));
    key_index_close(&p.index);
    return ok;
}
