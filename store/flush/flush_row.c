/* Rows of a vnode and what goes with them in one transaction: leaf hashes and the indexes by time. Part of
 * a flush (flush_impl.h). */
#include "store/flush/flush_impl.h"

#include "base/buf.h"
#include "base/check.h"
#include "base/err.h"
#include "store/row/index_row.h"
#include "store/row/merkle_leaf.h"

#include <stdlib.h>

static void put_be32(uint8_t *out, uint32_t n)
{
    for (int i = 0; i < 4; i++)
        out[i] = (uint8_t)(n >> (24 - 8 * i));
}

/* What a bucket adds to its leaf, and where it is in the indexes by time. */
struct weight {
    uint32_t objects;
    uint64_t sum;
    struct index_times times;
};

/* A damaged object makes it -ERR_CORRUPT; the weight is then that of nothing. */
static int weigh_bucket(struct flush *f, const struct position *pos, struct slice bucket,
                        struct weight *w)
{
    size_t at = 0;
    int rc;

    memset(w, 0, sizeof *w);
    while ((rc = bucket_next(bucket, &at, &f->reader)) == 1) {
        w->objects++;
        index_times_add(&w->times, &f->reader.object);
        if (f->conf->leaves)
            w->sum += merkle_leaf_mix(pos, object_digest(&f->reader.object));
    }
    index_times_end(&w->times);
    if (rc != 0)
        memset(w, 0, sizeof *w);
    return rc;
}

/* Add to the hash of a leaf, in the changes of the open transaction. Positions come in order, so a
 * leaf that is met again is the newest change. */
static int add_to_leaf(struct flush *f, const struct position *pos, uint64_t delta)
{
    uint32_t index = merkle_leaf_index(pos, f->v->q_bits, f->v->work.meta.leaf_bits);
    struct leaf_change *change;

    if (delta == 0 || f->rebuild)
        return 0;
    if (f->change_count == 0 || f->changes[f->change_count - 1].index != index) {
        if (f->change_count == f->change_capacity &&
            !ARRAY_GROW(f->changes, f->change_capacity, 256))
            return -ERR_NOMEM;
        f->changes[f->change_count++] = (struct leaf_change){index, f->v->work.leaves[index]};
    }
    change = &f->changes[f->change_count - 1];
    change->hash += delta;
    return 0;
}

int flush_put_leaf(struct vnode *v, uint32_t index, uint64_t hash)
{
    uint64_t pair[2] = {hash, merkle_leaf_check(index, hash)};
    uint8_t key[4];

    put_be32(key, index);
    return lmdb_write_put(v->env, LMDB_LEAVES, slice_of(key, sizeof key),
                          slice_of(pair, sizeof pair));
}

/* Move a row in an index by time. */
static int move_time(struct flush *f, enum lmdb_db db, const struct position *pos, uint64_t before,
                     uint64_t after)
{
    uint8_t key[INDEX_TIME_KEY];
    int err = 0;

    if (before == after)
        return 0;
    f->timed += (uint32_t)(after != 0) - (uint32_t)(before != 0);
    if (before != 0) {
        index_time_key(before, pos, key);
        err = lmdb_write_del(f->v->env, db, slice_of(key, sizeof key));
        if (err == -ERR_NOTFOUND)
            err = 0;
    }
    if (err == 0 && after != 0) {
        index_time_key(after, pos, key);
        err = lmdb_write_put(f->v->env, db, slice_of(key, sizeof key), (struct slice){0});
    }
    return err;
}

static int move_times(struct flush *f, const struct position *pos, const struct index_times *before,
                      const struct index_times *after)
{
    int err = move_time(f, LMDB_EXPIRY, pos, before->expiry, after->expiry);

    return err != 0 ? err : move_time(f, LMDB_TOMBS, pos, before->tomb, after->tomb);
}

/* Weigh the bucket that is about to be replaced. Its last object stays open in f->reader. */
static void weigh_old(struct flush *f, const struct position *pos, struct slice before,
                      struct weight *old)
{
    if (weigh_bucket(f, pos, before, old) != 0) { /* its share of the leaf is unknown now */
        f->amnesia = f->rebuild = true;
        f->v->work.corrupt++;
    }
}

static int write_bucket(struct flush *f, const struct position *pos, const struct weight *old,
                        struct slice after)
{
    struct weight new;
    int err = weigh_bucket(f, pos, after, &new);

    if (err != 0)
        check_panic("an object in the write buffer is damaged; check the machine's memory");
    if (after.len > 0)
        err = lmdb_write_put(f->v->env, LMDB_DATA, flush_position(pos),
                             bucket_pack(after, &f->reader));
    else
        err = lmdb_write_del(f->v->env, LMDB_DATA, flush_position(pos));
    if (err == -ERR_NOTFOUND)
        err = 0;
    if (err == 0)
        err = move_times(f, pos, &old->times, &new.times);
    return err == 0 ? add_to_leaf(f, pos, new.sum - old->sum) : err;
}

int flush_replace_bucket(struct flush *f, const struct position *pos, struct slice before,
                         struct slice after)
{
    struct weight old;

    weigh_old(f, pos, before, &old);
    return write_bucket(f, pos, &old, after);
}

/* The bucket without the object of a key, into f->bucket. */
static int bucket_without(struct flush *f, struct slice bucket, struct slice key)
{
    size_t at = 0;
    int rc, err = 0;

    buf_clear(&f->bucket);
    while (err == 0 && (rc = bucket_next(bucket, &at, &f->reader)) == 1)
        if (!slice_equal(f->reader.object.key, key))
            err =
                buf_append(&f->bucket, f->reader.object.encoded.data, f->reader.object.encoded.len);
    return err != 0 ? err : rc;
}

bool flush_is_dead(struct flush *f, const struct wbuf_entry *e)
{
    struct slice object = slice_of(e->data, e->len);
    size_t at = 0;
    bool tombstone = true;

    if (!bucket_is_void(object, slice_of(e->data + e->key_at, e->key_len)) &&
        bucket_next(object, &at, &f->reader) == 1)
        horizon_time(&f->reader.object, f->v->work.now_ms, &tombstone);
    return tombstone;
}

int flush_write_entry(struct flush *f, const struct wbuf_entry *e)
{
    struct slice object = slice_of(e->data, e->len), before = {0}, after = object;
    int err = lmdb_write_get(f->v->env, LMDB_DATA, flush_position(&e->pos), &before);

    struct slice key = slice_of(e->data + e->key_at, e->key_len);
    struct weight old;

    if (err != 0 && err != -ERR_NOTFOUND)
        return err;
    weigh_old(f, &e->pos, before, &old);
    if (bucket_is_void(object, key)) {
        err = bucket_without(f, before, key);
        if (err != 0 && err != -ERR_CORRUPT && err != -ERR_VERSION)
            return err;
        after = buf_slice(&f->bucket);
    } else if (before.len > 0 && (old.objects != 1 || !slice_equal(f->reader.object.key, key))) {
        /* This is rare: nearly always the bucket holds just an older object of this very key. */
        buf_clear(&f->bucket);
        err = bucket_replace(before, key, object, &f->reader, &f->bucket);
        if (err == 0)
            after = buf_slice(&f->bucket);
        else if (err != -ERR_CORRUPT && err != -ERR_VERSION)
            return err;
    }
    f->records++;
    f->bytes += after.len;
    return write_bucket(f, &e->pos, &old, after);
}

/* Drop the row that the walk has come to, which is damaged or lies where it does not belong, and go on behind
 * it. Its position would not lead to it if that is what is damaged. */
static int drop_damaged(struct flush *f, struct slice *key, struct slice *row)
{
    int err = lmdb_write_del_here(f->v->env, LMDB_DATA);

    f->amnesia = true;
    f->v->work.corrupt++;
    return err == 0 ? lmdb_write_step(f->v->env, LMDB_DATA, key, row) : err;
}

int flush_index_rows(struct flush *f)
{
    static const struct index_times none;
    struct slice key, row, found;
    struct position pos;
    struct weight w;
    int err = lmdb_write_clear(f->v->env, LMDB_EXPIRY);

    if (err == 0)
        err = lmdb_write_clear(f->v->env, LMDB_TOMBS);
    if (err == 0)
        err = lmdb_write_seek(f->v->env, LMDB_DATA, (struct slice){0}, &key, &row);
    while (err == 0) {
        if (lmdb_write_find(f->v->env, LMDB_DATA, key, &found) != 0 || found.data != row.data)
            return -ERR_CORRUPT;
        memcpy(pos.b, key.data, sizeof pos.b);
        weigh_bucket(f, &pos, row, &w); /* what cannot be read weighs nothing */
        err = move_times(f, &pos, &none, &w.times);
        if (err == 0)
            err = lmdb_write_step(f->v->env, LMDB_DATA, &key, &row);
    }
    f->recount = true;
    return err == -ERR_NOTFOUND ? 0 : err;
}

/* Add all rows to the leaves that they belong to, and drop those that are damaged. -ERR_CORRUPT: the others are
 * not in order, the tree is damaged. */
static int sum_rows(struct flush *f, unsigned bits, uint64_t *leaves)
{
    struct position pos, last;
    struct slice key, row;
    struct weight w;
    bool any = false;
    int err = lmdb_write_seek(f->v->env, LMDB_DATA, (struct slice){0}, &key, &row);

    while (err == 0) {
        if (key.len != sizeof pos.b)
            return -ERR_CORRUPT;
        memcpy(pos.b, key.data, sizeof pos.b);
        int rc = weigh_bucket(f, &pos, row, &w);

        if (rc == -ERR_CORRUPT || (rc == 0 && !bucket_fits(&f->reader, &pos))) {
            err = drop_damaged(f, &key, &row);
            continue;
        }
        if (any && position_compare(&last, &pos) >= 0)
            return -ERR_CORRUPT;
        last = pos;
        any = true;
        leaves[merkle_leaf_index(&pos, f->v->q_bits, bits)] += w.sum;
        err = lmdb_write_step(f->v->env, LMDB_DATA, &key, &row);
    }
    return err == -ERR_NOTFOUND ? 0 : err;
}

int flush_rebuild_leaves(struct flush *f)
{
    struct vnode *v = f->v;
    struct vnode_meta *meta = &v->work.meta;
    unsigned bits = merkle_leaf_bits(lmdb_write_count(v->env, LMDB_DATA), meta->leaf_bits);
    uint64_t *leaves = calloc((size_t)1 << bits, sizeof *leaves);
    int err;

    if (leaves == NULL)
        return -ERR_NOMEM;
    err = sum_rows(f, bits, leaves);
    if (err == 0 && (f->renew || f->amnesia))
        err = flush_index_rows(f);
    if (err == 0)
        err = lmdb_write_clear(v->env, LMDB_LEAVES);
    for (uint32_t i = 0; err == 0 && i < 1u << bits; i++)
        if (leaves[i] != 0)
            err = flush_put_leaf(v, i, leaves[i]);
    meta->leaf_bits = bits;
    f->rebuilt = leaves;
    return err;
}
