/* Indexes by time: values that have expired, tombstones that the horizon has passed. Part of a flush
 * (flush_impl.h). */
#include "store/flush/flush_impl.h"

#include "base/cpu.h"
#include "base/err.h"
#include "store/row/index_row.h"

#include <stdlib.h>

/* Rows that one job drops. In a B-tree each costs a page. In sorted runs those of a range share their pages. */
enum { DUE_IN_BTREE = 512, DUE_IN_RUNS = VNODE_CLEANUP_ROWS, GIVE_WAY_ROWS = 32 };

struct due {
    struct position pos;
    uint64_t time_ms;
};

typedef int due_fn(struct flush *f, const struct position *pos);

/* Turn the expired values of one bucket into tombstones. */
static int expire_row(struct flush *f, const struct position *pos)
{
    struct slice before;
    size_t at = 0;
    int rc, err = mixed_table_get(flush_table(f, LMDB_DATA), flush_position(pos), &before);

    if (err != 0)
        return err == -ERR_NOTFOUND ? 0 : err;
    buf_clear(&f->bucket);
    while ((rc = bucket_next(before, &at, &f->reader)) == 1 && err == 0) {
        int changed = object_drop_expired(&f->reader.object, f->v->work.now_ms, &f->bucket);

        if (changed < 0)
            return changed;
        f->v->work.dropped += (uint64_t)changed;
        if (changed == 0)
            err =
                buf_append(&f->bucket, f->reader.object.encoded.data, f->reader.object.encoded.len);
    }
    if (err != 0)
        return err;
    if (rc < 0)
        buf_clear(&f->bucket);
    return flush_replace_bucket(f, pos, before, buf_slice(&f->bucket));
}

static int compare_positions(const void *a, const void *b)
{
    return position_compare(a, b);
}

/* Find the first rows of an index by time, up to now_ms, and sort them by position. */
static int find_due(struct flush *f, enum lmdb_db db, uint64_t now_ms, struct due *due,
                    uint32_t *count)
{
    struct mixed_cursor c = {.table = flush_table(f, db)};
    int err = lmdb_write_begin(f->v->env);

    if (err != 0)
        return err;
    err = mixed_table_seek(&c, slice_str(""));
    uint32_t most = runs_table(c.runs.view, LMDB_DATA)->complete ? DUE_IN_RUNS : DUE_IN_BTREE;

    while (err == 0 && *count < most && c.key.len == INDEX_TIME_KEY &&
           index_time_of(c.key) <= now_ms) {
        due[*count].time_ms = index_time_of(c.key);
        memcpy(due[(*count)++].pos.b, c.key.data + 8, POSITION_BYTES);
        err = mixed_table_next(&c);
    }
    lmdb_write_abort(f->v->env);
    qsort(due, *count, sizeof *due, compare_positions);
    return err == -ERR_NOTFOUND ? 0 : err;
}

/* Remove a row in which nothing is alive. The index is right about it but for damage. */
static int purge_row(struct flush *f, const struct position *pos)
{
    struct slice before;
    size_t at = 0;
    int rc, err = mixed_table_get(flush_table(f, LMDB_DATA), flush_position(pos), &before);

    if (err != 0)
        return err == -ERR_NOTFOUND ? 0 : err;
    while ((rc = bucket_next(before, &at, &f->reader)) == 1)
        if (!horizon_purges(&f->reader.object, 0, f->v->work.meta.horizon_ms))
            return 0;
    f->v->work.purged += rc == 0;
    return flush_replace_bucket(f, pos, before, (struct slice){0});
}

static void fetch_due(struct flush *f, const struct due *due, uint32_t left)
{
    struct flush_rows rows = {.flush = f};

    for (; rows.count < left && rows.count < FLUSH_FETCH_ROWS; rows.count++)
        rows.positions[rows.count] = &due[rows.count].pos;
    flush_fetch_rows(&rows);
}

/* Work off the first of the rows that are left in one transaction; *done is how many. */
static int work_off_some(struct flush *f, enum lmdb_db db, due_fn *each, const struct due *due,
                         uint32_t left, uint32_t *done)
{
    uint8_t key[INDEX_TIME_KEY];
    int err = flush_begin(f);

    for (*done = 0; err == 0 && *done < left; ++*done, due++) {
        if (!flush_has_room(f, *done > 0 ? &due[-1].pos : NULL, &due->pos))
            break;
        if (*done % GIVE_WAY_ROWS == 0)
            cpu_give_way();
        if (*done % FLUSH_FETCH_ROWS == 0)
            fetch_due(f, due, left - *done);
        index_time_key(due->time_ms, &due->pos, key);
        err = vnode_txn_delete(&f->txn, db, slice_of(key, sizeof key), true);
        if (err == 0)
            err = each(f, &due->pos);
    }
    f->early = *done < left;
    err = flush_commit(f, err);
    return err != 0 ? err : flush_convert(f, *done);
}

static int work_off(struct flush *f, enum lmdb_db db, uint64_t now_ms, due_fn *each)
{
    struct due *due = malloc(DUE_IN_RUNS * sizeof *due);
    uint32_t count = 0, done;
    int err = due == NULL ? -ERR_NOMEM : find_due(f, db, now_ms, due, &count);

    for (uint32_t at = 0; err == 0 && at < count; at += done)
        err = work_off_some(f, db, each, due + at, count - at, &done);
    free(due);
    return err;
}

int flush_note_next_times(struct flush *f)
{
    struct vnode *v = f->v;
    struct runs_place range;
    struct runs_view *runs;

    if (lmdb_env_is_unlocked(v->env))
        return 0; /* nothing has been written */
    v->work.next_expiry = v->work.next_tomb = 0;
    if (lmdb_write_begin(v->env) != 0)
        return 0;
    v->work.next_expiry = vnode_first_time(flush_table(f, LMDB_EXPIRY));
    v->work.next_tomb = vnode_first_time(flush_table(f, LMDB_TOMBS));
    bool is_costly = runs_writer(v->env, &runs) == 0 && runs_take_costly_range(runs, &range);

    lmdb_write_abort(v->env);
    return is_costly ? flush_merge(f, &range) : 0;
}

int flush_expire(struct flush *f)
{
    return work_off(f, LMDB_EXPIRY, f->v->work.now_ms, expire_row);
}

int flush_purge(struct flush *f)
{
    return work_off(f, LMDB_TOMBS, f->v->work.meta.horizon_ms, purge_row);
}
