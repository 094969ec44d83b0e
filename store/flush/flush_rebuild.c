/* Work that reads all rows of a vnode: new Merkle leaves, new indexes, and dropping damaged rows. Part of a flush
 * (flush_impl.h). Only a B-tree can drop a damaged row. In runs that could uncover an older one, so the file is replaced. */
#include "store/flush/flush_impl.h"

#include "base/err.h"
#include "store/fs/data_loss.h"
#include "store/row/merkle_leaf.h"
#include "store/row/summary_row.h"

enum { GIVE_WAY_ROWS = 128 };

/* A row in a later format is not damaged, and weighs nothing. */
static bool weigh_row(struct flush *f, struct slice key, struct slice bucket, struct position *pos,
                      struct flush_weight *w)
{
    if (key.len != sizeof pos->b || bucket.len == 0)
        return false;
    memcpy(pos->b, key.data, sizeof pos->b);
    int err = flush_weigh_bucket(f, pos, bucket, w);

    return err == 0 ? bucket_fits(&f->reader, pos) : err != -ERR_CORRUPT;
}

bool flush_row_is_sound(struct flush *f, enum lmdb_db db, struct slice key, struct slice value)
{
    struct flush_weight weight;
    struct position pos;
    uint64_t time_ms;

    switch (db) {
    case LMDB_DATA:
        return weigh_row(f, key, value, &pos, &weight);
    case LMDB_HINTS:
        return index_hint_time(key, value, &time_ms) == 0;
    case LMDB_LEAVES:
        if (summary_row_is_key(key))
            return summary_row_open(key, value, &f->reader, &(size_t){0});
        return key.len == sizeof(uint32_t) &&
               merkle_leaf_decode((uint32_t)load_be(key.data, sizeof(uint32_t)), value,
                                  &(struct merkle_leaf){0});
    default:
        return key.len == INDEX_TIME_KEY && value.len == 0;
    }
}

/* Add all sound rows to f->rebuilt, if there is one, and to new indexes if f->recount. */
static int add_rows(struct flush *f, bool *any_damaged)
{
    static const struct index_times none;
    struct mixed_cursor c = {.table = flush_table(f, LMDB_DATA), .scrubs = true};
    struct position pos, last;
    struct flush_weight w;
    uint64_t rows = 0;
    int err;

    f->hidden.rows = 0;
    f->hidden.is_known = true;
    for (err = mixed_table_seek(&c, slice_str("")); err == 0; err = mixed_table_next(&c)) {
        if (!weigh_row(f, c.key, c.value, &pos, &w)) {
            if (c.in_runs || c.key.len != sizeof pos.b)
                return -ERR_CORRUPT;
            *any_damaged = true;
            continue;
        }
        if (rows > 0 && position_compare(&last, &pos) >= 0)
            return -ERR_CORRUPT;
        last = pos;
        f->hidden.rows += w.is_hidden;
        if (rows++ % GIVE_WAY_ROWS == 0)
            flush_yield(f);
        if (f->rebuilt != NULL) {
            uint32_t index = merkle_leaf_index(&pos, f->v->q_bits, f->v->work.meta.leaf_bits);

            f->rebuilt[index].hash += w.sum;
            f->rebuilt[index].live += w.live;
        }
        if (f->recount && (err = flush_move_times(f, &pos, &none, &w.times)) != 0)
            return err;
    }
    return err == -ERR_NOTFOUND ? 0 : err;
}

/* It drops the summaries too. A backfill restores them in bounded transactions. */
static int clear_leaves(struct flush *f)
{
    vnode_cancel_split(f->v);
    f->v->work.backfill = (struct vnode_backfill){0};
    f->rebuilt = calloc((size_t)1 << f->v->work.meta.leaf_bits, sizeof *f->rebuilt);
    return f->rebuilt == NULL ? -ERR_NOMEM : vnode_txn_clear(&f->txn, LMDB_LEAVES);
}

/* The leaves keep their values, so that the scrub still notices a missing row. */
static int clear_summaries(struct flush *f)
{
    int err = clear_leaves(f);

    if (err == 0)
        memcpy(f->rebuilt, f->v->work.leaves, sizeof *f->rebuilt << f->v->work.meta.leaf_bits);
    return err;
}

static int clear_indexes(struct flush *f)
{
    int err = vnode_txn_clear(&f->txn, LMDB_EXPIRY);

    f->recount = true;
    return err != 0 ? err : vnode_txn_clear(&f->txn, LMDB_TOMBS);
}

int flush_wipe(struct flush *f)
{
    int err = flush_begin(f);

    err = err != 0 ? err : vnode_txn_clear(&f->txn, LMDB_DATA);
    err = err != 0 ? err : vnode_txn_clear(&f->txn, LMDB_HINTS);
    err = err != 0 ? err : flush_pages_clear(f);
    err = err != 0 ? err : clear_indexes(f);
    return flush_commit(f, err != 0 ? err : clear_leaves(f));
}

/* It deletes at the cursor, because a damaged key does not lead to its row. */
static int drop_damaged(struct flush *f, enum lmdb_db db)
{
    struct mixed_cursor c = {.table = flush_table(f, db), .scrubs = true};
    int err = mixed_table_seek(&c, slice_str(""));

    while (err == 0) {
        if (!flush_row_is_sound(f, db, c.key, c.value)) {
            err = c.in_runs ? -ERR_CORRUPT : lmdb_write_del_here(f->v->env, db);
            f->v->work.corrupt++;
        }
        err = err != 0 ? err : mixed_table_next(&c);
    }
    return err == -ERR_NOTFOUND ? 0 : err;
}

/* Does a lookup find each row of the B-tree that a scan finds? */
static int check_lookups(struct lmdb_env *env)
{
    struct slice key, row, found;
    int err = lmdb_write_seek(env, LMDB_DATA, slice_str(""), &key, &row);

    for (; err == 0; err = lmdb_write_step(env, LMDB_DATA, &key, &row))
        if (lmdb_write_find(env, LMDB_DATA, key, &found) != 0 || found.data != row.data)
            return -ERR_CORRUPT;
    return err == -ERR_NOTFOUND ? 0 : err;
}

int flush_repair(struct flush *f, bool data)
{
    bool any_damaged = false;
    int err = lmdb_write_check(f->v->env); /* a write would spread damage between the rows */

    if (err != 0 || (err = runs_repair_dictionaries(f->v->env)) != 0)
        return err;
    err = flush_begin(f);
    f->amnesia = data;
    if (err == 0 && data && (err = flush_pages_verify(f)) == 0)
        err = clear_leaves(f);
    err = err != 0 ? err : clear_indexes(f);
    err = err != 0 ? err : add_rows(f, &any_damaged);
    if (err == 0 && !data)
        err = clear_summaries(f);
    err = err != 0 ? err : flush_apply(f);
    if (err == 0 && data && any_damaged) {
        data_loss_note(f->conf->data_dir, f->conf->vnode->runtime_dir);
        err = drop_damaged(f, LMDB_DATA);
    }
    err = err != 0 ? err : drop_damaged(f, LMDB_HINTS);
    f->repaired |= data;
    return flush_commit(f, err != 0 ? err : check_lookups(f->v->env));
}
