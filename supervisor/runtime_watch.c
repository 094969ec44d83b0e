/* Notices the loss of a file in the runtime directory. See runtime_watch.h. */
#include "supervisor/runtime_watch.h"

#include "base/log.h"
#include "ipc/tls.h"
#include "shm/board.h"
#include "store/commit/commit_area.h"
#include "store/fs/file.h"
#include "supervisor/certificates.h"
#include "supervisor/stages.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

/* Whoever misses one of the first FIXED_FILES creates it, so another inode is a loss too. The others are replaced by renaming. */
static const char *const node_files[] = {
    "lock",       BOARD_NAME,    COMMIT_AREA_NAME, "effective.conf", "node.seg",
    "ring.seg",   "gossip.seg",  "status.seg",     "repair.seg",     "gossip.sock",
    "admin.sock", TLS_COPY_CERT, TLS_COPY_KEY,     TLS_COPY_CA};
static const char *const worker_files[][2] = {
    {"worker", "seg"}, {"mail", "seg"}, {"repair", "sock"}, {"groups", "sock"}};

enum {
    FIXED_FILES = 3,
    NODE_FILES = sizeof node_files / sizeof *node_files,
    WORKER_FILES = sizeof worker_files / sizeof *worker_files
};

static struct {
    ino_t local, node[NODE_FILES], workers[LIMIT_WORKERS][WORKER_FILES]; /* 0: not seen yet */
    bool has_logged;
} seen;

/* Open for their locks. */
static int directories[2] = {-1, -1};

static bool is_lost(const char *path, bool is_fixed, ino_t *inode)
{
    struct stat st;

    if (stat(path, &st) != 0)
        return (errno == ENOENT || errno == ENOTDIR) && *inode != 0;
    if (*inode == 0)
        *inode = st.st_ino;
    return is_fixed && *inode != st.st_ino;
}

static bool find_lost(const struct node *n, char path[FILE_PATH])
{
    const char *dir = n->conf.node.runtime_dir;

    for (size_t i = 0; i < NODE_FILES; i++) {
        file_path(path, "%s/%s", dir, node_files[i]);
        if (is_lost(path, i < FIXED_FILES, &seen.node[i]))
            return true;
    }
    /* A starting worker deletes the sockets of its predecessor. */
    for (const struct process *p = n->processes; p < n->processes + n->process_count; p++)
        for (size_t i = 0; p->role->per_worker && p->state == NODE_CHILD_READY && i < WORKER_FILES;
             i++) {
            file_path(path, "%s/%s-%u.%s", dir, worker_files[i][0], p->index, worker_files[i][1]);
            if (is_lost(path, false, &seen.workers[p->index][i]))
                return true;
        }
    /* The clients' socket can return only if its folder is there. */
    snprintf(path, FILE_PATH, "%s", n->listeners.local_path);
    return path[0] != 0 && is_lost(path, false, &seen.local) && file_exists(dirname(strdupa(path)));
}

/* Without its data directory, a restarted node would serve an empty database. The running processes still have their files open. */
static bool can_restart(const struct node *n, char why[TLS_WHY])
{
    char path[FILE_PATH];
    struct stat held;

    file_path(path, "%s/lock", n->conf.node.data_dir);
    if (fstat(n->data_lock, &held) == 0 && !is_lost(path, true, &held.st_ino))
        return certificates_check(&n->conf, why) == 0;
    snprintf(why, TLS_WHY, "%.200s is gone too: take a backup now", path);
    return false;
}

bool runtime_watch_check(struct node *n)
{
    char path[FILE_PATH], why[TLS_WHY];

    /* A cleaner may have had the lock at the last attempt. */
    for (size_t i = 0; i < 2; i++)
        (void)flock(directories[i], LOCK_SH | LOCK_NB);
    if (n->phase == NODE_STOPPING || !find_lost(n, path))
        return n->starts_again;
    if (can_restart(n, why)) {
        log_warn("%s was deleted, as by a logout or a cleaner of /tmp: restarting all processes "
                 "to create it again",
                 path);
        stages_restart(n);
    } else if (!seen.has_logged) {
        log_error("%s was deleted, and the node cannot restart to create it again: %s", path, why);
        seen.has_logged = true;
    }
    return n->starts_again;
}

void runtime_watch_open(struct node *n)
{
    const char *const paths[] = {n->conf.node.runtime_dir, n->conf.node.data_dir};

    memset(&seen, 0, sizeof seen);
    for (size_t i = 0; i < 2; i++) {
        if (directories[i] >= 0)
            close(directories[i]);
        directories[i] = open(paths[i], O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    }
    (void)runtime_watch_check(n);
}
