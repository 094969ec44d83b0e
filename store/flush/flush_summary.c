/* Writes the summaries of large rows. Part of a flush (flush_impl.h).
 *
 * The backfill is one pass over a file of an older release, or one that has been repaired. It writes the summaries and the counts
 * of live and hidden rows, and no row of the data. */
#include "store/flush/flush_impl.h"

#include "base/err.h"
#include "store/row/summary_row.h"
#include "store/vnode/vnode_file.h"

enum {
    JOB_BYTES = 2 << 20,  /* of rows, after which a job ends with its leaf */
    JOB_SUMMARIES = 8192, /* after which it ends at once, because they wait in memory */
    GIVE_WAY_ROWS = 128,
};

struct backfill {
    struct mixed_cursor rows;
    struct vnode_backfill at; /* the row at the cursor */
    uint64_t count, bytes, summaries;
};

int flush_write_summary(struct flush *f, const struct position *pos, struct slice bucket)
{
    uint8_t key_room[SUMMARY_ROW_KEY], room[SUMMARY_ROW_MAX];
    struct slice key = summary_row_key(pos, key_room);
    struct slice row = summary_row_encode(bucket, &f->reader, room);

    return row.len > 0 ? vnode_txn_put(&f->txn, LMDB_LEAVES, key, row, true)
                       : vnode_txn_delete(&f->txn, LMDB_LEAVES, key, true);
}

static uint32_t leaf_of(const struct flush *f, const struct position *pos)
{
    return merkle_leaf_index(pos, f->v->q_bits, f->v->work.meta.leaf_bits);
}

/* Complete a move of the cursor that has returned `err`. */
static int end_move(struct backfill *b, int err)
{
    b->at.done = err == -ERR_NOTFOUND;
    if (err != 0)
        return b->at.done ? 0 : err;
    if (b->rows.key.len != POSITION_BYTES ||
        slice_compare(b->rows.key, flush_position(&b->at.next)) < 0)
        return -ERR_FORMAT;
    memcpy(b->at.next.b, b->rows.key.data, POSITION_BYTES);
    return 0;
}

static int backfill_row(struct flush *f, struct backfill *b, struct merkle_leaf *sum)
{
    struct flush_weight w;
    int err = flush_weigh_bucket(f, &b->at.next, b->rows.value, &w);

    if (b->count++ % GIVE_WAY_ROWS == 0)
        flush_yield(f);
    b->bytes += b->rows.value.len;
    if (err == -ERR_VERSION)
        return 0;
    if (err != 0 || !w.exists || !bucket_fits(&f->reader, &b->at.next))
        return -ERR_FORMAT;
    f->hidden.rows += w.is_hidden && !f->hidden.is_known;
    sum->hash += w.sum;
    sum->live += w.live;
    b->summaries += w.is_large;
    return w.is_large ? flush_write_summary(f, &b->at.next, b->rows.value) : 0;
}

static int backfill_leaf(struct flush *f, struct backfill *b)
{
    const struct position first = b->at.next;
    struct merkle_leaf old = f->v->work.leaves[leaf_of(f, &first)], sum = {0};

    while (!b->at.done && leaf_of(f, &b->at.next) == leaf_of(f, &first) &&
           b->summaries < JOB_SUMMARIES) {
        int err = backfill_row(f, b, &sum);

        if (err != 0 || (err = end_move(b, mixed_table_next(&b->rows))) != 0)
            return err;
    }
    /* The hash proves that this job has seen all rows of the leaf. */
    if (sum.hash != old.hash)
        return 0;
    return flush_add_to_leaf(f, &first, (struct merkle_leaf){.live = sum.live - old.live});
}

int flush_backfill(struct flush *f)
{
    struct vnode *v = f->v;
    struct backfill b = {.rows.table = flush_table(f, LMDB_DATA), .at = v->work.backfill};

    if (v->work.space != RUNS_SPACE_AMPLE)
        return 0;
    int err = flush_begin(f);

    /* A repair that has failed may have restarted the pass. */
    if (!f->hidden.is_known && position_compare(&b.at.next, &(struct position){{0}}) == 0)
        f->hidden.rows = 0;
    residency_read_ahead(LIMIT_COLD_MISSES);
    if (err == 0)
        err = end_move(&b, mixed_table_seek(&b.rows, flush_position(&b.at.next)));
    while (err == 0 && !b.at.done && b.bytes < JOB_BYTES)
        err = backfill_leaf(f, &b);
    residency_end_read_ahead();
    f->hidden.is_known |= b.at.done;
    err = flush_commit(f, err);
    if (err != 0)
        return err;
    /* A flush may add a row to the next leaf, before its present first one. */
    if (b.summaries < JOB_SUMMARIES)
        b.at.next = merkle_leaf_start(v->partition, v->q_bits, leaf_of(f, &b.at.next),
                                      v->work.meta.leaf_bits);
    v->work.backfill = b.at;
    return flush_convert(f, b.summaries);
}
