/* See sorted_import.h. */
#include "tools/move/import/sorted_import.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/rand.h"
#include "core/protocol.h"
#include "tools/move/format/psync.h"
#include "tools/move/import/local_objects.h"
#include "tools/move/import/local_target.h"

#include <stdio.h>

/* A smaller source takes about a second anyway. */
#define LEAST_KEYS  20000
#define LEAST_BYTES ((uint64_t)16 << 20)

#define PROBE_US    1000000
#define CONNECTIONS 3

struct sorted_import {
    struct copy *copy;
    struct sorted_import_options options;
    struct copy before;
    struct local_target local;
    struct local_objects objects; /* in its place for an available database */
    bool keeps_collections;
    int error; /* of either */
    uint64_t probed_us;

    struct buf words;
    struct resp_out reply, results;
    bool in_transaction;
    size_t result_count;

    struct job restore;
    struct restore_feed feed;
};

/* The target closes the connection if --end opens the gate. */
static bool proceed(void *import, bool commits)
{
    struct sorted_import *s = import;
    const struct reply *reply;

    if (s->options.renew != NULL) {
        s->feed.import_token = s->options.renew(s->options.arg, commits);
    } else if (s->copy->stop[0] == 0 && (commits || clock_mono_us() - s->probed_us > PROBE_US)) {
        copy_call(s->copy, &s->options.target->lookup, WORDS("CW.BACKUP", slice_str("INFO")),
                  &reply);
        s->probed_us = clock_mono_us();
    }
    return !copy_stopped(s->copy);
}

/* Commands. */

/* Nobody can see a transaction half done, so its commands run at once. */
static int execute(struct sorted_import *s, size_t count, const struct slice *words)
{
    if (slice_is_word(words[0], "multi")) {
        s->in_transaction = true;
        s->result_count = 0;
        resp_ok(&s->reply);
    } else if (slice_is_word(words[0], "exec")) {
        s->in_transaction = false;
        resp_array(&s->reply, s->result_count);
    } else if (s->in_transaction) {
        s->result_count++;
        resp_simple(&s->reply, "QUEUED");
        return local_target_execute(&s->local, count, words, &s->results);
    } else {
        return local_target_execute(&s->local, count, words, &s->reply);
    }
    return 0;
}

static int serve(void *import, struct slice *commands, struct buf *replies)
{
    struct sorted_import *s = import;
    int rc = psync_take_command(commands, &s->words);

    if (rc == 0)
        rc = execute(s, buf_len(&s->words) / sizeof(struct slice),
                     (const struct slice *)buf_head(&s->words));
    rc = rc != 0 ? rc : pipeline_move_reply(&s->reply, replies);
    rc = rc != 0 || s->in_transaction ? rc : pipeline_move_reply(&s->results, replies);
    proceed(s, false);
    s->error = s->copy->stop[0] == 0 ? rc : s->error;
    return rc;
}

void sorted_import_execute(struct sorted_import *s, size_t count, const struct slice *words)
{
    if (s->copy->stop[0] != 0)
        return;
    s->error = local_target_execute(&s->local, count, words, &s->reply);
    if (s->error == 0 && (s->reply.failed || buf_head(&s->reply.buf)[0] == '-'))
        s->error = -ERR_INVAL;
    if (s->error != 0)
        copy_fail(s->copy, COPY_STOP, "%s", err_text(s->error));
    resp_clear(&s->reply);
}

static bool keep(void *import, const struct key *key, const struct copy_value *value)
{
    struct sorted_import *s = import;

    if (!proceed(s, false) || (key->type != KEY_STRING && !s->keeps_collections))
        return s->copy->stop[0] != 0;
    int rc = local_objects_add(&s->objects, key, value);

    s->feed.keys += rc == 0;
    if (rc != 0 && rc != -ERR_AGAIN)
        copy_fail(s->copy, COPY_STOP, "%s", err_text(s->error = rc));
    return rc != -ERR_AGAIN;
}

/* False unless the user has the rights of a restore, and the database can be filled. */
static bool probe(struct sorted_import *s, struct server *target)
{
    struct pipeline *p = &target->lookup;
    const struct reply *reply;

    if (pipeline_call(p, &reply, "CW.BACKUP", "INFO", NULL) != 0 ||
        reply_at(reply, 9)->number < PROTOCOL_ROW_BATCHES)
        return false;
    s->keeps_collections = reply_at(reply, 12)->number != 0;
    if (target->available)
        pipeline_command(p, WORDS("CW.RESTORE", slice_str("GET"), slice_str(JOB_MARKER)));
    else
        pipeline_command(p,
                         WORDS("CW.RESTORE", slice_str("DATABASE"), NUMBER_WORD(target->database),
                               slice_str("SHARD"), slice_str("0"), slice_str("SEED")));
    if (pipeline_read(p, &reply) != 0)
        return false;
    s->feed.seed = (uint64_t)reply->number;
    return reply->type == (target->available ? REPLY_NIL : REPLY_INTEGER);
}

static void free_import(struct sorted_import *s)
{
    if (s->options.target->available)
        local_objects_close(&s->objects);
    else
        local_target_close(&s->local);
    buf_free(&s->words);
    resp_free(&s->reply);
    resp_free(&s->results);
    free(s);
}

struct sorted_import *sorted_import_begin(struct copy *c,
                                          const struct sorted_import_options *options)
{
    struct server *target = options->target;
    struct sorted_import *s;

    if ((options->keys < LEAST_KEYS && options->bytes < LEAST_BYTES) ||
        c->throttle.per_second != 0 || c->stop[0] != 0 || server_count_keys(target) > 0 ||
        (s = malloc(sizeof *s)) == NULL)
        return NULL;
    *s = (struct sorted_import){.copy = c,
                                .options = *options,
                                .before = *c,
                                .local = {.folder = options->spool_directory,
                                          .clock = target,
                                          .keeps_expired = options->renew != NULL},
                                .restore = JOB_INIT("restore")};
    if (!probe(s, target)) {
        free(s);
        return NULL;
    }
    resp_init(&s->reply);
    resp_init(&s->results);
    if ((target->available ? local_objects_open(&s->objects, options->spool_directory)
                           : local_target_open(&s->local, s->feed.seed)) != 0) {
        free_import(s);
        return NULL;
    }
    c->sorts = !target->available;
    c->keep = target->available ? keep : NULL;
    c->keep_arg = s;
    if (c->sorts && options->renew == NULL)
        pipeline_open_local(&c->target.pipe, serve, s);
    return s;
}

/* Rows. */

static int next_row(void *import, bool rewinds, struct archive_row *row, uint32_t *slot)
{
    struct sorted_import *s = import;
    int rc = rewinds ? local_target_rewind(&s->local) : 0;

    return rc != 0 ? rc : local_target_next(&s->local, row, slot);
}

static int next_record(void *import, uint32_t lane, struct slice *record)
{
    struct sorted_head head = {0};
    int rc = head_sorter_next(&((struct sorted_import *)import)->objects.lanes[lane], &head);

    *record = head.value.bytes;
    return rc;
}

/* Its connections enter the gate, so they write nothing once clients may. */
static bool send_objects(struct sorted_import *s)
{
    s->error = local_objects_rewind(&s->objects);
    s->restore.gate = *s->options.target->gate;
    return s->error == 0 && restore_objects_load(&s->restore, 0, &(struct ttl_shift){0}, &s->feed);
}

/* The marker notices a flush from now on, and the status an earlier one. */
static bool confirm(struct sorted_import *s, int64_t run)
{
    struct server *target = s->options.target;
    struct restore_status status;
    char name[SERVER_PROBE_KEY];

    if (s->options.renew != NULL)
        return true;
    marker_set(s->copy, slice_str(probe_key(target, 0, name)));
    if (!restore_rows_status(&s->restore, target->database, &status))
        return false;
    s->restore.is_cancelled =
        restore_rows_count(&status, run, DATA_RESTORE_COMMITTED) < status.shards;
    return !s->restore.is_cancelled;
}

/* The restore prints the reason for a failure. */
static bool send_rows(struct sorted_import *s)
{
    struct server *target = s->options.target;
    struct restore_source source = {.database = target->database, .feed = &s->feed};
    struct job *job = &s->restore;
    int64_t run = (int64_t)(rand_id() >> 2 << 1) | RESTORE_RUN_ORDINARY;
    bool ok = false, has_begun = false, is_lost = true;

    s->feed = (struct restore_feed){s->feed.seed,       s->feed.keys,
                                    .next = next_row,   .next_record = next_record,
                                    .proceed = proceed, .arg = s};
    job->retry_for_us = COPY_RETRY_US;
    job->progress.quiet = true;
    s->copy->progress.text = "sending the sorted keys";
    for (int i = 0; i < CONNECTIONS && !ok && is_lost && s->error == 0 && proceed(s, true); i++) {
        ok =
            job_connect(job, &target->conf) &&
            (target->available ? send_objects(s)
                               : (has_begun = has_begun || restore_rows_begin(job, run, &source)) &&
                                     restore_rows_load(job, run, &source) && confirm(s, run));
        is_lost = job->has_lost_connection || job->node.error != 0;
        job->has_lost_connection = false;
        pipeline_close(&job->node);
    }
    s->copy->progress.text = NULL;
    if (!ok && proceed(s, true) && job->is_cancelled)
        copy_fail(s->copy, COPY_STOP,
                  "database %u of the target was flushed or restored during the import",
                  target->database);
    return ok;
}

bool sorted_import_end(struct sorted_import *s)
{
    struct copy *c = s->copy;

    if (c->sorts && s->options.renew == NULL) {
        pipeline_close(&c->target.pipe);
        c->target.pipe = s->before.target.pipe;
    }
    c->sorts = false;
    c->keep = NULL;
    bool has_arrived = c->stop[0] == 0 && s->error == 0 && send_rows(s);

    if (s->error != 0) {
        c->stop[0] = 0;
        c->disconnected = false;
        copy_note(c, "cannot sort the keys in %s: %s; see --spool", s->options.spool_directory,
                  err_text(s->error));
    }
    if (!has_arrived) {
        c->progress = s->before.progress;
        memcpy(c->moved, s->before.moved, sizeof c->moved);
        c->gone = s->before.gone;
        c->existing = s->before.existing;
        c->leased = s->before.leased;
    }
    bool repeats = !has_arrived && c->stop[0] == 0;

    if (repeats) {
        c->rejected = s->before.rejected;
        c->with_siblings = s->before.with_siblings;
        c->without_field_ttls = s->before.without_field_ttls;
        c->indexes = s->before.indexes;
        copy_note(c, "database %u starts again, with slower commands", s->options.target->database);
    }
    free_import(s);
    return !repeats;
}
