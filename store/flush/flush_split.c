/* Splits the Merkle leaves of a vnode that has outgrown them. Part of a flush (flush_impl.h).
 *
 * The new leaves grow in memory, behind a cursor. Each step adds some rows, and flushes add their changes to the rows behind the
 * cursor. The file keeps its old leaves until the last step replaces them in one transaction. So a power cut loses only the work. */
#include "store/flush/flush_impl.h"

#include "base/err.h"
#include "store/row/summary_row.h"

enum {
    STEP_ROWS = 16384,
    STEP_BYTES = 2 << 20,
    STEP_SUMMARIES = 2048,
    YIELD_ROWS = 128,
    OVERDUE_TIMES = 2,  /* the threshold, from which flushes take steps too */
    CATCH_UP_TIMES = 4, /* they then read so many times as much as they have written */
};

struct step {
    struct summary {
        struct position pos;
        uint64_t sum;
        bool is_live;
    } summaries[STEP_SUMMARIES]; /* the first ones from the cursor on */
    uint32_t summary_count, summaries_used;
    uint64_t rows, bytes;
};

static unsigned bits_for(const struct flush *f, unsigned divisor)
{
    const struct vnode_work *w = &f->v->work;

    return merkle_leaf_bits(((w->keys + w->tombs) << f->conf->split_shift) / divisor,
                            w->meta.leaf_bits);
}

static bool is_due(const struct flush *f)
{
    const struct vnode_work *w = &f->v->work;

    return f->conf->leaves && (w->split.leaves != NULL || bits_for(f, 1) != w->meta.leaf_bits);
}

static void add_to_leaf(struct vnode *v, const struct position *pos, uint64_t sum, int live_rows)
{
    const struct vnode_split *split = &v->work.split;
    struct merkle_leaf *leaf = &split->leaves[merkle_leaf_index(pos, v->q_bits, split->bits)];

    leaf->hash += sum;
    leaf->live += (uint64_t)live_rows * merkle_leaf_live_row(pos, v->q_bits, split->bits);
}

void flush_split_note_row(struct flush *f, const struct position *pos,
                          const struct flush_weight *before, const struct flush_weight *after)
{
    const struct vnode_split *split = &f->v->work.split;

    if (split->leaves != NULL && position_compare(pos, &split->next) < 0)
        add_to_leaf(f->v, pos, after->sum - before->sum, (after->live != 0) - (before->live != 0));
}

/* A row whose summary is missing or damaged is read instead. */
static int load_summaries(struct flush *f, struct step *s)
{
    struct mixed_cursor c = {.table = flush_table(f, LMDB_LEAVES)};
    uint8_t room[SUMMARY_ROW_KEY];
    int err = mixed_table_seek(&c, summary_row_key(&f->v->work.split.next, room));

    for (; err == 0 && s->summary_count < STEP_SUMMARIES; err = mixed_table_next(&c)) {
        if (!summary_row_open(c.key, c.value, &f->reader, &(size_t){0}))
            continue;
        const struct object *o = &f->reader.object;
        const struct position pos = position_of(o->key);
        struct index_times times = {0};

        index_times_add(&times, o);
        s->summaries[s->summary_count++] =
            (struct summary){pos, merkle_leaf_mix(&pos, object_digest(o)), times.alive};
    }
    return err == -ERR_NOTFOUND ? 0 : err;
}

static int add_row(struct flush *f, struct step *s, struct mixed_cursor *c,
                   const struct position *pos)
{
    while (s->summaries_used < s->summary_count &&
           position_compare(&s->summaries[s->summaries_used].pos, pos) <= 0) {
        const struct summary *summary = &s->summaries[s->summaries_used++];

        if (position_compare(&summary->pos, pos) == 0) {
            add_to_leaf(f->v, pos, summary->sum, summary->is_live);
            return 0;
        }
    }
    struct flush_weight w;
    struct slice bucket;
    int err = mixed_table_value(c, &bucket);

    if (err != 0)
        return err;
    s->bytes += bucket.len;
    err = flush_weigh_bucket(f, pos, bucket, &w);
    if (err == -ERR_VERSION)
        return 0; /* a row in a later format has no share in its leaf */
    if (err != 0 || !w.exists || !bucket_fits(&f->reader, pos))
        return -ERR_FORMAT;
    add_to_leaf(f->v, pos, w.sum, w.live != 0);
    return 0;
}

/* A cursor with a format reads the values of runs only on demand. This one is for plain rows. */
static int seek_plain(struct mixed_cursor *c, struct slice from)
{
    return lmdb_write_seek(c->table.env, LMDB_DATA, from, &c->key, &c->value);
}

static int next_plain(struct mixed_cursor *c)
{
    return lmdb_write_step(c->table.env, LMDB_DATA, &c->key, &c->value);
}

static int plain_value(const struct mixed_cursor *c, struct slice *value)
{
    *value = c->value;
    return 0;
}

/* -ERR_NOTFOUND: the last row has been added. */
static int add_rows(struct flush *f, struct step *s)
{
    static const struct btree_format plain = {seek_plain, next_plain, plain_value};
    struct mixed_cursor c = {
        .table = flush_table(f, LMDB_DATA), .stop_every = YIELD_ROWS, .format = &plain};
    struct position *next = &f->v->work.split.next;
    int rc = mixed_table_seek(&c, flush_position(next));

    for (; rc >= 0; rc = mixed_table_next(&c)) {
        if (c.key.len != POSITION_BYTES || slice_compare(c.key, flush_position(next)) < 0)
            return -ERR_FORMAT;
        memcpy(next->b, c.key.data, POSITION_BYTES);
        if (s->rows << f->conf->split_shift >= STEP_ROWS || s->bytes >= STEP_BYTES ||
            s->summaries_used == STEP_SUMMARIES)
            return 0;
        s->rows += rc == RUNS_DELETED ? YIELD_ROWS : 1;
        s->bytes += c.in_runs ? 0 : c.value.len; /* a B-tree's cursor has fetched it */
        if (s->rows % YIELD_ROWS == 0)
            flush_yield(f);
        if (rc == 0 && (rc = add_row(f, s, &c, next)) != 0)
            return rc;
    }
    return rc;
}

/* If they do not, the file has lost a row or has a wrong summary. */
static bool new_leaves_match_old(const struct vnode_work *w)
{
    const struct merkle_leaf *child = w->split.leaves;

    ASSERT(w->split.bits > w->meta.leaf_bits);
    for (uint32_t i = 0; i < 1u << w->meta.leaf_bits; i++) {
        uint64_t sum = 0;

        for (uint32_t k = 0; k < 1u << (w->split.bits - w->meta.leaf_bits); k++)
            sum += child++->hash;
        if (sum != w->leaves[i].hash)
            return false;
    }
    return true;
}

static int commit_leaves(struct flush *f)
{
    struct vnode_work *w = &f->v->work;

    if (!new_leaves_match_old(w))
        return -ERR_FORMAT;
    int err = flush_begin(f);

    w->meta.leaf_bits = w->split.bits;
    f->rebuilt = w->split.leaves;
    w->split = (struct vnode_split){0};
    err = flush_commit(f, err);
    return err == -ERR_DISKFULL ? 0 : err; /* the next flush starts again */
}

static int take_step(struct flush *f, struct step *s)
{
    struct vnode_split *split = &f->v->work.split;

    s->rows = s->bytes = s->summary_count = s->summaries_used = 0;
    split->is_due = is_due(f);
    if (!split->is_due)
        return 0;
    if (split->leaves == NULL) {
        split->bits = bits_for(f, 1);
        split->leaves = calloc((size_t)1 << split->bits, sizeof *split->leaves);
    }
    int err = split->leaves == NULL ? -ERR_NOMEM : lmdb_write_begin(f->v->env);

    if (err == 0) {
        residency_read_ahead(LIMIT_COLD_MISSES);
        err = load_summaries(f, s);
        err = err != 0 ? err : add_rows(f, s);
        residency_end_read_ahead();
        lmdb_write_abort(f->v->env);
    }
    if (err == -ERR_NOTFOUND)
        err = commit_leaves(f);
    if (err != 0)
        vnode_cancel_split(f->v);
    return err;
}

/* Take steps until they have read so many rows or bytes. */
static int take_steps(struct flush *f, uint64_t most_rows, uint64_t most_bytes)
{
    uint64_t rows = 0, bytes = 0;
    struct step s;
    int err;

    do {
        err = take_step(f, &s);
        rows += s.rows;
        bytes += s.bytes;
    } while (err == 0 && f->v->work.split.is_due && rows < most_rows && bytes < most_bytes);
    return err;
}

int flush_split_step(struct flush *f)
{
    return take_steps(f, 0, 0);
}

int flush_split_all(struct flush *f)
{
    return take_steps(f, UINT64_MAX, UINT64_MAX);
}

int flush_split_ahead(struct flush *f)
{
    struct vnode_work *w = &f->v->work;
    const unsigned bits = merkle_leaf_bits(f->expected_rows, w->meta.leaf_bits);

    if (!f->conf->leaves || w->split.leaves != NULL || bits == w->meta.leaf_bits ||
        w->keys + w->tombs > STEP_ROWS)
        return 0;
    w->split.bits = bits;
    w->split.leaves = calloc((size_t)1 << bits, sizeof *w->split.leaves);
    return flush_split_step(f);
}

/* A bulk load or a rebuild can outrun the background steps. */
int flush_split_after_flush(struct flush *f)
{
    struct vnode_work *w = &f->v->work;

    w->split.is_due = is_due(f) && !w->tight;
    if (!w->split.is_due || bits_for(f, OVERDUE_TIMES) == w->meta.leaf_bits)
        return 0;
    return take_steps(f, CATCH_UP_TIMES * f->records, CATCH_UP_TIMES * f->bytes);
}
