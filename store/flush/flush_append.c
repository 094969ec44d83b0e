/* Writes the row batches of an append (store/append.h). Part of a flush (flush_impl.h). */
#include "store/flush/flush_impl.h"

#include "base/err.h"
#include "base/number.h"
#include "core/available/object/object_append.h"
#include "store/fs/file.h"
#include "store/runs/packed_plan.h"

enum {
    GIVE_WAY_ROWS = 32,
    BTREE_ROW_BYTES = 256, /* that a row counts at least towards a transaction's limit */
};

struct cursor {
    struct vnode_append *batch;
    struct row_batch rest;
    uint32_t index;
    struct slice key;
    struct stored_value value;
};

/* An unsound object fails its batch, but is no damage of the vnode. */
static int append_row(struct flush *f, const struct cursor *c)
{
    const struct vnode_work *w = &f->v->work;
    const struct position *pos = (const struct position *)c->key.data;
    struct flush_weight weight;
    struct slice bucket;
    int err = mixed_table_get(flush_table(f, LMDB_DATA), c->key, &bucket);

    if (err != -ERR_NOTFOUND) {
        c->batch->left_out[c->index] = true;
        return err;
    }
    err = c->value.plain_len > LIMIT_OBJECT ? -ERR_CORRUPT
                                            : stored_value_expand(&c->value, &f->bucket, &bucket);
    err = err != 0 ? err : flush_weigh_bucket(f, pos, bucket, &weight);
    if (err != 0 || !weight.exists || !bucket_fits(&f->reader, pos)) {
        c->batch->error = err != 0 ? err : -ERR_CORRUPT;
        return 0;
    }
    if (weight.objects > 1 ||
        !object_append_is_safe(&f->reader.object, w->meta.id, w->meta.horizon_ms, w->now_ms)) {
        c->batch->left_out[c->index] = true;
        return 0;
    }
    f->records++;
    f->bytes += bucket.len;
    bool stays_compressed = stored_value_is_compressed(&c->value) &&
                            packed_plan_covers(bucket.len) &&
                            runs_hold(f->txn.runs, LMDB_DATA, c->key);

    return flush_write_bucket(f, pos, &(struct flush_weight){0}, &weight, bucket,
                              stays_compressed ? &c->value : NULL);
}

static bool has_row(const struct cursor *c)
{
    return c->index < c->batch->rows.rows && c->batch->error == 0;
}

/* A batch of a copy that fills the vnode touches few ranges, so it needs only one transaction. */
static int append_some(struct flush *f, struct cursor *c)
{
    const bool is_dense = f->expected_rows > f->v->work.keys + f->v->work.tombs;
    const uint32_t first = c->index;
    uint64_t btree_bytes = 0;
    int err = flush_begin(f);

    for (; err == 0 && has_row(c); row_batch_next(&c->rest, &c->key, &c->value), c->index++) {
        if (btree_bytes >= flush_pages_allowed(f) * FILE_PAGE ||
            (!is_dense && !vnode_txn_has_room(&f->txn, c->key)))
            break;
        if (c->index % GIVE_WAY_ROWS == 0)
            cpu_give_way();
        if (!runs_hold(f->txn.runs, LMDB_DATA, c->key))
            btree_bytes += max_u64(c->value.plain_len, BTREE_ROW_BYTES);
        if (!c->batch->left_out[c->index])
            err = append_row(f, c);
    }
    f->early = has_row(c) || c->batch->next != NULL;
    err = flush_commit(f, err);
    return err != 0 ? err : flush_convert(f, c->index - first);
}

int flush_append(struct flush *f)
{
    struct vnode_append *batches = f->v->work.appends;
    uint64_t rows = 0, bytes = 0;

    for (const struct vnode_append *a = batches; a != NULL; a = a->next) {
        rows += a->rows.rows;
        bytes += a->rows.plain_bytes;
        f->expected_rows = max_u64(f->expected_rows, a->expected_rows);
    }
    /* A small batch may be the first of many. */
    const uint64_t times = max_u64(f->expected_rows / max_u64(rows, 1), 1);
    int err = flush_split_ahead(f);

    err = err != 0 ? err : flush_convert_ahead(f, rows * times, bytes * times, bytes);
    f->fills = true;
    for (struct vnode_append *a = batches; err == 0 && a != NULL; a = a->next) {
        struct cursor c = {.batch = a, .rest = a->rows};

        row_batch_next(&c.rest, &c.key, &c.value);
        while (err == 0 && has_row(&c))
            err = append_some(f, &c);
    }
    return err != 0 ? err : flush_split_after_flush(f);
}
