/* Reads the changes of a linearizable database from its log, with the requests of core/linearizable/copy/group_archive.h.
 *
 *   MARK ──► CUT, CUTMARK (with shards) ──► READ … ──► SAVE
 *     │ the log does not lead from the last point to the mark
 *     └────► SAVE ──► a full copy, whose last pages have marks ──► SAVE
 *
 * A position is the varint number of shards, the hash of the settings, and a struct shard_position for each shard. A database that
 * was never written has 0 shards there, and no slot. */
#include "tools/backup/archive/row_changes.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/linearizable/value/data_restore.h"
#include "tools/backup/archive/row_buffer.h"
#include "tools/backup/save/backup_rows.h"

#include <stdio.h>
#include <time.h>

#define SHARDS_AT_ONCE 16u
#define BUFFER_BYTES   ((size_t)128 << 20) /* of those together; beyond it, a file may repeat rows */
#define BLOCK_BYTES    ((size_t)256 << 10)

/* A leader reads so far ahead, for all shards together. While its pages are shorter, the pause between requests grows. */
#define READ_AHEAD_BYTES ((size_t)4 << 20)
#define PAUSE_LEAST_NS   1000000
#define PAUSE_MOST_NS    32000000

/* Saving a point is an entry itself. So a shard without changes keeps its old point until it is this many entries behind. */
#define IDLE_ENTRIES 8

/* With --follow, a node that refuses the changes for this long may be cut off, so another one gets its turn. */
#define REFUSED_US 5000000

enum outcome {
    DONE,
    FAILED,    /* the reason has been printed */
    REFUSED,   /* job->error has the reason */
    RESTORING, /* likewise: every shard is being restored */
    NEEDS_FULL_COPY
};

struct shard_position {
    uint64_t point, keys;
};

#define SHARD_POSITION_FIELDS(F) F(point) F(keys)
VARINT_RECORD(shard_position, SHARD_POSITION_FIELDS);

struct shard {
    struct shard_position position;
    uint64_t start, read, end; /* indexes of the log */
    bool has_other_point;      /* in its slot */
    bool advances;             /* it gets a new point */
    struct row_buffer buffer;
    struct archive_file file;
    struct archive_stream stream; /* open if it has an archive */
};

struct source {
    struct job *job;
    struct changes *changes;
    uint32_t count, old_count; /* of shards: now, and in the position */
    bool written;
    uint64_t settings_hash;
    struct buf block;
    struct shard shards[LIMIT_SHARDS];
    struct backup_mark marks[LIMIT_SHARDS];
};

static uint64_t new_id(void)
{
    return rand_id() >> 1 | 1;
}

static enum outcome done_if(bool ok)
{
    return ok ? DONE : FAILED;
}

static bool allocated(struct job *job, int rc)
{
    return rc == 0 || job_fail(job, "out of memory");
}

/* The first reason is kept. */
static enum outcome needs_full_copy(struct source *s, struct slice why)
{
    static thread_local char reason[128];

    if (s->changes->why_full == NULL && s->old_count > 0) {
        snprintf(reason, sizeof reason, "%.*s", (int)why.len, (const char *)why.data);
        s->changes->why_full = reason;
    }
    return NEEDS_FULL_COPY;
}

/* Positions. */

static bool decode_position(struct source *s)
{
    struct slice rest = s->changes->position;
    uint64_t count;

    if (!varint_take(&rest, &count) || count > LIMIT_SHARDS ||
        !varint_take(&rest, &s->settings_hash))
        return false;
    s->old_count = (uint32_t)count;
    for (uint32_t i = 0; i < count; i++)
        if (!shard_position_unpack(&rest, &s->shards[i].position))
            return false;
    return rest.len == 0;
}

static bool encode_position(struct source *s, uint32_t count)
{
    struct buf *out = &s->changes->next_position;

    buf_clear(out);
    int rc = buf_append_varint(out, count);

    rc = rc != 0 ? rc : buf_append_varint(out, count > 0 ? s->settings_hash : 0);
    s->changes->keys = 0;
    for (uint32_t i = 0; rc == 0 && i < count; i++) {
        struct slice bytes = VARINT_RECORD_BYTES(shard_position, &s->shards[i].position);

        rc = buf_append(out, bytes.data, bytes.len);
        s->changes->keys += s->shards[i].position.keys;
    }
    return allocated(s->job, rc);
}

/* Marks and slots. */

static void begin_request(struct source *s, uint32_t shard, const char *verb, size_t more)
{
    job_begin_command(s->job, "CW.BACKUP", s->changes->database, shard, 2 + more);
    pipeline_text(&s->job->node, verb);
    pipeline_number(&s->job->node, (int64_t)s->changes->archive_id);
}

static enum outcome read_reply(struct source *s, const struct reply **reply)
{
    if (!job_read(s->job, &s->job->node, reply))
        return FAILED;
    if (reply_is_error(*reply, "ERR syntax error"))
        return done_if(job_fail(s->job, "%s has no incremental backups: upgrade the cluster",
                                s->job->node.address));
    return (*reply)->type == REPLY_ERROR ? REFUSED : DONE;
}

static enum outcome take_mark(struct source *s, uint32_t index)
{
    struct shard *shard = &s->shards[index];
    const struct reply *reply;
    enum outcome outcome = read_reply(s, &reply);

    if (outcome != DONE)
        return outcome == REFUSED && reply_is_error(reply, "LOADING ") ? RESTORING : outcome;
    if (reply->number < 7 || !backup_rows_take_mark(reply_at(reply, 2), &s->marks[index]))
        return done_if(job_unexpected_reply(s->job));
    shard->start = shard->read = (uint64_t)reply_at(reply, 1)->number;
    shard->end = (uint64_t)reply_at(reply, 3)->number;
    shard->has_other_point = reply_at(reply, 6)->number != 0;
    s->written |= reply_at(reply, 5)->number != 0;
    if (reply_at(reply, 4)->number != s->count) {
        snprintf(s->job->error, sizeof s->job->error,
                 "TRYAGAIN shard %u and this node disagree on the number of shards", index);
        return REFUSED;
    }
    return reply_at(reply, 0)->text.len > 0 ? needs_full_copy(s, reply_at(reply, 0)->text) : DONE;
}

static enum outcome request_marks(struct source *s, const char *verb, uint64_t cut)
{
    uint32_t counts[NEEDS_FULL_COPY + 1] = {0};

    for (uint32_t i = 0; i < s->count; i++) {
        begin_request(s, i, verb, 2);
        pipeline_number(&s->job->node, (int64_t)s->shards[i].position.point);
        pipeline_number(&s->job->node, (int64_t)cut);
    }
    for (uint32_t i = 0; i < s->count && counts[FAILED] == 0; i++)
        counts[take_mark(s, i)]++;
    if (counts[FAILED] > 0)
        return FAILED;
    if (counts[REFUSED] + counts[RESTORING] > 0)
        return counts[RESTORING] == s->count ? RESTORING : REFUSED;
    return counts[NEEDS_FULL_COPY] > 0 ? NEEDS_FULL_COPY : DONE;
}

/* Choose the moment of the point. */
static enum outcome mark_shards(struct source *s)
{
    uint64_t cut = s->count > 1 ? new_id() : 0;
    enum outcome outcome = request_marks(s, "MARK", cut);
    struct reply reply;

    if (outcome != DONE || s->count == 1)
        return outcome;
    if (!backup_rows_cut(s->job, s->changes->database, (int64_t)cut, &reply))
        return FAILED;
    if (reply.type != REPLY_ERROR)
        return request_marks(s, "CUTMARK", cut);
    job_note_error(s->job, &reply);
    return REFUSED;
}

/* Give the shards that advance a new point at their mark. The others release the log before their point. */
static enum outcome try_save(struct source *s, uint64_t next)
{
    struct pipeline *node = &s->job->node;
    enum outcome outcome = DONE;
    const struct reply *reply;

    for (uint32_t i = 0; i < s->count; i++) {
        if (!s->shards[i].advances && !s->shards[i].has_other_point)
            continue;
        begin_request(s, i, "SAVE", s->marks[i].len > 0 ? 3 : 2);
        pipeline_number(node, (int64_t)s->shards[i].position.point);
        pipeline_number(node, s->shards[i].advances ? (int64_t)next : 0);
        if (s->marks[i].len > 0)
            pipeline_word(node, slice_of(s->marks[i].bytes, s->marks[i].len));
    }
    while (node->pending > 0 && outcome != FAILED) {
        enum outcome one = read_reply(s, &reply);

        outcome = one != DONE ? one : outcome;
    }
    return outcome;
}

/* The files are good even if a disk is too full for this write. The next point then repeats their changes, or is a full copy. */
static bool save(struct source *s)
{
    struct job *job = s->job;
    uint64_t next = new_id();
    enum outcome outcome;

    do
        outcome = try_save(s, next);
    while (outcome == REFUSED && job_error_is_transient(job) && job_may_retry(job));
    job->failing_since_us = 0;
    if (outcome == REFUSED)
        job_warn(job, "%s: cannot save the archive's position in the cluster: %s",
                 job->progress.label, job->error);
    for (uint32_t i = 0; outcome == DONE && i < s->count; i++)
        if (s->shards[i].advances)
            s->shards[i].position.point = next;
    return outcome != FAILED;
}

/* Files. */

static bool write_block(struct source *s, struct shard *shard)
{
    struct job *job = s->job;

    if (buf_len(&s->block) == 0)
        return true;
    bool ok = shard->stream.archive != NULL ||
              archive_write_begin(&shard->stream, &job->archive, shard->file);

    ok = ok && backup_rows_write(&shard->stream, buf_slice(&s->block));
    job->progress.bytes += buf_len(&s->block);
    progress_show(&job->progress);
    buf_clear(&s->block);
    return job_archive_ok(job, ok);
}

static bool write_buffer(struct source *s, struct shard *shard)
{
    struct slice record;

    while (row_buffer_take(&shard->buffer, &record))
        if (!allocated(s->job, buf_append(&s->block, record.data, record.len)) ||
            (buf_len(&s->block) >= BLOCK_BYTES && !write_block(s, shard)))
            return false;
    row_buffer_free(&shard->buffer);
    return write_block(s, shard);
}

/* As in a backup, only shard 0 has the settings. */
static bool write_settings(struct source *s, struct slice settings)
{
    uint64_t hash = hash64(settings.data, settings.len);

    if (hash == s->settings_hash)
        return true;
    s->settings_hash = hash;
    return allocated(s->job, data_restore_add_config(&s->block, settings)) &&
           write_block(s, &s->shards[0]);
}

/* No file ends before all shards are read, because a full copy may have to replace them. */
static enum outcome end_files(struct source *s, enum outcome outcome)
{
    for (struct shard *shard = s->shards; shard < s->shards + s->count; shard++) {
        struct archive_stream *stream = &shard->stream;

        row_buffer_free(&shard->buffer);
        shard->advances = stream->archive != NULL || shard->end - shard->start > IDLE_ENTRIES;
        if (stream->archive == NULL)
            continue;
        stream->file.revision = shard->file.revision;
        stream->file.seed = shard->file.seed;
        stream->file.keys = shard->position.keys = shard->file.keys;
        if (outcome == DONE)
            outcome = done_if(job_archive_ok(s->job, archive_write_end(stream)));
        else
            archive_write_cancel(stream);
        archive_stream_close(stream);
    }
    buf_free(&s->block);
    return outcome;
}

/* The log. */

static enum outcome take_page(struct source *s, struct shard *shard, size_t *longest)
{
    const struct reply *reply;
    enum outcome outcome = read_reply(s, &reply);

    if (outcome != DONE)
        return outcome;
    struct slice records = reply_at(reply, 0)->text;
    uint64_t last = (uint64_t)reply_at(reply, 1)->number;
    int rc = row_buffer_add(&shard->buffer, records);

    if (reply->number < 2 || last < shard->read || last > shard->end || rc == -ERR_FORMAT)
        return done_if(job_unexpected_reply(s->job));
    if (!allocated(s->job, rc))
        return FAILED;
    shard->read = last;
    *longest = max_u64(*longest, records.len);
    if (reply->number >= 6) {
        shard->file.revision = (uint64_t)reply_at(reply, 3)->number;
        shard->file.seed = (uint64_t)reply_at(reply, 4)->number;
        shard->file.keys = (uint64_t)reply_at(reply, 5)->number;
        if (shard == s->shards && !write_settings(s, reply_at(reply, 2)->text))
            return FAILED;
    }
    if (last < shard->end &&
        row_buffer_memory(&shard->buffer) < BUFFER_BYTES / min_u64(s->count, SHARDS_AT_ONCE))
        return DONE;
    return done_if(write_buffer(s, shard));
}

/* Request a page from each of the first unfinished shards. Returns their number. */
static uint32_t request_pages(struct source *s, struct shard *requested[SHARDS_AT_ONCE])
{
    uint32_t count = 0;

    for (uint32_t i = 0; i < s->count && count < SHARDS_AT_ONCE; i++) {
        if (s->shards[i].read == s->shards[i].end)
            continue;
        begin_request(s, i, "READ", 2);
        pipeline_word(&s->job->node, slice_of(s->marks[i].bytes, s->marks[i].len));
        pipeline_number(&s->job->node, (int64_t)s->shards[i].read);
        requested[count++] = &s->shards[i];
    }
    return count;
}

/* As in a backup, --rate does not apply to changes, or the tool could fall behind for good. */
static enum outcome read_logs(struct source *s)
{
    uint32_t database = s->changes->database, count;
    struct shard *requested[SHARDS_AT_ONCE];
    size_t half_page = max_u64(READ_AHEAD_BYTES / 2 / s->count, BLOCK_BYTES);
    uint64_t pause_ns = PAUSE_LEAST_NS;
    enum outcome outcome = DONE;

    for (uint32_t i = 0; i < s->count; i++)
        s->shards[i].file = (struct archive_file){ARCHIVE_ROWS, database, i,
                                                  .shard_bits = s->job->shard_bits[database]};
    while (outcome == DONE && (count = request_pages(s, requested)) > 0) {
        bool has_ended_one = false;
        size_t longest = 0;

        for (uint32_t i = 0; i < count && outcome != FAILED; i++) {
            enum outcome one = take_page(s, requested[i], &longest);

            outcome = one != DONE ? one : outcome;
            has_ended_one |= requested[i]->read == requested[i]->end;
        }
        if (has_ended_one || longest >= half_page) {
            pause_ns = max_u64(pause_ns / 4, PAUSE_LEAST_NS);
        } else {
            nanosleep(&(struct timespec){.tv_nsec = (long)pause_ns}, NULL);
            pause_ns = min_u64(2 * pause_ns, PAUSE_MOST_NS);
        }
    }
    return end_files(s, outcome);
}

/* A full copy. */

static bool save_all(struct source *s)
{
    for (uint32_t i = 0; i < s->count; i++)
        s->shards[i].advances = true;
    return save(s);
}

/* The first point keeps the log from the end of the copy until the second one is saved. It has no mark, because the log
 * may have passed that by now, and the point would then keep nothing. */
static bool copy_in_full(struct source *s)
{
    struct job *job = s->job;
    uint32_t database = s->changes->database, first = job->archive.count;

    s->changes->full = true;
    memset(s->marks, 0, sizeof s->marks);
    if ((s->written && !save_all(s)) || !backup_rows_copy_marked(job, database, s->marks))
        return false;
    s->count = job->archive.count - first;
    s->settings_hash = s->marks[0].settings_hash;
    for (uint32_t i = 0; i < s->count; i++)
        s->shards[i].position.keys = job->archive.files[first + i].keys;
    return save_all(s) && encode_position(s, s->count);
}

static enum outcome try_point(struct source *s)
{
    bool has_position = decode_position(s);

    s->count = 1u << s->job->shard_bits[s->changes->database];
    enum outcome outcome = mark_shards(s);

    /* It has no contents until the restore ends, and the other databases must not wait for that. */
    if (outcome == RESTORING && has_position) {
        job_warn(s->job, "%s is being restored, so this point has its earlier contents",
                 s->job->progress.label);
        s->changes->is_restoring = true;
        return done_if(encode_position(s, s->old_count));
    }
    if (outcome == NEEDS_FULL_COPY && has_position && s->old_count == 0 && !s->written)
        return done_if(encode_position(s, 0));
    if (outcome == NEEDS_FULL_COPY || (outcome == DONE && !has_position))
        return done_if(copy_in_full(s));
    if (outcome != DONE || (outcome = read_logs(s)) != DONE)
        return outcome;
    return done_if(save(s) && encode_position(s, s->count));
}

bool row_changes_copy(struct job *job, struct changes *changes)
{
    static thread_local char label[32];

    ASSERT(!job->allow_partial);
    snprintf(label, sizeof label, "database %u", changes->database);
    job->progress.label = label;
    for (uint64_t began_us = clock_mono_us();;) {
        uint8_t bits = job->shard_bits[changes->database];
        struct source *s = calloc(1, sizeof *s);

        if (s == NULL)
            return job_fail(job, "out of memory");
        s->job = job;
        s->changes = changes;
        changes->full = false;
        changes->why_full = NULL;
        changes->began_us = clock_mono_us();
        enum outcome outcome = try_point(s);

        free(s);
        if (outcome == DONE)
            job->failing_since_us = 0;
        if (outcome == DONE || outcome == FAILED)
            return outcome == DONE;
        if (!job_refresh_shards(job))
            return false;
        if (job->shard_bits[changes->database] != bits)
            continue;
        if (job->interval_us != 0 && changes->position.len > 0 &&
            clock_mono_us() - began_us > REFUSED_US)
            return job_fail(job, "%s: %s", label, job->error);
        if (!job_retry(job, label))
            return false;
    }
}

void row_changes_release(struct job *job, uint32_t database, uint64_t archive_id)
{
    const struct reply *reply;

    for (uint32_t shard = 0; shard < 1u << job->shard_bits[database]; shard++) {
        job_begin_command(job, "CW.BACKUP", database, shard, 4);
        pipeline_text(&job->node, "SAVE");
        pipeline_number(&job->node, (int64_t)archive_id);
        pipeline_number(&job->node, 0);
        pipeline_number(&job->node, 0);
    }
    while (job->node.pending > 0 && pipeline_read(&job->node, &reply) == 0)
        continue;
}
