/* Restores a linearizable database with the commands of core/linearizable/value/data_restore.h. After an error that can pass,
 * the database begins again. A failover alone causes no error.
 *
 * All shards are closed first, then loaded, then checked, and only then opened. An open shard may have taken writes, so a
 * repetition leaves it alone. */
#include "tools/backup/restore/restore.h"

#include "base/clock.h"
#include "base/err.h"
#include "core/catalog/catalog.h"
#include "core/linearizable/data/data_config.h"
#include "tools/backup/restore/row_sender.h"

#include <stdio.h>

#define CHECK_BYTES  ((size_t)512 << 10) /* a step of the check counts as so many */
#define CHECKS_LEAST 4                   /* in flight */
#define FEED_ROWS    256                 /* between two calls of `proceed` */
#define RESTARTS     10

struct loader {
    struct job *job;
    struct restore_source *source;
    int64_t run;
    bool has_begun; /* this process has closed the database before */
    uint32_t open_shards;
    bool is_open[LIMIT_SHARDS]; /* this run has committed it */
    bool is_unused[LIMIT_SHARDS];
    struct data_config settings; /* for the unused shards */
    int64_t keys[LIMIT_SHARDS];
    struct row_sender sender;
    struct buf plain;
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
    struct restore_shard_status *s = &status->shard[shard];

    *s = (struct restore_shard_status){.run = reply_at(reply, 2)->number,
                                       .phase = (enum data_restore_phase)reply_at(reply, 3)->number,
                                       .has_settings = reply_at(reply, 5)->type == REPLY_STRING,
                                       .is_unused = reply_at(reply, 6)->number == 1};
    if (s->has_settings && !data_config_decode(reply_at(reply, 5)->text, &s->settings))
        return job_unexpected_reply(job);
    *answered = reply_at(reply, 4)->number == status->shards;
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
    begin_command(job, source->database, shard, source->feed != NULL ? "FILL" : "BEGIN",
                  source->feed != NULL ? 2 : 4);
    pipeline_number(&job->node, l->run);
    pipeline_number(&job->node, (int64_t)(source->feed != NULL ? source->feed->seed : seed));
    if (source->feed == NULL) {
        pipeline_number(&job->node, (int64_t)revision);
        pipeline_number(&job->node, l->run & RESTORE_RUN_REPLACES);
    }
    uint64_t sent_us = clock_mono_us();

    if (!job_read(job, &job->node, &reply))
        return false;
    if (reply->type != REPLY_ERROR)
        job_note_round_trip(&l->sender.window.round_trip_us, sent_us);
    l->sender.window.refused = reply->type == REPLY_ERROR;
    l->sender.targets[shard].token = reply->number;
    return true;
}

/* Sets l->sender.window.refused, with the reason in job->error, unless all shards have begun. */
static bool begin_shards(struct loader *l, const struct restore_status *status)
{
    /* FLUSHDB cancels the loading shards, and also empties the open ones. */
    bool resumes = restore_rows_count(status, l->run, DATA_RESTORE_COMMITTED) +
                       restore_rows_count(status, l->run,
                                          l->source->feed != NULL ? DATA_RESTORE_FILLING
                                                                  : DATA_RESTORE_LOADING) ==
                   status->shards;

    /* Keys in a database that was flushed meanwhile are those of clients. */
    for (uint32_t i = 0; l->has_begun && i < status->shards; i++)
        if (status->shard[i].phase != DATA_RESTORE_NONE ? status->shard[i].run != l->run
                                                        : status->keys > 0)
            return job_fail(l->job, "database %u: " JOB_CANCELLED, l->source->database);
    l->sender.shards = status->shards;
    l->settings = restore_settings_choose(l->source, status);
    l->open_shards = 0;
    l->sender.window.refused = false;
    for (uint32_t i = 0; i < l->sender.shards && !l->sender.window.refused; i++) {
        l->is_open[i] = resumes && is_in(&status->shard[i], l->run, DATA_RESTORE_COMMITTED);
        l->open_shards += l->is_open[i];
        l->is_unused[i] = status->shard[i].is_unused;
        if (!l->is_open[i] && !begin_shard(l, i))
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

    l->sender.window.job = job;
    l->sender.window.database = database;
    for (;;) {
        uint64_t failing_since_us = job->failing_since_us;

        if (!restore_rows_status(job, database, &status) || !begin_shards(l, &status) ||
            !job_refresh_shards(job))
            return false;
        if (l->sender.shards != 1u << job->shard_bits[database])
            continue;
        if (!l->sender.window.refused)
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

/* The rows. */

static bool routed(struct loader *l, int rc)
{
    return rc == 0 ||
           job_fail(l->job, "database %u: %s", l->source->database,
                    rc == -ERR_NOMEM ? "out of memory" : "the rows of the backup are malformed");
}

/* The router and the shift need plain values. One that they leave unchanged stays as it is stored. */
static int route_row(struct loader *l, uint32_t part, struct archive_row *row,
                     struct row_route *route)
{
    struct restore_source *source = l->source;
    struct data_effect record = {row->kind, {row->key, slice_str("")}};
    bool is_head = row->key.data[0] == DATA_TABLE_HEAD;
    bool is_read = (source->shift.by_ms != 0 && (is_head || source->shift.hashes.count > 0)) ||
                   (is_head && source->router.source_bits != source->router.target_bits);
    int rc = is_read ? stored_value_expand(&row->value, &l->plain, &record.row.value) : 0;
    struct slice before = record.row.value;

    rc = rc != 0 || !is_read ? rc : ttl_shift_row(&source->shift, part, &record);
    rc = rc != 0 ? rc : row_router_route(&source->router, part, &record, route);
    row->key = record.row.key;
    if (rc == 0 && !slice_equal(before, record.row.value))
        row->value = stored_value_plain(record.row.value);
    return rc;
}

/* The catalog gets a script too. */
static bool send_script(struct loader *l, const struct archive_row *row)
{
    struct slice words[] = {slice_str("CW.RESTORE"), slice_str("SCRIPTS"), slice_str("ROW"), {0}};

    return row->kind != DATA_EFFECT_PUT || row->value.plain_len > CATALOG_TEXT_MAX ||
           (routed(l, stored_value_expand(&row->value, &l->plain, &words[3])) &&
            request_window_send(&l->sender.window, LIMIT_SHARDS, 4, words));
}

static bool send_row(struct loader *l, const struct archive_file *file, struct archive_row *row)
{
    bool is_script = row->key.data[0] == DATA_RESTORE_SCRIPT;
    struct row_route route = {0};

    if (is_script ? l->job->flushed_scripts >> file->database & 1
                  : slice_equal(row->key, DATA_RESTORE_CONFIG))
        return true;
    if ((is_script && !send_script(l, row)) || !routed(l, route_row(l, file->part, row, &route)))
        return false;
    for (uint32_t shard = route.first; shard < l->sender.shards; shard += route.step)
        if (!l->is_open[shard] && !row_sender_add(&l->sender, shard, row))
            return false;
    return true;
}

static bool learn_row(struct loader *l, const struct archive_file *file, struct archive_row *row)
{
    struct data_effect record = {row->kind, .row.key = row->key};

    return routed(l, stored_value_expand(&row->value, &l->plain, &record.row.value)) &&
           routed(l, row_router_learn(&l->source->router, file->part, &record));
}

/* Send a file, or only show it to the router. */
static bool read_file(struct loader *l, const struct archive_file *file, bool sends)
{
    struct job *job = l->job;
    uint64_t keys_before = job->progress.keys, bytes_before = job->progress.bytes;
    struct archive_stream stream;
    struct archive_block block;
    struct archive_row row;
    bool ok = job_archive_ok(job, archive_read_begin(&stream, &job->archive, file)) &&
              (!sends || row_sender_start_file(&l->sender, !file->is_change));

    while (ok && !l->sender.window.refused &&
           (ok = job_archive_ok(job, archive_read_stored(&stream, &block))) &&
           block.plain_bytes > 0) {
        double share = (double)stream.file.bytes / (double)file->bytes;
        uint64_t bytes = bytes_before + stream.file.bytes - job->progress.bytes;

        while (ok && archive_take_row(&block, &row))
            ok = (sends ? send_row : learn_row)(l, file, &row);
        progress_show(&job->progress);
        if (!sends)
            continue;
        if (!file->is_change)
            job->progress.keys = keys_before + (uint64_t)(share * (double)file->keys);
        job->progress.done = job->progress.bytes += bytes;
        job_advance(job, bytes);
    }
    archive_stream_close(&stream);
    return ok;
}

static bool read_files(struct loader *l, bool sends)
{
    const struct restore_source *source = l->source;

    job_expect_database(l->job, source->files[0].database);
    for (uint32_t i = 0; !l->sender.window.refused && i < source->count; i++)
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

static bool may_proceed(const struct loader *l, bool commits)
{
    const struct restore_feed *feed = l->source->feed;

    return feed == NULL || feed->proceed(feed->arg, commits);
}

static bool send_feed(struct loader *l)
{
    struct restore_source *source = l->source;
    struct archive_row row;
    uint32_t slot;
    bool ok = row_sender_start_file(&l->sender, true);
    int rc = 0;

    source->totals.keys = 0;
    for (uint64_t i = 0; ok && !l->sender.window.refused &&
                         (rc = source->feed->next(source->feed->arg, i == 0, &row, &slot)) == 0;
         i++) {
        uint32_t shard = data_row_shard_of_slot(slot, (uint32_t)__builtin_ctz(l->sender.shards));

        source->totals.keys += row.key.data[0] == DATA_TABLE_HEAD;
        ok = (l->is_open[shard] || row_sender_add(&l->sender, shard, &row)) &&
             (i % FEED_ROWS != 0 || may_proceed(l, false));
    }
    return rc == 0 || rc == -ERR_NOTFOUND
               ? ok
               : job_fail(l->job, "cannot read the sorted keys: %s", err_text(rc));
}

/* They come last, so that an operator can still set the database while it loads. */
static bool send_settings(struct loader *l)
{
    uint8_t bytes[DATA_CONFIG_BYTES];
    const struct archive_row row = {
        .kind = DATA_EFFECT_PUT,
        .key = DATA_RESTORE_CONFIG,
        .value = stored_value_plain(data_config_encode(&l->settings, bytes))};

    for (uint32_t i = 0; i < l->sender.shards; i++)
        if (l->is_unused[i] && !l->is_open[i] && !row_sender_add(&l->sender, i, &row))
            return false;
    return true;
}

/* The files' own order fetches each pack of an archive once. */
static bool send_rows(struct loader *l)
{
    bool ok = (l->source->feed != NULL
                   ? send_feed(l)
                   : (l->source->count == 0 || (prepare_router(l) && read_files(l, true))) &&
                         send_settings(l)) &&
              row_sender_finish(&l->sender);

    row_sender_free(&l->sender);
    buf_free(&l->plain);
    return ok;
}

/* CHECK and COMMIT. */

/* Read replies until at most `pending` are left. *number receives the last one's. */
static bool await(struct loader *l, size_t pending, int64_t *number)
{
    const struct reply *reply;

    while (l->job->node.pending > pending) {
        if (!job_receive(l->job, &l->job->node, &reply))
            return false;
        request_window_note(&l->sender.window, reply);
        *number = reply->number;
    }
    return true;
}

/* Repeat CHECK or COMMIT until it has a result. A surplus CHECK repeats the result, and a surplus COMMIT is
 * refused. */
static bool repeat_step(struct loader *l, uint32_t shard, bool commits, int64_t *result)
{
    struct pipeline *node = &l->job->node;
    size_t most =
        CHECKS_LEAST + job_window_bytes(l->job, l->sender.window.round_trip_us) / CHECK_BYTES;
    int64_t unfinished = commits ? 0 : -1;
    bool is_fenced = commits && l->source->feed != NULL;

    *result = unfinished;
    for (size_t window = 1; !l->sender.window.refused && *result == unfinished; window = most) {
        if (!may_proceed(l, commits))
            return false;
        while (node->pending < window) {
            begin_command(l->job, l->source->database, shard, commits ? "COMMIT" : "CHECK",
                          2u + commits + is_fenced);
            pipeline_number(node, l->sender.targets[shard].token);
            pipeline_number(node, l->sender.targets[shard].step++);
            if (commits)
                pipeline_number(node, l->keys[shard]);
            if (is_fenced)
                pipeline_number(node, l->source->feed->import_token);
        }
        if (!await(l, node->pending - 1, result))
            return false;
        progress_show(&l->job->progress);
    }
    bool has_committed = commits && !l->sender.window.refused, ok = await(l, 0, &(int64_t){0});

    l->sender.window.refused &= !has_committed;
    return ok;
}

/* Learn how many keys each shard has. The only shard of a database has all, and its COMMIT checks them. That of an import
 * must be one step, because the import's token changes. */
static bool check(struct loader *l)
{
    int64_t missing = (int64_t)l->source->totals.keys;
    bool checks = l->sender.shards > 1 || l->source->feed != NULL;

    l->keys[0] = missing;
    for (uint32_t i = 0; checks && i < l->sender.shards; i++) {
        if (!l->is_open[i] && !repeat_step(l, i, false, &l->keys[i]))
            return false;
        missing -= l->keys[i];
    }
    /* If a shard is open, an earlier attempt has compared the sum. */
    return !checks || l->open_shards > 0 || l->sender.window.refused ||
           routed(l, missing == 0 ? 0 : -ERR_FORMAT);
}

static bool load(struct loader *l)
{
    if (!begin(l))
        return false;
    if (l->open_shards == l->sender.shards)
        return true;
    if (!send_rows(l) || !check(l))
        return false;
    for (uint32_t i = 0; i < l->sender.shards; i++)
        if (!l->is_open[i] && !repeat_step(l, i, true, &(int64_t){0}))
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
        if (!l.sender.window.refused)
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
