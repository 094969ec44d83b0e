/* Builds a vnode in a data directory of its own, and moves its files into place. See offline_vnode_salvage.h. */
#include "store/offline/offline_vnode_salvage.h"

#include "base/clock.h"
#include "base/err.h"
#include "store/flush/flush.h"
#include "store/fs/commits.h"
#include "store/vnode/vnode_file.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define DRAFT_FOLDER "salvage.new"

void offline_vnode_salvage_remove_draft(const char *data_dir)
{
    struct file_list vnodes = {0};
    char draft[FILE_PATH];

    file_path(draft, "%s/" DRAFT_FOLDER, data_dir);
    file_path(vnodes.folder, "%s/vnodes", draft);
    while (file_list_next(&vnodes))
        file_remove_dir(vnodes.path);
    file_remove_dir(vnodes.folder);
    file_remove_dir(draft);
}

static int build(const char *folder, uint32_t partition, struct vnode_conf *conf)
{
    const struct flush_conf flush = {.data_dir = conf->data_dir,
                                     .worker = conf->worker,
                                     .vnode = conf,
                                     .leaves = true,
                                     .btree_bytes = FLUSH_BTREE_BYTES};
    struct vnode v = {.partition = partition,
                      .q_bits = conf->q_bits,
                      .work = {.todo = VNODE_REPLACE, .now_ms = clock_wall_ms()}};
    char vnodes[FILE_PATH];
    int err = lmdb_ruin_open(&v.work.ruin, folder);

    file_path(vnodes, "%s/vnodes", conf->data_dir);
    err = err != 0 && err != -ERR_NOTFOUND ? err : file_make_dir(conf->data_dir);
    err = err != 0 ? err : file_make_dir(vnodes);
    err = err != 0 ? err : commits_open(&conf->commits, 1u << conf->q_bits);
    if (err == 0)
        flush_work(&v, &flush);
    commits_close(conf->commits);
    lmdb_ruin_close(&v.work.ruin);
    lmdb_env_close(v.env);
    free(v.work.leaves);
    return err != 0 ? err : v.work.err != 0 ? v.work.err : v.work.salvage_err;
}

static int transfer(int (*how)(const char *, const char *), const char *from_dir,
                    const char *to_dir, const char *name)
{
    char from[FILE_PATH], to[FILE_PATH];

    file_path(from, "%s/%s", from_dir, name);
    file_path(to, "%s/%s", to_dir, name);
    return how(from, to) == 0 ? file_sync_dir(to_dir) : err_from_errno(errno);
}

static int keep_original(const char *data_dir, const char *folder, uint32_t partition,
                         char original[FILE_PATH])
{
    file_path(original, "%s/quarantine", data_dir);
    int err = file_make_dir(original);

    file_path(original, "%s/quarantine/%" PRIu32 "-%" PRIu64, data_dir, partition, clock_wall_us());
    err = err != 0 ? err : file_make_dir(original);
    err = err != 0 ? err : transfer(link, folder, original, "data.mdb");
    return err == -ERR_NOTFOUND ? 0 : err;
}

int offline_vnode_salvage(const char *data_dir, uint32_t partition, uint8_t q_bits,
                          char original[FILE_PATH])
{
    char draft[FILE_PATH], folder[FILE_PATH], built[FILE_PATH], id[FILE_PATH];
    struct vnode_conf conf = {.data_dir = draft, .worker = VNODE_NO_WORKER, .q_bits = q_bits};

    file_path(draft, "%s/" DRAFT_FOLDER, data_dir);
    file_path(id, "vnodes/%" PRIu32 ".id", partition);
    vnode_folder(folder, data_dir, partition);
    vnode_folder(built, draft, partition);
    vnode_peek_worker(data_dir, partition, &conf.worker);
    int err = build(folder, partition, &conf);

    err = err != 0 ? err : keep_original(data_dir, folder, partition, original);
    err = err != 0 ? err : transfer(rename, built, folder, "data.mdb");
    /* Without this step, the vnode only takes another ID at the start. */
    err = err != 0 ? err : transfer(rename, draft, data_dir, id);
    offline_vnode_salvage_remove_draft(data_dir);
    return err;
}
