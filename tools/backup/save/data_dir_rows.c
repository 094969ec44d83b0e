/* Copies a linearizable database from the replicas in a data directory, in the pages that a leader would send.
 *
 * The node may have stopped within a transaction across shards, or within the one that ends a split. So all replicas are
 * opened together, and each first installs the intents that another one shows to be committed. */
#include "tools/backup/save/data_dir.h"

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/copy/group_copy.h"
#include "core/linearizable/data/data_evict.h"
#include "core/linearizable/group/group_name.h"
#include "core/linearizable/shard/shard_history.h"
#include "store/offline/offline_replica.h"
#include "tools/backup/save/backup_rows.h"

#include <stdlib.h>

#define PAGE_BYTES ((size_t)256 << 10)

struct shard {
    struct offline_replica *replica; /* NULL: the directory has none that can be used */
    struct data_keyspace keyspace;
    struct data_leader leader;
    struct data_txn txn; /* open as long as the replica */
    struct buf effects;
};

struct database {
    struct job *job;
    uint32_t number;
    uint32_t bits; /* the most that any replica has */
    uint64_t seed;
    struct group_page settings;
    struct shard shards[LIMIT_SHARDS];
    bool lacking[LIMIT_SHARDS];
};

static void close_shard(struct shard *s)
{
    if (s->replica == NULL)
        return;
    data_abort(&s->txn);
    data_evict_close(&s->leader);
    buf_free(&s->effects);
    offline_replica_close(s->replica);
    s->replica = NULL;
}

static bool skip_damage(struct database *d, const struct shard *s, int err)
{
    struct group_name name = group_name(group_of_shard(d->number, (uint32_t)(s - d->shards)));

    return job_skip_damage(d->job, name.text, err);
}

static bool drop_if_failed(struct database *d, struct shard *s)
{
    if (s->replica == NULL || s->txn.error == 0)
        return true;
    close_shard(s);
    return skip_damage(d, s, s->txn.error);
}

static bool open_shard(struct database *d, const char *path, uint32_t index)
{
    struct shard *s = &d->shards[index];
    struct group_id group = group_of_shard(d->number, index);
    bool damaged = false;
    int err = d->job->allow_partial ? offline_replica_salvage(path, group, d->job->archive.path,
                                                              &s->replica, &damaged)
                                    : offline_replica_open(path, group, &s->replica);

    if (err != 0)
        return err == -ERR_NOTFOUND || skip_damage(d, s, err);
    s->keyspace = offline_replica_keyspace(s->replica);
    data_begin(&s->txn, &s->keyspace, &s->effects);
    /* An intent needs the shard's number. Setting it only now keeps the change stream off. */
    s->leader.shard = index;
    s->keyspace.leader = &s->leader;
    return !damaged || skip_damage(d, s, -ERR_CORRUPT);
}

/* Transactions across shards. */

static bool is_committed(struct database *d, struct shard_id id, uint64_t age_ms)
{
    struct data_row_key key;
    struct slice value;

    for (struct shard *s = d->shards; s < d->shards + LIMIT_SHARDS; s++)
        if (s->replica != NULL &&
            (data_txn_get(&s->txn, shard_intent_row(&key, SHARD_TABLE_COMMIT, id), &value) ||
             shard_history_has(&s->txn, age_ms, id)))
            return true;
    return false;
}

static void resolve_intents(struct database *d, struct shard *s)
{
    struct data_row_key key;
    struct slice locks = shard_intent_table(&key, SHARD_TABLE_LOCKS), more;
    struct shard_prepared prepared;
    struct shard_id id;

    for (struct data_row row; s->replica != NULL && data_txn_seek(&s->txn, locks, locks, &row);) {
        if (shard_intent_id(row.key, &id) && slice_take(&row.value, 1, &more) &&
            shard_prepared_unpack(&row.value, &prepared))
            shard_intent_end(&s->txn, id, is_committed(d, id, prepared.age_ms));
        else
            data_txn_fail(&s->txn, -ERR_CORRUPT);
    }
    if (s->replica != NULL)
        shard_intent_discard_staged(&s->txn, NULL, NULL);
}

/* The files. */

/* Close the replicas that a restore or a split is still filling. Returns the first of those with the most bits, or NULL. */
static struct shard *select_shards(struct database *d)
{
    struct shard *newest = NULL;

    for (uint32_t i = 0; i < LIMIT_SHARDS; i++) {
        struct shard *s = &d->shards[i];

        if (s->txn.state.loading || i >> s->txn.state.shard_bits != 0)
            close_shard(s);
        if (s->replica != NULL &&
            (newest == NULL || s->txn.state.shard_bits > newest->txn.state.shard_bits))
            newest = s;
    }
    return newest;
}

/* The replica with a shard's keys, or NULL. One that has missed a split still has the keys of its descendants. One with
 * another seed is from the other side of a restore. */
static struct shard *source_of(struct database *d, uint32_t index)
{
    ASSERT(d->bits <= LIMIT_SHARD_BITS);
    for (uint32_t missed = 0; missed <= d->bits; missed++) {
        uint32_t bits = d->bits - missed;
        struct shard *s = &d->shards[index & ((1u << bits) - 1)];

        if (s->replica != NULL && s->txn.state.shard_bits == bits && s->txn.state.seed == d->seed)
            return s;
    }
    return NULL;
}

/* A failure to read is left in s->txn. */
static bool write_pages(struct job *job, struct shard *s, struct archive_stream *stream)
{
    struct group_copy copy;
    bool ok = true;

    stream->file.revision = s->txn.state.revision;
    group_copy_start(&copy, &s->txn, GROUP_COPY_BACKUP, stream->file.part, stream->file.shard_bits);
    for (bool complete = false; ok && !complete && s->txn.error == 0;) {
        struct group_page page = {0};

        group_copy_page(&copy, &s->txn, PAGE_BYTES, &page);
        struct slice records = buf_slice(&page.records);
        uint64_t heads = backup_rows_count_heads(records);

        ok = job_archive_ok(job, backup_rows_write(stream, records));
        complete = page.complete;
        stream->file.keys += heads;
        job->progress.keys += heads;
        job->progress.bytes += records.len;
        job_advance(job, records.len);
        buf_free(&page.records);
    }
    group_copy_free(&copy);
    return ok;
}

/* A restore needs a file for each shard, so a shard without a source gets an empty one. */
static bool write_file(struct database *d, uint32_t index)
{
    const struct archive_file file = {ARCHIVE_ROWS, d->number, index, d->bits, .seed = d->seed};
    struct shard *s = source_of(d, index);
    struct job *job = d->job;
    struct archive_stream stream;
    bool ok = job_archive_ok(job, archive_write_begin(&stream, &job->archive, file));
    uint64_t empty_bytes = stream.file.bytes;

    ok = ok && (s == NULL || (write_pages(job, s, &stream) && drop_if_failed(d, s)));
    d->lacking[index] = s == NULL || s->replica == NULL;
    if (ok && d->lacking[index]) {
        /* The rows before a damaged one may be parts of values. */
        archive_stream_close(&stream);
        ok = job_archive_ok(job, archive_write_begin(&stream, &job->archive, file));
    }
    if (ok && index == 0)
        ok = job_archive_ok(job, archive_write(&stream, buf_slice(&d->settings.records)));
    bool unwritten = stream.file.revision == 0 && stream.file.bytes == empty_bytes;

    if (d->bits == 0 && (unwritten || d->lacking[0]))
        archive_write_cancel(&stream);
    else
        ok = ok && job_archive_ok(job, archive_write_end(&stream));
    archive_stream_close(&stream);
    return ok;
}

static bool write_files(struct database *d, const struct data_dir *dir)
{
    struct shard *newest = select_shards(d);
    struct job *job = d->job;

    if (newest != NULL) {
        d->bits = (uint32_t)newest->txn.state.shard_bits;
        d->seed = newest->txn.state.seed;
        group_copy_add_config(&newest->txn, &d->settings);
    }
    job->progress.total = 1u << d->bits;
    for (uint32_t i = 0; i < 1u << d->bits; i++) {
        job->progress.done = i;
        if (!write_file(d, i))
            return false;
    }
    if (d->bits == 0) {
        job->archive.partial |= d->lacking[0];
        job->archive.lacking |= (uint32_t)d->lacking[0] << d->number;
        return true;
    }
    return job_note_parts(job, d->number, "shards", d->lacking, 1u << d->bits) &&
           (dir->is_whole_cluster ||
            job_note_missing(job,
                             "the last transactions across the shards of database %u may be torn",
                             d->number));
}

bool data_dir_copy_rows(struct job *job, const struct data_dir *dir, uint32_t database)
{
    struct database *d = calloc(1, sizeof *d);
    struct group_name name = group_name(group_of(database));
    bool ok = true;

    if (d == NULL)
        return job_fail(job, "out of memory");
    d->job = job;
    d->number = database;
    job->progress.label = name.text;
    for (uint32_t i = 0; ok && i < LIMIT_SHARDS; i++)
        ok = open_shard(d, dir->path, i);
    for (uint32_t i = 0; ok && i < LIMIT_SHARDS; i++)
        resolve_intents(d, &d->shards[i]);
    for (uint32_t i = 0; ok && i < LIMIT_SHARDS; i++)
        ok = drop_if_failed(d, &d->shards[i]);
    ok = ok && write_files(d, dir);
    job->progress.label = job->name;
    for (uint32_t i = 0; i < LIMIT_SHARDS; i++)
        close_shard(&d->shards[i]);
    buf_free(&d->settings.records);
    free(d);
    return ok;
}
