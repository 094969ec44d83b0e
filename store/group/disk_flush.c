/* The steps of a flush. See disk_flush.h. */
#include "store/group/disk_flush.h"

#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/collection/collection_layout.h"
#include "core/linearizable/data/data_row.h"
#include "store/group/disk_btree.h"
#include "store/runs/runs_fetch.h"

enum {
    RUNS_TXN_BYTES = 512 << 10, /* a sync of the log may wait for this much */
    GENTLE_TXN_BYTES = 128 << 10,
    CONVERTED_STEPS = 2, /* the conversion must outrun the B-tree's growth */
};

/* Most of the change stream is deleted unread. */
static bool stays_plain(struct slice key)
{
    return key.data[0] == DATA_SPACE_CHANGES || collection_layout_stays_plain(key);
}

struct runs_options disk_flush_runs_options(const struct disk_flush_limits *limits)
{
    const uint64_t most = limits->is_gentle ? GENTLE_TXN_BYTES : RUNS_TXN_BYTES;

    return (struct runs_options){.txn_bytes = min_u64(limits->step_bytes, most),
                                 .batch_bytes = limits->step_bytes,
                                 .space = limits->space,
                                 .encoding = limits->encoding,
                                 .summary_len = data_row_summary_len,
                                 .stays_plain = stays_plain};
}

int disk_flush_commit(const struct disk_tree *t, const struct disk_flush *f, int err, bool last)
{
    if (err == 0)
        err = disk_tree_put_progress(t, last ? &f->after : &f->during);
    if (err == 0)
        return last ? lmdb_write_commit(t->env) : lmdb_write_commit_early(t->env);
    lmdb_write_abort(t->env);
    return err;
}

/* The conversion. */

static int commit_conversion(const struct disk_tree *t, int err)
{
    if (err == 0)
        return lmdb_write_commit_early(t->env);
    lmdb_write_abort(t->env);
    return err;
}

static int create_runs(const struct disk_tree *t)
{
    int err = lmdb_write_begin(t->env);

    if (err != 0)
        return err;
    err = runs_create(t->env);
    return commit_conversion(t, err != 0 ? err : disk_tree_rewrite_progress(t));
}

static int convert_batch(const struct disk_tree *t, const struct disk_flush_limits *limits,
                         struct mixed_conversion *c)
{
    const struct runs_options options = disk_flush_runs_options(limits);
    struct runs_batch *batch;
    int err = runs_begin(&batch, t->env, &options);

    if (err != 0 || (err = mixed_table_convert(c, batch)) != 0)
        return err == -ERR_FORMAT ? -ERR_CORRUPT : err;
    if (c->boundary.len == 0)
        c->bytes_left = 0;
    return commit_conversion(t, disk_btree_link_first(t, run_key_slice(&c->boundary)));
}

static int convert(const struct disk_tree *t, const struct disk_flush_limits *limits,
                   uint64_t bytes)
{
    struct mixed_conversion c = {
        .cursor = {{t->env, LMDB_DATA, true}, .format = &disk_btree_format, .arg = t},
        .bytes_left = bytes};
    int err = lmdb_write_has(t->env, LMDB_RANGES) ? 0 : create_runs(t);

    while (err == 0 && c.bytes_left > 0)
        err = convert_batch(t, limits, &c);
    return err;
}

int disk_flush_convert(const struct disk_tree *t, const struct disk_flush_limits *limits)
{
    int err = convert(t, limits, limits->step_bytes);

    return err != 0 ? err : lmdb_write_sync(t->env);
}

static bool is_conversion_due(const struct disk_tree *t, const struct disk_flush *f)
{
    bool is_ample = f->limits.space == RUNS_SPACE_AMPLE;

    if (lmdb_write_has(t->env, LMDB_RANGES))
        return is_ample && f->wrote_btree;
    struct lmdb_size btree = lmdb_write_size(t->env, LMDB_DATA);
    uint64_t bytes_left = f->row_bytes - min_u64(f->row_bytes, f->next.passed_bytes);

    /* A shortage may be what causes the first large flush. Only runs compress, and there is little to copy yet. */
    if (!is_ample && (f->retried || btree.bytes > RUNS_TXN_BYTES))
        return false;
    /* Rows that would cause the conversion go straight into runs. */
    return runs_policy_converts(btree.rows, btree.bytes, f->limits.btree_bytes) ||
           runs_policy_converts(f->next.left, bytes_left, f->limits.btree_bytes);
}

/* Writing nodes. */

static bool continues_in_runs(const struct runs_view *runs, const struct disk_walk *walk)
{
    struct disk_walk copy = *walk;

    return !disk_table_walk_ended(walk) &&
           runs_hold(runs, LMDB_DATA, disk_node_key(disk_table_walk(&copy)));
}

/* A flush that starts over has no room for a second copy of what it has written. */
static bool is_written(struct runs_view *runs, const struct disk_node *n)
{
    struct slice value;
    int err = runs_get(runs, LMDB_DATA, disk_node_key(n), &value);

    return n->exists ? err == 0 && slice_equal(value, disk_node_value(n)) : err == -ERR_NOTFOUND;
}

static void fetch_ranges(struct runs_view *runs, enum runs_space space, struct disk_walk walk)
{
    struct runs_fetch fetch = {.view = runs, .space = space};

    while (fetch.count < RUNS_FETCH_KEYS && !disk_table_walk_ended(&walk))
        fetch.keys[fetch.count++] = disk_node_key(disk_table_walk(&walk));
    runs_fetch_ranges(&fetch);
}

/* After 0 a transaction is open. */
static int write_runs(const struct disk_tree *t, const struct disk_flush *f, struct disk_walk *walk)
{
    const struct runs_options options = disk_flush_runs_options(&f->limits);
    struct runs_batch *batch;
    struct runs_view *runs;
    size_t count = 0;
    int err = runs_begin(&batch, t->env, &options);

    if (err != 0)
        return err;
    err = runs_writer(t->env, &runs);
    for (struct disk_walk after = *walk; err == 0 && !disk_table_walk_ended(walk); *walk = after) {
        const struct disk_node *n = disk_table_walk(&after);
        struct slice key = disk_node_key(n);

        if (!runs_hold(runs, LMDB_DATA, key) || !runs_has_room(batch, LMDB_DATA, key))
            break;
        if (count++ % RUNS_FETCH_KEYS == 0 && residency_has_missed_lately())
            fetch_ranges(runs, options.space, *walk);
        if (f->retried && is_written(runs, n))
            continue;
        if (n->exists)
            runs_put(batch, LMDB_DATA, key, disk_node_value(n));
        else
            runs_delete(batch, LMDB_DATA, key);
    }
    return runs_finish(batch, err);
}

int disk_flush_step(const struct disk_tree *t, struct disk_flush *f)
{
    ASSERT(t->env != NULL && f->limits.step_bytes > 0);
    ASSERT(f->during.complete == f->after.complete &&
           f->during.applied.point.index <= f->after.applied.point.index);
    /* The keys of one step must ascend. */
    size_t later = f->tombstones > 0 ? f->next.left - f->tombstones : 0;
    struct disk_walk walk = f->next;
    struct runs_view *runs;
    int err = is_conversion_due(t, f)
                  ? convert(t, &f->limits, CONVERTED_STEPS * f->limits.step_bytes)
                  : 0;

    walk.left -= later;
    f->wrote_btree = false;
    if (err != 0 || (err = lmdb_write_begin(t->env)) != 0)
        return err;
    err = runs_writer(t->env, &runs);
    if (continues_in_runs(runs, &walk)) {
        lmdb_write_abort(t->env);
        if ((err = write_runs(t, f, &walk)) != 0)
            return err;
    } else if (err == 0 && !disk_table_walk_ended(&walk)) {
        err = disk_btree_write(t, f->limits.step_bytes, &walk);
        f->wrote_btree = true;
    }
    bool last = walk.left + later == 0 && f->append.batch == NULL;

    err = disk_flush_commit(t, f, err, last);
    if (err != 0)
        return err;
    f->tombstones = min_u64(f->tombstones, walk.left);
    f->next = walk;
    f->next.left += later;
    f->ended = last;
    return 0;
}
