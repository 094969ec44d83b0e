/* A table in sorted runs and a B-tree. See mixed_table.h. */
#include "store/runs/mixed_table.h"

#include "base/check.h"
#include "base/cpu.h"
#include "base/err.h"
#include "base/number.h"
#include "store/runs/row_cache.h"

enum { YIELD_ROWS = 64 };

static int open_runs(struct mixed_table t, struct runs_view **out)
{
    return t.writer ? runs_writer(t.env, out) : runs_reader(t.env, out);
}

int mixed_table_get(struct mixed_table t, struct slice key, struct slice *value)
{
    struct runs_view *runs;
    int err = open_runs(t, &runs);

    if (err != 0)
        return err;
    if (runs_hold(runs, t.db, key))
        return runs_get(runs, t.db, key, value);
    return (t.writer ? lmdb_write_get : lmdb_reader_get)(t.env, t.db, key, value);
}

static int get_position(const void *env, struct slice key, struct slice *value)
{
    return lmdb_reader_get_position((struct lmdb_env *)env, key, value);
}

int mixed_table_get_position(struct lmdb_env *env, struct slice key, struct slice *value)
{
    return row_cache_get(env, key, get_position, env, value);
}

uint64_t mixed_table_count(struct mixed_table t)
{
    struct runs_view *runs;

    if (open_runs(t, &runs) != 0)
        return 0;
    return runs_table(runs, t.db)->rows +
           (t.writer ? lmdb_write_count : lmdb_reader_count)(t.env, t.db);
}

static int seek_btree(struct mixed_cursor *c, struct slice from)
{
    struct mixed_table t = c->table;

    c->in_runs = false;
    if (t.db == LMDB_COLLECTIONS)
        return -ERR_NOTFOUND;
    if (c->format != NULL)
        return c->format->seek(c, from);
    return (t.writer ? lmdb_write_seek : lmdb_reader_seek)(t.env, t.db, from, &c->key, &c->value);
}

/* Complete a move in the runs that has returned `rc`. */
static int end_runs_move(struct mixed_cursor *c, int rc)
{
    if (rc == 0)
        return c->format != NULL || c->copies ? 0 : runs_value(&c->runs, &c->value);
    c->value = slice_str("");
    if (rc == -ERR_NOTFOUND && !runs_table(c->runs.view, c->table.db)->complete)
        return seek_btree(c, slice_str(""));
    return rc;
}

int mixed_table_seek(struct mixed_cursor *c, struct slice from)
{
    int err = open_runs(c->table, &c->runs.view);

    if (err != 0)
        return err;
    if (!runs_hold(c->runs.view, c->table.db, from))
        return seek_btree(c, from);
    c->in_runs = true;
    c->runs.table = c->table.db;
    c->runs.stop_every = c->stop_every;
    c->runs.scrubs = c->scrubs;
    return end_runs_move(c, runs_seek(&c->runs, from, &c->key));
}

int mixed_table_next(struct mixed_cursor *c)
{
    struct mixed_table t = c->table;

    if (c->in_runs)
        return end_runs_move(c, runs_next(&c->runs, &c->key));
    if (c->format != NULL)
        return c->format->next(c);
    return (t.writer ? lmdb_write_step : lmdb_reader_step)(t.env, t.db, &c->key, &c->value);
}

int mixed_table_stored(struct mixed_cursor *c, struct stored_value *value)
{
    if (c->in_runs)
        return runs_stored_value(&c->runs, value);
    struct slice plain = c->value;
    int err = c->format != NULL ? c->format->value(c, &plain) : 0;

    *value = stored_value_plain(plain);
    return err;
}

/* Conversion. */

/* Put the row at the cursor, whose key is c->boundary, into the batch. `version` is that of the cursor's last move. */
static int copy_row(struct mixed_conversion *c, struct runs_batch *batch, uint64_t version)
{
    struct mixed_cursor *row = &c->cursor;
    struct slice key = run_key_slice(&c->boundary);
    /* The batch may have begun another transaction. */
    int err = version != lmdb_write_version(row->table.env) ? seek_btree(row, key) : 0;
    struct slice value = row->value;

    if (err == -ERR_NOTFOUND || (err == 0 && !slice_equal(row->key, key)))
        return -ERR_FORMAT;
    if (err != 0 || (row->format != NULL && (err = row->format->value(row, &value)) != 0))
        return err;
    version = lmdb_write_version(row->table.env);
    runs_put(batch, row->table.db, key, value);
    runs_count(batch, row->table.db, c->counts_rows);
    c->bytes_left -= min_u64(c->bytes_left, key.len + row->value.len);
    err = runs_error(batch);
    if (err == 0 && version != lmdb_write_version(row->table.env))
        err = seek_btree(row, key);
    return err == -ERR_NOTFOUND ? -ERR_FORMAT : err;
}

static int copy_first_rows(struct mixed_conversion *c, struct runs_batch *batch, uint64_t *rows)
{
    struct mixed_cursor *row = &c->cursor;
    struct mixed_table t = row->table;
    int err = runs_writer(t.env, &row->runs.view);

    c->boundary.len = 0;
    for (err = err != 0 ? err : seek_btree(row, slice_str("")); err == 0; ++*rows) {
        uint64_t version = lmdb_write_version(t.env);

        /* In a run, a damaged row would get a valid checksum. */
        if ((row->format == NULL && !c->is_sound(c->arg, t.db, row->key, row->value)) ||
            runs_hold(row->runs.view, t.db, row->key) ||
            slice_compare_short(row->key, run_key_slice(&c->boundary)) <= 0)
            return -ERR_FORMAT;
        run_key_set(&c->boundary, row->key);
        if (c->bytes_left == 0 || !runs_has_room(batch, t.db, run_key_slice(&c->boundary)))
            return 0;
        err = copy_row(c, batch, version);
        err = err != 0 ? err : mixed_table_next(row);
    }
    c->boundary.len = 0;
    return err == -ERR_NOTFOUND ? 0 : err;
}

/* Errors are left to the conversion itself. */
static void fetch_first_rows(struct mixed_table t, uint64_t bytes)
{
    struct slice key, value;

    if (!residency_has_missed_lately())
        return;
    residency_read_ahead(LIMIT_COLD_MISSES);
    for (int err = lmdb_write_seek(t.env, t.db, slice_str(""), &key, &value); err == 0 && bytes > 0;
         err = lmdb_write_step(t.env, t.db, &key, &value))
        bytes -= min_u64(bytes, key.len + value.len + 1);
    residency_end_read_ahead();
}

int mixed_table_convert(struct mixed_conversion *c, struct runs_batch *batch)
{
    ASSERT(c->cursor.table.writer);
    struct mixed_table t = c->cursor.table;
    struct slice key, value;
    uint64_t rows = 0;

    fetch_first_rows(t, min_u64(c->bytes_left, RESIDENCY_BATCH_BYTES));
    int err = copy_first_rows(c, batch, &rows);

    if (err == 0)
        runs_raise_boundary(batch, t.db, run_key_slice(&c->boundary));
    for (err = runs_finish(batch, err); err == 0 && rows > 0; rows--) {
        if ((err = lmdb_write_seek(t.env, t.db, slice_str(""), &key, &value)) != 0 ||
            (err = lmdb_write_del_here(t.env, t.db)) != 0)
            lmdb_write_abort(t.env);
        if (rows % YIELD_ROWS == 0)
            cpu_give_way();
    }
    return err == -ERR_NOTFOUND ? -ERR_CORRUPT : err;
}
