/* Making vnodes: one that is needed now, or all of a new ring. Each is filled under another name, made durable
 * and renamed into place. Runs in the loop thread, and in the flush thread for one that is replaced. */
#include "store/vnode/vnode_file.h"

#include "base/err.h"
#include "base/rand.h"
#include "store/fs/file.h"
#include "store/row/merkle_leaf.h"

#include <errno.h>
#include <stdio.h>
#include <sys/stat.h>

int vnode_commit_meta(struct vnode *v)
{
    int err = lmdb_write_begin(v->env);

    if (err != 0)
        return err;
    return lmdb_write_end(v->env, vnode_put_meta(v, &v->work.meta));
}

void vnode_take_new_id(struct vnode_meta *meta, enum standing standing)
{
    meta->id = rand_id();
    meta->reserved = 0;
    meta->horizon_ms = 0;
    if (meta->standing < (uint32_t)standing)
        meta->standing = standing;
}

static void fresh_folder(char *out, const char *data_dir, uint32_t partition)
{
    char final[FILE_PATH];

    vnode_folder(final, data_dir, partition);
    file_path(out, "%s.new", final);
}

/* An empty vnode under its first name; nothing of it is durable yet. */
static int fill(struct vnode *v, const struct vnode_conf *conf, enum standing standing)
{
    struct vnode_meta *meta = &v->work.meta;
    char fresh[FILE_PATH];
    int err;

    fresh_folder(fresh, conf->data_dir, v->partition);
    err = file_remove_dir(fresh);
    if (err == 0 && mkdir(fresh, 0700) != 0)
        err = err_from_errno(errno);
    if (err == 0)
        err = lmdb_env_create(&v->env, fresh);
    if (err != 0)
        return err;
    *meta = (struct vnode_meta){
        .format = VNODE_FORMAT,
        .q_bits = conf->q_bits,
        .partition = v->partition,
        .leaf_bits = MERKLE_LEAF_BITS_FIRST,
        .timed = VNODE_TIMED_NONE,
    };
    vnode_take_new_id(meta, standing);
    err = lmdb_env_identity(v->env, &meta->inode, &meta->birth_ns);
    return err == 0 ? vnode_commit_meta(v) : err;
}

static int take_place(const struct vnode_conf *conf, uint32_t partition)
{
    char fresh[FILE_PATH], final[FILE_PATH];

    fresh_folder(fresh, conf->data_dir, partition);
    vnode_folder(final, conf->data_dir, partition);
    return rename(fresh, final) == 0 ? 0 : err_from_errno(errno);
}

int vnode_make(struct vnode *v, const struct vnode_conf *conf, enum standing standing)
{
    char fresh[FILE_PATH], parent[FILE_PATH];
    int err = fill(v, conf, standing);

    fresh_folder(fresh, conf->data_dir, v->partition);
    file_path(parent, "%s/vnodes", conf->data_dir);
    if (err == 0)
        err = lmdb_env_settle(v->env);
    if (err == 0)
        err = file_sync_dir(fresh);
    if (err == 0)
        err = take_place(conf, v->partition);
    return err == 0 ? file_sync_dir(parent) : err;
}

int vnode_make_each(const struct vnode_conf *conf, const uint32_t *partitions, uint32_t count)
{
    int err = 0;

    for (uint32_t i = 0; err == 0 && i < count; i++) {
        struct vnode v = {.partition = partitions[i]};

        err = vnode_make(&v, conf, (enum standing)conf->fresh_standing);
        if (err == 0)
            err = vnode_write_id(conf->data_dir, &v, conf->worker);
        lmdb_env_close(v.env);
    }
    return err;
}

/* Fill the folder of one, and write its .id file under another name. */
static int prepare(const struct vnode_conf *conf, uint32_t partition)
{
    struct vnode v = {.partition = partition};
    int err = fill(&v, conf, (enum standing)conf->fresh_standing);

    if (err == 0)
        err = vnode_stage_id(conf->data_dir, &v, conf->worker);
    lmdb_env_close(v.env);
    return err;
}

int vnode_make_all(const struct vnode_conf *conf, const uint32_t *partitions, uint32_t count)
{
    char parent[FILE_PATH];
    int err = 0;

    file_path(parent, "%s/vnodes", conf->data_dir);
    for (uint32_t i = 0; err == 0 && i < count; i++)
        err = prepare(conf, partitions[i]);
    if (err == 0)
        err = file_sync_all(parent);
    for (uint32_t i = 0; err == 0 && i < count; i++)
        err = take_place(conf, partitions[i]);
    if (err == 0)
        err =
            file_sync_dir(parent); /* a vnode that is expected and not there would count as lost */
    for (uint32_t i = 0; err == 0 && i < count; i++)
        err = vnode_take_id(conf->data_dir, partitions[i]);
    return err == 0 ? file_sync_dir(parent) : err;
}
