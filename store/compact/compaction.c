/* When and how fast one LMDB file is compacted. See compaction.h. */
#include "store/compact/compaction.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "core/space/space.h"
#include "store/fs/file.h"
#include "store/runs/runs_write.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sys/file.h>
#include <unistd.h>

enum {
    MIN_FREE_BYTES = 1 << 20,
    ASKED_SHARE = 4,    /* a request needs this part of the least free bytes, */
    ASKED_PERCENT = 10, /* ... and so much of the file */
    STEP_BYTES = 1 << 20,
    MERGE_TXN_BYTES = 256 << 10,
    CONVERTED_STEPS = 2,     /* a conversion reads more than it writes */
    MERGE_RANGES = 64,       /* that a job looks at */
    STEPS_A_SECOND = 8,      /* at least, so that a full disk is noticed soon at any rate */
    SLACK_SHARE = 8,         /* a copy may be larger than the source's used pages by this part, */
    SLACK_BYTES = 128 << 10, /* ... and by so much */
    SETTLE_US = 2000000,     /* lets a mass deletion finish first */
    LOCK_RETRY_US = 100000,
    CREDIT_US = 100000, /* the loop may start a job this late without lowering the rate */
    REST_US = 60000000  /* after a failure, and for a file that has grown again */
};

static bool has_btree_to_convert(struct compaction_format format, const struct runs_stats *file)
{
    return !file->is_complete &&
           (file->is_converting ||
            runs_policy_converts(file->btree.rows, file->btree.bytes, format.btree_bytes));
}

static bool is_outdated(struct compaction_format format, const struct runs_stats *file)
{
    return (file->runs > 0 && file->least_encoding < format.encoding) ||
           has_btree_to_convert(format, file);
}

/* The loop. */

void compaction_set_format(struct compaction *c, struct compaction_format format,
                           const struct runs_stats *file)
{
    c->format = format;
    c->is_outdated = is_outdated(format, file);
}

void compaction_erase(struct compaction *c)
{
    c->asked = c->erases = true;
}

uint64_t compaction_due(struct compaction *c, const struct compaction_conf *conf, uint64_t now_us,
                        uint64_t file_bytes, uint64_t free_bytes)
{
    uint64_t least = conf->min_free_bytes != 0 ? conf->min_free_bytes : MIN_FREE_BYTES;
    uint64_t unused = free_bytes + c->garbage_bytes;

    if (c->running)
        return c->next_us;
    if (!c->is_outdated && !c->erases &&
        (c->forced ? file_bytes < least
                   : unused < least / ASKED_SHARE || unused * 100 < file_bytes * ASKED_PERCENT))
        c->asked = c->forced = false;
    if (c->asked)
        return c->next_us > now_us + LOCK_RETRY_US ? now_us : c->next_us;
    if (conf->threshold == 0 || free_bytes < least ||
        free_bytes * 100 < file_bytes * conf->threshold) {
        c->sparse_us = 0;
        return COMPACTION_NEVER;
    }
    if (c->sparse_us == 0)
        c->sparse_us = now_us;
    /* Overwrites alone can keep a small file mostly free. Copying it again and again would gain nothing. */
    bool regrown = c->done_us != 0 && file_bytes >= c->done_bytes + least;

    return max_u64(max_u64(c->next_us, c->sparse_us + SETTLE_US),
                   regrown ? c->done_us + REST_US : 0);
}

void compaction_start(struct compaction *c, const struct compaction_conf *conf,
                      uint64_t reserve_bytes, bool cancel)
{
    uint64_t step = conf->step_bytes != 0 ? conf->step_bytes : STEP_BYTES;

    c->job.step_bytes = conf->rate != 0 ? min_u64(step, conf->rate / STEPS_A_SECOND + 1) : step;
    c->job.reserve_bytes = reserve_bytes;
    c->job.cancel = cancel;
    if (c->running)
        return;
    /* An automatic compaction only frees space, which may be urgent. */
    c->job.is_converted = !c->asked;
    c->job.format = c->format;
    c->job.unrecoded.len = c->job.unreplaced.len = 0;
    c->job.erases = c->erases;
    c->job.has_distrusted = c->job.has_replaced = !c->erases;
    c->erases = false;
}

static void note_failure(struct compaction *c, bool asked, const char *kind, uint32_t number)
{
    int err = c->job.status;

    if (asked || !c->failing)
        log_warn("%s %" PRIu32 ": cannot compact its file: %s; the file is unchanged", kind, number,
                 err == -ERR_DISKFULL ? "the disk has too little room for a copy of its rows"
                                      : err_text(err));
    c->failing = true;
}

bool compaction_collect(struct compaction *c, const struct compaction_conf *conf, uint64_t now_us,
                        struct lmdb_env **env, struct compaction_stats *stats, const char *kind,
                        uint32_t number)
{
    struct compaction_job *job = &c->job;
    bool asked = c->asked || job->erases;

    if (job->status == -ERR_BUSY) {
        c->running = false;
        c->erases |= job->erases;
        c->next_us = now_us + LOCK_RETRY_US;
        return false;
    }
    if (!c->running) {
        c->asked = c->erases; /* that request has come since the start of this job */
        c->forced = false;
    }
    /* A job pays for one second at most. */
    c->next_us = token_bucket_take(&c->bandwidth, min_u64(job->copied, conf->rate), conf->rate,
                                   c->running ? CREDIT_US : 0, now_us);
    c->next_us =
        max_u64(c->next_us, copy_throttle_charge_yielding(&c->throttle, job->copied, now_us));
    c->running = job->status == -ERR_AGAIN;
    if (job->status == 0 && !job->cancel) {
        stats->done++;
        stats->freed_bytes += job->freed;
        c->failing = false;
        log_info("%s %" PRIu32 ": compacted its file, which freed %" PRIu64 " bytes", kind, number,
                 job->freed);
    } else if (!c->running) {
        stats->failed++;
        c->next_us = now_us + REST_US;
        if (!job->cancel)
            note_failure(c, asked, kind, number);
    }
    if (job->fresh == NULL)
        return false;
    lmdb_reader_reset(*env);
    job->retired = *env;
    *env = job->fresh;
    job->fresh = NULL;
    c->sparse_us = 0;
    c->done_us = now_us;
    c->done_bytes = lmdb_env_bytes(*env);
    return true;
}

/* The thread. */

/* The supervisor locks the data directory itself. Only a group store that runs alone has no folder of vnodes. */
static int lock_node(struct compaction_job *job, const char *data_dir)
{
    char path[FILE_PATH];

    file_path(path, "%s/vnodes", data_dir);
    int fd = open(file_exists(path) ? path : data_dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    if (fd < 0)
        return err_from_errno(errno);
    if (flock(fd, LOCK_EX | LOCK_NB) != 0) {
        int err = errno == EWOULDBLOCK ? -ERR_BUSY : err_from_errno(errno);

        close(fd);
        return err;
    }
    job->locked = true;
    job->lock_fd = fd;
    return 0;
}

static int check_room(struct compaction_job *job, const struct compaction_file *file)
{
    uint64_t used = lmdb_env_bytes(file->env) - lmdb_env_free_bytes(file->env);
    uint64_t size = used + used / SLACK_SHARE + SLACK_BYTES;
    uint64_t written = job->copy != NULL ? lmdb_env_bytes(lmdb_copy_env(job->copy)) : 0;
    uint64_t room = file_disk_space(file->folder).free_bytes;

    if (!space_admit_copy(room, size, written, job->reserve_bytes, &job->regains_room))
        return -ERR_DISKFULL;
    return 0;
}

/* Rewritten rows enlarge the file until their ranges are merged. That must not take the room of the writes. */
static bool has_room_to_convert(const struct compaction_job *job,
                                const struct compaction_file *file)
{
    return file_disk_space(file->folder).free_bytes + lmdb_env_free_bytes(file->env) >=
           job->reserve_bytes + CONVERTED_STEPS * job->step_bytes +
               runs_policy_merge_bytes(lmdb_env_bytes(file->env));
}

static struct runs_options rewrite_options(const struct compaction_job *job,
                                           const struct compaction_file *file)
{
    return (struct runs_options){.txn_bytes = MERGE_TXN_BYTES,
                                 .batch_bytes = CONVERTED_STEPS * job->step_bytes,
                                 .encoding = job->format.encoding,
                                 .summary_len = file->summary_len,
                                 .shares_dictionaries = file->shares_dictionaries};
}

/* -ERR_AGAIN: this job has done enough. */
static int convert(struct compaction_job *job, const struct compaction_file *file)
{
    const struct runs_options options = rewrite_options(job, file);
    const struct runs_stats stats = runs_measure(file->env);
    int err;

    job->is_converted = !is_outdated(job->format, &stats);
    if (!job->is_converted && !has_room_to_convert(job, file)) {
        log_warn("%s: the disk has too little room to compress the older values; free some space, "
                 "and run clockwise compact again",
                 file->folder);
        job->is_converted = true;
    }
    if (job->is_converted)
        return 0;
    if (has_btree_to_convert(job->format, &stats)) {
        job->copied = min_u64(options.batch_bytes, stats.btree.bytes);
        err = file->convert(file->arg, options.batch_bytes);
    } else {
        err = runs_recode(file->env, &options, &job->unrecoded, &job->copied);
    }
    return err != 0 ? err : -ERR_AGAIN;
}

/* -ERR_AGAIN: this job has done enough. */
static int replace_dictionaries(struct compaction_job *job, const struct compaction_file *file)
{
    const struct runs_options options = rewrite_options(job, file);
    int err = runs_confirm_replacement(file->env);

    job->has_replaced = err == 0;
    if (err != -ERR_STALE)
        return err;
    if (!has_room_to_convert(job, file))
        return -ERR_DISKFULL;
    err = runs_replace_dictionaries(file->env, &options, &job->unreplaced, &job->copied);
    job->has_replaced = err == 0;
    return err != 0 ? err : -ERR_AGAIN;
}

/* A copy would keep the garbage of sorted runs. -ERR_AGAIN: this job has done enough. */
static int merge_runs(struct compaction_job *job, struct lmdb_env *env)
{
    const struct runs_options options = {.txn_bytes = MERGE_TXN_BYTES};
    int err = 0;

    for (int ranges = 0; err == 0 && (int)job->unmerged.table < RUNS_TABLES; ranges++)
        err = job->copied > 0 || ranges == MERGE_RANGES
                  ? -ERR_AGAIN
                  : runs_merge(env, &options, &job->unmerged, &job->copied);
    return err;
}

static int advance(struct compaction_job *job, const struct compaction_file *file)
{
    if (lmdb_env_is_unlocked(file->env))
        return -ERR_DISKFULL;
    int err = job->locked ? 0 : lock_node(job, file->data_dir);

    if (err == 0 && !job->has_distrusted)
        job->has_distrusted = (err = runs_distrust_dictionaries(file->env)) == 0;
    if (err == 0 && !job->has_replaced && (err = replace_dictionaries(job, file)) != 0)
        return err;
    if (err == 0 && !job->is_converted && (err = convert(job, file)) != 0)
        return err;
    if (err == 0 && (err = merge_runs(job, file->env)) != 0)
        return err;
    if (err == 0 && job->erases && job->copy == NULL)
        err = runs_confirm_replacement(file->env);
    if (err == 0)
        err = check_room(job, file);
    if (err == 0 && job->copy == NULL && (err = runs_repair_dictionaries(file->env)) == 0)
        err = lmdb_copy_begin(&job->copy, file->env, file->folder);
    if (err == 0)
        err = lmdb_copy_step(job->copy, job->step_bytes, &job->copied);
    if (err != 0)
        return err == -ERR_AGAIN && job->copy == NULL ? -ERR_IO : err;
    if (file->seal != NULL)
        err = file->seal(file->arg, lmdb_copy_env(job->copy));
    if (err == 0)
        err = lmdb_copy_switch(job->copy, &job->fresh, &job->freed);
    lmdb_copy_end(job->copy);
    job->copy = NULL;
    return err == 0 ? -ERR_AGAIN : err == -ERR_AGAIN ? -ERR_IO : err;
}

struct lmdb_env *compaction_run(struct compaction *c, const struct compaction_file *file)
{
    struct compaction_job *job = &c->job;

    ASSERT(job->fresh == NULL);
    job->copied = 0;
    job->status = job->cancel || job->retired != NULL ? 0 : advance(job, file);
    if (job->status != -ERR_AGAIN)
        compaction_close(c);
    return job->fresh;
}

void compaction_close(struct compaction *c)
{
    struct compaction_job *job = &c->job;

    lmdb_copy_end(job->copy);
    lmdb_env_close(job->fresh);
    lmdb_env_close(job->retired);
    if (job->locked)
        close(job->lock_fd);
    job->copy = NULL;
    job->fresh = job->retired = NULL;
    job->locked = false;
    job->unmerged = (struct runs_place){0};
}
