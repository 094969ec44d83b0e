/* Restores a linearizable database with the commands of core/linearizable/data/data_restore.h. After an error that can pass,
 * the database begins again. A failover alone causes no error. */
#include "tools/backup/restore.h"

#include "core/linearizable/data/data_effects.h"

#include <stdio.h>

#define LOAD_BYTES  ((size_t)64 << 10)
#define PIECE_BYTES ((size_t)4 << 20) /* a larger row is sent in pieces */
#define WINDOW      8
#define RESTARTS    10

struct loader {
    struct job *job;
    const struct archive_file *file;
    int64_t run, token, step;
    bool refused; /* a command got an error reply, which is in job->error */
};

static void begin_command(struct job *job, uint32_t database, const char *verb, size_t more)
{
    pipeline_begin(&job->node, 4 + more);
    pipeline_text(&job->node, "CW.RESTORE");
    pipeline_text(&job->node, "DATABASE");
    pipeline_number(&job->node, database);
    pipeline_text(&job->node, verb);
}

static bool retry(struct job *job, uint32_t database)
{
    char subject[32];

    snprintf(subject, sizeof subject, "database %u", database);
    return job_retry(job, subject);
}

bool restore_rows_status(struct job *job, uint32_t database, struct restore_status *status)
{
    const struct reply *reply;

    do {
        begin_command(job, database, "STATUS", 0);
        if (!job_read(job, &job->node, &reply) ||
            (reply->type == REPLY_ERROR && !retry(job, database)))
            return false;
    } while (reply->type == REPLY_ERROR);
    job->failing_since_us = 0;
    *status = (struct restore_status){reply_at(reply, 0)->number, reply_at(reply, 2)->number,
                                      (enum data_restore_phase)reply_at(reply, 3)->number};
    return reply_at(reply, 3)->type == REPLY_INTEGER || job_unexpected_reply(job);
}

static bool begin(struct loader *l)
{
    struct job *job = l->job;
    const struct reply *reply;

    do {
        begin_command(job, l->file->database, "BEGIN", 4);
        pipeline_number(&job->node, l->run);
        pipeline_number(&job->node, (int64_t)l->file->seed);
        pipeline_number(&job->node, (int64_t)l->file->revision);
        pipeline_number(&job->node, l->run & RESTORE_RUN_REPLACES);
        if (!job_read(job, &job->node, &reply) ||
            (reply->type == REPLY_ERROR && !retry(job, l->file->database)))
            return false;
    } while (reply->type == REPLY_ERROR);
    job->failing_since_us = 0;
    l->token = reply->number;
    return true;
}

bool restore_rows_begin(struct job *job, int64_t run, const struct archive_file *file)
{
    return begin(&(struct loader){.job = job, .file = file, .run = run});
}

/* Read replies until at most `pending` are left. *number receives the last one's. The first error is kept, because
 * the later ones follow from it. */
static bool await(struct loader *l, size_t pending, int64_t *number)
{
    struct pipeline *node = &l->job->node;
    const struct reply *reply;

    while (node->pending > pending) {
        if (pipeline_read(node, &reply) != 0)
            return job_lost_connection(l->job, node);
        if (reply->type == REPLY_ERROR && !l->refused)
            job_note_error(l->job, reply);
        l->refused |= reply->type == REPLY_ERROR;
        *number = reply->number;
    }
    return true;
}

static void begin_step(struct loader *l, const char *verb, size_t more)
{
    begin_command(l->job, l->file->database, verb, 2 + more);
    pipeline_number(&l->job->node, l->token);
    pipeline_number(&l->job->node, l->step++);
}

/* LOAD records, or EXTEND the row with this key. */
static bool send_bytes(struct loader *l, const struct slice *key, struct slice bytes)
{
    int64_t ignored;

    if (bytes.len == 0)
        return true;
    begin_step(l, key != NULL ? "EXTEND" : "LOAD", key != NULL ? 2 : 1);
    if (key != NULL)
        pipeline_word(&l->job->node, *key);
    pipeline_word(&l->job->node, bytes);
    pipeline_push(&l->job->node);
    return await(l, bytes.len > 4 * LOAD_BYTES ? 0 : WINDOW, &ignored);
}

static bool send_large_row(struct loader *l, const struct data_row *row)
{
    struct slice piece = slice_of(row->value.data, PIECE_BYTES);
    struct data_effect added;
    struct buf record = {0};
    bool ok = data_effects_add(&record, DATA_EFFECT_PUT, row->key, &piece, 1, &added) == 0
                  ? send_bytes(l, NULL, buf_slice(&record))
                  : job_fail(l->job, "out of memory");

    buf_free(&record);
    for (size_t at = PIECE_BYTES; ok && at < row->value.len; at += PIECE_BYTES) {
        size_t left = row->value.len - at;

        ok = send_bytes(l, &row->key,
                        slice_of(row->value.data + at, left < PIECE_BYTES ? left : PIECE_BYTES));
    }
    return ok;
}

static bool send_block(struct loader *l, struct slice rest)
{
    struct slice batch = slice_of(rest.data, 0);
    struct data_effect record;
    bool ok = true;

    while (ok && data_effects_next(&rest, &record) == 0) {
        bool large = record.row.value.len > PIECE_BYTES;

        if (!large)
            batch.len = (size_t)(rest.data - batch.data);
        if (!large && batch.len < LOAD_BYTES && rest.len > 0)
            continue;
        ok = send_bytes(l, NULL, batch) && (!large || send_large_row(l, &record.row));
        batch = slice_of(rest.data, 0);
    }
    return ok;
}

static bool send_file(struct loader *l)
{
    struct job *job = l->job;
    uint64_t keys_before = job->progress.keys;
    struct archive_stream stream;
    struct slice records;
    bool ok = job_archive_ok(job, archive_read_begin(&stream, &job->archive, l->file));

    while (ok && !l->refused && (ok = job_archive_ok(job, archive_read(&stream, &records))) &&
           records.len > 0) {
        double share = (double)stream.file.bytes / (double)l->file->bytes;

        ok = send_block(l, records);
        job->progress.keys = keys_before + (uint64_t)(share * (double)l->file->keys);
        job->progress.done = job->progress.bytes += records.len;
        job_advance(job, records.len);
    }
    archive_stream_close(&stream);
    return ok;
}

static bool load(struct loader *l)
{
    int64_t revision = 0, ignored;

    if (!begin(l) || (l->file->bytes > 0 && !send_file(l)) || !await(l, 0, &ignored))
        return false;
    while (!l->refused && revision == 0) {
        begin_step(l, "COMMIT", 1);
        pipeline_number(&l->job->node, (int64_t)l->file->keys);
        if (!await(l, 0, &revision))
            return false;
        progress_show(&l->job->progress);
    }
    return true;
}

bool restore_rows_load(struct job *job, int64_t run, const struct archive_file *file)
{
    uint64_t keys = job->progress.keys, bytes = job->progress.bytes;

    for (unsigned restarts = 0;; restarts++) {
        struct loader l = {.job = job, .file = file, .run = run};
        struct restore_status status;

        if (!restore_rows_status(job, file->database, &status))
            return false;
        if (status.run == run && status.phase == DATA_RESTORE_COMMITTED)
            return true;
        if (!load(&l))
            return false;
        if (!l.refused)
            return true;
        if (restarts == RESTARTS)
            return job_fail(job, "database %u: %s", file->database, job->error);
        if (!retry(job, file->database))
            return false;
        job_warn(job, "database %u starts again: %s", file->database, job->error);
        job->progress.keys = keys;
        job->progress.bytes = bytes;
    }
}
