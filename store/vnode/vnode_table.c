/* Reading the tables of a vnode. See vnode_table.h. */
#include "store/vnode/vnode_table.h"

#include "base/err.h"
#include "store/row/index_row.h"

static int open_runs(struct vnode_table t, struct runs_view **out)
{
    return t.writer ? runs_writer(t.env, out) : runs_reader(t.env, out);
}

int vnode_table_get(struct vnode_table t, struct slice key, struct slice *value)
{
    struct runs_view *runs;
    int err = open_runs(t, &runs);

    if (err != 0)
        return err;
    if (runs_hold(runs, t.db, key))
        return runs_get(runs, t.db, key, value);
    return (t.writer ? lmdb_write_get : lmdb_reader_get)(t.env, t.db, key, value);
}

uint64_t vnode_table_count(struct vnode_table t)
{
    struct runs_view *runs;

    if (open_runs(t, &runs) != 0)
        return 0;
    return runs_table(runs, t.db)->rows +
           (t.writer ? lmdb_write_count : lmdb_reader_count)(t.env, t.db);
}

uint64_t vnode_table_first_time(struct vnode_table t)
{
    struct vnode_cursor c = {.table = t};

    return vnode_table_seek(&c, slice_str("")) == 0 ? index_time_of(c.key) : 0;
}

static int seek_btree(struct vnode_cursor *c, struct slice from)
{
    struct vnode_table t = c->table;

    c->in_runs = false;
    return (t.writer ? lmdb_write_seek : lmdb_reader_seek)(t.env, t.db, from, &c->key, &c->value);
}

/* Complete a move in the runs that has returned `rc`. */
static int end_runs_move(struct vnode_cursor *c, int rc)
{
    c->in_runs = true;
    c->value = slice_str("");
    if (rc == -ERR_NOTFOUND && !runs_table(c->runs.view, c->table.db)->complete)
        return seek_btree(c, slice_str(""));
    return rc != 0 ? rc : runs_value(&c->runs, &c->value);
}

int vnode_table_seek(struct vnode_cursor *c, struct slice from)
{
    int err = open_runs(c->table, &c->runs.view);

    if (err != 0)
        return err;
    if (!runs_hold(c->runs.view, c->table.db, from))
        return seek_btree(c, from);
    c->runs.table = c->table.db;
    c->runs.stop_every = c->stop_every;
    c->runs.scrubs = c->scrubs;
    return end_runs_move(c, runs_seek(&c->runs, from, &c->key));
}

int vnode_table_next(struct vnode_cursor *c)
{
    struct vnode_table t = c->table;

    if (c->in_runs)
        return end_runs_move(c, runs_next(&c->runs, &c->key));
    return (t.writer ? lmdb_write_step : lmdb_reader_step)(t.env, t.db, &c->key, &c->value);
}
