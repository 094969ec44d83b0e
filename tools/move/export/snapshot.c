/* Takes a backup of one database, and copies its keys to the file of an export. See snapshot.h. */
#include "tools/move/export/snapshot.h"

#include "base/err.h"
#include "tools/backup/save/backup_rows.h"
#include "tools/move/copy/rdb_output.h"
#include "tools/move/export/local_shard.h"

#include <unistd.h>

#define BATCH_KEYS       1024
#define BATCH_NAME_BYTES ((size_t)1 << 20)

#define ALTERNATIVE "; --scan needs no temporary copy, but does not show one moment"

struct snapshot {
    struct copy *copy;
    char *folder;
    struct job backup;
    uint64_t taken_ms; /* by the source's clock */
    struct local_shard shard;
};

bool snapshot_is_allowed(struct copy *c)
{
    const struct reply *reply;

    copy_call(c, &c->source.pipe, WORDS("CW.BACKUP", slice_str("INFO")), &reply);
    if (!server_refuses(reply))
        return true;
    copy_note(c,
              "scanning database %u, so the file shows one moment only if no client writes; for a "
              "snapshot, the user needs +cw.backup and access to all databases",
              c->source.database);
    return false;
}

/* The backup prints the reason for a failure. */
static bool take_backup(struct snapshot *s)
{
    struct job *backup = &s->backup;
    struct copy *c = s->copy;

    backup->retry_for_us = c->retry_us;
    backup->throttle = c->throttle;
    backup->interrupted = &copy_interrupted;
    progress_clear(&c->progress);
    progress_start(&backup->progress, "export", c->progress.quiet);
    bool is_taken =
        job_connect(backup, &c->source.conf) && backup_rows_copy(backup, c->source.database);

    c->disconnected = !is_taken && !copy_interrupted && backup->node.error != 0;
    s->taken_ms = c->source.clock_known ? (uint64_t)server_now_ms(&c->source) : backup->started_ms;
    progress_clear(&backup->progress);
    pipeline_close(&backup->node);
    return is_taken;
}

/* Stops the copy after an error of the scratch file. */
static bool check(struct snapshot *s, int rc)
{
    if (rc != 0)
        copy_fail(s->copy, COPY_STOP, "cannot use the temporary copy in %s: %s" ALTERNATIVE,
                  s->folder, err_text(rc));
    return !copy_stopped(s->copy);
}

/* It deletes the backup's file, which makes room for the export's. */
static bool load_shard(struct snapshot *s, const struct archive_file *file)
{
    struct archive *archive = &s->backup.archive;
    struct archive_stream stream;
    struct slice records;
    char name[ARCHIVE_NAME];
    bool is_intact = archive_read_begin(&stream, archive, file);

    s->copy->progress.text = "sorting the snapshot";
    do
        is_intact = is_intact && archive_read(&stream, &records);
    while (is_intact && records.len > 0 && check(s, local_shard_load(&s->shard, records)));
    s->copy->progress.text = NULL;
    if (!is_intact)
        copy_fail(s->copy, COPY_STOP, "%s", archive->why);
    archive_stream_close(&stream);
    unlinkat(archive->dir, archive_file_name(file, name), 0);
    return !copy_stopped(s->copy);
}

/* Returns the number of keys that the shard has. */
static uint64_t copy_keys(struct snapshot *s)
{
    struct reply keys[1 + BATCH_KEYS] = {{.type = REPLY_ARRAY, .span = 1}};
    struct copy *c = s->copy;
    uint64_t count = 0, name_bytes = 0;
    enum local_key state;
    struct key key = {0};
    int rc;

    while ((rc = local_shard_next_key(&s->shard, &key.name, &state)) != -ERR_NOTFOUND &&
           check(s, rc)) {
        count++;
        if (!copy_matches(c, key.name))
            continue;
        if (state != LOCAL_KEY_LIVE) {
            copy_report(c, &key, state == LOCAL_KEY_LEASED ? COPY_LEASED : COPY_GONE);
            continue;
        }
        keys[keys->span++] = (struct reply){REPLY_STRING, 1, 0, key.name};
        name_bytes += key.name.len;
        if (keys->span > BATCH_KEYS || name_bytes > BATCH_NAME_BYTES) {
            batch_copy_keys(c, keys, NULL, NULL);
            keys->span = 1;
            name_bytes = 0;
        }
    }
    batch_copy_keys(c, keys, NULL, NULL);
    return count;
}

/* The shard takes the place of the source meanwhile. The rate limit protects only the cluster. */
static void export_shard(struct snapshot *s, const struct archive_file *file)
{
    struct copy *c = s->copy;
    const struct server cluster = c->source;
    const struct throttle throttle = c->throttle;

    c->throttle = (struct throttle){0};
    c->source = (struct server){.database = cluster.database,
                                .frozen_ms = (int64_t)s->taken_ms,
                                .lacks_leases = true,
                                .expiretime = true,
                                .field_ttls = s->backup.archive.has_field_expiry,
                                .field_ttl_command = "HPEXPIRETIME",
                                .clock_known = true,
                                .ahead_ms = c->target.ahead_ms};
    pipeline_open_local(&c->source.pipe, local_shard_serve, &s->shard);
    pipeline_open_local(&c->source.lookup, local_shard_serve, &s->shard);
    if (check(s, local_shard_open(&s->shard, s->folder, file->seed, s->taken_ms)) &&
        load_shard(s, file) && copy_keys(s) != file->keys)
        check(s, -ERR_CORRUPT);
    local_shard_close(&s->shard);
    pipeline_close(&c->source.pipe);
    pipeline_close(&c->source.lookup);
    c->source = cluster;
    c->throttle = throttle;
}

void snapshot_export(struct copy *c)
{
    struct snapshot s = {.copy = c, .backup = JOB_INIT("export")};
    struct archive *archive = &s.backup.archive;

    if (copy_stopped(c))
        return;
    const char *file = c->output->temporary;

    /* A backup refuses a path that looks like a remote, such as db:1.rdb. */
    if (asprintf(&s.folder, "%s%s.snapshot", file[0] == '/' ? "" : "./", file) < 0) {
        copy_fail(c, COPY_STOP, "%s", err_text(-ERR_NOMEM));
        return;
    }
    if (archive_create(archive, s.folder)) {
        if (!take_backup(&s) && !copy_stopped(c))
            copy_fail(c, COPY_STOP, "cannot take a snapshot of database %u" ALTERNATIVE,
                      c->source.database);
        for (uint32_t i = 0; i < archive->count && !copy_stopped(c); i++)
            export_shard(&s, &archive->files[i]);
        archive_discard(archive);
    } else {
        copy_fail(c, COPY_STOP, "%s", archive->why);
    }
    archive_close(archive);
    free(s.folder);
}
