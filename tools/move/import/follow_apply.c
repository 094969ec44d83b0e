/* Turns a primary's spool into the commands of each database. */
#include "tools/move/import/follow.h"

#include "base/err.h"
#include "base/number.h"
#include "core/command/command_keys.h"
#include "tools/move/copy/rebuild.h"
#include "tools/move/format/psync.h"
#include "tools/move/import/indexes.h"
#include "tools/move/import/sorted_import.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

#define READ_BYTES ((uint64_t)256 << 10)
#define FREE_BYTES ((uint64_t)16 << 20) /* of the spool file at a time */
#define NAME_BYTES 64                   /* of a command in a message */

/* The target of a database in which the source has keys. A database that is not followed is reported once. */
static struct follow_target *target_for_keys(struct follow *f, uint32_t database)
{
    struct follow_target *t = follow_target_of(f, database);
    const uint32_t *reported = (const uint32_t *)buf_head(&f->unfollowed);
    struct copy *c = f->copy;

    if (t != NULL) {
        t->is_used = true;
        return t;
    }
    for (size_t i = 0; i < buf_len(&f->unfollowed) / sizeof *reported; i++) {
        if (reported[i] == database)
            return NULL;
    }
    copy_append(c, &f->unfollowed, &database, sizeof database);
    if (c->all_databases) {
        progress_clear(&c->progress);
        printf("not moved: database %u: the target has no such linearizable database\n", database);
        c->databases_left++;
    } else {
        copy_note(c, "the source also has keys in database %u; see --all-databases", database);
    }
    return NULL;
}

/* The streams of two primaries have no order, so a key must stay with one of them. */
static void require_owner(struct follow *f, const struct follow_source *s, struct slice key)
{
    if (!follow_source_owns(f, s, key))
        copy_fail(f->copy, COPY_STOP,
                  "slots of the Redis Cluster are moving to %s; wait until that has ended",
                  s->control.address);
}

static bool may_replace_libraries(const struct follow *f)
{
    return f->copy->replace || !f->had_libraries;
}

/* Snapshots. Batches take effect once, so a large value needs no staging name. */

struct loader {
    struct follow *follow;
    struct follow_target *target;
    struct sorted_import *sorted; /* takes the commands instead, or NULL */
};

static void send_command(void *loader, size_t count, const struct slice *words)
{
    const struct loader *l = loader;

    if (l->sorted != NULL)
        sorted_import_execute(l->sorted, count, words);
    else
        writer_add(&l->target->writer, count, words);
    for (size_t i = 1; i < count; i++)
        l->follow->copy->progress.bytes += words[i].len;
    follow_target_send_full(l->follow);
}

static bool keep_lease(void *follow)
{
    follow_target_renew_all(follow);
    return !copy_stopped(((struct follow *)follow)->copy);
}

static enum copy_result load_key(const struct rebuild *r, const struct rdb_record *record,
                                 struct key *key)
{
    key->replace = true;
    if (rebuild_is_light(record))
        return rebuild_small(r, record, key);
    enum copy_result result = rebuild_large(r, record, key->name);

    if (result == COPY_OK && key->expires_ms != 0)
        r->send(r->arg, WORDS("PEXPIREAT", key->name, NUMBER_WORD(key->expires_ms)));
    return result;
}

static void load_keys(struct loader *l, const struct follow_source *s, const struct rebuild *r)
{
    struct rdb_cursor cursor = {.database = l->target->source_database};
    struct copy *c = r->copy;
    struct rdb_record record;
    struct key key;

    c->listed_database = cursor.database;
    while (c->stop[0] == 0 && rdb_file_next(r->file, &cursor, &record)) {
        enum copy_result result = rebuild_describe(r, &record, &key);

        if (!copy_matches(c, key.name))
            continue;
        require_owner(l->follow, s, key.name);
        if (result == COPY_OK)
            result = load_key(r, &record, &key);
        copy_report(c, &key, result);
        /* A later write would create a part of this key, or derive another key from it. Only a module writes its own type. */
        if (result == COPY_REJECTED && key.type != KEY_TYPES)
            copy_fail(c, COPY_STOP,
                      "cannot follow a key that is not moved; change it at the source, or %s",
                      c->alternative);
    }
}

static int64_t renew(void *loader, bool commits)
{
    const struct loader *l = loader;

    (commits ? follow_target_commit_all : follow_target_renew_all)(l->follow);
    return l->target->writer.token;
}

static void load_target(struct loader *l, struct follow_source *s, const struct rebuild *r)
{
    struct follow_target *t = l->target;
    struct sorted_import_options options = {.target = &t->writer.server,
                                            .spool_directory = l->follow->options->spool_directory,
                                            .renew = renew,
                                            .arg = l};
    size_t count;
    const struct rdb_section *sections = rdb_file_sections(r->file, &count);

    for (size_t i = 0; i < count; i++) {
        options.keys += sections[i].database == t->source_database ? sections[i].records : 0;
        options.bytes +=
            sections[i].database == t->source_database ? sections[i].end - sections[i].start : 0;
    }
    /* The other primaries of a Redis Cluster would find the database in use. */
    if (options.keys > 0 && l->follow->source_count == 1) {
        follow_target_commit_all(l->follow);
        l->sorted = sorted_import_begin(r->copy, &options);
    }
    load_keys(l, s, r);
    struct sorted_import *sorted = l->sorted;

    l->sorted = NULL;
    if (sorted != NULL && !sorted_import_end(sorted)) {
        r->file->failed = false;
        follow_target_flush(l->follow, t, s);
        load_keys(l, s, r);
    }
}

static void count_keys(struct follow *f, const struct rdb_file *file)
{
    struct progress *progress = &f->copy->progress;
    size_t count;
    const struct rdb_section *sections = rdb_file_sections(file, &count);

    for (size_t i = 0; i < count; i++) {
        if (sections[i].database != RDB_FUNCTIONS &&
            target_for_keys(f, sections[i].database) != NULL && f->copy->match == NULL)
            progress->total += sections[i].records;
    }
}

/* A killed run may have stored no position, with which the receiver could detect a restart. Its keys may still be the last copy. */
static void refuse_empty_restart(struct follow *f, struct follow_source *s,
                                 const struct rdb_file *file)
{
    size_t sections;

    rdb_file_sections(file, &sections);
    if (!s->has_keys || s->applied.id[0] != 0 || sections > 0 || f->options->resyncs)
        return;
    follow_target_commit_all(f);
    for (struct follow_target *t = f->targets; t < f->targets + f->target_count; t++) {
        if (t->is_used && follow_target_has_keys(f, t, s))
            follow_source_refuse_snapshot(f, s);
    }
}

/* No key is left out because it has expired: the stream may renew it, and otherwise deletes it. */
void follow_apply_snapshot(struct follow *f, struct follow_source *s, struct rdb_file *file)
{
    struct copy *c = f->copy;
    struct loader loader = {.follow = f};
    const struct rebuild rebuild = {.copy = c, .file = file, .send = send_command, .arg = &loader};

    file->proceed = keep_lease;
    file->proceed_arg = f;
    count_keys(f, file);
    s->inconsistent = true;
    s->drained = false;
    c->progress.text = "deleting the old keys";
    for (size_t i = 0; i < f->target_count; i++) {
        f->targets[i].stored[s->index] = (struct source_position){0};
        if (s->has_keys)
            follow_target_flush(f, &f->targets[i], s);
    }
    s->has_keys = true;
    c->progress.text = NULL;
    indexes_from_file(c, file);
    if (s->index == 0)
        functions_from_file(c, file, may_replace_libraries(f) ? FUNCTIONS_REPLACE : FUNCTIONS_ADD);
    for (loader.target = f->targets; loader.target < f->targets + f->target_count; loader.target++)
        load_target(&loader, s, &rebuild);
    rebuild_check_file(&rebuild);
    s->applied = (struct source_position){.offset = s->status.spool.start,
                                          .database = file->stream_database,
                                          .written = s->status.spool.start};
    s->inconsistent = false;
    f->renewed_us = 0; /* so that every database stores the position now */
}

static void load_snapshot(struct follow *f, struct follow_source *s)
{
    const struct spool *spool = &s->status.spool;
    struct copy *c = f->copy;
    struct rdb_file file = {
        .fd = spool->fd, .size = spool->snapshot_bytes, .proceed = keep_lease, .proceed_arg = f};

    c->progress.text = "checking the snapshot";
    rdb_file_check(&file);
    rebuild_check_file(&(struct rebuild){.copy = c, .file = &file});
    refuse_empty_restart(f, s, &file);
    if ((s->generation != 0 || f->resumes) && c->stop[0] == 0)
        copy_note(c,
                  "%s cannot continue its stream, so a new snapshot replaces its keys; a larger "
                  "repl-backlog-size bridges longer breaks",
                  s->control.address);
    follow_apply_snapshot(f, s, &file);
    rdb_file_free(&file);
}

/* The stream. */

/* Has the database not applied the current transaction in an earlier run? */
static bool needs(const struct follow_target *t, const struct follow_source *s)
{
    return t != NULL && t->stored[s->index].offset <= s->applied.offset;
}

/* Libraries belong to no database, so no batch can change them. Instead each change is made repeatable. */
static void change_functions(struct follow *f, const struct psync_command *command)
{
    const struct slice *words = command->words, last = words[command->count - 1];
    bool restores = slice_is_word(words[1], "restore") && command->count > 2;
    bool flushes = slice_is_word(restores ? last : words[1], "flush");
    struct copy *c = f->copy;
    const struct reply *reply;
    enum copy_result result;

    if (slice_is_word(words[1], "load")) {
        functions_load(c, last, command->count > 3 || may_replace_libraries(f));
        return;
    }
    if (flushes && f->had_libraries) {
        copy_note(c, "the source has flushed its functions; the target keeps its libraries, "
                     "because it had some before this run");
        if (!restores)
            return;
        flushes = false;
    }
    if (restores && !flushes)
        result = copy_call(
            c, &c->target.lookup, 4,
            (const struct slice[]){words[0], words[1], words[2], slice_str("REPLACE")}, &reply);
    else
        result = copy_call(c, &c->target.lookup, command->count, words, &reply);
    if (result != COPY_OK && !reply_is_error(reply, "ERR Library not found"))
        copy_fail(c, COPY_STOP, "cannot follow FUNCTION: %s; %s", c->why, c->alternative);
}

static void apply_write(struct follow *f, struct follow_source *s,
                        const struct psync_command *command)
{
    struct follow_target *t = target_for_keys(f, s->applied.database);

    s->has_written |= t != NULL;
    if (!needs(t, s))
        return;
    if (f->is_cluster)
        require_owner(
            f, s,
            command->words[command_keys_next(command->line, command->count, command->words, 0)]);
    writer_add(&t->writer, command->count, command->words);
    f->copy->followed++;
}

static void apply_steps(struct follow *f, struct follow_source *s,
                        const struct psync_command *command)
{
    struct slice words[PSYNC_STEP_WORDS];
    struct psync_command step = {.words = words};

    for (uint32_t i = 0; (step.count = psync_step(command, i, words)) > 0; i++) {
        enum psync_action action = psync_classify(&step, s->applied.database, f->copy->match);

        ASSERT(action == PSYNC_WRITE || action == PSYNC_IGNORE);
        if (action == PSYNC_WRITE)
            apply_write(f, s, &step);
    }
}

/* The copy is exact, but the application would get an error after the switch. */
static void report_lacked(struct follow *f, const char *what)
{
    const char *const *reported = (const char *const *)buf_head(&f->lacked);

    for (size_t i = 0; i < buf_len(&f->lacked) / sizeof *reported; i++) {
        if (strcmp(reported[i], what) == 0)
            return;
    }
    copy_append(f->copy, &f->lacked, &what, sizeof what);
    copy_note(f->copy,
              "a client of the source uses %s, which Clockwise lacks; the tool translates it, but "
              "change that client before the switch",
              what);
}

/* The command is in f->words. */
static void apply_command(struct follow *f, struct follow_source *s)
{
    struct psync_command command = {.words = (struct slice *)buf_head(&f->words),
                                    .count = (uint32_t)(buf_len(&f->words) / sizeof(struct slice))};
    enum psync_action action = psync_classify(&command, s->applied.database, f->copy->match);

    if (command.lacked != NULL && action != PSYNC_REFUSED &&
        follow_target_of(f, s->applied.database) != NULL)
        report_lacked(f, command.lacked);
    s->has_written |=
        action == PSYNC_FLUSHDB || action == PSYNC_FLUSHALL || action == PSYNC_FUNCTION;
    switch (action) {
    case PSYNC_IGNORE:
        break;
    case PSYNC_SELECT:
        s->applied.database = command.databases[0];
        break;
    case PSYNC_WRITE:
        apply_write(f, s, &command);
        break;
    case PSYNC_STEPS:
        apply_steps(f, s, &command);
        break;
    case PSYNC_FLUSHDB:
    case PSYNC_FLUSHALL:
        for (struct follow_target *t = f->targets; t < f->targets + f->target_count; t++) {
            if (needs(t, s) &&
                (action == PSYNC_FLUSHALL || t->source_database == s->applied.database))
                follow_target_flush(f, t, s);
        }
        break;
    case PSYNC_FUNCTION:
        /* Each primary of a cluster gets the same changes, at its own time. */
        if (f->copy->match == NULL && s->index == 0)
            change_functions(f, &command);
        break;
    case PSYNC_REFUSED:
        if ((follow_target_of(f, command.databases[0]) != NULL ||
             follow_target_of(f, command.databases[1]) != NULL) &&
            (!command.has_unknown_keys ||
             follow_source_may_match(f, s, command.count, command.words)))
            copy_fail(f->copy, COPY_STOP,
                      "cannot follow %.*s: %s; avoid it during the import, or " COPY_WITHOUT_FOLLOW,
                      (int)min_u64(command.words[0].len, NAME_BYTES),
                      (const char *)command.words[0].data, command.why);
    }
}

static void apply_transaction(struct follow *f, struct follow_source *s, struct slice transaction)
{
    struct slice rest = transaction;
    bool is_multi = slice_is_word(*(const struct slice *)buf_head(&f->words), "exec");

    if (!is_multi)
        apply_command(f, s);
    while (is_multi && rest.len > 0 && f->copy->stop[0] == 0) {
        int rc = psync_take_command(&rest, &f->words);

        ASSERT(rc == 0); /* it has been parsed before, into the same buffer */
        apply_command(f, s);
    }
    s->applied.offset += transaction.len;
    if (s->has_written)
        s->applied.written = s->applied.offset;
    s->has_written = false;
    if (s->inconsistent)
        f->renewed_us = 0;
    s->inconsistent = false;
    follow_target_send_full(f);
    follow_target_renew_all(f); /* changes of functions take long, and fill no batch */
}

/* An incomplete transaction is parsed again, so each read doubles it if the spool has that much. */
static bool read_spool(struct follow *f, struct follow_source *s)
{
    const struct spool *spool = &s->status.spool;
    uint64_t offset = s->applied.offset + buf_len(&s->input);
    uint64_t len = min_u64(spool->end - offset, max_u64(READ_BYTES, buf_len(&s->input)));
    uint64_t at = spool->snapshot_bytes + (offset - spool->start);

    ASSERT(spool->start <= offset && offset <= spool->end);
    /* On a file system without holes the file only grows. */
    if (at - s->freed >= FREE_BYTES) {
        (void)fallocate(spool->fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, 0, (off_t)at);
        s->freed = at;
    }
    if (len == 0)
        return false;
    buf_shrink(&s->input, 4 * READ_BYTES);
    uint8_t *room = buf_reserve(&s->input, len);
    ssize_t n = room != NULL ? pread(spool->fd, room, len, (off_t)at) : -1;

    if (n > 0)
        buf_filled(&s->input, (size_t)n);
    else
        copy_fail(f->copy, COPY_STOP, "cannot read the spool file: %s", strerror(errno));
    return n > 0;
}

bool follow_apply(struct follow *f, struct follow_source *s)
{
    const struct spool *spool = &s->status.spool;
    struct copy *c = f->copy;
    struct slice transaction;
    int rc = 0;

    if (spool->generation == 0 || c->stop[0] != 0)
        return false;
    if (spool->generation != s->generation) {
        if (spool->has_snapshot)
            load_snapshot(f, s);
        s->generation = spool->generation;
        s->freed = 0;
        buf_clear(&s->input);
    }
    /* A promoted replica has a new ID for the same history. */
    memcpy(s->applied.id, spool->id, sizeof s->applied.id);
    if (!read_spool(f, s))
        return false;
    struct slice rest = buf_slice(&s->input);

    while (c->stop[0] == 0 && (rc = psync_take_transaction(&rest, &f->words, &transaction)) == 0)
        apply_transaction(f, s, transaction);
    buf_consume(&s->input, buf_len(&s->input) - rest.len);
    if (rc != -ERR_AGAIN || rest.len > LIMIT_GROUP_LARGE)
        copy_fail(c, COPY_STOP, "cannot follow %s at offset %" PRIu64 ": %s; %s",
                  s->control.address, s->applied.offset,
                  rc == -ERR_AGAIN ? "a transaction has over 1 GiB" : err_text(rc), c->alternative);
    return true;
}
