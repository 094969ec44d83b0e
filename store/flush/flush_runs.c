/* Upkeep of a vnode's sorted runs: converting B-trees, and merging ranges that are slow to scan or hold garbage. Part of a
 * flush (flush_impl.h). All of it can wait, so a full disk is no error here. */
#include "store/flush/flush_impl.h"

#include "base/err.h"
#include "base/number.h"
#include "store/fs/reserve.h"
#include "store/vnode/vnode_file.h"

enum {
    /* Each transaction of a flush may rewrite all of an index, but only its own part of the data. */
    INDEX_SHARE = 16,
    /* A row that is written to a large B-tree costs a page. Converting so many bytes costs less than that. */
    CONVERTED_PER_ROW = 1024,
    /* The conversion must also outrun a B-tree of large values. */
    CONVERTED_PER_BYTE = 2,
    CONVERTED_MIN = 128 << 10,
};

unsigned flush_tables_to_convert(struct flush *f)
{
    struct lmdb_env *env = f->v->env;
    struct runs_view *runs;
    unsigned tables = 0;

    if (runs_writer(env, &runs) != 0)
        return 0;
    for (enum lmdb_db db = 0; (int)db < RUNS_MIXED_TABLES; db++) {
        const struct runs_table *t = runs_table(runs, db);
        uint64_t most = f->conf->btree_bytes / (db == LMDB_DATA ? 1 : INDEX_SHARE);

        if (!t->complete && (t->boundary.len > 0 || lmdb_write_leaf_bytes(env, db) > most))
            tables |= 1u << db;
    }
    return tables;
}

int flush_create_runs(struct flush *f)
{
    if (lmdb_write_has(f->v->env, LMDB_RANGES))
        return 0;
    int err = flush_begin(f);

    f->v->work.meta.format = VNODE_FORMAT_RUNS | VNODE_FORMAT_SUMMARIES;
    f->early = true;
    return flush_commit(f, err != 0 ? err : runs_create(f->v->env));
}

static bool is_sound(void *f, enum lmdb_db db, struct slice key, struct slice value)
{
    return flush_row_is_sound(f, db, key, value);
}

static int convert_batch(struct flush *f, struct mixed_conversion *c)
{
    int err = flush_begin(f);

    f->early = true;
    return flush_commit(f, err != 0 ? err : vnode_txn_convert(&f->txn, c));
}

static int convert_table(struct flush *f, enum lmdb_db db, uint64_t bytes)
{
    struct mixed_conversion c = {
        .cursor.table = flush_table(f, db), .bytes_left = bytes, .is_sound = is_sound, .arg = f};
    int err = flush_create_runs(f);

    for (bool has_more = true; err == 0 && c.bytes_left > 0 && has_more;
         has_more = c.boundary.len > 0)
        err = convert_batch(f, &c);
    return err;
}

int flush_convert_data(struct flush *f, uint64_t bytes)
{
    return convert_table(f, LMDB_DATA, bytes);
}

/* The result of a conversion for the flush that has paid for it. */
static int end_conversion(struct flush *f, int err)
{
    /* A row that is unsound after a repair has come from the buffer, so a new file would get it too. */
    if (err == -ERR_FORMAT && f->repaired)
        return 0;
    if (err != -ERR_DISKFULL)
        return err;
    f->v->work.space = RUNS_SPACE_SHORT;
    return 0;
}

int flush_convert(struct flush *f, uint64_t rows)
{
    int err = 0;

    if (f->v->work.space != RUNS_SPACE_AMPLE)
        return 0;
    for (enum lmdb_db db = 0; err == 0 && (int)db < RUNS_MIXED_TABLES; db++)
        if (f->to_convert & 1u << db)
            err = convert_table(f, db, min_u64(rows * CONVERTED_PER_ROW, f->conf->convert_bytes));
    return end_conversion(f, err);
}

int flush_convert_ahead(struct flush *f, uint64_t rows, uint64_t bytes, uint64_t job_bytes)
{
    const struct runs_stats *file = &f->v->work.runs;
    /* The buffer may replace the rows of the file, so their sizes do not add up. */
    bool is_due = file->is_converting || runs_policy_converts(rows, bytes, f->conf->btree_bytes) ||
                  runs_policy_converts(file->btree.rows, file->btree.bytes, f->conf->btree_bytes);

    if (!is_due || file->is_complete || f->v->work.space != RUNS_SPACE_AMPLE)
        return 0;
    uint64_t most = max_u64(CONVERTED_PER_BYTE * job_bytes, CONVERTED_MIN);

    return end_conversion(f, flush_convert_data(f, min_u64(most, f->conf->convert_bytes)));
}

int flush_merge(struct flush *f, struct runs_place *range)
{
    const struct runs_options options = flush_runs_options(f);
    int err = runs_merge(f->v->env, &options, range, &(uint64_t){0});

    return err == -ERR_DISKFULL ? 0 : err;
}

int flush_reclaim(struct flush *f)
{
    const struct runs_options options = flush_runs_options(f);
    struct vnode_work *w = &f->v->work;
    struct runs_place place = {0};
    uint64_t room = w->free_bytes - w->hole_bytes + w->spare_bytes + reserve_size();
    int rc = 0;

    reserve_begin_use();
    while (rc == 0 && (int)place.table < RUNS_TABLES)
        rc = runs_reclaim(f->v->env, &options, room, &place);
    reserve_end_use();
    w->reclaimed = rc <= 0;
    return rc < 0 ? rc : 0;
}
