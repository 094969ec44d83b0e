/* The place and size of the runtime directory. Runs in the supervisor while it has no child. */
#include "supervisor/runtime_space.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/paths.h"
#include "shm/board.h"
#include "shm/mailbox.h"
#include "shm/repair_seg.h"
#include "shm/rescue_file.h"
#include "shm/status_seg.h"
#include "store/commit/commit_area.h"
#include "store/fs/file.h"
#include "supervisor/node_id.h"

#include <inttypes.h>
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#define MIB ((uint64_t)1 << 20)

/* node.seg, ring.seg, gossip.seg, the fixed part of repair.seg, and small files. */
#define FIXED_BYTES (MIB + MIB / 4)

/* For each worker: rounding to pages, and its small files. */
#define WORKER_SLACK_BYTES (4 * (uint64_t)getpagesize())

uint64_t runtime_space_needed(const struct conf *c)
{
    uint64_t partitions = c->cluster.partitions;
    uint64_t worker = mailbox_segment_bytes(c->node.workers) +
                      worker_seg_bytes(c->cluster.partitions) + WORKER_SLACK_BYTES;
    uint64_t repair = partitions * LIMIT_REPLICAS * sizeof(struct repair_row);
    uint64_t status = c->node.http_port != 0 ? SLOT_BYTES(sizeof(struct status_view)) : 0;

    /* A restarted process creates its segments before its predecessor's are released. */
    return (c->node.workers + 1) * worker + 2 * (repair + status) +
           commit_area_bytes(c->node.workers) + FIXED_BYTES;
}

static uint64_t bytes_of(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 ? (uint64_t)st.st_blocks * 512 : 0;
}

uint64_t runtime_space_available(const struct conf *c)
{
    struct file_list list = {0};
    struct statvfs fs = {0};
    uint64_t bytes = 0;

    file_path(list.folder, "%s", c->node.runtime_dir);
    while (file_list_next(&list))
        if (strcmp(strchrnul(list.name, '.'), ".seg") == 0 || strcmp(list.name, BOARD_NAME) == 0 ||
            strcmp(list.name, COMMIT_AREA_NAME) == 0)
            bytes += bytes_of(list.path);
    for (char *dir = list.folder; statvfs(dir, &fs) != 0 && strlen(dir) > 1;)
        dir = dirname(dir);
    if (fs.f_blocks == 0)
        return UINT64_MAX;
    bytes += (uint64_t)fs.f_bavail * fs.f_frsize;
    /* The directory and its lock file are made before runtime_space_prepare() measures again. */
    return bytes > WORKER_SLACK_BYTES ? bytes - WORKER_SLACK_BYTES : 0;
}

/* Returns the bytes of the segments that stay until their writers replace them. */
static uint64_t remove_stale(const struct conf *c)
{
    static const char *const others[] = {"node", "ring", "gossip", "repair"};
    const char *dir = c->node.runtime_dir;
    char path[SEGMENT_PATH_MAX];
    uint64_t kept = 0;

    for (uint32_t i = 0; i < LIMIT_WORKERS; i++) {
        snprintf(path, sizeof path, "%s/mail-%" PRIu32 ".seg", dir, i);
        unlink(path);
        /* gossipd would take the workers of the last run for those of this one. */
        snprintf(path, sizeof path, "%s/worker-%" PRIu32 ".seg", dir, i);
        unlink(path);
    }
    snprintf(path, sizeof path, "%s/status.seg", dir);
    unlink(path);
    snprintf(path, sizeof path, "%s/" BOARD_NAME, dir);
    unlink(path);
    snprintf(path, sizeof path, "%s/" COMMIT_AREA_NAME, dir);
    unlink(path);
    snprintf(path, sizeof path, "%s/" RESCUE_FILE, dir);
    unlink(path);
    for (size_t i = 0; i < sizeof others / sizeof *others; i++) {
        snprintf(path, sizeof path, "%s/%s.seg", dir, others[i]);
        kept += bytes_of(path);
    }
    return kept;
}

int runtime_space_check(const struct conf *c, uint64_t available, char *error, size_t error_size)
{
    uint64_t needed = runtime_space_needed(c);

    if (available >= needed)
        return 0;
    snprintf(error, error_size,
             "runtime_dir %s has %" PRIu64 " MiB free, but the node needs %" PRIu64
             " MiB there with workers = %" PRIu32
             ": enlarge that file system, choose another runtime_dir, or use fewer workers",
             c->node.runtime_dir, available / MIB, (needed + MIB - 1) / MIB, c->node.workers);
    return -ERR_DISKFULL;
}

int runtime_space_prepare(const struct conf *c, char *error, size_t error_size)
{
    uint64_t reused = remove_stale(c);
    struct statvfs fs;

    /* Some file systems, such as ramfs, have no size. */
    if (statvfs(c->node.runtime_dir, &fs) != 0 || fs.f_blocks == 0)
        return 0;
    return runtime_space_check(c, (uint64_t)fs.f_bavail * fs.f_frsize + reused, error, error_size);
}

enum { HASH_TEXT = sizeof PATHS_ANY_HASH };

static const char *hash_data_dir(const struct conf *c, char out[HASH_TEXT])
{
    char data[PATH_MAX];
    const char *path = realpath(c->node.data_dir, data) != NULL ? data : c->node.data_dir;

    snprintf(out, HASH_TEXT, "%016" PRIx64, hash64(path, strlen(path)));
    return out;
}

void runtime_space_spare(const struct conf *c, char out[CONF_RUNTIME_PATH])
{
    snprintf(out, CONF_RUNTIME_PATH, PATHS_RUNTIME_SPARE, (unsigned)getuid(),
             hash_data_dir(c, (char[HASH_TEXT]){0}));
}

void runtime_space_choose(struct conf *c)
{
    char hash[HASH_TEXT], why[CONF_ERROR], *dir = c->node.runtime_dir;
    size_t len = strlen(dir);

    if (!c->flags_only || c->line[CONF_node_runtime_dir] != 0)
        return;
    /* The tools look below the default directory. After su, it may be another user's. */
    if (node_id_make_dir(dir, c->node.trust_group, why, sizeof why) != 0 ||
        len + (size_t)snprintf(dir + len, CONF_RUNTIME_PATH - len, "/%s", hash_data_dir(c, hash)) >=
            CONF_RUNTIME_PATH)
        runtime_space_spare(c, dir);
}

void runtime_space_remove(const struct conf *c)
{
    struct file_list list = {0};
    char spare[CONF_RUNTIME_PATH];

    runtime_space_spare(c, spare);
    if ((!c->flags_only || c->line[CONF_node_runtime_dir] != 0) &&
        strcmp(c->node.runtime_dir, spare) != 0)
        return;
    file_path(list.folder, "%s", c->node.runtime_dir);
    while (file_list_next(&list))
        if (strstr(list.path, ".failed") == NULL)
            unlink(list.path);
    rmdir(list.folder);
}
