/* One job of a vnode's compaction. Runs in the flush thread, after the vnode's other work. */
#include "store/flush/flush_impl.h"

#include "base/err.h"
#include "store/fs/file.h"
#include "store/vnode/vnode_file.h"

/* The meta row names the vnode's own file, so that a restored copy is detected. This copy is no restored one. */
static int seal(void *arg, struct lmdb_env *copy)
{
    struct vnode_meta *meta = arg;
    int err = lmdb_env_identity(copy, &meta->inode, &meta->birth_ns);

    if (err == 0)
        err = lmdb_write_begin(copy);
    if (err != 0)
        return err;
    err = vnode_put_meta_in(copy, meta);
    if (err == 0)
        return lmdb_write_commit(copy);
    lmdb_write_abort(copy);
    return err;
}

void flush_compact(struct vnode *v, const struct flush_conf *conf)
{
    struct vnode_meta meta = v->work.meta;
    char folder[FILE_PATH];

    vnode_folder(folder, conf->data_dir, v->partition);
    v->compaction.job.cancel = v->work.err == -ERR_CORRUPT || atomic_load(&v->unlinked);
    struct lmdb_env *fresh = compaction_run(
        &v->compaction, &(struct compaction_file){v->env, folder, conf->data_dir, seal, &meta});

    if (v->work.err != -ERR_CORRUPT)
        vnode_measure(v, fresh != NULL ? fresh : v->env);
    if (fresh == NULL)
        return;
    v->work.meta = meta;
    v->work.synced_commits = lmdb_env_commits(fresh);
    if (!atomic_load(&v->unlinked))
        commits_note(conf->vnode->commits, v->partition, meta.id, lmdb_env_commits(fresh));
}
