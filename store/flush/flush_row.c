/* Rows of a vnode and what goes with them in one transaction: leaf hashes and the indexes by time. Part of
 * a flush (flush_impl.h). */
#include "store/flush/flush_impl.h"

#include "base/buf.h"
#include "base/check.h"
#include "base/err.h"
#include "core/available/object/object_lifetime.h"
#include "store/buffer/old_rows.h"
#include "store/row/index_row.h"
#include "store/row/merkle_leaf.h"
#include "store/row/summary_row.h"

#include <stdlib.h>

int flush_weigh_bucket(struct flush *f, const struct position *pos, struct slice bucket,
                       struct flush_weight *w)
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
    w->is_hidden = rc == 0 && w->objects == 1 && f->reader.object.sibling_count > 1 &&
                   w->times.alive && object_lifetime(&f->reader.object) == LIFETIME_NONE;
    if (f->conf->leaves && w->times.alive)
        w->live = merkle_leaf_live_row(pos, f->v->q_bits, f->v->work.meta.leaf_bits);
    if (rc != 0)
        memset(w, 0, sizeof *w);
    w->exists = bucket.len > 0;
    w->is_large = bucket.len > SUMMARY_ROW_ABOVE;
    return rc;
}

/* Add to a leaf, in the changes of the open transaction. Positions come in order, so a
 * leaf that is met again is the newest change. */
int flush_add_to_leaf(struct flush *f, const struct position *pos, struct merkle_leaf delta)
{
    uint32_t index = merkle_leaf_index(pos, f->v->q_bits, f->v->work.meta.leaf_bits);
    struct leaf_change *change;

    if (delta.hash == 0 && delta.live == 0)
        return 0;
    if (f->change_count == 0 || f->changes[f->change_count - 1].index != index) {
        if (f->change_count == f->change_capacity &&
            !ARRAY_GROW(f->changes, f->change_capacity, 256))
            return -ERR_NOMEM;
        f->changes[f->change_count++] = (struct leaf_change){index, f->v->work.leaves[index]};
    }
    change = &f->changes[f->change_count - 1];
    change->leaf.hash += delta.hash;
    change->leaf.live += delta.live;
    return 0;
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
        err = vnode_txn_delete(&f->txn, db, slice_of(key, sizeof key), true);
    }
    if (err == 0 && after != 0) {
        index_time_key(after, pos, key);
        err = vnode_txn_put(&f->txn, db, slice_of(key, sizeof key), slice_str(""), false);
    }
    return err;
}

int flush_move_times(struct flush *f, const struct position *pos, const struct index_times *before,
                     const struct index_times *after)
{
    int err = move_time(f, LMDB_EXPIRY, pos, before->expiry, after->expiry);

    return err != 0 ? err : move_time(f, LMDB_TOMBS, pos, before->tomb, after->tomb);
}

/* Weigh the bucket that is about to be replaced. Its last object stays open in f->reader. */
static int weigh_old(struct flush *f, const struct position *pos, struct slice before,
                     struct flush_weight *old)
{
    if (flush_weigh_bucket(f, pos, before, old) == 0)
        return 0;
    if (!f->repaired)
        return -ERR_FORMAT; /* its share of the leaf is unknown */
    /* The repair has kept a row in a later format, and has given it no share. */
    f->amnesia = true;
    f->v->work.corrupt++;
    return 0;
}

int flush_write_bucket(struct flush *f, const struct position *pos, const struct flush_weight *old,
                       const struct flush_weight *new, struct slice after,
                       const struct stored_value *compressed)
{
    struct slice stored =
        after.len > 0 && compressed == NULL ? bucket_pack(after, &f->reader) : after;
    int err;

    if ((old->is_large || new->is_large) && (err = flush_write_summary(f, pos, stored)) != 0)
        return err;
    if (compressed != NULL)
        err = vnode_txn_add_stored(&f->txn, flush_position(pos), compressed);
    else if (after.len > 0)
        err = vnode_txn_put(&f->txn, LMDB_DATA, flush_position(pos), stored, old->exists);
    else
        err = vnode_txn_delete(&f->txn, LMDB_DATA, flush_position(pos), old->exists);
    if (err == 0)
        err = flush_move_times(f, pos, &old->times, &new->times);
    if (err != 0)
        return err;
    if (new->is_hidden != old->is_hidden &&
        (f->hidden.is_known || position_compare(pos, &f->v->work.backfill.next) < 0))
        f->hidden.rows += new->is_hidden ? 1 : UINT64_MAX;
    flush_split_note_row(f, pos, old, new);
    return flush_add_to_leaf(f, pos,
                             (struct merkle_leaf){new->sum - old->sum, new->live - old->live});
}

static int write_bucket(struct flush *f, const struct position *pos, const struct flush_weight *old,
                        struct slice after)
{
    struct flush_weight new;

    if (flush_weigh_bucket(f, pos, after, &new) != 0)
        check_panic("an object in the write buffer is damaged; check the machine's memory");
    return flush_write_bucket(f, pos, old, &new, after, NULL);
}

int flush_replace_bucket(struct flush *f, const struct position *pos, struct slice before,
                         struct slice after)
{
    struct flush_weight old;
    int err = weigh_old(f, pos, before, &old);

    return err != 0 ? err : write_bucket(f, pos, &old, after);
}

/* A write to a B-tree touches the page of the old row in any case. */
static void look_up_rows(void *arg)
{
    const struct flush_rows *rows = arg;
    const struct flush *f = rows->flush;
    struct slice bucket = {0};

    for (size_t i = 0, bytes = 0; i < rows->count && bytes < RESIDENCY_BATCH_BYTES; i++) {
        struct slice key = flush_position(rows->positions[i]);

        if (rows->has_notes && runs_hold(f->txn.runs, LMDB_DATA, key) &&
            old_rows_find(&f->v->frozen, rows->positions[i]) != NULL)
            continue;
        int rc = mixed_table_get(flush_table(f, LMDB_DATA), key, &bucket);

        bytes += residency_bytes_of(rc, bucket);
    }
}

void flush_fetch_rows(struct flush_rows *rows)
{
    if (!residency_has_missed_lately())
        return;
    struct runs_fetch fetch = {.view = rows->flush->txn.runs, .space = rows->flush->v->work.space};

    for (; fetch.count < rows->count; fetch.count++)
        fetch.keys[fetch.count] = flush_position(rows->positions[fetch.count]);
    runs_fetch_ranges(&fetch);
    residency_fetch_together(look_up_rows, rows);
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

/* The note on the row that an entry replaces, or NULL. It does not hold for a later entry at the same position. */
static const struct old_row *take_note(const struct flush *f, const struct wbuf_entry *e)
{
    struct old_row *row = old_rows_find(&f->v->frozen, &e->pos);

    if (row == NULL)
        return NULL;
    bool holds = row->entry == e && !f->repaired && !(f->v->work.todo & VNODE_WIPE);

    row->entry = NULL;
    return holds ? row : NULL;
}

static int replace_noted(struct flush *f, const struct wbuf_entry *e, const struct old_row *row)
{
    struct flush_weight old = {.exists = true, .is_large = row->stored_bytes > SUMMARY_ROW_ABOVE};
    struct slice after = slice_of(e->data, e->len);

    if (f->conf->leaves) {
        old.sum = merkle_leaf_mix(&e->pos, row->digest);
        old.live = merkle_leaf_live_row(&e->pos, f->v->q_bits, f->v->work.meta.leaf_bits);
    }
    if (bucket_is_void(after, slice_of(e->data + e->key_at, e->key_len)))
        after.len = 0;
    f->records++;
    f->bytes += after.len;
    return write_bucket(f, &e->pos, &old, after);
}

int flush_write_entry(struct flush *f, const struct wbuf_entry *e)
{
    const struct old_row *noted = take_note(f, e);

    if (noted != NULL)
        return replace_noted(f, e, noted);
    struct slice object = slice_of(e->data, e->len), before = {0}, after = object;
    int err = mixed_table_get(flush_table(f, LMDB_DATA), flush_position(&e->pos), &before);

    struct slice key = slice_of(e->data + e->key_at, e->key_len);
    struct flush_weight old;

    if (err != 0 && err != -ERR_NOTFOUND)
        return err;
    if ((err = weigh_old(f, &e->pos, before, &old)) != 0)
        return err;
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
