/* `clockwise backup`: copies a serving cluster into a directory, or checks such a copy. */
#include "base/err.h"
#include "tools/backup/backup_rows.h"
#include "tools/backup/key_scan.h"
#include "tools/backup/scripts.h"

#include "base/rand.h"
#include "core/object/object_backup.h"

#include <signal.h>
#include <stdio.h>

#define BLOCK_BYTES ((size_t)128 << 10)

static struct job job = JOB_INIT("backup");

/* An available database 0. */

struct objects {
    struct archive_stream stream;
    struct buf block, siblings;
};

static bool write_block(struct objects *o)
{
    struct slice records = buf_slice(&o->block);

    buf_clear(&o->block);
    if (!job_archive_ok(&job, archive_write(&o->stream, records)))
        return false;
    job.progress.bytes += records.len;
    job_advance(&job, records.len);
    return true;
}

static bool add_object(void *arg, const struct object *object)
{
    struct objects *o = arg;

    if (slice_equal(object->key, slice_str(JOB_MARKER)))
        return job_fail(&job,
                        "a restore of this cluster is unfinished: run clockwise restore again, "
                        "or delete the key " JOB_MARKER " to keep the data as it is");
    buf_clear(&o->siblings);
    int rc = object_backup_encode(object, job.started_ms, &o->siblings);

    if (rc != 0)
        return job_fail(&job, "cannot save a key of database 0: %s", err_text(rc));
    if (buf_len(&o->siblings) == 0) /* its mergeable siblings add up to nothing */
        return true;
    if (archive_add_object(&o->block, &(struct archive_object){ARCHIVE_TYPE_SIBLINGS, object->key,
                                                               buf_slice(&o->siblings)}) != 0)
        return job_fail(&job, "out of memory");
    o->stream.file.keys++;
    job.progress.keys++;
    return buf_len(&o->block) < BLOCK_BYTES || write_block(o);
}

static bool copy_objects(void)
{
    uint32_t per_part = job.partitions / ARCHIVE_PARTS;
    struct key_scan *scan = key_scan_open(&job);
    struct objects o = {0};
    bool ok = scan != NULL;

    job.progress.label = "database 0";
    job.progress.total = job.partitions;
    for (uint32_t part = 0; ok && part < ARCHIVE_PARTS; part++) {
        struct archive_file file = {.kind = ARCHIVE_OBJECTS, .part = part};

        ok = job_archive_ok(&job, archive_write_begin(&o.stream, &job.archive, file));
        for (uint32_t i = part * per_part; ok && i < (part + 1) * per_part; i++) {
            job.progress.done = i;
            ok = key_scan_partition(scan, i, add_object, &o);
        }
        ok = ok && write_block(&o) && job_archive_ok(&job, archive_write_end(&o.stream));
        archive_stream_close(&o.stream);
    }
    buf_free(&o.block);
    buf_free(&o.siblings);
    key_scan_close(scan);
    return ok;
}

static bool copy_cluster(void)
{
    struct archive *a = &job.archive;

    a->id = rand_id();
    a->started_ms = job.started_ms;
    a->databases = job.databases;
    a->db0_linearizable = job.db0_linearizable;
    snprintf(a->cluster, sizeof a->cluster, "%s", job.cluster);
    progress_start(&job.progress, "backup", job.quiet);
    if (!job.db0_linearizable && !copy_objects())
        return false;
    for (uint32_t database = !job.db0_linearizable; database < job.databases; database++)
        if (!backup_rows_copy(&job, database))
            return false;
    return scripts_copy(&job) && job_archive_ok(&job, archive_finish(a));
}

static bool take_backup(const struct subcommand_call *call)
{
    /* A limit on the size of files is then an error like a full disk. */
    signal(SIGXFSZ, SIG_IGN);
    bool created = job_connect(&job, &call->node) &&
                   job_archive_ok(&job, archive_create(&job.archive, call->args[0]));
    bool ok = created && copy_cluster();

    if (created && !ok) {
        archive_discard(&job.archive);
        job_fail(&job, "the backup has failed, and its files are deleted");
    }
    pipeline_close(&job.node);
    return ok;
}

static int run(const struct subcommand_call *call)
{
    if (call->count != 1)
        return subcommand_usage(job.name, "backup needs one directory");
    bool ok = job.verify ? job_verify(&job, call->args[0]) : take_backup(call);

    if (ok && !job.verify)
        job_warn_partial(&job);
    if (ok)
        job_summary(&job, job.verify ? "verified" : "backed up");
    archive_close(&job.archive);
    return ok ? STATUS_OK : job.status;
}

static int option(int val, const char *argument)
{
    return job_option(&job, val, argument);
}

static const struct option options[] = {{"verify", no_argument, NULL, JOB_VERIFY},
                                        {"allow-partial", no_argument, NULL, JOB_ALLOW_PARTIAL},
                                        {"rate", required_argument, NULL, JOB_RATE},
                                        {"retry-for", required_argument, NULL, JOB_RETRY_FOR},
                                        {"quiet", no_argument, NULL, JOB_QUIET},
                                        {0}};

const struct subcommand subcommand_backup = {
    .name = "backup",
    .help =
        "usage: clockwise [CONNECTION OPTIONS] backup [OPTIONS] DIR\n"
        "       clockwise backup --verify DIR\n"
        "\n"
        "Copy all databases of a serving cluster into the new or empty directory DIR. The backup\n"
        "holds every write that was acknowledged before it began, also with one node down.\n"
        "\n"
        "  --verify             check the files in DIR instead, and name the databases that a\n"
        "                       partial backup lacks; needs no node\n"
        "  --allow-partial      if too many nodes are down, copy what is "
        "reachable\n" JOB_OPTIONS_HELP "\n"
        "Exit status: 0 done, 1 failed, 2 cannot connect or log in, 64 wrong usage.\n",
    .options = options,
    .option = option,
    .run = run};
