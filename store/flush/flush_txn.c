/* The transactions of a flush: their size, and the leaves, counts and ID that each commits with its rows. See flush_impl.h. */
#include "store/flush/flush_impl.h"

#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/protocol.h"
#include "store/fs/file.h"
#include "store/lmdb/lmdb_holes.h"
#include "store/row/merkle_leaf.h"
#include "store/row/summary_prefix.h"
#include "store/vnode/vnode_file.h"

#include <endian.h>
#include <inttypes.h>

/* LMDB reuses a page only two commits later, so large transactions make large files. Small ones cost a sync each. */
enum {
    TXN_FILE_SHARE = 28,   /* a transaction may rewrite this part of the pages of a file, */
    TXN_HURRY = 4,         /* ... times this when buffers fill faster than they are emptied, */
    TXN_PAGES_MIN = 32,    /* ... but at least so many, */
    TXN_PAGES_MAX = 128,   /* ... and at most so many, */
    TXN_PAGES_ALL = 12288, /* ... in one transaction of each vnode, together */
    TIGHT_PAGES = 8,       /* of sorted runs in a transaction on a full disk */
    BATCH_FILE_SHARE = 32, /* a batch of sorted runs may replace this part of a file */
    BATCH_BYTES_MIN = 128 << 10,
    BATCH_BYTES_MAX = 8 << 20,
};

/* LMDB never frees the memory of an environment's largest transaction. */
static uint64_t pages_in_memory(const struct vnode_work *w)
{
    return clamp_u64(TXN_PAGES_ALL / max_u64(w->vnodes, 1), TXN_PAGES_MIN, TXN_PAGES_MAX);
}

/* A file that is being filled has little to replace. */
uint64_t flush_pages_allowed(const struct flush *f)
{
    const struct vnode_work *w = &f->v->work;
    uint64_t share = w->file_bytes / FILE_PAGE / TXN_FILE_SHARE * (w->hurry ? TXN_HURRY : 1);

    return f->fills ? pages_in_memory(w) : clamp_u64(share, TXN_PAGES_MIN, pages_in_memory(w));
}

/* On a full disk a batch takes one range or a few large values, whose old pages then serve the next ones. */
struct runs_options flush_runs_options(const struct flush *f)
{
    const struct vnode_work *w = &f->v->work;
    uint64_t share = clamp_u64(w->file_bytes / BATCH_FILE_SHARE, BATCH_BYTES_MIN, BATCH_BYTES_MAX);

    return (struct runs_options){.txn_bytes =
                                     (w->tight ? TIGHT_PAGES : pages_in_memory(w)) * FILE_PAGE,
                                 .batch_bytes = w->tight ? 0 : share,
                                 .space = w->space,
                                 .encoding = flush_encoding(f),
                                 .summary_len = summary_prefix_len,
                                 .shares_dictionaries = true};
}

int flush_begin(struct flush *f)
{
    const struct runs_options options = flush_runs_options(f);

    flush_yield(f);
    f->meta_before = f->v->work.meta;
    f->hidden = f->v->work.hidden;
    f->v->work.meta.format |= VNODE_FORMAT_SUMMARIES;
    f->change_count = f->timed = 0;
    f->applied = f->amnesia = f->renew = f->early = f->recount = false;
    return vnode_txn_begin(&f->txn, f->v->env, &options);
}

/* Two keys may share a position. The second must read what the first has written. */
bool flush_has_room(struct flush *f, const struct position *previous, const struct position *pos)
{
    return (previous == NULL || position_compare(previous, pos) != 0) &&
           vnode_txn_has_room(&f->txn, flush_position(pos));
}

static int put_leaf(struct flush *f, uint32_t index, struct merkle_leaf leaf)
{
    uint64_t room[MERKLE_LEAF_WORDS];
    uint32_t key = htobe32(index);

    return vnode_txn_put(&f->txn, LMDB_LEAVES, slice_of(&key, sizeof key),
                         merkle_leaf_encode(index, leaf, room), true);
}

/* A split overwrites the old leaves, because clearing their table would drop the summaries. */
static bool must_put_rebuilt(const struct flush *f, uint32_t index)
{
    uint32_t old_bits = f->meta_before.leaf_bits;

    return f->rebuilt[index].hash != 0 ||
           (old_bits != f->v->work.meta.leaf_bits && index >> old_bits == 0);
}

int flush_apply(struct flush *f)
{
    uint32_t rebuilt = f->rebuilt != NULL ? 1u << f->v->work.meta.leaf_bits : 0;
    int err = 0;

    ASSERT(!f->applied && (rebuilt == 0 || f->change_count == 0));
    f->applied = true;
    for (uint32_t i = 0; err == 0 && i < rebuilt; i++)
        if (must_put_rebuilt(f, i))
            err = put_leaf(f, i, f->rebuilt[i]);
    for (uint32_t i = 0; err == 0 && i < f->change_count; i++)
        err = put_leaf(f, f->changes[i].index, f->changes[i].leaf);
    return err != 0 ? err : vnode_txn_apply(&f->txn);
}

/* The leaf hashes of a transaction that has been committed become those of the vnode. */
static void adopt_leaves(struct flush *f)
{
    struct vnode_work *work = &f->v->work;

    if (f->rebuilt != NULL) {
        free(work->leaves);
        work->leaves = f->rebuilt;
        f->rebuilt = NULL;
    } else {
        for (uint32_t i = 0; i < f->change_count; i++)
            work->leaves[f->changes[i].index] = f->changes[i].leaf;
    }
}

/* How many rows the indexes by time should have is counted apart from them, so that one too many shows. */
static int write_meta(struct flush *f, uint64_t index_rows)
{
    struct vnode_meta *meta = &f->v->work.meta;

    if (f->recount || meta->timed == 0)
        meta->timed = VNODE_TIMED_NONE + (uint32_t)index_rows;
    else
        meta->timed += f->timed;
    if (f->renew) {
        meta->id = rand_id();
        meta->reserved = VNODE_DOT_BLOCK;
    }
    if (f->amnesia) {
        meta->horizon_ms = 0;
        if (meta->standing == STANDING_WHOLE)
            meta->standing = STANDING_MISSING;
    }
    return memcmp(&f->meta_before, meta, sizeof *meta) != 0 ? vnode_put_meta(f->v, meta) : 0;
}

/* A file without live rows needs no number. Once it has one, every change must update it. */
static int write_hidden(struct flush *f, uint64_t live_rows)
{
    const struct vnode_work *w = &f->v->work;
    struct vnode_hidden *hidden = &f->hidden;

    if (live_rows == 0)
        *hidden = (struct vnode_hidden){.is_known = true, .is_saved = hidden->is_saved};
    if (hidden->is_saved ? hidden->rows == w->hidden.rows
                         : !hidden->is_known || live_rows == 0 || w->protocol < PROTOCOL_KEY_COUNTS)
        return 0;
    hidden->is_saved = true;
    return vnode_put_hidden(f->v, hidden->rows);
}

static int commit_applied(struct flush *f)
{
    struct vnode_work *w = &f->v->work;
    uint64_t rows = mixed_table_count(flush_table(f, LMDB_DATA));
    uint64_t tombs = mixed_table_count(flush_table(f, LMDB_TOMBS));
    uint64_t timed = mixed_table_count(flush_table(f, LMDB_EXPIRY));
    uint64_t commits = lmdb_env_commits(f->v->env);

    f->to_convert = flush_tables_to_convert(f);
    int err = write_meta(f, tombs + timed);

    err = err != 0 ? err : write_hidden(f, rows - tombs);
    if (err != 0 || (err = vnode_txn_commit(&f->txn, f->early)) != 0)
        return err;
    /* LMDB skips a commit without changes, and its sync. */
    if (!f->early && lmdb_env_commits(f->v->env) != commits)
        w->synced_commits = commits + 1;
    w->reclaimed = false;
    w->keys = rows - tombs;
    w->hidden = f->hidden;
    w->tombs = tombs;
    w->timed = timed;
    w->file_bytes = lmdb_env_bytes(f->v->env);
    adopt_leaves(f);
    return 0;
}

static void publish_id(struct flush *f)
{
    static thread_local struct log_limit limit;
    struct vnode *v = f->v;

    log_limited(&limit, LOG_NOTICE, "vnode %" PRIu32 " takes a new id", v->partition);
    v->work.renewed = true;
    int err = atomic_load(&v->unlinked) ? 0 : vnode_write_id(f->conf->data_dir, v, f->conf->worker);

    /* After a full disk, the next start expects another ID, and takes a new one again. */
    if (err != 0 && err != -ERR_DISKFULL)
        check_panic("cannot write the id of vnode %" PRIu32 ": %s", v->partition, err_text(err));
}

/* LMDB fills a file's holes before it reuses the pages that this job frees. So merges would take disk space for all that they
 * rewrite. The job returns those pages whenever a quarter of the free space has gone. */
static int punch_freed_pages(struct flush *f)
{
    uint64_t free_bytes = file_disk_space(f->conf->data_dir).free_bytes;

    f->disk_free_bytes = max_u64(f->disk_free_bytes, free_bytes);
    if (free_bytes >= f->disk_free_bytes / 4 * 3)
        return 0;
    int err = flush_sync(f);

    if (err != 0)
        return err;
    err = lmdb_holes_punch(f->v->env, runs_policy_merge_bytes(f->v->work.runs.bytes) / 2);
    f->disk_free_bytes = free_bytes;
    return err == -ERR_CORRUPT ? err : 0;
}

int flush_commit(struct flush *f, int err)
{
    f->renew |= f->amnesia;
    f->early &= !f->renew;
    if (err == 0 && !f->applied)
        err = flush_apply(f);
    if (err == 0)
        err = commit_applied(f);
    if (err != 0) {
        vnode_txn_abort(&f->txn);
        vnode_cancel_split(f->v); /* it has counted the rows of this transaction */
        free(f->rebuilt);
        f->rebuilt = NULL;
        f->v->work.meta = f->meta_before;
    } else if (f->renew) {
        publish_id(f);
    }
    return err == 0 && f->v->work.hole_bytes > 0 ? punch_freed_pages(f) : err;
}

/* A batch that has failed may have committed pages too. If a power cut took back a commit that commits.h knows of, the file
 * would count as rolled back. */
int flush_sync(struct flush *f)
{
    uint64_t commits = lmdb_env_commits(f->v->env);
    int err = commits == f->v->work.synced_commits ? 0 : lmdb_write_sync(f->v->env);

    if (err != 0)
        return err == -ERR_DISKFULL && commits == f->v->work.inherited_commits ? err : -ERR_IO;
    f->v->work.synced_commits = commits;
    return 0;
}
