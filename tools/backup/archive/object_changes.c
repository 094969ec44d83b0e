/* Compares the changed ranges of database 0 with the index, and writes the differences. See object_changes.h. */
#include "tools/backup/archive/object_changes.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "tools/backup/archive/change_ranges.h"
#include "tools/backup/archive/member_index.h"
#include "tools/backup/archive/scan_throttle.h"
#include "tools/backup/save/backup_objects.h"

#include <poll.h>
#include <unistd.h>

/* The partition that is being read in one part of the ring. */
struct part {
    struct key_index_edit edit;
    struct key_index_edit members; /* opened on demand */
    struct buf ranges;
    const struct position_range *next, *end; /* those that are not compared completely */
};

struct point {
    struct job *job;
    struct key_index index;
    int index_error; /* it has not been printed */
    struct backup_objects files;
    struct part parts[ARCHIVE_PARTS];

    bool full;
    struct scan_throttle throttle;
    uint64_t resumed_us, resumed_keys; /* the time and progress.keys after the last partition */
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
        key_index_abort(&part->members);
        buf_free(&part->ranges);
    }
}

static bool commit_part(struct point *p, struct part *part)
{
    return index_ok(p, key_index_commit(&part->edit)) &&
           index_ok(p, key_index_commit(&part->members));
}

static bool open_members(struct point *p, struct part *part)
{
    return part->members.index != NULL ||
           index_ok(p, key_index_begin(&p->index, part->edit.partition, KEY_INDEX_MEMBERS,
                                       &part->members));
}

static bool clear_members(struct point *p, struct part *part, struct indexed_key *key)
{
    if (key->type == MERGEABLE_NONE)
        return true;
    if (!open_members(p, part))
        return false;
    member_index_clear(&part->members, key);
    key->type = MERGEABLE_NONE;
    return index_ok(p, part->members.tree.error);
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
        rc = key_index_begin(&p->index, partition, KEY_INDEX_KEYS, &part->edit);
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

static bool write_delete(struct point *p, struct part *part, struct indexed_key *key)
{
    if (key->type != MERGEABLE_NONE)
        return clear_members(p, part, key) &&
               backup_members_delete(&p->files, &key->position, key->key);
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

static void insert_key(struct point *p, struct part *part, struct indexed_key *key,
                       const struct object *object)
{
    key->digest = object_digest(object);
    key->expiry_ms = next_expiry(object, p->job->started_ms);
    key_index_insert(&part->edit, key);
}

/* If the key is `archived`, *key is its entry, which has been removed. */
static bool compare_siblings(struct point *p, struct part *part, struct indexed_key *key,
                             bool archived, const struct object *object, struct slice siblings)
{
    uint64_t body_hash = hash64(siblings.data, siblings.len);
    bool unchanged = archived && key->type == MERGEABLE_NONE && key->body_hash == body_hash;

    if (archived && (siblings.len == 0 || key->type != MERGEABLE_NONE) &&
        !write_delete(p, part, key))
        return false;
    if (siblings.len == 0)
        return true;
    key->body_hash = body_hash;
    insert_key(p, part, key, object);
    if (unchanged)
        job_throttle(p->job, siblings.len);
    return unchanged ||
           backup_objects_add(&p->files, &key->position,
                              &(struct archive_object){ARCHIVE_TYPE_SIBLINGS, key->key, siblings});
}

static struct large_keys *large_keys_of(struct point *p, const struct part *part)
{
    return &p->files.parts[part - p->parts].large;
}

static bool compare_object(void *arg, const struct object *object)
{
    struct point *p = arg;
    struct indexed_key key = {.position = position_of(object->key), .key = object->key};
    struct part *part = part_of(p, partition_of(p, &key.position));
    uint64_t now_ms = p->job->started_ms;
    struct archive_object record;
    bool archived = false;

    /* If another key shares the position and still exists, it is deleted here and follows as a new one. */
    for (struct indexed_key old; take_indexed(part, &key.position, &old);) {
        if (slice_equal(old.key, key.key)) {
            key = old;
            key.key = object->key;
            archived = true;
        } else if (!write_delete(p, part, &old)) {
            return false;
        }
    }
    if (part->next == part->end)
        return job_unexpected_reply(p->job);
    if (!index_ok(p, part->edit.tree.error))
        return false;
    if (!large_keys_wants(object, now_ms))
        return backup_objects_encode(&p->files, object, &record) &&
               compare_siblings(p, part, &key, archived, object, record.body);
    if (archived)
        key_index_insert(&part->edit, &key);
    return (archived && key.digest == object_digest(object) &&
            key.expiry_ms == next_expiry(object, now_ms)) ||
           large_keys_note(large_keys_of(p, part), p->job, object);
}

static uint64_t most_members(const struct mergeable *state)
{
    uint64_t count = 0;

    for (uint32_t i = 0; i < state->paged->part_count; i++)
        count += state->paged->parts[i].size;
    return count;
}

static int compare_members(struct point *p, struct part *part, struct indexed_key *key,
                           struct pinned_key *large)
{
    const struct mergeable *state = &large->state;
    /* If most members are gone, a list of the others is shorter. */
    bool replaces =
        large->is_repeated || key->type != state->type || most_members(state) < key->members / 2;
    struct backup_members out = backup_members_begin(&p->files, large, replaces);

    if (!open_members(p, part) || (replaces && !clear_members(p, part, key)))
        return -ERR_CLOSED;
    key->type = (uint8_t)state->type;
    int rc = member_index_compare(&part->members, key, large, &out);

    if (!index_ok(p, part->members.tree.error))
        return -ERR_CLOSED;
    if (rc == 0 && key->members == 0)
        return write_delete(p, part, key) ? 0 : -ERR_CLOSED;
    if (rc == 0 && !backup_members_end(&out, key->body_hash != state->expiry_ms))
        return -ERR_CLOSED;
    key->body_hash = state->expiry_ms;
    insert_key(p, part, key, large->object); /* after a failure, for the next attempt to clear */
    return rc;
}

static int compare_large_key(void *arg, struct pinned_key *large)
{
    struct point *p = arg;
    struct indexed_key key = {.position = large->position, .key = large->object->key};
    struct part *part = part_of(p, partition_of(p, &key.position));
    bool archived = key_index_remove(&part->edit, &key);

    if (!index_ok(p, part->edit.tree.error))
        return -ERR_CLOSED;
    /* No report names an unchanged patch, so the next point would read the key without it. */
    if (large->needs_patches)
        change_ranges_revisit(&p->index, &key.position);
    if (large->is_collection)
        return compare_members(p, part, &key, large);
    return compare_siblings(p, part, &key, archived, large->object, buf_slice(&large->siblings))
               ? 0
               : -ERR_CLOSED;
}

static void resume_scan(struct point *p)
{
    p->resumed_us = clock_mono_us();
    p->resumed_keys = p->job->progress.keys;
}

static void throttle_scan(struct point *p, uint32_t partition)
{
    struct scan_work work = {.us = clock_mono_us() - p->resumed_us,
                             .keys = p->index.partitions[partition].files[KEY_INDEX_KEYS].keys,
                             .changes = p->job->progress.keys - p->resumed_keys};
    uint64_t pause_ms = scan_throttle_pause_us(&p->throttle, p->job->interval_us, work) / 1000;

    if (pause_ms > 0)
        poll(NULL, 0, (int)pause_ms);
    resume_scan(p);
}

static bool end_partition(void *arg, struct key_scan *scan, uint32_t partition)
{
    struct point *p = arg;
    struct part *part = part_of(p, partition);
    struct position last = position_from_high(UINT64_MAX, UINT8_MAX);

    for (struct indexed_key old; take_indexed(part, &last, &old);)
        if (!write_delete(p, part, &old))
            return false;
    if (!large_keys_read(large_keys_of(p, part), p->job, scan, NULL, compare_large_key, p))
        return false;
    /* A cursor says that the index reflects all of a member's earlier changes. */
    if (!key_scan_has_same_sources(scan))
        buf_clear(&p->index.partitions[partition].cursors);
    if (!commit_part(p, part))
        return false;
    if (!p->full)
        throttle_scan(p, partition);
    return true;
}

static bool write_point(struct point *p, struct changes *changes)
{
    const struct key_scan_hooks hooks = {cursor_of, begin_partition, end_partition, !changes->full,
                                         &p->files.stored};
    uint8_t version[KEY_INDEX_VERSION];

    p->full = changes->full;
    p->throttle = (struct scan_throttle){.partitions = p->index.count};
    resume_scan(p);
    bool ok = backup_objects_begin(&p->files, p->job, changes->full) &&
              key_scan_backup(p->job, &hooks, compare_object, p);

    close_parts(p);
    p->index.time_ms = p->job->started_ms;
    key_index_next_version(changes->position, version);
    buf_clear(&changes->next_position);
    ok = ok && index_ok(p, key_index_save(&p->index, version)) &&
         index_ok(p, buf_append(&changes->next_position, version, sizeof version));
    changes->keys = 0;
    for (uint32_t i = 0; i < p->index.count; i++)
        changes->keys += p->index.partitions[i].files[KEY_INDEX_KEYS].keys;
    return backup_objects_end(&p->files, ok);
}

/* Rebuilding the index. Records have no digests, so the next point reads all keys. It writes only those that differ. */

static bool replay_members(struct point *p, struct part *part, struct indexed_key *key,
                           struct slice body)
{
    struct member_record record;

    ASSERT(member_record_decode(body, &record));
    if (!open_members(p, part) ||
        (record.flags & MEMBER_RECORD_REPLACES && !clear_members(p, part, key)))
        return false;
    if (record.type == MERGEABLE_NONE)
        return true;
    member_index_apply(&part->members, key, record.changes);
    key->type = (uint8_t)record.type;
    key->body_hash = record.expiry_ms;
    key_index_insert(&part->edit, key);
    return index_ok(p, part->members.tree.error);
}

static bool replay_record(struct point *p, const struct archive_object *record)
{
    struct part *part = &p->parts[0];
    struct indexed_key key = {.position = position_of(record->key), .key = record->key};
    uint32_t partition = partition_of(p, &key.position);

    /* Only a commit compacts the files, so each pass over a partition gets one. */
    if ((part->edit.index == NULL || part->edit.partition != partition ||
         position_compare(&key.position, &part->edit.passed) <= 0) &&
        !(commit_part(p, part) &&
          index_ok(p, key_index_begin(&p->index, partition, KEY_INDEX_KEYS, &part->edit))))
        return false;
    key_index_remove(&part->edit, &key);
    if (record->type == ARCHIVE_TYPE_MEMBERS)
        return replay_members(p, part, &key, record->body);
    key.body_hash = hash64(record->body.data, record->body.len);
    if (record->type == ARCHIVE_TYPE_SIBLINGS)
        key_index_insert(&part->edit, &key);
    return index_ok(p, part->edit.tree.error);
}

static bool replay_block(void *p, struct slice records)
{
    for (struct archive_object record; archive_take_object(&records, &record);)
        if (!replay_record(p, &record))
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
              history->replay(history->source, replay_block, p) && commit_part(p, &p->parts[0]) &&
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

void object_changes_release(struct job *job, uint64_t archive_id)
{
    struct key_index index;

    if (key_index_open(&index, archive_id, job->partitions) == 0 && key_index_clear(&index) == 0)
        rmdir(index.path);
    key_index_close(&index);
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
