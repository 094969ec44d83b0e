/* Finds out what a data directory holds, and copies its database 0 and its scripts. See data_dir.h. */
#include "tools/backup/data_dir.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/rand.h"
#include "core/linearizable/group/group_place.h"
#include "ipc/msg_codec.h"
#include "store/format.h"
#include "store/fs/catalog_file.h"
#include "store/fs/file.h"
#include "store/fs/founding_file.h"
#include "store/fs/ring_file.h"
#include "store/offline/offline_vnodes.h"
#include "tools/backup/backup_objects.h"
#include "tools/backup/scripts.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <unistd.h>

/* It leaves room in FILE_PATH for the names below the directory. */
#define PATH_MOST (FILE_PATH - 320)

/* A superseded copy has no lock file. */
static bool lock_directory(struct job *job, struct data_dir *dir)
{
    char path[FILE_PATH];

    file_path(path, "%s/lock", dir->path);
    dir->lock_fd = open(path, O_RDONLY | O_CLOEXEC);
    if (dir->lock_fd < 0 ? errno == ENOENT : flock(dir->lock_fd, LOCK_EX | LOCK_NB) == 0)
        return true;
    if (errno != EWOULDBLOCK)
        return job_fail(job, "cannot lock %s: %s", path, strerror(errno));
    return job_fail(
        job,
        "a running node or another backup uses %s: stop it, or take the backup without --data-dir",
        dir->path);
}

/* The data can be read without this file. Its first ring is the local one. */
static void read_ring(struct job *job, struct data_dir *dir)
{
    struct buf content = {0};
    struct slice messages = {0};
    bool found = false, has_others = false;
    int err = ring_file_load(dir->path, &content, &messages);

    for (struct gossip m; err == 0 && msg_codec_next_gossip(&messages, &m) == 0;) {
        has_others |= m.kind == GOSSIP_DATACENTERS;
        if (m.kind != GOSSIP_RING || found)
            continue;
        found = true;
        has_others |= m.u.RING.members.len != NODE_ID_BYTES;
        job->db0_linearizable = m.u.RING.db0_linearizable != 0;
        job->partitions = (uint32_t)(m.u.RING.owner.len / sizeof(uint16_t));
    }
    dir->is_whole_cluster = found && !has_others;
    buf_free(&content);
}

static bool count_databases(struct job *job, const struct data_dir *dir)
{
    struct file_list groups = {.numbered = true};
    struct founding_saved founding;

    if (founding_file_load(dir->path, &founding) == 0 &&
        founding.record.databases <= LIMIT_DATABASES)
        job->databases = founding.record.databases;
    file_path(groups.folder, "%s/groups", dir->path);
    while (file_list_next(&groups)) {
        uint32_t database = group_database(group_id((uint32_t)strtoul(groups.name, NULL, 10)));

        job->db0_linearizable |= database == 0;
        if (database >= job->databases)
            job->databases = database + 1;
    }
    return groups.err == 0 ||
           job_fail(job, "cannot list %s: %s", groups.folder, err_text(groups.err));
}

bool data_dir_open(struct job *job, struct data_dir *dir)
{
    char why[2 * FILE_PATH];

    log_setup("clockwise", LOG_WARN);
    if (strlen(dir->path) > PATH_MOST)
        return job_fail(job, "the path of --data-dir is longer than %d bytes", PATH_MOST);
    if (access(dir->path, R_OK) != 0)
        return job_fail(job, "cannot read %s: %s", dir->path, strerror(errno));
    if (!lock_directory(job, dir))
        return false;
    if (store_format_check(dir->path, why, sizeof why) != 0)
        return job_fail(job, "%s", why);
    read_ring(job, dir);
    if (job->partitions == 0)
        job->partitions = offline_vnodes_partitions(dir->path);
    if (!count_databases(job, dir))
        return false;
    if ((job->partitions == 0 && job->databases == 0) || job->partitions > LIMIT_PARTITIONS)
        return job_fail(job,
                        "%s is not a data directory: it has no readable ring, vnodes or groups",
                        dir->path);
    job->databases += job->databases == 0;
    job->started_ms = clock_wall_ms();
    snprintf(job->cluster, sizeof job->cluster,
             "unknown"); /* only the configuration has the name */
    return true;
}

void data_dir_close(struct data_dir *dir)
{
    if (dir->lock_fd >= 0)
        close(dir->lock_fd);
    dir->lock_fd = -1;
}

/* An available database 0. */

struct partitions {
    struct job *job;
    struct offline_vnodes *vnodes;
    key_scan_fn *each;
    void *arg;
    bool lacking[LIMIT_PARTITIONS];
};

static bool pass_object(void *arg, const struct object *object)
{
    struct partitions *p = arg;
    struct sibling winner;
    uint32_t live;

    object_winner(object, p->job->started_ms, &winner, &live);
    if (live == 0)
        return true;
    if (slice_equal(object->key, slice_str(JOB_MARKER)))
        return job_note_missing(p->job, "database 0 holds an unfinished restore");
    return p->each(p->arg, object);
}

static bool read_partition(struct partitions *p, uint32_t partition)
{
    char subject[48];
    int err = offline_vnodes_scan(p->vnodes, partition, pass_object, p);

    p->lacking[partition] = err != 0;
    if (err == 0 || err == -ERR_NOTFOUND || err == -ERR_NOTWHOLE)
        return true;
    snprintf(subject, sizeof subject, "partition %u of database 0", partition);
    return err != -ERR_AGAIN && job_skip_damage(p->job, subject, err);
}

static bool read_objects(void *source, key_scan_fn *each, void *arg)
{
    struct partitions *p = source;

    p->each = each;
    p->arg = arg;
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
    bool ok = (err == 0 || job_skip_damage(job, "the journal of database 0", err)) &&
              backup_objects_write(job, read_objects, &p);

    offline_vnodes_close(p.vnodes);
    if (job->partitions == 0)
        return ok && job_note_missing(job, "it lacks database 0");
    return ok && job_note_parts(job, 0, "partitions", p.lacking, job->partitions);
}

static bool copy_scripts(struct job *job, const struct data_dir *dir)
{
    struct catalog *catalog = catalog_new(rand_id(), NULL, NULL);
    bool ok = true;

    if (catalog == NULL)
        return job_fail(job, "out of memory");
    int err = catalog_file_load(dir->path, catalog, &(uint64_t){0});

    /* A crash can tear the last block, so that needs no --allow-partial. */
    if (err == -ERR_CORRUPT)
        ok = job_note_missing(job,
                              "it may lack stored scripts, because their file is torn or damaged");
    else if (err != 0 && err != -ERR_NOTFOUND)
        ok = job_skip_damage(job, "the stored scripts", err);
    ok = ok && scripts_copy_catalog(job, catalog);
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
    return ok && copy_scripts(job, dir);
}
