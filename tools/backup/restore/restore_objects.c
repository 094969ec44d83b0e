/* Restores an available database 0. Writing a key twice has the effect of writing it once
 * (core/available/object/object_backup.h), so a block with a failed write is simply sent again.
 *
 * Deletes and the keys of a full copy go in batches (restore_batch.h). Whatever a batch does not confirm follows key by key. */
#include "tools/backup/restore/restore.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/available/object/hlc.h"
#include "core/available/object/object_backup.h"
#include "core/protocol.h"
#include "tools/backup/cluster/key_scan.h"
#include "tools/backup/restore/restore_batch.h"
#include "tools/backup/restore/restore_members.h"

#include <poll.h>
#include <stdio.h>

#define SUBJECT "database 0"

/* Blocks are read together, up to the first size if they go in batches, and otherwise up to the second. */
#define BATCH_BYTES  ((size_t)2 << 20)
#define SINGLE_BYTES ((size_t)64 << 10)

#define PART_BYTES LIMIT_VALUE

/* A sloppy quorum may miss the marker, so one read does not prove that the restore was cancelled. */
#define MARKER_EVERY_US 1000000
#define MARKER_MISSES   3

static void begin_command(struct pipeline *p, const char *verb, struct slice key, size_t more)
{
    pipeline_begin(p, 3 + more);
    pipeline_text(p, "CW.RESTORE");
    pipeline_text(p, verb);
    pipeline_word(p, key);
}

static bool has_batches(const struct job *job)
{
    return job->protocol >= PROTOCOL_ROW_BATCHES;
}

/* The gate. */

bool restore_objects_close(struct job *job)
{
    job->gate = (struct gate_request){"CW.RESTORE", rand_id() >> 1 | 1, 1};
    int rc = gate_call(&job->node, &job->gate, "CLOSE", NULL);

    if (rc == 0)
        return job_enter_gate(job, &job->node);
    job->gate.token = 0;
    if (rc != -ERR_VERSION)
        return job_fail(job, "cannot close " SUBJECT " to clients: %s", job->node.client.why);
    job_warn(job, "keep clients away from " SUBJECT
                  ": the cluster cannot close it until its upgrade is finished");
    return true;
}

bool restore_objects_open(struct job *job)
{
    int rc = job->gate.token != 0 ? gate_call(&job->node, &job->gate, "OPEN", NULL) : 0;

    job->gate.token = 0;
    if (rc == -ERR_AGAIN)
        job_warn(job, "some nodes may not serve " SUBJECT " yet: %s", job->node.client.why);
    return rc == 0 || rc == -ERR_AGAIN ||
           job_fail(job, "cannot open " SUBJECT ": %s", job->node.client.why);
}

/* The marker. */

static bool call_marker(struct job *job, struct pipeline *node, const char *verb, int64_t run,
                        const struct reply **reply)
{
    do {
        begin_command(node, verb, slice_str(JOB_MARKER), run != 0 ? 3 : 0);
        if (run != 0) {
            pipeline_number(node, 0);
            pipeline_number(node, 0);
            pipeline_number(node, run);
        }
        if (!job_read(job, node, reply) ||
            ((*reply)->type == REPLY_ERROR && !job_retry(job, SUBJECT)))
            return false;
    } while ((*reply)->type == REPLY_ERROR);
    job->failing_since_us = 0;
    return true;
}

static bool read_marker(struct job *job, struct pipeline *node, int64_t *run)
{
    const struct reply *reply;

    if (!call_marker(job, node, "GET", 0, &reply))
        return false;
    if (reply->type != REPLY_STRING || !number_parse_int64(reply->text, run))
        *run = 0;
    return true;
}

bool restore_objects_run(struct job *job, int64_t *run)
{
    return read_marker(job, &job->node, run);
}

bool restore_objects_mark(struct job *job, int64_t run)
{
    const struct reply *reply;

    return call_marker(job, &job->node, run != 0 ? "PUT" : "DEL", run, &reply);
}

/* Existing keys. */

static bool note_key(void *exist, const struct object *object)
{
    (void)object;
    *(bool *)exist = true;
    return false;
}

bool restore_objects_exist(struct job *job, bool *exist)
{
    *exist = false;
    return key_scan_all(job, note_key, exist) || *exist;
}

struct deleter {
    struct job *job;
    struct pipeline node;
    struct restore_batch batch;
    char error[sizeof((struct job *)NULL)->error]; /* of a delete in this pass */
    bool must_check;
};

/* Read all replies, or else enough to make room. */
static bool await_deletes(struct deleter *d, bool all)
{
    const struct reply *reply;

    while (all ? d->node.pending > 0 : pipeline_full(&d->node)) {
        if (!job_read(d->job, &d->node, &reply))
            return false;
        if (reply->type == REPLY_ERROR)
            memcpy(d->error, d->job->error, sizeof d->error);
        else
            d->job->progress.keys++;
        progress_show(&d->job->progress);
    }
    return true;
}

static bool predates_restore(const struct job *job, const struct object *object)
{
    size_t cursor = 0;

    for (struct sibling s; object_next(object, &cursor, &s);)
        if (sibling_is_live(&s, job->started_ms) && hlc_ms(s.time) <= job->started_ms)
            return true;
    return false;
}

/* Send the batch, queue a delete for each key that it does not confirm, and begin the next one. */
static bool delete_batch(struct deleter *d)
{
    const struct reply *reply;
    struct object_row row;
    struct row_batch rows;

    if (restore_batch_rows(&d->batch) == 0)
        return true;
    if (!await_deletes(d, true))
        return false;
    if (!restore_batch_send(&d->batch, &d->node, &rows))
        return job_fail(d->job, "out of memory");
    if (!job_read(d->job, &d->node, &reply))
        return false;
    for (uint32_t i = 0; object_batch_next(&rows, &row); i++) {
        if (reply->type == REPLY_STRING && coord_batch_confirms(reply->text, i))
            d->job->progress.keys++;
        else
            begin_command(&d->node, "DEL", row.key, 0);
    }
    progress_show(&d->job->progress);
    restore_batch_begin(&d->batch, d->job, true);
    return true;
}

static bool delete_key(void *arg, const struct object *object)
{
    struct deleter *d = arg;
    struct slice none = {0};

    if (slice_equal(object->key, slice_str(JOB_MARKER)))
        return true;
    /* A delete covers only the versions that have reached this data centre, so another pass must find the key gone. */
    d->must_check |= d->job->dcs > 1 && predates_restore(d->job, object);
    if (has_batches(d->job) && object->key.len <= OBJECT_BATCH_KEY_MAX)
        return restore_batch_add(&d->batch, object->key, none) ||
               (delete_batch(d) && (restore_batch_add(&d->batch, object->key, none) ||
                                    job_fail(d->job, "out of memory")));
    if (!await_deletes(d, false))
        return false;
    begin_command(&d->node, "DEL", object->key, 0);
    return true;
}

bool restore_objects_delete(struct job *job)
{
    struct deleter d = {.job = job};
    uint64_t failing_since_us = 0;
    bool ok = job_open(job, &d.node);

    restore_batch_begin(&d.batch, job, true);
    progress_start(&job->progress, "delete", job->quiet);
    for (bool first = true; ok; first = false) {
        d.error[0] = '\0';
        d.must_check = false;
        ok = key_scan_all(job, delete_key, &d) && delete_batch(&d) && await_deletes(&d, true);
        if (!ok || (d.error[0] == '\0' && !d.must_check))
            break;
        if (d.error[0] == '\0' && first)
            continue;
        if (d.error[0] == '\0')
            snprintf(d.error, sizeof d.error,
                     "TRYAGAIN another data centre has keys that have not arrived here, and so "
                     "cannot be deleted yet");
        /* A scan that succeeds does not mean that the deletes will. */
        memcpy(job->error, d.error, sizeof d.error);
        job->failing_since_us = failing_since_us;
        ok = job_retry(job, SUBJECT);
        failing_since_us = job->failing_since_us;
    }
    progress_clear(&job->progress);
    pipeline_close(&d.node);
    restore_batch_free(&d.batch);
    return ok;
}

/* Loading. */

/* The files of one part use one lane, which keeps their order. */
struct lane {
    struct pipeline node;
    struct archive_stream stream;
    uint32_t next_file;
    bool reading; /* the stream has not ended */
    struct buf blocks;
    struct slice records; /* in flight; empty if the lane has no file */
    struct slice unsent;  /* the rest of the blocks that have been read */
    struct buf
        batched; /* a byte for each record in flight: is it in the batch, and has no reply denied it? */
    bool awaits_batch;
    uint64_t keys;
    uint64_t file_bytes;       /* read, and not yet in the progress */
    bool failed;               /* a write of this block */
    uint64_t failing_since_us; /* other lanes may advance meanwhile */
};

struct loader {
    struct job *job;
    struct lane lanes[RESTORE_LANES];
    struct restore_batch batch;
    struct restore_members members;
    struct ttl_shift *shift;
    const struct restore_feed *feed;
    int64_t run;
    uint64_t checked_us; /* the marker */
    unsigned misses;
};

static bool is_expired(const struct job *job, struct slice siblings)
{
    for (struct object_backup_sibling s; object_backup_take(&siblings, &s);)
        if (s.kind != OBJECT_BACKUP_DELETED && (s.expiry_ms == 0 || s.expiry_ms > job->started_ms))
            return false;
    return true;
}

/* Send as many of the siblings as fit into one command, and remove them. */
static void send_part(struct pipeline *p, struct slice key, int64_t part, struct slice *siblings)
{
    struct object_backup_sibling s;
    struct slice rest = *siblings;
    size_t count = 0;

    while (object_backup_take(&rest, &s) && (count == 0 || siblings->len - rest.len <= PART_BYTES))
        count++;
    begin_command(p, "PUT", key, 1 + 2 * count);
    pipeline_number(p, part);
    for (; count > 0 && object_backup_take(siblings, &s); count--) {
        pipeline_number(p, s.kind == OBJECT_BACKUP_DELETED      ? -1
                           : s.kind == OBJECT_BACKUP_COLLECTION ? -2
                                                                : (int64_t)s.expiry_ms);
        pipeline_word(p, s.value);
    }
}

static bool shift_ttls(struct loader *l, struct archive_object *object)
{
    int rc = ttl_shift_object(l->shift, object);

    return rc == 0 || job_fail(l->job, SUBJECT ": cannot shift a TTL: %s", err_text(rc));
}

/* Send the records in flight that no batch has written. */
static bool send_records(struct loader *l, struct lane *lane)
{
    struct slice rest = lane->records;
    uint32_t index = 0;

    lane->keys = 0;
    lane->failed = lane->awaits_batch = false;
    for (struct archive_object object; archive_take_object(&rest, &object);) {
        if (coord_batch_confirms(buf_slice(&lane->batched), index++)) {
            lane->keys++;
            continue;
        }
        if (!shift_ttls(l, &object))
            return false;
        if (object.type == ARCHIVE_TYPE_MEMBERS) {
            lane->keys += restore_members_send(&l->members, &lane->node, &object);
            continue;
        }
        lane->keys++;
        if (object.type == ARCHIVE_TYPE_DELETED || is_expired(l->job, object.body)) {
            /* An earlier file may have the key. */
            if (lane->stream.file.is_change)
                begin_command(&lane->node, "DEL", object.key, 0);
            continue;
        }
        /* In an archive, a later record of the key would not end it as a large collection. */
        if (l->job->archive.packs == NULL &&
            restore_members_send_inline(&l->members, &lane->node, &object))
            continue;
        for (int64_t part = 0; object.body.len > 0; part++)
            send_part(&lane->node, object.key, part, &object.body);
    }
    pipeline_push(&lane->node);
    return true;
}

/* In a file of changes, a key may have several records, whose order a batch would not keep. */
static bool uses_batches(const struct job *job, const struct lane *lane)
{
    return has_batches(job) && !lane->stream.file.is_change;
}

/* Take the next records, and put those that can into a batch. The others are sent after it, so none of them may precede a record of the
 * same key. */
static bool fill_batch(struct loader *l, struct lane *lane)
{
    struct job *job = l->job;
    struct position highest = {0};
    struct archive_object object;
    size_t single_bytes = 0;

    for (struct slice rest = lane->unsent;
         single_bytes < 4 * SINGLE_BYTES && archive_take_object(&rest, &object);
         lane->unsent = rest) {
        struct position pos = position_of(object.key);
        bool rises = position_compare(&pos, &highest) > 0;

        if (!shift_ttls(l, &object))
            return false;
        bool suits = restore_batch_suits(&object) && !is_expired(job, object.body);
        uint8_t added = suits && rises && restore_batch_add(&l->batch, object.key, object.body);

        if (suits && !added && buf_len(&lane->batched) > 0)
            break;
        if (buf_append(&lane->batched, &added, 1) != 0)
            return job_fail(job, "out of memory");
        highest = rises ? pos : highest;
        single_bytes += added ? 0 : lane->unsent.len - rest.len;
    }
    return true;
}

static bool send_next(struct loader *l, struct lane *lane)
{
    struct job *job = l->job;
    struct row_batch rows;

    lane->records = lane->unsent;
    buf_clear(&lane->batched);
    restore_batch_begin(&l->batch, job, false);
    if (!uses_batches(job, lane))
        lane->unsent.len = 0;
    if (!fill_batch(l, lane))
        return false;
    lane->records.len -= lane->unsent.len;
    if (restore_batch_rows(&l->batch) == 0)
        return send_records(l, lane);
    if (!restore_batch_send(&l->batch, &lane->node, &rows))
        return job_fail(job, "out of memory");
    lane->awaits_batch = true;
    pipeline_push(&lane->node);
    return true;
}

static void note_confirmed(struct lane *lane, struct slice confirmed)
{
    uint8_t *batched = buf_head(&lane->batched);

    for (uint32_t i = 0, row = 0; i < buf_len(&lane->batched); i++)
        batched[i] = batched[i] && coord_batch_confirms(confirmed, row++);
}

/* A low rate keeps the steps short. */
static size_t bytes_to_read(const struct job *job, const struct lane *lane)
{
    uint64_t share = job->throttle.per_second / RESTORE_LANES / 8;

    return uses_batches(job, lane)
               ? min_u64(BATCH_BYTES,
                         job->throttle.per_second == 0 ? BATCH_BYTES : max_u64(share, SINGLE_BYTES))
               : SINGLE_BYTES;
}

/* Read the lane's next blocks, from its next files if the current one has ended. Only changes are joined with those of other files. */
static bool read_block(struct loader *l, struct lane *lane)
{
    struct archive *a = &l->job->archive;
    struct slice block;

    buf_clear(&lane->blocks);
    while (buf_len(&lane->blocks) < bytes_to_read(l->job, lane) &&
           (lane->reading || lane->next_file < a->count)) {
        if (!lane->reading) {
            const struct archive_file *file = &a->files[lane->next_file++];

            if (file->kind != ARCHIVE_OBJECTS || lane != &l->lanes[file->part % RESTORE_LANES])
                continue;
            if (buf_len(&lane->blocks) > 0 && !(file->is_change && lane->stream.file.is_change)) {
                lane->next_file--;
                break;
            }
            archive_stream_close(&lane->stream);
            if (!archive_read_begin(&lane->stream, a, file))
                return false;
        }
        const uint64_t before = lane->stream.file.bytes;

        if (!archive_read(&lane->stream, &block))
            return false;
        lane->file_bytes += lane->stream.file.bytes - before;
        lane->reading = block.len > 0;
        if (block.len >= bytes_to_read(l->job, lane) && buf_len(&lane->blocks) == 0) {
            lane->unsent = block;
            return true;
        }
        if (lane->reading && buf_append(&lane->blocks, block.data, block.len) != 0)
            return archive_fail(a, NULL, "out of memory");
    }
    lane->unsent = buf_slice(&lane->blocks);
    return true;
}

static bool read_feed(struct loader *l, struct lane *lane)
{
    struct slice record;
    int rc = 0;

    buf_clear(&lane->blocks);
    while (rc == 0 && buf_len(&lane->blocks) < BATCH_BYTES &&
           (rc = l->feed->next_record(l->feed->arg, (uint32_t)(lane - l->lanes), &record)) == 0)
        rc = buf_append(&lane->blocks, record.data, record.len);
    lane->unsent = buf_slice(&lane->blocks);
    return rc == 0 || rc == -ERR_NOTFOUND ||
           job_fail(l->job, "cannot read the sorted keys: %s", err_text(rc));
}

static bool check_marker(struct loader *l, struct lane *lane)
{
    int64_t run;

    if (l->feed != NULL)
        return l->feed->proceed(l->feed->arg, false);
    if ((!lane->failed && lane->unsent.len == 0) ||
        clock_mono_us() - l->checked_us < MARKER_EVERY_US)
        return true;
    if (!read_marker(l->job, &lane->node, &run))
        return false;
    l->checked_us = clock_mono_us();
    l->misses = run == l->run ? 0 : l->misses + 1;
    return l->misses < MARKER_MISSES || job_fail(l->job, SUBJECT ": " JOB_CANCELLED);
}

/* All replies for the lane's block have come. */
static bool end_block(struct loader *l, struct lane *lane)
{
    struct job *job = l->job;

    if (lane->awaits_batch)
        return send_records(l, lane);
    if (lane->failed) {
        job->failing_since_us = lane->failing_since_us;
        if (!job_retry(job, SUBJECT))
            return false;
        lane->failing_since_us = job->failing_since_us;
        return check_marker(l, lane) && send_records(l, lane);
    }
    uint64_t share = lane->unsent.len == 0 ? lane->file_bytes
                                           : lane->file_bytes * lane->records.len /
                                                 (lane->records.len + lane->unsent.len);

    job->progress.keys += lane->keys;
    job->progress.done = job->progress.bytes += share;
    lane->file_bytes -= share;
    lane->failing_since_us = 0;
    job_advance(job, lane->records.len);
    return (lane->unsent.len > 0 ||
            (l->feed != NULL ? read_feed(l, lane) : job_archive_ok(job, read_block(l, lane)))) &&
           check_marker(l, lane) && send_next(l, lane);
}

/* Take the replies that have come, without waiting. */
static bool serve_lane(struct loader *l, struct lane *lane)
{
    const struct reply *reply;

    while (lane->node.pending > 0) {
        int rc = pipeline_try_read(&lane->node, &reply);

        if (rc == -ERR_AGAIN)
            return true;
        if (rc != 0)
            return job_lost_connection(l->job, &lane->node);
        if (lane->awaits_batch)
            note_confirmed(lane, reply->type == REPLY_STRING ? reply->text : slice_str(""));
        if (reply->type != REPLY_ERROR)
            continue;
        lane->failed = true;
        job_note_error(l->job, reply);
        if (!job_error_is_transient(l->job))
            return job_retry(l->job, SUBJECT);
    }
    do {
        if (!end_block(l, lane))
            return false;
    } while (lane->node.pending == 0 && lane->records.len > 0);
    return true;
}

/* A flush may have come too late for check_marker(). The other connections may have idled for longer than client_idle. */
static bool confirm_marker(struct job *job, int64_t run)
{
    int64_t found = 0;
    struct pipeline node;
    bool ok = job_open(job, &node) && read_marker(job, &node, &found);

    for (unsigned misses = 1; ok && found != run && misses < MARKER_MISSES; misses++) {
        poll(NULL, 0, MARKER_EVERY_US / 1000);
        ok = read_marker(job, &node, &found);
    }
    pipeline_close(&node);
    return ok && (found == run || job_fail(job, SUBJECT ": " JOB_CANCELLED));
}

bool restore_objects_load(struct job *job, int64_t run, struct ttl_shift *shift,
                          const struct restore_feed *feed)
{
    struct loader l = {
        .job = job, .shift = shift, .feed = feed, .run = run, .checked_us = clock_mono_us()};
    struct pipeline *nodes[RESTORE_LANES];
    size_t opened = 0;
    bool ok = true;

    l.batch.keys = feed != NULL ? feed->keys : archive_totals(&job->archive, 0).keys;
    job_expect_database(job, 0);
    for (size_t i = 0; i < RESTORE_LANES; i++) {
        l.lanes[i].stream.fd = -1;
        nodes[i] = &l.lanes[i].node;
    }
    while (ok && opened < RESTORE_LANES)
        ok = job_open(job, nodes[opened++]);
    for (bool busy = true; ok && busy;) {
        busy = false;
        for (size_t i = 0; ok && i < RESTORE_LANES; i++) {
            ok = serve_lane(&l, &l.lanes[i]);
            busy |= nodes[i]->pending > 0;
        }
        if (ok && busy)
            pipeline_wait(nodes, RESTORE_LANES, 250);
    }
    for (size_t i = 0; i < opened; i++) {
        pipeline_close(nodes[i]);
        archive_stream_close(&l.lanes[i].stream);
        buf_free(&l.lanes[i].blocks);
        buf_free(&l.lanes[i].batched);
    }
    ok =
        ok && restore_members_finish(&l.members, job) && (feed != NULL || confirm_marker(job, run));
    restore_members_free(&l.members);
    restore_batch_free(&l.batch);
    return ok;
}
