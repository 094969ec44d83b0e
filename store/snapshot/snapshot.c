/* A worker's vnode as another process reads it. See snapshot.h. Runs in antientropyd; writes nothing
 * but LMDB's table of readers. */
#include "store/snapshot/snapshot.h"

#include "base/clock.h"
#include "base/cpu.h"
#include "base/err.h"
#include "base/number.h"
#include "base/row_batch.h"
#include "core/available/object/horizon.h"
#include "store/fs/file.h"
#include "store/fs/suspect.h"
#include "store/row/bucket.h"
#include "store/row/index_row.h"
#include "store/row/merkle_leaf.h"
#include "store/row/summary_row.h"
#include "store/vnode/vnode_file.h"
#include "store/vnode/vnode_pages.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

enum { GIVE_WAY_ROWS = 128, AHEAD_TIMES = 2, STEP_PAGES = 1024, STEP_ROWS = 16384 };

/* The inodes of an environment's files, 0 where there is none. */
struct files {
    ino_t data, lock;
};

struct snapshot {
    struct lmdb_env *env;
    char path[FILE_PATH];
    uint32_t partition;
    uint8_t q_bits;
    struct files files;
    uint64_t *leaves;
    unsigned leaf_bits;
    uint64_t commits; /* when the leaves were read */
    struct position bad;
    struct bucket_reader row; /* scratch */
    struct index_times times; /* of the bucket that was weighed last */

    /* The scans since the last jump. The more they have read, the further they read ahead. */
    struct position scanned_from, scanned_to;
    uint64_t scanned_bytes;

    /* What snapshot_verify() checks after the last leaf. */
    struct final_check {
        enum { FINAL_IDLE, FINAL_TREES, FINAL_TABLES } stage;
        enum lmdb_db table;
        struct run_key from;
        uint64_t timed;    /* rows that it has found in the indexes by time */
        uint64_t snapshot; /* in which it read the first of them */
    } final;
};

/* Between these a process that dies has died of this vnode. */
static void begin(const struct snapshot *s)
{
    suspect_working(s->partition);
    residency_read_ahead(0);
}

static void end(struct snapshot *s)
{
    residency_end_read_ahead();
    lmdb_reader_reset(s->env);
    suspect_working(SUSPECT_NONE);
}

static ino_t inode_of(const struct snapshot *s, const char *name)
{
    char path[FILE_PATH + 16];
    struct stat st;

    snprintf(path, sizeof path, "%s/%s", s->path, name);
    return stat(path, &st) == 0 ? st.st_ino : 0;
}

static struct files files_of(const struct snapshot *s)
{
    return (struct files){.data = inode_of(s, "data.mdb"), .lock = inode_of(s, "lock.mdb")};
}

static const struct slice meta_key = {(const uint8_t *)"vnode", 5};

static int load_meta(struct snapshot *s, struct vnode_meta *meta)
{
    struct slice row;
    int err = lmdb_reader_get(s->env, LMDB_META, meta_key, &row);

    if (err != 0)
        return err == -ERR_NOTFOUND ? -ERR_CORRUPT : err;
    if (row.len != sizeof *meta)
        return -ERR_CORRUPT;
    memcpy(meta, row.data, sizeof *meta);
    if (meta->leaf_bits < MERKLE_LEAF_BITS_MIN || meta->leaf_bits > MERKLE_LEAF_BITS_MAX ||
        meta->partition != s->partition)
        return -ERR_CORRUPT;
    return meta->q_bits == s->q_bits ? vnode_check_format(s->env, meta) : -ERR_INVAL;
}

int snapshot_open(struct snapshot **out, const char *data_dir, uint32_t partition, uint8_t q_bits)
{
    struct snapshot *s = calloc(1, sizeof *s);
    struct vnode_meta meta;
    int err;

    if (s == NULL)
        return -ERR_NOMEM;
    s->partition = partition;
    s->q_bits = q_bits;
    file_path(s->path, "%s/vnodes/%" PRIu32, data_dir, partition);
    s->files = files_of(s); /* should others take their place now, it is not current */
    err = file_exists(s->path) ? lmdb_env_open_reader(&s->env, s->path, true) : -ERR_NOTFOUND;
    if (err == 0) {
        begin(s);
        err = load_meta(s, &meta);
        end(s);
    }
    /* A compaction has switched files meanwhile, so data and lock file may not belong together. */
    if (err != 0 && err != -ERR_NOTFOUND && files_of(s).data != s->files.data)
        err = -ERR_AGAIN;
    if (err != 0) {
        snapshot_close(s);
        return err;
    }
    *out = s;
    return 0;
}

void snapshot_close(struct snapshot *s)
{
    if (s == NULL)
        return;
    lmdb_env_close(s->env);
    free(s->leaves);
    free(s);
}

bool snapshot_is_current(const struct snapshot *s)
{
    struct files now = files_of(s);

    return now.data != 0 && now.data == s->files.data && now.lock == s->files.lock;
}

const struct position *snapshot_bad(const struct snapshot *s)
{
    return &s->bad;
}

/* ---- leaves ---- */

static int take_leaf(struct snapshot *s, struct slice key, struct slice row)
{
    struct merkle_leaf leaf;

    if (key.len != 4)
        return -ERR_CORRUPT;
    uint32_t index = (uint32_t)load_be(key.data, 4);
    if (index >> s->leaf_bits != 0 || !merkle_leaf_decode(index, row, &leaf)) {
        s->bad = merkle_leaf_start(s->partition, s->q_bits, index & ((1u << s->leaf_bits) - 1),
                                   s->leaf_bits);
        return -ERR_CORRUPT;
    }
    s->leaves[index] = leaf.hash;
    return 0;
}

static int read_leaves(struct snapshot *s)
{
    struct mixed_cursor c = {.table = mixed_table_of(s->env, LMDB_LEAVES)};
    struct vnode_meta meta;
    int err = load_meta(s, &meta);

    if (err != 0)
        return err;
    if (s->leaves == NULL || meta.leaf_bits != s->leaf_bits) {
        free(s->leaves);
        s->leaves = malloc(sizeof *s->leaves << meta.leaf_bits);
        if (s->leaves == NULL)
            return -ERR_NOMEM;
        s->leaf_bits = meta.leaf_bits;
    }
    memset(s->leaves, 0, sizeof *s->leaves << s->leaf_bits);
    residency_read_ahead(
        (uint32_t)min_u64((sizeof *s->leaves << s->leaf_bits) / FILE_PAGE, LIMIT_COLD_MISSES));
    for (err = mixed_table_seek(&c, slice_str("")); err == 0; err = mixed_table_next(&c)) {
        if (summary_row_is_key(c.key))
            return 0;
        err = take_leaf(s, c.key, c.value);
        if (err != 0)
            return err;
    }
    return err == -ERR_NOTFOUND ? 0 : err;
}

int snapshot_leaves(struct snapshot *s, const uint64_t **leaves, unsigned *leaf_bits)
{
    uint64_t commits = lmdb_env_commits(s->env);

    if (s->leaves == NULL || commits == 0 || commits != s->commits) {
        begin(s);
        int err = read_leaves(s);

        end(s);
        if (err != 0) {
            s->commits = 0;
            return err;
        }
        s->commits = commits;
    }
    *leaves = s->leaves;
    *leaf_bits = s->leaf_bits;
    return 0;
}

/* ---- rows ---- */

/* What a row is worth. -ERR_CORRUPT. */
static int weigh(struct snapshot *s, const struct position *pos, struct slice bucket,
                 uint64_t now_ms, struct exchange_entry *e)
{
    size_t at = 0;
    bool dead = true;
    int rc;

    *e = (struct exchange_entry){.pos = *pos};
    s->times = (struct index_times){0};
    while ((rc = bucket_next(bucket, &at, &s->row)) == 1) {
        uint64_t digest = object_digest(&s->row.object);
        bool tombstone;
        uint64_t time_ms = horizon_time(&s->row.object, now_ms, &tombstone);

        if (!bucket_fits(&s->row, pos)) {
            rc = -ERR_CORRUPT;
            break;
        }
        index_times_add(&s->times, &s->row.object);
        e->digest += digest;
        e->sum += merkle_leaf_mix(pos, digest);
        if (time_ms > e->time_ms)
            e->time_ms = time_ms;
        dead = dead && tombstone;
    }
    index_times_end(&s->times);
    e->flags = dead ? ENTRY_TOMBSTONE : 0;
    if (rc < 0)
        s->bad = *pos;
    return rc;
}

/* Complete a move of the cursor that has returned `err`: 1 and the row's place, 0 beyond `last`. */
static int take_row(const struct mixed_cursor *c, int err, const struct position *last,
                    struct position *pos)
{
    struct slice key = c->key;

    if (err != 0)
        return err == -ERR_NOTFOUND ? 0 : err;
    if (key.len != POSITION_BYTES)
        return -ERR_CORRUPT;
    memcpy(pos->b, key.data, POSITION_BYTES);
    return position_compare(pos, last) <= 0;
}

/* Through the rows of the file and of an overlay together. */
struct walk {
    struct snapshot *snapshot;
    const struct position *last;
    const struct overlay *over; /* or NULL */
    uint32_t at;                /* its next row */
    int found;                  /* what take_row() has said of the file's, */
    bool taken;                 /* ... which is behind us */
    bool is_of_file;            /* the last result of walk_next() */
    struct position pos;
    struct mixed_cursor rows;
};

static void read_further(struct snapshot *s, size_t bytes)
{
    s->scanned_bytes += bytes;
    residency_read_ahead(
        (uint32_t)min_u64(AHEAD_TIMES * s->scanned_bytes / FILE_PAGE, LIMIT_COLD_MISSES));
}

static void end_move(struct walk *w, int err)
{
    w->found = take_row(&w->rows, err, w->last, &w->pos);
    if (err != 0 || w->found < 0)
        return;
    w->snapshot->scanned_to = w->pos;
    position_next(&w->snapshot->scanned_to);
    read_further(w->snapshot,
                 POSITION_BYTES + (lmdb_reader_skips_value(w->snapshot->env, w->rows.value.len)
                                       ? 0
                                       : w->rows.value.len));
}

static void walk_from(struct walk *w, struct snapshot *s, const struct overlay *over,
                      const struct position *first, const struct position *last, bool copies)
{
    *w = (struct walk){.snapshot = s,
                       .last = last,
                       .over = over,
                       .at = over != NULL ? overlay_seek(over, first) : 0,
                       .rows = {.table = mixed_table_of(s->env, LMDB_DATA), .copies = copies}};
    if (position_compare(first, &s->scanned_from) < 0 ||
        position_compare(first, &s->scanned_to) > 0)
        s->scanned_bytes = 0;
    s->scanned_from = *first;
    read_further(s, 0);
    end_move(w, mixed_table_seek(&w->rows, slice_of(first->b, sizeof first->b)));
}

/* As take_row(). */
static int walk_next(struct walk *w, struct position *pos, struct slice *bucket)
{
    const struct overlay_row *row =
        w->over != NULL && w->at < w->over->count ? &w->over->rows[w->at] : NULL;

    if (w->taken)
        end_move(w, mixed_table_next(&w->rows));
    if (w->found < 0)
        return w->found;
    int order = row != NULL ? position_compare(&row->pos, w->found == 1 ? &w->pos : w->last) : 1;

    w->taken = w->found == 1 && order >= 0;
    w->at += order <= 0;
    w->is_of_file = order > 0;
    *pos = order <= 0 ? row->pos : w->pos;
    *bucket = order <= 0 ? row->object : w->rows.value;
    return order <= 0 ? 1 : w->found;
}

/* The cursor has skipped a large value. Its summary has the same digest, and spares a read from the disk. */
static int weigh_skipped(struct walk *w, uint64_t now_ms, struct exchange_entry *e)
{
    struct snapshot *s = w->snapshot;
    uint8_t room[SUMMARY_ROW_KEY];
    struct slice key = summary_row_key(&w->pos, room), row;
    size_t len;
    bool is_dead;

    if (mixed_table_get(mixed_table_of(s->env, LMDB_LEAVES), key, &row) == 0 &&
        summary_row_open(key, row, &s->row, &len) && len == w->rows.value.len) {
        *e = (struct exchange_entry){.pos = w->pos,
                                     .digest = object_digest(&s->row.object),
                                     .time_ms = horizon_time(&s->row.object, now_ms, &is_dead)};
        e->sum = merkle_leaf_mix(&e->pos, e->digest);
        e->flags = is_dead ? ENTRY_TOMBSTONE : 0;
        return 0;
    }
    lmdb_reader_skip_values(s->env, 0);
    read_further(s, w->rows.value.len);
    int err = w->rows.in_runs ? runs_value(&w->rows.runs, &row)
                              : lmdb_cursor_value(lmdb_reader_cursor(s->env), &row);

    lmdb_reader_skip_values(s->env, SUMMARY_ROW_ABOVE);
    return err != 0 ? err : weigh(s, &w->pos, row, now_ms, e);
}

int snapshot_rows(struct snapshot *s, const struct overlay *over, const struct position *first,
                  const struct position *last, uint32_t max, uint64_t now_ms,
                  struct exchange_entry *out)
{
    struct position pos;
    struct slice bucket;
    uint32_t count = 0;
    int rc = 0;
    struct walk w;

    begin(s);
    lmdb_reader_skip_values(s->env, SUMMARY_ROW_ABOVE);
    walk_from(&w, s, over, first, last, false);
    while (count < max && (rc = walk_next(&w, &pos, &bucket)) == 1) {
        rc = w.is_of_file && bucket.len > SUMMARY_ROW_ABOVE
                 ? weigh_skipped(&w, now_ms, &out[count])
                 : weigh(s, &pos, bucket, now_ms, &out[count]);
        if (rc < 0)
            break;
        count++;
    }
    lmdb_reader_skip_values(s->env, 0);
    end(s);
    return rc < 0 ? rc : (int)count;
}

/* Append the objects of a row. -ERR_CORRUPT, -ERR_NOMEM. */
static int copy_row(struct snapshot *s, const struct position *pos, struct slice bucket,
                    struct buf *out)
{
    size_t at = 0;
    int rc;

    while ((rc = bucket_next(bucket, &at, &s->row)) == 1) {
        struct slice object = s->row.object.encoded;

        if (!bucket_fits(&s->row, pos)) {
            rc = -ERR_CORRUPT;
            break;
        }
        if (buf_append(out, object.data, object.len) != 0)
            return -ERR_NOMEM;
    }
    if (rc < 0)
        s->bad = *pos;
    return rc;
}

/* The row that walk_next() has returned. Sorted runs verify their own rows. */
static int stored_row(struct walk *w, const struct position *pos, struct slice bucket,
                      struct stored_value *value)
{
    struct snapshot *s = w->snapshot;

    if (w->is_of_file && w->rows.in_runs) {
        int err = mixed_table_stored(&w->rows, value);

        read_further(s, err == 0 ? value->bytes.len : 0);
        return err;
    }
    *value = stored_value_plain(bucket);
    return weigh(s, pos, bucket, 0, &(struct exchange_entry){0});
}

int snapshot_batch(struct snapshot *s, const struct overlay *over, const struct position *first,
                   const struct position *last, uint32_t max_bytes, struct buf *out)
{
    struct row_batch_writer batch;
    struct stored_value value;
    uint64_t plain_bytes = 0;
    struct position pos;
    struct slice bucket;
    struct walk w;
    int rc;

    begin(s);
    row_batch_begin(&batch, out);
    walk_from(&w, s, over, first, last, true);
    while ((rc = walk_next(&w, &pos, &bucket)) == 1 &&
           (batch.rows == 0 || row_batch_len(&batch) < max_bytes)) {
        int err = stored_row(&w, &pos, bucket, &value);

        rc = err != 0 ? err : batch.error != 0 ? batch.error : 1;
        if (rc < 0 || ((plain_bytes += POSITION_BYTES + value.plain_len) > EXCHANGE_WIDE_BATCH &&
                       batch.rows > 0))
            break;
        row_batch_add(&batch, slice_of(pos.b, sizeof pos.b), &value);
    }
    end(s);
    int err = row_batch_end(&batch);

    if (rc == -ERR_CORRUPT && w.found == 1)
        s->bad = w.pos;
    return rc < 0 ? rc : err != 0 ? err : rc == 0;
}

/* The position after this one; the last of all stays. */
static void step_position(struct position *pos)
{
    if (!position_next(pos))
        memset(pos->b, 0xff, sizeof pos->b);
}

int snapshot_objects(struct snapshot *s, const struct overlay *over, struct position *cursor,
                     const struct position *last, uint32_t max_bytes, struct buf *out)
{
    struct position pos = *cursor;
    struct slice bucket;
    int rc = 1;
    struct walk w;

    begin(s);
    walk_from(&w, s, over, cursor, last, false);
    while (buf_len(out) < max_bytes && (rc = walk_next(&w, &pos, &bucket)) == 1) {
        rc = copy_row(s, &pos, bucket, out);
        if (rc < 0)
            break;
        rc = 1;
    }
    end(s);
    if (rc < 0)
        return rc;
    if (rc == 1) {
        *cursor = pos;
        step_position(cursor);
    }
    return rc == 0;
}

/* ---- the tree under an overlay ---- */

/* What a bucket adds to its leaf, if it holds this key and no other. */
static int sum_of_key(struct snapshot *s, const struct position *pos, struct slice bucket,
                      struct slice key, uint64_t *sum)
{
    size_t at = 0;

    if (bucket_next(bucket, &at, &s->row) != 1)
        return -ERR_CORRUPT;
    *sum = merkle_leaf_mix(pos, object_digest(&s->row.object));
    return at == bucket.len && slice_equal(s->row.object.key, key) ? 0 : -ERR_AGAIN;
}

static int lay_row(struct snapshot *s, const struct overlay_row *row)
{
    struct slice key, hidden;
    uint64_t before = 0, after = 0;
    int err = object_peek_key(row->object, &key);

    if (err == 0)
        err = mixed_table_get(mixed_table_of(s->env, LMDB_DATA),
                              slice_of(row->pos.b, POSITION_BYTES), &hidden);
    if (err == 0)
        err = sum_of_key(s, &row->pos, hidden, key, &before);
    if (err == 0 || err == -ERR_NOTFOUND)
        err = sum_of_key(s, &row->pos, row->object, key, &after);
    s->leaves[merkle_leaf_index(&row->pos, s->q_bits, s->leaf_bits)] += after - before;
    return err;
}

struct hidden_rows {
    struct lmdb_env *env;
    const struct overlay_row *rows;
    uint64_t count;
};

static void probe_hidden_rows(void *arg)
{
    const struct hidden_rows *h = arg;

    for (uint64_t i = 0; i < h->count; i++)
        (void)mixed_table_get(mixed_table_of(h->env, LMDB_DATA),
                              slice_of(h->rows[i].pos.b, POSITION_BYTES), &(struct slice){0});
}

/* An overlay hides thousands of scattered rows, which would take seconds to read one by one. */
static void fetch_hidden_rows(const struct snapshot *s, const struct overlay *o, uint32_t first)
{
    struct hidden_rows h = {s->env, o->rows + first, min_u64(o->count - first, GIVE_WAY_ROWS)};

    residency_end_read_ahead();
    residency_fetch_together(probe_hidden_rows, &h);
    residency_read_ahead(0);
}

/* In one transaction, so that what is taken off the leaves has been in them. */
int snapshot_lay_over(struct snapshot *s, struct overlay *o)
{
    begin(s);
    int err = read_leaves(s);

    for (uint32_t i = 0; err == 0 && i < o->count; i++) {
        if (i % GIVE_WAY_ROWS == 0) {
            cpu_give_way();
            fetch_hidden_rows(s, o, i);
        }
        err = lay_row(s, &o->rows[i]);
    }
    end(s);
    o->leaves = s->leaves;
    o->leaf_bits = s->leaf_bits;
    s->leaves = NULL;
    for (uint32_t i = 0; err == 0 && i < 1u << o->leaf_bits; i++)
        o->root += o->leaves[i];
    return err;
}

/* ---- verification ---- */

static bool has_time(struct snapshot *s, enum lmdb_db db, uint64_t ms, const struct position *pos)
{
    uint8_t key[INDEX_TIME_KEY];
    struct slice row;

    index_time_key(ms, pos, key);
    int err =
        ms == 0 ? 0 : mixed_table_get(mixed_table_of(s->env, db), slice_of(key, sizeof key), &row);

    return err == 0 || err == -ERR_IO; /* scrub_table() reads the page again */
}

/* Of the bucket that was weighed last. It may have no summary. */
static bool summary_matches(struct snapshot *s, const struct position *pos, struct slice bucket)
{
    uint8_t key[SUMMARY_ROW_KEY], room[SUMMARY_ROW_MAX];
    struct slice row;

    return bucket.len <= SUMMARY_ROW_ABOVE ||
           mixed_table_get(mixed_table_of(s->env, LMDB_LEAVES), summary_row_key(pos, key), &row) !=
               0 ||
           slice_equal(row, summary_row_encode(bucket, &s->row, room));
}

/* Read on in the table of the final check, until *rows is a step's worth. Returns SNAPSHOT_SOUND then, and otherwise SNAPSHOT_END,
 * SNAPSHOT_BAD_END or an error. */
static int scrub_table(struct snapshot *s, uint64_t *rows)
{
    const enum lmdb_db db = s->final.table;
    const bool is_timed = db == LMDB_EXPIRY || db == LMDB_TOMBS;
    struct mixed_cursor c = {.table = mixed_table_of(s->env, db), .scrubs = true};
    uint64_t time_ms;
    int err = mixed_table_seek(&c, run_key_slice(&s->final.from));

    for (; err == 0; err = mixed_table_next(&c)) {
        /* A damaged key must not lead the next step backwards. */
        if (*rows >= STEP_ROWS && c.key.len <= RUN_KEY_MAX &&
            slice_compare(c.key, run_key_slice(&s->final.from)) > 0) {
            run_key_set(&s->final.from, c.key);
            return SNAPSHOT_SOUND;
        }
        if (db == LMDB_HINTS && index_hint_time(c.key, c.value, &time_ms) != 0)
            return SNAPSHOT_BAD_END;
        if (db == LMDB_LEAVES && summary_row_is_key(c.key) &&
            !summary_row_open(c.key, c.value, &s->row, &(size_t){0}))
            return SNAPSHOT_BAD_END;
        s->final.timed += is_timed;
        if (++*rows % GIVE_WAY_ROWS == 0)
            cpu_give_way();
    }
    if (err == -ERR_CORRUPT && is_timed)
        return SNAPSHOT_BAD_END;
    return err == -ERR_NOTFOUND ? SNAPSHOT_END : err;
}

/* One step of the final check: LMDB's trees, and then the tables beside the data. */
static int verify_end(struct snapshot *s, const struct vnode_meta *meta)
{
    struct final_check *f = &s->final;
    uint64_t rows = 0;

    if (f->stage != FINAL_TABLES) {
        int rc = lmdb_reader_check_step(s->env, STEP_PAGES);

        f->stage = rc == 1 ? FINAL_TREES : FINAL_TABLES;
        f->table = LMDB_EXPIRY;
        f->snapshot = lmdb_reader_snapshot(s->env);
        if (rc == 1 || rc == -ERR_CORRUPT)
            return rc == 1 ? SNAPSHOT_SOUND : rc;
    }
    for (; f->table <= LMDB_HINTS; f->table++, f->from.len = 0) {
        int rc = scrub_table(s, &rows);

        if (rc != SNAPSHOT_END)
            return rc;
    }
    struct runs_view *runs;
    int err = runs_reader(s->env, &runs);

    if (err != 0 || (err = runs_check_dictionaries(runs)) != 0)
        return err == -ERR_CORRUPT ? SNAPSHOT_BAD_END : err;
    uint64_t counted = mixed_table_count(mixed_table_of(s->env, LMDB_EXPIRY)) +
                       mixed_table_count(mixed_table_of(s->env, LMDB_TOMBS));

    /* Rows of different snapshots need not add up. */
    if (f->timed != counted && f->snapshot == lmdb_reader_snapshot(s->env))
        return SNAPSHOT_BAD_END;
    return meta->timed != 0 && meta->timed != VNODE_TIMED_NONE + (uint32_t)counted
               ? SNAPSHOT_BAD_END
               : SNAPSHOT_END;
}

/* A B-tree may not lead to a row that a scan finds. In runs, the cursor has verified the index. */
static bool lookup_finds(const struct mixed_cursor *c)
{
    struct slice found;

    return c->in_runs ||
           (mixed_table_get(c->table, c->key, &found) == 0 && found.data == c->value.data);
}

/* 0, SNAPSHOT_BAD_ROW; SNAPSHOT_BAD_TIME: the sum is right all the same. */
static int sum_leaf(struct snapshot *s, uint32_t index, uint64_t *sum, uint64_t *rows,
                    uint64_t *bytes, struct position *bad)
{
    struct position from = merkle_leaf_start(s->partition, s->q_bits, index, s->leaf_bits), last,
                    pos;
    struct exchange_entry e;
    struct mixed_cursor c = {.table = mixed_table_of(s->env, LMDB_DATA), .scrubs = true};
    bool timed = true;
    int rc;

    if (index + 1 < 1u << s->leaf_bits) {
        last = merkle_leaf_start(s->partition, s->q_bits, index + 1, s->leaf_bits);
        for (int i = POSITION_BYTES - 1; i >= 0 && last.b[i]-- == 0; i--)
            ;
    } else {
        memset(last.b, 0xff, sizeof last.b);
    }
    /* Only a seek to the empty key scrubs the first range. */
    rc = mixed_table_seek(&c, slice_of(from.b, index > 0 ? sizeof from.b : 0));
    for (; (rc = take_row(&c, rc, &last, &pos)) == 1; rc = mixed_table_next(&c)) {
        if ((rc = weigh(s, &pos, c.value, 0, &e)) == -ERR_VERSION)
            return rc;
        if (rc != 0 || !lookup_finds(&c)) {
            *bad = pos;
            return SNAPSHOT_BAD_ROW;
        }
        if (timed &&
            !(has_time(s, LMDB_EXPIRY, s->times.expiry, &pos) &&
              has_time(s, LMDB_TOMBS, s->times.tomb, &pos) && summary_matches(s, &pos, c.value))) {
            *bad = pos;
            timed = false;
        }
        *sum += e.sum;
        ++*rows;
        *bytes += c.value.len;
    }
    if (timed)
        *bad = from;
    return rc == 0 && !timed ? SNAPSHOT_BAD_TIME : rc;
}

static int verify(struct snapshot *s, uint32_t index, uint64_t *rows, uint64_t *bytes,
                  struct position *bad)
{
    uint64_t sum = 0;
    struct merkle_leaf leaf = {0};
    struct vnode_meta meta;
    struct slice row;
    uint8_t key[4] = {(uint8_t)(index >> 24), (uint8_t)(index >> 16), (uint8_t)(index >> 8),
                      (uint8_t)index};
    int found, rc = load_meta(s, &meta);

    if (rc != 0)
        return rc;
    if (meta.leaf_bits != s->leaf_bits)
        s->commits = 0; /* what was read of the leaves before is of another shape */
    if (index >> meta.leaf_bits != 0 || snapshot_is_in_final_check(s))
        return verify_end(s, &meta);
    unsigned leaf_bits = s->leaf_bits;

    s->leaf_bits = meta.leaf_bits;
    found = sum_leaf(s, index, &sum, rows, bytes, bad);
    s->leaf_bits = leaf_bits;
    if (found != 0 && found != SNAPSHOT_BAD_TIME)
        return found;
    rc = mixed_table_get(mixed_table_of(s->env, LMDB_LEAVES), slice_of(key, sizeof key), &row);
    if (rc != 0 && rc != -ERR_NOTFOUND)
        return rc;
    if (rc == 0 && !merkle_leaf_decode(index, row, &leaf))
        return SNAPSHOT_BAD_LEAF;
    return leaf.hash == sum ? found : SNAPSHOT_BAD_LEAF;
}

int snapshot_verify(struct snapshot *s, uint32_t index, uint64_t *rows, uint64_t *bytes,
                    struct position *bad)
{
    *rows = *bytes = 0;
    begin(s);
    residency_read_ahead(LIMIT_COLD_MISSES);
    int rc = verify(s, index, rows, bytes, bad);

    if (rc != SNAPSHOT_SOUND) {
        lmdb_reader_cancel_check(s->env);
        s->final = (struct final_check){0};
    }
    end(s);
    return rc;
}

bool snapshot_is_in_final_check(const struct snapshot *s)
{
    return s->final.stage != FINAL_IDLE;
}

int snapshot_verify_pages(struct snapshot *s, uint8_t cursor[PAGE_KEY], uint64_t *bytes)
{
    begin(s);
    residency_read_ahead(LIMIT_COLD_MISSES);
    int rc = vnode_pages_verify(mixed_table_of(s->env, LMDB_COLLECTIONS), cursor, bytes);

    end(s);
    return rc == 1 ? SNAPSHOT_END : rc;
}
