/* Inside of a flush, shared by the flush*.c files alone. All of it runs where flush_work() runs.
 *
 * -ERR_FORMAT means that a row is damaged. flush_work() then repairs the vnode, and does the work again. */
#ifndef CLOCKWISE_STORE_FLUSH_IMPL_H
#define CLOCKWISE_STORE_FLUSH_IMPL_H

#include "base/cpu.h"
#include "store/flush/flush.h"
#include "store/row/bucket.h"
#include "store/row/index_row.h"
#include "store/runs/runs_fetch.h"
#include "store/vnode/vnode_txn.h"

struct leaf_change {
    uint32_t index;
    struct merkle_leaf leaf;
};

struct flush {
    struct vnode *v;
    const struct flush_conf *conf;
    struct bucket_reader reader; /* scratch */
    struct buf bucket;           /* scratch */
    struct wbuf_sorted *sorted;
    struct leaf_change *changes; /* leaves that the open transaction has rewritten */
    uint32_t change_count, change_capacity;
    uint64_t records, bytes;
    uint64_t expected_rows;   /* of the vnode, after the copy that this job appends to */
    uint64_t disk_free_bytes; /* the most since this job has last punched holes */
    unsigned to_convert;      /* flush_tables_to_convert() at the last commit */
    bool fills;               /* most of what is in the buffer is new to the file */
    bool repaired;            /* this job has dropped all damaged rows */

    /* The open transaction. */
    struct vnode_txn txn;
    struct vnode_meta meta_before;
    struct vnode_hidden hidden; /* with its changes */
    bool applied;
    bool amnesia; /* something is lost: a damaged record was met, say */
    bool renew;   /* a new id is wanted, amnesia or not */
    bool early;   /* a later commit, or the end of the job, brings this one to disk */
    struct merkle_leaf *rebuilt; /* all leaves, if it makes them anew */
    uint32_t timed; /* rows that belong to the indexes by time since the last commit, modulo 2^32 */
    bool recount;   /* the indexes were made anew: what they have is right */
};

static inline struct slice flush_position(const struct position *pos)
{
    return slice_of(pos->b, sizeof pos->b);
}

static inline struct mixed_table flush_table(const struct flush *f, enum lmdb_db db)
{
    return (struct mixed_table){f->v->env, db, true};
}

static inline enum runs_encoding flush_encoding(const struct flush *f)
{
    return runs_choose_encoding(!f->conf->no_compression);
}

/* Let the loop have the CPU, and the thread do what cannot wait for the end of the job. */
static inline void flush_yield(const struct flush *f)
{
    cpu_give_way();
    if (f->conf->between != NULL)
        f->conf->between(f->conf->arg);
}

/* flush_txn.c. */

/* flush_commit() follows, also after an error. It takes the caller's error, and aborts unless that is 0. Between the two,
 * the caller may change v->work.meta. */
int flush_begin(struct flush *f);
int flush_commit(struct flush *f, int err);
/* Write the leaves, and call vnode_txn_apply(). Only needed before direct writes to LMDB. */
int flush_apply(struct flush *f);
/* Does the open transaction take this row of the data? `previous` is the one before it there, or NULL. */
bool flush_has_room(struct flush *f, const struct position *previous, const struct position *pos);
/* How many pages of a B-tree one transaction may rewrite. */
uint64_t flush_pages_allowed(const struct flush *f);
struct runs_options flush_runs_options(const struct flush *f);
/* Make the early commits durable. */
int flush_sync(struct flush *f);

/* flush_row.c. All in the open transaction. */

/* What a bucket adds to its leaf, and where it is in the indexes by time. */
struct flush_weight {
    bool exists, is_large;
    bool is_hidden; /* see struct vnode_hidden */
    uint32_t objects;
    uint64_t sum, live; /* as in struct merkle_leaf */
    struct index_times times;
};

/* A damaged object makes it -ERR_CORRUPT; the weight is then that of nothing. */
int flush_weigh_bucket(struct flush *f, const struct position *pos, struct slice bucket,
                       struct flush_weight *w);
/* Positions must come in order. */
int flush_add_to_leaf(struct flush *f, const struct position *pos, struct merkle_leaf delta);
/* Move a row in the indexes by time. */
int flush_move_times(struct flush *f, const struct position *pos, const struct index_times *before,
                     const struct index_times *after);
/* Write a bucket that flush_weigh_bucket() has just weighed as `new`. `compressed` is NULL, or its form for vnode_txn_add_stored(). */
int flush_write_bucket(struct flush *f, const struct position *pos, const struct flush_weight *old,
                       const struct flush_weight *new, struct slice after,
                       const struct stored_value *compressed);
/* Write an entry of the frozen buffer. */
int flush_write_entry(struct flush *f, const struct wbuf_entry *e);
/* Does this entry leave nothing alive of its key? */
bool flush_is_dead(struct flush *f, const struct wbuf_entry *e);
/* Replace a bucket; before is what was there (empty: nothing). */
int flush_replace_bucket(struct flush *f, const struct position *pos, struct slice before,
                         struct slice after);

/* flush_rebuild.c. */

/* As far as the row alone shows. */
bool flush_row_is_sound(struct flush *f, enum lmdb_db db, struct slice key, struct slice value);
/* Delete all rows. */
int flush_wipe(struct flush *f);
/* Rebuild the indexes by time, and drop damaged hints. With `data`, also drop damaged records, rebuild the leaves and take a
 * new ID. -ERR_CORRUPT: the file must be replaced. */
int flush_repair(struct flush *f, bool data);

/* flush_split.c. */

/* After the frozen buffer is written: note whether the vnode has outgrown its Merkle leaves. */
int flush_split_after_flush(struct flush *f);
/* Before an append: give a vnode that is still small the leaves for f->expected_rows. */
int flush_split_ahead(struct flush *f);
/* One job of VNODE_SPLIT, or all of them. */
int flush_split_step(struct flush *f);
int flush_split_all(struct flush *f);
/* The open transaction replaces a row. */
void flush_split_note_row(struct flush *f, const struct position *pos,
                          const struct flush_weight *before, const struct flush_weight *after);

/* flush_summary.c. */

/* May the file have summaries and counts of live rows? */
/* Write or delete the summary of a stored bucket, whose last object is open in f->reader. */
int flush_write_summary(struct flush *f, const struct position *pos, struct slice bucket);
/* One job of VNODE_BACKFILL. */
int flush_backfill(struct flush *f);

/* flush_pages.c. */

/* As flush_begin(), in a file that then has the table of collection pages. */
int flush_pages_begin(struct flush *f);
/* Write the pages of the frozen buffer, or its removals. */
int flush_pages_put(struct flush *f);
int flush_pages_remove(struct flush *f);
/* In the open transaction: delete all pages together with the data, or read them all. */
int flush_pages_clear(struct flush *f);
int flush_pages_verify(struct flush *f);

/* flush_runs.c. */

/* Prepare the file for sorted runs, unless it has some. */
int flush_create_runs(struct flush *f);
/* In an applied transaction: a bit for each table whose B-tree is to become sorted runs. */
unsigned flush_tables_to_convert(struct flush *f);
/* After a commit of so many rows, convert a part of those tables in proportion. */
int flush_convert(struct flush *f, uint64_t rows);
/* Convert about so many bytes of the data, whatever its size. */
int flush_convert_data(struct flush *f, uint64_t bytes);
/* Start the conversion that so many new rows and bytes would cause, so that they are written only once. This job writes `job_bytes`. */
int flush_convert_ahead(struct flush *f, uint64_t rows, uint64_t bytes, uint64_t job_bytes);
int flush_merge(struct flush *f, struct runs_place *range);
/* Merge the first range that has enough garbage and fits on the disk. */
int flush_reclaim(struct flush *f);

/* flush_salvage.c: bring what is sound of v->work.ruin into the new file. What cannot be saved, others bring. */
void flush_salvage(struct flush *f, bool may_be_stale);

/* flush_due.c. */

/* Drop the values that have expired: one job's worth. */
int flush_expire(struct flush *f);
/* Remove the tombstones that the horizon has passed: one job's worth. */
int flush_purge(struct flush *f);
/* Note where the indexes by time begin. It merges a range if many deleted rows lie before that. */
int flush_note_next_times(struct flush *f);

/* flush_append.c */
int flush_append(struct flush *f);

/* flush_compact.c */
void flush_compact(struct flush *f);

#define FLUSH_FETCH_ROWS RUNS_FETCH_KEYS

struct flush_rows {
    struct flush *flush;
    bool has_notes; /* they are entries of the frozen buffer (old_rows.h) */
    uint32_t count;
    const struct position *positions[FLUSH_FETCH_ROWS];
};

/* flush_row.c. The open transaction is about to replace these rows. Fetch the pages of those that are not in memory together. */
void flush_fetch_rows(struct flush_rows *rows);

#endif
