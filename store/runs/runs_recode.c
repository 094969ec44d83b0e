/* Rewrites the values that were stored by an earlier release, or without compression. See runs_write.h. */
#include "store/runs/runs_write.h"

#include "base/err.h"
#include "store/runs/packed_plan.h"

enum { STOP_EVERY = 256 };

struct recoding {
    struct lmdb_env *env;
    struct runs_batch *batch;
    struct runs_cursor cursor;
    uint64_t version; /* of the transaction in which the cursor has moved */
    struct run_key key;
    uint64_t read_bytes;
};

static bool may_shrink(const struct run_row *row)
{
    struct packed_value p;

    if (row->kind == RUN_PACKED)
        return packed_value_decode(row->value, &p) != 0 || !p.is_compressed;
    return row->kind == RUN_LARGE || packed_plan_covers(row->value.len);
}

/* The batch may have begun another transaction, which ends the cursor. */
static int restore_cursor(struct recoding *r)
{
    int err = runs_error(r->batch);

    if (err != 0 || r->version == lmdb_write_version(r->env))
        return err;
    r->version = lmdb_write_version(r->env);
    return runs_seek(&r->cursor, run_key_slice(&r->key), &(struct slice){0});
}

/* -ERR_AGAIN: the row is left for the next batch. */
static int rewrite_row(struct recoding *r)
{
    struct slice key = run_key_slice(&r->key), value;

    if (!runs_has_room(r->batch, LMDB_DATA, key))
        return -ERR_AGAIN;
    int err = restore_cursor(r);

    if (err != 0)
        return err;
    residency_read_ahead(LIMIT_COLD_MISSES);
    err = runs_value(&r->cursor, &value);
    residency_end_read_ahead();
    if (err != 0)
        return err;
    r->read_bytes += value.len;
    runs_put(r->batch, LMDB_DATA, key, value);
    return restore_cursor(r);
}

/* -ERR_NOTFOUND after the last row, and -ERR_AGAIN before r->key. */
static int rewrite_rows(struct recoding *r, uint64_t limit)
{
    struct slice key;
    int rc = runs_seek(&r->cursor, run_key_slice(&r->key), &key);

    r->version = lmdb_write_version(r->env);
    for (; rc >= 0; rc = runs_next(&r->cursor, &key)) {
        const struct run_row *row = run_merge_row(&r->cursor.merge);

        run_key_set(&r->key, key);
        if (r->read_bytes > limit)
            return -ERR_AGAIN;
        r->read_bytes +=
            run_row_bytes(key.len, row->value.len) * (rc == RUNS_DELETED ? STOP_EVERY : 1);
        if (may_shrink(row) && (rc = rewrite_row(r)) != 0)
            break;
    }
    return rc;
}

int runs_recode(struct lmdb_env *e, const struct runs_options *options, struct run_key *from,
                uint64_t *bytes)
{
    struct recoding r = {
        .env = e, .cursor = {.table = LMDB_DATA, .stop_every = STOP_EVERY}, .key = *from};
    int err = runs_begin(&r.batch, e, options);

    if (err != 0)
        return err;
    err = runs_writer(e, &r.cursor.view);
    if (err == 0)
        err = rewrite_rows(&r, options->batch_bytes);
    bool is_done = err == -ERR_NOTFOUND;

    if (is_done)
        runs_mark_recoded(r.batch);
    err = runs_finish(r.batch, is_done || err == -ERR_AGAIN ? 0 : err);
    if (err != 0 || (err = lmdb_write_commit(e)) != 0)
        return err;
    *from = r.key;
    *bytes += r.read_bytes;
    return 0;
}
