/* Copies database 0, the scripts and the users of a data directory. See data_dir.h. */
#include "tools/backup/save/data_dir.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/rand.h"
#include "store/fs/catalog_file.h"
#include "store/fs/file.h"
#include "store/offline/offline_vnodes.h"
#include "tools/backup/cluster/backup_users.h"
#include "tools/backup/cluster/scripts.h"
#include "tools/backup/save/backup_objects.h"

#include <stdio.h>

/* A directory of an earlier protocol stores only the users that commands have changed. */
#define ORDERED_USERS_SINCE 8

bool data_dir_begin(struct job *job, struct data_dir *dir)
{
    if (!data_dir_open(dir))
        return job_fail(job, "%s", dir->why);
    job->db0_linearizable = dir->db0_linearizable;
    job->partitions = dir->partitions;
    job->databases = dir->databases;
    job->started_ms = clock_wall_ms();
    /* Only the configuration has the name. */
    snprintf(job->cluster, sizeof job->cluster, "unknown");
    return true;
}

/* An available database 0. */

struct partitions {
    struct job *job;
    struct offline_vnodes *vnodes;
    struct backup_objects files;
    bool lacking[LIMIT_PARTITIONS];
};

static bool pass_object(void *arg, const struct object *object)
{
    struct partitions *p = arg;
    struct sibling winner;
    uint32_t live;

    object_winner(object, p->job->started_ms, &winner, &live);
    if (live > 0 && slice_equal(object->key, slice_str(JOB_MARKER)))
        return job_note_missing(p->job, "database 0 holds an unfinished restore");
    return backup_objects_save(&p->files, object);
}

static bool read_partition(struct partitions *p, uint32_t partition)
{
    char subject[48];
    int err = offline_vnodes_scan(p->vnodes, partition, pass_object, p);

    p->lacking[partition] = err != 0;
    if (err == -ERR_AGAIN || !backup_objects_save_large(&p->files, partition, NULL, p->vnodes))
        return false;
    if (err == 0 || err == -ERR_NOTFOUND || err == -ERR_NOTWHOLE)
        return true;
    snprintf(subject, sizeof subject, "partition %u of database 0", partition);
    return job_skip_damage(p->job, subject, err);
}

static bool read_objects(struct partitions *p)
{
    for (uint32_t partition = 0; partition < p->job->partitions; partition++) {
        p->job->progress.done = partition;
        if (!read_partition(p, partition))
            return false;
    }
    return true;
}

static bool copy_objects(struct job *job, const struct data_dir *dir)
{
    struct partitions p = {.job = job};
    int err = offline_vnodes_open(dir->path, &p.vnodes);
    bool ok = backup_objects_begin(&p.files, job, true) &&
              (err == 0 || job_skip_damage(job, "the journal of database 0", err)) &&
              read_objects(&p);

    ok = backup_objects_end(&p.files, ok);
    offline_vnodes_close(p.vnodes);
    if (job->partitions == 0)
        return ok && job_note_missing(job, "it lacks database 0");
    return ok && job_note_parts(job, 0, "partitions", p.lacking, job->partitions);
}

static bool copy_catalog(struct job *job, const struct data_dir *dir)
{
    struct catalog *catalog = catalog_new(rand_id(), NULL, NULL);
    bool ok = true;

    if (catalog == NULL)
        return job_fail(job, "out of memory");
    int err = catalog_file_load(dir->path, catalog, &(uint64_t){0});

    if (err == -ERR_VERSION) {
        catalog_free(catalog);
        return job_fail(job, CATALOG_FILE_TOO_NEW, dir->path);
    }
    /* A crash can tear the last block, so that needs no --allow-partial. */
    if (err == -ERR_CORRUPT)
        ok = job_note_missing(job,
                              "it may lack stored scripts, because their file is torn or damaged");
    else if (err != 0 && err != -ERR_NOTFOUND)
        ok = job_skip_damage(job, "the stored scripts", err == -ERR_NOTWHOLE ? -ERR_CORRUPT : err);
    ok = ok && scripts_copy_catalog(job, catalog);
    /* A lost block may have withdrawn a password that an earlier block still has. */
    if (err != 0 && err != -ERR_CORRUPT && err != -ERR_NOTFOUND)
        ok = ok && job_archive_ok(job, archive_set_users(&job->archive, ARCHIVE_USERS_DAMAGED));
    else
        ok = ok && backup_users_copy_catalog(job, catalog, dir->protocol >= ORDERED_USERS_SINCE);
    catalog_free(catalog);
    return ok;
}

bool data_dir_copy(struct job *job, const struct data_dir *dir)
{
    bool ok = dir->is_whole_cluster ||
              job_note_missing(job, "it was made from the files of one node, and lacks the writes "
                                    "that only other nodes had");

    ok = ok && (job->db0_linearizable || copy_objects(job, dir));
    for (uint32_t database = !job->db0_linearizable; ok && database < job->databases; database++)
        ok = data_dir_copy_rows(job, dir, database);
    return ok && copy_catalog(job, dir);
}
