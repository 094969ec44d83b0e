/* Names and folders of vnodes, and the .id files that say which vnode is expected where. Runs in the loop
 * thread, and in the flush thread for removal. */
#include "store/vnode/vnode_file.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "store/fs/file.h"
#include "store/fs/state_file.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

static void id_path(char *out, const char *data_dir, uint32_t partition)
{
    file_path(out, "%s/vnodes/%" PRIu32 ".id", data_dir, partition);
}

void vnode_folder(char *out, const char *data_dir, uint32_t partition)
{
    file_path(out, "%s/vnodes/%" PRIu32, data_dir, partition);
}

int vnode_load_id(const char *data_dir, uint32_t partition, struct vnode_expected *out)
{
    char path[FILE_PATH], line[STATE_FILE_TEXT];
    uint32_t named;
    int err;

    id_path(path, data_dir, partition);
    *out = (struct vnode_expected){0}; /* older files do not say how many commits */
    err = state_file_load_text(path, line);
    if (err != 0)
        return err == -ERR_IO ? -ERR_CORRUPT : err;
    if (sscanf(line,
               "clockwise-vnode %" SCNu32 " id %" SCNx64 " worker %" SCNu32 " commits %" SCNu64,
               &named, &out->id, &out->worker, &out->commits) < 3 ||
        named != partition) {
        *out = (struct vnode_expected){0};
        return -ERR_CORRUPT;
    }
    return 0;
}

/* An .id file's folder, name and text. */
struct id_file {
    char dir[FILE_PATH], name[32], line[STATE_FILE_TEXT];
};

static void id_names(struct id_file *out, const char *data_dir, uint32_t partition)
{
    file_path(out->dir, "%s/vnodes", data_dir);
    snprintf(out->name, sizeof out->name, "%" PRIu32 ".id", partition);
}

static void id_file(struct id_file *out, const char *data_dir, const struct vnode *v,
                    uint32_t worker)
{
    const struct vnode_meta *meta = &v->work.meta;

    id_names(out, data_dir, meta->partition);
    snprintf(out->line, sizeof out->line,
             "clockwise-vnode %" PRIu32 " id %016" PRIx64 " worker %" PRIu32 " commits %" PRIu64
             "\n",
             meta->partition, meta->id, worker, lmdb_env_commits(v->env));
}

int vnode_write_id(const char *data_dir, const struct vnode *v, uint32_t worker)
{
    struct id_file id;

    id_file(&id, data_dir, v, worker);
    return file_replace(id.dir, id.name, state_file_seal_text(id.line));
}

int vnode_stage_id(const char *data_dir, const struct vnode *v, uint32_t worker)
{
    struct id_file id;

    id_file(&id, data_dir, v, worker);
    return file_stage(id.dir, id.name, state_file_seal_text(id.line));
}

int vnode_take_id(const char *data_dir, uint32_t partition)
{
    struct id_file id;

    id_names(&id, data_dir, partition);
    return file_take(id.dir, id.name);
}

int vnode_peek_worker(const char *data_dir, uint32_t partition, uint32_t *worker)
{
    struct vnode_expected expected;
    int err = vnode_load_id(data_dir, partition, &expected);

    if (err == 0)
        *worker = expected.worker;
    return err;
}

int vnode_find(const char *data_dir, uint32_t partition)
{
    char path[FILE_PATH];
    int err;

    vnode_folder(path, data_dir, partition);
    err = file_find(path);
    if (err != -ERR_NOTFOUND)
        return err;
    id_path(path, data_dir, partition);
    return file_find(path);
}

int vnode_set_aside(const char *data_dir, uint32_t partition, struct lmdb_ruin *ruin)
{
    char from[FILE_PATH], to[FILE_PATH], dir[FILE_PATH];

    int err;

    vnode_folder(from, data_dir, partition);
    err = file_find(from);
    if (err != 0)
        return err == -ERR_NOTFOUND ? 0 : err;
    file_path(dir, "%s/quarantine", data_dir);
    if (file_make_dir(dir) != 0)
        return -ERR_IO;
    file_path(to, "%s/%" PRIu32 "-%" PRIu64, dir, partition, clock_wall_us());
    log_error("vnode %" PRIu32 " is damaged: moved to %s", partition, to);
    lmdb_ruin_open(ruin, from);
    return rename(from, to) == 0 ? 0 : err_from_errno(errno);
}

static void trash_path(char *out, const char *data_dir, const struct vnode *v)
{
    file_path(out, "%s/vnodes/%" PRIu32 "-%016" PRIx64 ".old", data_dir, v->partition, v->id);
}

int vnode_unlink(struct vnode *v, const char *data_dir)
{
    char path[FILE_PATH], trash[FILE_PATH];

    atomic_store(&v->unlinked, true);
    id_path(path, data_dir, v->partition);
    if (unlink(path) != 0 && errno != ENOENT)
        return err_from_errno(errno);
    vnode_folder(path, data_dir, v->partition);
    trash_path(trash, data_dir, v);
    return rename(path, trash) == 0 ? 0 : err_from_errno(errno);
}

void vnode_sweep(const char *data_dir)
{
    struct file_list vnodes = {0};

    file_path(vnodes.folder, "%s/vnodes", data_dir);
    while (file_list_next(&vnodes)) {
        const char *suffix = strrchr(vnodes.name, '.');

        if (suffix != NULL && strcmp(suffix, ".old") == 0 && file_remove_dir(vnodes.path) != 0)
            log_warn("cannot remove %s", vnodes.path);
    }
}

void vnode_remove_files(struct vnode *v, const struct vnode_conf *conf)
{
    char trash[FILE_PATH];

    /* It may have been noted once more by a flush that was under way. */
    commits_forget(conf->commits, v->partition, v->work.meta.id);
    trash_path(trash, conf->data_dir, v);
    if (file_remove_dir(trash) != 0)
        log_warn("cannot remove %s", trash);
}
