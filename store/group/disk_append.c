/* See disk_append.h. */
#include "store/group/disk_append.h"

#include "base/err.h"
#include "base/number.h"

enum {
    TXN_BYTES = 1 << 20,  /* of one write-back, for which a sync of the log may wait */
    STEP_BYTES = 16 << 20 /* so that one step usually takes the whole queue */
};

static_assert(2 * STEP_BYTES <= DISK_FLUSH_GROWTH, "the map has room for a step");

struct group_bulk_row disk_append_from(const struct group_bulk *bulk)
{
    while (bulk != NULL && group_bulk_is_span(bulk))
        bulk = bulk->newer;
    return (struct group_bulk_row){bulk, 0};
}

/* Pass the rows that a node replaces or a later span deletes. They may be what a full disk has no room for. */
static void skip_dead_rows(const struct disk_tree *t, const struct disk_table *table,
                           struct group_bulk_row *at)
{
    while (at->batch != NULL) {
        if (at->place == at->batch->rows.rows) {
            *at = disk_append_from(at->batch->newer);
            continue;
        }
        struct slice key = group_bulk_key(*at);

        if ((table->count == 0 || disk_table_find(table, key, disk_tree_hash(t, key)) == NULL) &&
            (table->overlay.bulks.spans == 0 || group_bulk_span_at(at->batch, key) == NULL))
            return;
        at->place++;
    }
}

/* Put rows until the step is full, and advance *at. A full range does not end the step, because the rows then become
 * several ranges. But long values wait in memory for its last transaction. */
static void put_rows(const struct disk_tree *t, const struct disk_table *table,
                     struct runs_batch *out, const struct runs_options *options,
                     struct group_bulk_row *at)
{
    const bool is_ample = options->space == RUNS_SPACE_AMPLE;
    struct slice last = slice_str("");
    size_t bytes = 0, long_bytes = 0;

    for (; at->batch != NULL && runs_error(out) == 0; at->place++, skip_dead_rows(t, table, at)) {
        const struct slice key = group_bulk_key(*at);
        const struct stored_value value = group_bulk_stored(*at);

        if (bytes >= options->batch_bytes || slice_compare_short(key, last) <= 0 ||
            ((!is_ample || long_bytes >= options->txn_bytes) &&
             !runs_has_room(out, LMDB_DATA, key)))
            return;
        size_t len = options->encoding == RUNS_COMPRESSED ? value.bytes.len : value.plain_len;

        runs_put_stored(out, LMDB_DATA, key, &value);
        bytes += run_row_bytes(key.len, 0) + len;
        long_bytes += len > RUN_VALUE_MAX ? len : 0;
        last = key;
    }
}

int disk_append_step(const struct disk_tree *t, struct disk_flush *f)
{
    struct runs_options options = disk_flush_runs_options(&f->limits);
    struct runs_batch *out;

    skip_dead_rows(t, f->table, &f->append);
    struct group_bulk_row at = f->append;

    if (at.batch == NULL)
        return 0;
    if (!runs_measure(t->env).is_complete)
        return disk_flush_convert(t, &f->limits);
    if (options.space == RUNS_SPACE_AMPLE) {
        options.txn_bytes = min_u64(f->limits.step_bytes, TXN_BYTES);
        options.batch_bytes = options.txn_bytes * (STEP_BYTES / TXN_BYTES);
    }
    int err = runs_begin(&out, t->env, &options);

    if (err != 0)
        return err;
    put_rows(t, f->table, out, &options, &at);
    if ((err = runs_finish(out, 0)) == 0 && (err = disk_flush_commit(t, f, 0, false)) == 0)
        f->append = at;
    return err;
}
