/* Rewrites the values that were stored by an earlier release, without compression, or with a distrusted dictionary. See runs_write.h. */
#include "store/runs/runs_write.h"

#include "base/err.h"
#include "store/runs/packed_dictionary.h"
#include "store/runs/packed_plan.h"

enum { STOP_EVERY = 256, SAMPLED_ROWS = 4096 };

struct recoding {
    struct lmdb_env *env;
    struct runs_batch *batch;
    struct runs_cursor cursor;
    uint64_t version; /* of the transaction in which the cursor has moved */
    struct run_key key;
    uint64_t read_bytes;
    bool replaces_dictionaries;
};

static bool may_shrink(const struct run_row *row)
{
    struct packed_value p;

    if (row->kind == RUN_PACKED)
        return packed_value_decode(row->value, &p) != 0 || !p.is_compressed;
    return row->kind == RUN_LARGE || packed_plan_covers(row->value.len);
}

static bool is_distrusted(const struct runs_view *v, const struct run_row *row)
{
    struct packed_value p;

    return row->kind == RUN_PACKED && packed_value_decode(row->value, &p) == 0 &&
           p.has_dictionary && packed_dictionary_is_distrusted(v, v->state.dictionaries[p.slot].id);
}

/* Make a trial due with the values from the cursor on, so that even the first of them gets a new dictionary. */
static int sample_ahead(struct recoding *r)
{
    struct runs_view *v = r->cursor.view;
    struct slice key, value;
    int rc = 0;

    v->distrust.has_sampled = true;
    for (int rows = 0; rc >= 0 && rows < SAMPLED_ROWS && !v->trainer->is_due; rows++) {
        if (is_distrusted(v, run_merge_row(&r->cursor.merge)) &&
            (rc = runs_value(&r->cursor, &value)) == 0)
            packed_plan_preview(v->trainer, value);
        rc = rc < 0 ? rc : runs_next(&r->cursor, &key);
    }
    return rc < 0 && rc != -ERR_NOTFOUND ? rc : runs_seek(&r->cursor, run_key_slice(&r->key), &key);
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

    if (err == 0 && r->replaces_dictionaries && !r->cursor.view->distrust.has_sampled)
        err = sample_ahead(r);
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
        if ((r->replaces_dictionaries ? is_distrusted(r->cursor.view, row) : may_shrink(row)) &&
            (rc = rewrite_row(r)) != 0)
            break;
    }
    return rc;
}

/* -ERR_AGAIN: rows are left. */
static int recode(struct lmdb_env *e, const struct runs_options *options,
                  bool replaces_dictionaries, struct run_key *from, uint64_t *bytes)
{
    struct recoding r = {.env = e,
                         .cursor = {.table = LMDB_DATA, .stop_every = STOP_EVERY},
                         .key = *from,
                         .replaces_dictionaries = replaces_dictionaries};
    int err = runs_begin(&r.batch, e, options);

    if (err != 0)
        return err;
    err = runs_writer(e, &r.cursor.view);
    if (err == 0)
        err = rewrite_rows(&r, options->batch_bytes);
    bool is_done = err == -ERR_NOTFOUND;

    if (is_done && !replaces_dictionaries)
        runs_mark_recoded(r.batch);
    err = runs_finish(r.batch, is_done || err == -ERR_AGAIN ? 0 : err);
    if (err != 0 || (err = lmdb_write_commit(e)) != 0)
        return err;
    *from = r.key;
    *bytes += r.read_bytes;
    return is_done ? 0 : -ERR_AGAIN;
}

int runs_recode(struct lmdb_env *e, const struct runs_options *options, struct run_key *from,
                uint64_t *bytes)
{
    int err = recode(e, options, false, from, bytes);

    return err == -ERR_AGAIN ? 0 : err;
}

int runs_replace_dictionaries(struct lmdb_env *e, const struct runs_options *options,
                              struct run_key *from, uint64_t *bytes)
{
    return recode(e, options, true, from, bytes);
}
