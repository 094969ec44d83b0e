/* See disk_span.h. */
#include "store/group/disk_span.h"

#include "base/err.h"
#include "base/number.h"
#include "store/group/disk_btree.h"

enum {
    /* Of the file. A smaller span is not worth a flush. A larger one would hold up the flush of the clients' writes. */
    SPAN_LEAST = 1 << 20,
    SPAN_MOST = 128 << 20,
    SPANS_MOST = 16, /* in the live table, where each read passes them */
};

/* The values with pages of their own are spread evenly over the ranges, as far as this estimate knows. */
static int measure_runs(struct disk_rows *r, struct slice from, struct data_row_key *end,
                        uint64_t *bytes)
{
    uint64_t scale = (r->file_bytes - r->reusable_bytes) / (r->runs.bytes + 1) + 1;
    struct runs_view *runs = NULL;
    struct run_key limit;
    int err = r->tree.env != NULL ? runs_reader(r->tree.env, &runs) : 0;

    run_key_set(&limit, data_row_slice(end));
    /* No range bounds the work in a large B-tree. */
    if (err == 0 && r->runs.btree.bytes > SPAN_MOST &&
        !runs_hold(runs, LMDB_DATA, data_row_slice(end)))
        limit = runs_table(runs, LMDB_DATA)->boundary;
    if (err != 0 || slice_compare(from, run_key_slice(&limit)) >= 0)
        return err != 0 ? err : DATA_DECLINED;
    if (runs_hold(runs, LMDB_DATA, from))
        err = runs_measure_span(runs, LMDB_DATA, from, &limit, SPAN_MOST / scale, bytes);
    *bytes *= scale;
    end->len = 0;
    data_row_add_bytes(end, run_key_slice(&limit));
    return err;
}

int disk_span_limit(struct disk_rows *r, struct slice from, struct data_row_key *end, bool is_large)
{
    uint64_t bytes = 0;

    if (group_bulk_span_at(r->live.overlay.bulks.oldest, from) != NULL ||
        group_bulk_span_at(r->frozen.overlay.bulks.oldest, from) != NULL)
        return DATA_SPAN_BUSY;
    int rc = r->live.overlay.bulks.spans < SPANS_MOST ? measure_runs(r, from, end, &bytes)
                                                      : DATA_DECLINED;

    if (rc != 0 || is_large || bytes >= SPAN_LEAST ||
        group_overlay_has_many(&r->live.overlay, from, data_row_slice(end)) ||
        group_overlay_has_many(&r->frozen.overlay, from, data_row_slice(end)))
        return rc;
    return DATA_DECLINED;
}

/* After 0 a transaction is open. */
static int delete_rows(const struct disk_tree *t, const struct disk_flush *f, struct run_key *at,
                       struct slice end)
{
    const struct runs_options options = disk_flush_runs_options(&f->limits);
    struct runs_batch *batch;
    struct runs_view *runs;
    struct run_key limit;
    int err = lmdb_write_begin(t->env);

    if (err != 0)
        return err;
    if ((err = runs_writer(t->env, &runs)) == 0 && !runs_hold(runs, LMDB_DATA, run_key_slice(at)) &&
        (err = disk_btree_delete_span(t, f->limits.step_bytes, at, end)) == 0)
        return 0;
    if (err == 0)
        run_key_set(&limit, runs_hold(runs, LMDB_DATA, end)
                                ? end
                                : run_key_slice(&runs_table(runs, LMDB_DATA)->boundary));
    lmdb_write_abort(t->env);
    if (err != 0 || (err = runs_begin(&batch, t->env, &options)) != 0)
        return err;
    runs_delete_span(batch, LMDB_DATA, at, run_key_slice(&limit));
    return runs_finish(batch, 0);
}

int disk_span_step(const struct disk_tree *t, struct disk_flush *f)
{
    const struct data_row *span = &f->span->effect.row;
    struct run_key at = f->span_at;

    if (at.len == 0)
        run_key_set(&at, span->key);
    int err = delete_rows(t, f, &at, span->value);

    if (err != 0 || (err = disk_flush_commit(t, f, 0, false)) != 0)
        return err;
    f->span_at = at;
    if (slice_compare(run_key_slice(&at), span->value) >= 0) {
        f->span = disk_span_from(f->span->newer);
        f->span_at.len = 0;
    }
    return 0;
}
