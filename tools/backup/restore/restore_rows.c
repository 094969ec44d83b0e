/* Restores a linearizable database with the commands of core/linearizable/value/data_restore.h. After an error that can pass,
 * the database begins again. A failover alone causes no error.
 *
 * All shards are closed first, then loaded, then checked, and only then opened. An open shard may have taken writes, so a
 * repetition leaves it alone. */
#include "tools/backup/restore/restore.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/number.h"
#include "tools/backup/cluster/scripts.h"

#include <stdio.h>

#define LOAD_BYTES    ((size_t)64 << 10)
#define PIECE_BYTES   ((size_t)4 << 20) /* a larger row is sent in pieces */
#define WINDOW_LEAST  (8 * LOAD_BYTES)
#define REQUESTS_MOST (JOB_WINDOW_MOST / LOAD_BYTES)
#define CHECK_BYTES   ((size_t)512 << 10) /* a step of the check counts as so many */
#define RESTARTS      10

struct target {
    bool open; /* this run has committed it */
    int64_t token, step, keys;
    struct buf records; /* not sent yet */
};

struct loader {
    struct job *job;
    struct restore_source *source;
    int64_t run;
    bool refused;   /* a command got an error reply, which is in job->error */
    bool has_begun; /* this process has closed the database before */
    uint32_t shards, open_shards;
    struct target targets[LIMIT_SHARDS];
    uint64_t round_trip_us;
    uint64_t requests, sent_bytes;
    uint64_t sent_before[REQUESTS_MOST]; /* a ring: sent_bytes before each request */
};

static void begin_command(struct job *job, uint32_t database, uint32_t shard, const char *verb,
                          size_t more)
{
    job_begin_command(job, "CW.RESTORE", database, shard, 1 + more);
    pipeline_text(&job->node, verb);
}

static bool retry(struct job *job, uint32_t database)
{
    char subject[32];

    snprintf(subject, sizeof subject, "database %u", database);
    return job_retry(job, subject);
}

/* Status. */

/* Sets *answered, unless job->error says why not. */
static bool add_status(struct job *job, uint32_t database, uint32_t shard,
                       struct restore_status *status, bool *answered)
{
    const struct reply *reply;

    begin_command(job, database, shard, "STATUS", 0);
    if (!job_read(job, &job->node, &reply))
        return false;
    *answered = reply->type != REPLY_ERROR;
    if (!*answered)
        return true;
    if (reply_at(reply, 3)->type != REPLY_INTEGER)
        return job_unexpected_reply(job);
    status->keys += reply_at(reply, 0)->number;
    status->shard[shard] = (struct restore_shard_status){
        reply_at(reply, 2)->number, (enum data_restore_phase)reply_at(reply, 3)->number};
    /* A release without shards does not send their number. */
    *answered = reply->number < 5 || reply_at(reply, 4)->number == status->shards;
    if (!*answered)
        snprintf(job->error, sizeof job->error,
                 "TRYAGAIN shard %u and this node disagree on the number of shards", shard);
    return true;
}

bool restore_rows_status(struct job *job, uint32_t database, struct restore_status *status)
{
    for (;;) {
        bool answered = true;

        *status = (struct restore_status){.shards = 1u << job->shard_bits[database]};
        for (uint32_t shard = 0; answered && shard < status->shards; shard++)
            if (!add_status(job, database, shard, status, &answered))
                return false;
        if (answered)
            break;
        if (!job_refresh_shards(job) ||
            (status->shards == 1u << job->shard_bits[database] && !retry(job, database)))
            return false;
    }
    job->failing_since_us = 0;
    return true;
}

static bool is_in(const struct restore_shard_status *s, int64_t run, enum data_restore_phase phase)
{
    return s->phase == phase && (run == 0 || s->run == run);
}

uint32_t restore_rows_count(const struct restore_status *status, int64_t run,
                            enum data_restore_phase phase)
{
    uint32_t count = 0;

    for (uint32_t i = 0; i < status->shards; i++)
        count += is_in(&status->shard[i], run, phase);
    return count;
}

/* BEGIN. */

static bool begin_shard(struct loader *l, uint32_t shard)
{
    struct job *job = l->job;
    const struct restore_source *source = l->source;
    const struct reply *reply;
    uint64_t revision = 0;
    /* A repetition must give the remaining shards the same seed. */
    uint64_t seed = source->count > 0
                        ? source->files[source->count - 1].seed
                        : hash64_seed(&l->run, sizeof l->run, job->archive.id + source->database);

    /* A key can come from any shard, and its revision must not fall. */
    for (uint32_t i = 0; i < source->count; i++)
        revision = source->files[i].revision > revision ? source->files[i].revision : revision;
    begin_command(job, source->database, shard, "BEGIN", 4);
    pipeline_number(&job->node, l->run);
    pipeline_number(&job->node, (int64_t)seed);
    pipeline_number(&job->node, (int64_t)revision);
    pipeline_number(&job->node, l->run & RESTORE_RUN_REPLACES);
    uint64_t sent_us = clock_mono_us();

    if (!job_read(job, &job->node, &reply))
        return false;
    if (reply->type != REPLY_ERROR)
        job_note_round_trip(&l->round_trip_us, sent_us);
    l->refused = reply->type == REPLY_ERROR;
    l->targets[shard].token = reply->number;
    return true;
}

/* Sets l->refused, with the reason in job->error, unless all shards have begun. */
static bool begin_shards(struct loader *l, const struct restore_status *status)
{
    /* FLUSHDB cancels the loading shards, and also empties the open ones. */
    bool resumes = restore_rows_count(status, l->run, DATA_RESTORE_COMMITTED) +
                       restore_rows_count(status, l->run, DATA_RESTORE_LOADING) ==
                   status->shards;

    /* Keys in a database that was flushed meanwhile are those of clients. */
    for (uint32_t i = 0; l->has_begun && i < status->shards; i++)
        if (status->shard[i].phase != DATA_RESTORE_NONE ? status->shard[i].run != l->run
                                                        : status->keys > 0)
            return job_fail(l->job, "database %u: " JOB_CANCELLED, l->source->database);
    l->shards = status->shards;
    l->open_shards = 0;
    l->refused = false;
    for (uint32_t i = 0; i < l->shards && !l->refused; i++) {
        l->targets[i].open = resumes && is_in(&status->shard[i], l->run, DATA_RESTORE_COMMITTED);
        l->open_shards += l->targets[i].open;
        if (!l->targets[i].open && !begin_shard(l, i))
            return false;
    }
    return true;
}

/* A split cannot end once a shard has begun, but it may have ended since the status. */
static bool begin(struct loader *l)
{
    struct job *job = l->job;
    uint32_t database = l->source->database;
    struct restore_status status;

    for (;;) {
        uint64_t failing_since_us = job->failing_since_us;

        if (!restore_rows_status(job, database, &status) || !begin_shards(l, &status) ||
            !job_refresh_shards(job))
            return false;
        if (l->shards != 1u << job->shard_bits[database])
            continue;
        if (!l->refused)
            return true;
        job->failing_since_us = failing_since_us;
        if (!retry(job, database))
            return false;
    }
}

bool restore_rows_begin(struct job *job, int64_t run, struct restore_source *source)
{
    return begin(&(struct loader){.job = job, .source = source, .run = run});
}

/* LOAD and EXTEND. */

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

/* Send the request that has just been queued, and wait until the window has room for another. */
static bool send_request(struct loader *l, size_t bytes)
{
    struct pipeline *node = &l->job->node;
    uint64_t window = max_u64(WINDOW_LEAST, job_window_bytes(l->job, l->round_trip_us));

    l->sent_before[l->requests++ % REQUESTS_MOST] = l->sent_bytes;
    l->sent_bytes += bytes;
    pipeline_push(node);
    while (node->pending >= REQUESTS_MOST ||
           (node->pending > 0 &&
            l->sent_bytes - l->sent_before[(l->requests - node->pending) % REQUESTS_MOST] > window))
        if (!await(l, node->pending - 1, &(int64_t){0}))
            return false;
    return true;
}

static void begin_step(struct loader *l, uint32_t shard, const char *verb, size_t more)
{
    ASSERT(shard < l->shards && !l->targets[shard].open);
    begin_command(l->job, l->source->database, shard, verb, 2 + more);
    pipeline_number(&l->job->node, l->targets[shard].token);
    pipeline_number(&l->job->node, l->targets[shard].step++);
}

/* LOAD records, or EXTEND the row with this key. */
static bool send_bytes(struct loader *l, uint32_t shard, const struct slice *key,
                       struct slice bytes)
{
    if (bytes.len == 0 || l->refused)
        return true;
    begin_step(l, shard, key != NULL ? "EXTEND" : "LOAD", key != NULL ? 2 : 1);
    if (key != NULL)
        pipeline_word(&l->job->node, *key);
    pipeline_word(&l->job->node, bytes);
    return send_request(l, bytes.len);
}

static bool send_records(struct loader *l, uint32_t shard)
{
    struct buf *records = &l->targets[shard].records;
    bool ok = send_bytes(l, shard, NULL, buf_slice(records));

    buf_clear(records);
    buf_shrink(records, 2 * LOAD_BYTES);
    return ok;
}

static struct slice piece_at(struct slice value, size_t at)
{
    return slice_of(value.data + at, value.len - at < PIECE_BYTES ? value.len - at : PIECE_BYTES);
}

static bool add_record(struct loader *l, uint32_t shard, const struct data_effect *record)
{
    const struct data_row *row = &record->row;
    struct buf *records = &l->targets[shard].records;
    struct slice first = row->value.len > PIECE_BYTES ? piece_at(row->value, 0) : row->value;
    struct data_effect added;

    if (data_effects_add(records, record->kind, row->key, &first, record->kind == DATA_EFFECT_PUT,
                         &added) != 0)
        return job_fail(l->job, "out of memory");
    bool ok = buf_len(records) < LOAD_BYTES || send_records(l, shard);

    for (size_t at = PIECE_BYTES; ok && at < row->value.len; at += PIECE_BYTES)
        ok = send_bytes(l, shard, &row->key, piece_at(row->value, at));
    return ok;
}

static bool routed(struct loader *l, int rc)
{
    return rc == 0 ||
           job_fail(l->job, "database %u: %s", l->source->database,
                    rc == -ERR_NOMEM ? "out of memory" : "the rows of the backup are malformed");
}

static bool learn_block(struct loader *l, uint32_t part, struct slice rest)
{
    struct data_effect record;

    while (data_effects_next(&rest, &record) == 0)
        if (!routed(l, row_router_learn(&l->source->router, part, &record)))
            return false;
    progress_show(&l->job->progress);
    return true;
}

static bool send_block(struct loader *l, uint32_t part, struct slice rest)
{
    struct data_effect record;
    struct row_route route;

    while (data_effects_next(&rest, &record) == 0) {
        bool is_script = record.row.key.data[0] == DATA_RESTORE_SCRIPT;

        if (is_script && l->job->flushed_scripts >> l->source->files[0].database & 1)
            continue;
        if (is_script && scripts_queue_row(l->job, &record) &&
            !send_request(l, record.row.value.len))
            return false;
        if (!routed(l, ttl_shift_row(&l->source->shift, part, &record)) ||
            !routed(l, row_router_route(&l->source->router, part, &record, &route)))
            return false;
        for (uint32_t shard = route.first; shard < l->shards; shard += route.step)
            if (!l->targets[shard].open && !add_record(l, shard, &record))
                return false;
    }
    return true;
}

/* Send a file, or only show it to the router. */
static bool read_file(struct loader *l, const struct archive_file *file, bool sends)
{
    struct job *job = l->job;
    uint64_t keys_before = job->progress.keys;
    struct archive_stream stream;
    struct slice records;
    bool ok = job_archive_ok(job, archive_read_begin(&stream, &job->archive, file));

    while (ok && !l->refused && (ok = job_archive_ok(job, archive_read(&stream, &records))) &&
           records.len > 0) {
        double share = (double)stream.file.bytes / (double)file->bytes;

        ok = sends ? send_block(l, file->part, records) : learn_block(l, file->part, records);
        if (!sends)
            continue;
        if (!file->is_change)
            job->progress.keys = keys_before + (uint64_t)(share * (double)file->keys);
        job->progress.done = job->progress.bytes += records.len;
        job_advance(job, records.len);
    }
    archive_stream_close(&stream);
    return ok;
}

static bool read_files(struct loader *l, bool sends)
{
    const struct restore_source *source = l->source;

    job_expect_database(l->job, source->files[0].database);
    for (uint32_t i = 0; !l->refused && i < source->count; i++)
        if (!read_file(l, &source->files[i], sends))
            return false;
    return true;
}

/* The router has learned while the files were verified, unless the database was split since. */
static bool prepare_router(struct loader *l)
{
    struct restore_source *source = l->source;

    source->router.source_bits = source->files[0].shard_bits;
    source->router.target_bits = l->job->shard_bits[source->database];
    if (source->has_learned || source->router.source_bits == source->router.target_bits)
        return true;
    source->has_learned = read_files(l, false);
    /* That may have taken longer than client_idle. */
    pipeline_close(&l->job->node);
    return source->has_learned && job_open(l->job, &l->job->node);
}

/* The files' own order fetches each pack of an archive once. */
static bool send_files(struct loader *l)
{
    int64_t ignored;

    if (l->source->count == 0)
        return true;
    bool ok = prepare_router(l) && read_files(l, true);

    for (uint32_t i = 0; i < l->shards; i++) {
        ok = ok && send_records(l, i);
        buf_free(&l->targets[i].records);
    }
    return ok && await(l, 0, &ignored);
}

/* CHECK and COMMIT. */

/* Repeat CHECK or COMMIT until it has a result. A surplus CHECK repeats the result, and a surplus COMMIT is
 * refused. */
static bool repeat_step(struct loader *l, uint32_t shard, bool commits, int64_t *result)
{
    struct pipeline *node = &l->job->node;
    size_t most = 1 + job_window_bytes(l->job, l->round_trip_us) / CHECK_BYTES;
    int64_t unfinished = commits ? 0 : -1;

    *result = unfinished;
    for (size_t window = 1; !l->refused && *result == unfinished; window = most) {
        while (node->pending < window) {
            begin_step(l, shard, commits ? "COMMIT" : "CHECK", commits);
            if (commits)
                pipeline_number(node, l->targets[shard].keys);
        }
        if (!await(l, node->pending - 1, result))
            return false;
        progress_show(&l->job->progress);
    }
    bool has_committed = commits && !l->refused, ok = await(l, 0, &(int64_t){0});

    l->refused &= !has_committed;
    return ok;
}

/* Learn how many keys each shard has. The only shard of a database has all, and its COMMIT checks them. */
static bool check(struct loader *l)
{
    int64_t missing = (int64_t)l->source->totals.keys;

    l->targets[0].keys = missing;
    for (uint32_t i = 0; l->shards > 1 && i < l->shards; i++) {
        struct target *t = &l->targets[i];

        if (!t->open && !repeat_step(l, i, false, &t->keys))
            return false;
        missing -= t->keys;
    }
    /* If a shard is open, an earlier attempt has compared the sum. */
    return l->shards == 1 || l->open_shards > 0 || l->refused ||
           routed(l, missing == 0 ? 0 : -ERR_FORMAT);
}

static bool load(struct loader *l)
{
    if (!begin(l))
        return false;
    if (l->open_shards == l->shards)
        return true;
    if (!send_files(l) || !check(l))
        return false;
    for (uint32_t i = 0; i < l->shards; i++)
        if (!l->targets[i].open && !repeat_step(l, i, true, &(int64_t){0}))
            return false;
    return true;
}

bool restore_rows_load(struct job *job, int64_t run, struct restore_source *source)
{
    uint64_t keys = job->progress.keys, bytes = job->progress.bytes;

    for (unsigned restarts = 0;; restarts++) {
        struct loader l = {.job = job, .source = source, .run = run, .has_begun = true};

        if (!load(&l))
            return false;
        if (!l.refused)
            return true;
        if (restarts == RESTARTS)
            return job_fail(job, "database %u: %s", source->database, job->error);
        if (!retry(job, source->database))
            return false;
        job_warn(job, "database %u starts again: %s", source->database, job->error);
        job->progress.keys = keys;
        job->progress.bytes = bytes;
    }
}
