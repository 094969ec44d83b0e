/* `clockwise restore --abort`: ends an unfinished restore. It deletes no key that a client can read, unless --replace is given.
 *
 * A linearizable database is opened by a restore of nothing. That needs no right to FLUSHDB, and the leader itself refuses it if
 * the database has keys by then. */
#include "base/rand.h"
#include "tools/backup/restore/restore.h"

#include <stdio.h>

static bool abort_rows(struct job *job, uint32_t database, bool *found)
{
    struct restore_source nothing = {.database = database};
    struct restore_status status;

    if (!restore_rows_status(job, database, &status))
        return false;
    if (restore_rows_count(&status, 0, DATA_RESTORE_LOADING) == 0)
        return true;
    if (status.keys > 0 && !job->replace)
        return job_fail(
            job,
            "some shards of database %u serve keys, and others are still loading. Repeat the "
            "restore, or pass --abort --replace to delete those keys",
            database);
    int64_t run = RESTORE_RUN_SELECTIVE | (int64_t)(rand_id() >> 3 << 2) |
                  (status.keys > 0 ? RESTORE_RUN_REPLACES : 0);

    if (!restore_rows_begin(job, run, &nothing) || !restore_rows_load(job, run, &nothing))
        return false;
    *found = true;
    if (!job->quiet)
        printf("database %u: the restore is aborted, and the database is empty\n", database);
    return true;
}

static bool abort_objects(struct job *job, bool *found)
{
    int64_t run;

    if (!restore_objects_run(job, &run))
        return false;
    if (run == 0)
        return true;
    if ((job->replace && !restore_objects_delete(job)) || !restore_objects_mark(job, 0))
        return false;
    *found = true;
    if (!job->replace)
        job_warn(job, "database 0 keeps the part of the backup that had arrived, because clients "
                      "may have written "
                      "to it too. A restore with --replace deletes its keys");
    if (!job->quiet)
        printf("database 0: the restore is aborted%s\n",
               job->replace ? ", and the database is empty" : "");
    return true;
}

bool restore_abort(struct job *job, uint32_t databases)
{
    bool ok = true, found = false;

    if (job->only != 0 && databases >> job->databases != 0)
        return job_fail(job, "the cluster has no such database: it has databases = %u",
                        job->databases);
    progress_start(&job->progress, "abort", true);
    for (uint32_t database = 0; database < job->databases; database++)
        if (databases & 1u << database)
            ok &= database > 0 || job->db0_linearizable ? abort_rows(job, database, &found)
                                                        : abort_objects(job, &found);
    if (ok && !found && !job->quiet)
        printf("no restore is unfinished, so nothing was changed\n");
    return ok;
}
