/* `clockwise restore --abort`: ends an unfinished restore. It deletes no key that a client can read, unless --replace is given.
 *
 * A linearizable database is opened by a restore of nothing. That needs no right to FLUSHDB, and the leader itself refuses it if
 * the database has keys by then. */
#include "base/err.h"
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

static bool check_gate(struct job *job, int rc)
{
    return rc == 0 || rc == -ERR_VERSION ||
           job_fail(job, "%s: %s", job->node.address, job->node.client.why);
}

bool restore_abort_read_last(struct job *job, uint32_t databases, uint64_t *last)
{
    const struct gate_request gate = {"CW.RESTORE", 0, databases};

    *last = 0;
    return check_gate(job, gate_call(&job->node, &gate, "LAST-ABORT", last));
}

/* A restore that still runs loses its gate first, and so writes nothing after the deletion. */
static bool abort_objects(struct job *job, bool *found)
{
    const struct gate_request any = {"CW.RESTORE", 0, 1};
    uint64_t was_closed = 0;
    int64_t run;

    if (!restore_objects_run(job, &run))
        return false;
    /* Without the marker, a restore has written all keys or none. */
    if (run == 0 && !check_gate(job, gate_call(&job->node, &any, "OPEN", &was_closed)))
        return false;
    if (was_closed && !restore_objects_run(job, &run))
        return false;
    if (run == 0 && !was_closed)
        return true;
    if (run != 0 &&
        (!restore_objects_close(job) || (job->replace && !restore_objects_delete(job)) ||
         !restore_objects_mark(job, 0) || !restore_objects_open(job)))
        return false;
    *found = true;
    if (run != 0 && !job->replace)
        job_warn(job, "database 0 keeps the keys that it has, which may be only a part of the "
                      "backup. A restore with --replace deletes them");
    if (!job->quiet)
        printf("database 0: the restore is aborted%s\n",
               run != 0 && job->replace ? ", and the database is empty" : "");
    return true;
}

bool restore_abort(struct job *job, uint32_t databases)
{
    const struct gate_request mark = {"CW.RESTORE", rand_id() >> 1 | 1, databases};
    bool ok = true, found = false;

    if (job->only != 0 && databases >> job->databases != 0)
        return job_fail(job, "the cluster has no such database: it has databases = %u",
                        job->databases);
    if (!check_gate(job, gate_call(&job->node, &mark, "ABORT", NULL)))
        return false;
    progress_start(&job->progress, "abort", true);
    for (uint32_t database = 0; database < job->databases; database++)
        if (databases & 1u << database)
            ok &= database > 0 || job->db0_linearizable ? abort_rows(job, database, &found)
                                                        : abort_objects(job, &found);
    if (ok && !found && !job->quiet)
        printf("no restore is unfinished, so nothing was changed. One that is still checking its "
               "files will stop\n");
    return ok;
}
