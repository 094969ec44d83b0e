/* One job of a vnode's compaction. Runs in the flush thread, after the vnode's other work. */
#include "store/flush/flush_impl.h"

#include "base/err.h"
#include "store/fs/file.h"
#include "store/row/summary_prefix.h"
#include "store/vnode/vnode_file.h"

struct job {
    struct flush *flush;
    struct vnode_meta meta; /* of the copy */
};

static int convert(void *arg, uint64_t bytes)
{
    struct flush *f = ((struct job *)arg)->flush;
    int err = flush_convert_data(f, bytes);

    return err != 0 ? err : flush_sync(f);
}

/* The meta row names the vnode's own file, so that a restored copy is detected. This copy is no restored one. */
static int seal(void *arg, struct lmdb_env *copy)
{
    struct vnode_meta *meta = &((struct job *)arg)->meta;
    int err = lmdb_env_identity(copy, &meta->inode, &meta->birth_ns);

    if (err == 0)
        err = lmdb_write_begin(copy);
    if (err != 0)
        return err;
    return lmdb_write_end(copy, vnode_put_meta_in(copy, meta));
}

void flush_compact(struct flush *f)
{
    struct vnode *v = f->v;
    const struct flush_conf *conf = f->conf;
    struct job job = {f, v->work.meta};
    char folder[FILE_PATH];

    vnode_folder(folder, conf->data_dir, v->partition);
    v->compaction.job.cancel = v->work.err == -ERR_CORRUPT || atomic_load(&v->unlinked);
    struct lmdb_env *fresh = compaction_run(
        &v->compaction,
        &(struct compaction_file){v->env, folder, conf->data_dir, seal, &job, convert,
                                  summary_prefix_len, .shares_dictionaries = true});

    if (v->work.err != -ERR_CORRUPT)
        vnode_measure(v, fresh != NULL ? fresh : v->env);
    if (fresh == NULL)
        return;
    v->work.meta = job.meta;
    v->work.synced_commits = lmdb_env_commits(fresh);
    if (!atomic_load(&v->unlinked))
        commits_note(conf->vnode->commits, v->partition, job.meta.id, lmdb_env_commits(fresh));
}
