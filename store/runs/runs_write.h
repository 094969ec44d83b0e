/* Writing sorted runs (runs.h). All functions block, and belong to the thread that writes the environment.
 *
 * A batch adds one run to each range that it changes, and merges it with as many older runs as runs_policy.h says. So a
 * flush does its own merging, and no backlog can build up.
 *
 *   runs_begin ──► runs_put, runs_delete ──► runs_finish ──► the caller's own writes ──► the caller's commit
 *                  write new pages, and      switches the
 *                  commit as they go         ranges to them
 *
 * Nothing refers to the new pages before runs_finish(), so a batch takes effect whole, with the caller's commit. The next
 * batch deletes the pages of one that has failed. */
#ifndef CLOCKWISE_STORE_RUNS_RUNS_WRITE_H
#define CLOCKWISE_STORE_RUNS_RUNS_WRITE_H

#include "store/runs/runs.h"
#include "store/runs/runs_policy.h"

/* In the open transaction, prepare a file that has no runs. All boundaries are empty. The caller marks the file in the
 * same transaction, so that older releases refuse it, and so that missing runs show as damage. */
int runs_create(struct lmdb_env *e);

struct runs_options {
    size_t txn_bytes; /* of new pages in one transaction */
    size_t
        batch_bytes; /* of new or of replaced pages, after which a batch has no room for another range */
    enum runs_space space;
    enum runs_encoding encoding;           /* more than RUNS_UNPACKED raises a file of version 1 */
    runs_summary_fn *summary_len;          /* NULL: no row gets a summary */
    bool (*stays_plain)(struct slice key); /* such a row is not compressed; may be NULL */
    /* The file may take a dictionary of another one that this thread writes with this option. A dictionary holds parts of values, so
     * all those files must belong to one database. */
    bool shares_dictionaries;
};

/* For the whole process, once PROTOCOL_DICTIONARIES is in force. Until then no file gets a dictionary. */
void runs_allow_dictionaries(bool allows);

struct runs_batch;

/* Begin a batch and a write transaction. Until runs_finish(), the caller may read but not write, and sees the rows from
 * before the batch. Each call below may commit and begin another transaction, which ends the caller's cursors and the
 * values that it has from runs. They keep their first error for runs_finish(), and after one there may be no transaction: read
 * only after runs_has_room() has returned true. The change of that key then commits only to store a value of several pages. */
int runs_begin(struct runs_batch **out, struct lmdb_env *e, const struct runs_options *options);

/* In a packed batch of its own: add the table LMDB_COLLECTIONS, which reads as empty until then. */
void runs_create_collections(struct runs_batch *b);

/* The first error so far. While it is 0, a transaction is open. */
int runs_error(const struct runs_batch *b);

/* Should the batch take a change of this key, or end before it? True for the first change, and false after an error. A batch
 * that heeds this grows the file by at most batch_bytes, txn_bytes, runs_policy_merge_bytes() and its last value. While
 * space is ample, values of several pages may add eight times txn_bytes. */
bool runs_has_room(struct runs_batch *b, enum lmdb_db table, struct slice key);

/* The changes of a table come together, in rising order of their keys, and below its new boundary. They are copied.
 * Only LMDB_DATA and LMDB_COLLECTIONS may have values above RUN_VALUE_MAX bytes. They share LMDB_VALUES, so no key may be in both, a
 * batch changes only one of them, and they are cleared only together. */
void runs_put(struct runs_batch *b, enum lmdb_db table, struct slice key, struct slice value);
void runs_delete(struct runs_batch *b, enum lmdb_db table, struct slice key);

/* As runs_put(), for a value of a copy. One that is compressed stays so, unless the encoding forbids that. Rows that follow all
 * others of their range become ranges of their own, so a copy that brings some MiB in each batch merges nothing. */
void runs_put_stored(struct runs_batch *b, enum lmdb_db table, struct slice key,
                     const struct stored_value *value);

/* Delete the rows from *from up to `end`, as far as the batch has room, and advance *from. It drops the ranges in between with
 * their values, and writes tombstones only in the others. It is the batch's only change. */
void runs_delete_span(struct runs_batch *b, enum lmdb_db table, struct run_key *from,
                      struct slice end);

/* Before a table's changes: delete all its runs, and set its `rows` to 0. */
void runs_clear(struct runs_batch *b, enum lmdb_db table);

/* Add to a table's `rows`. Only the caller knows whether a put adds a key. */
void runs_count(struct runs_batch *b, enum lmdb_db table, int64_t rows);

/* Raise a table's boundary. An empty key makes the table complete. The caller puts the B-tree's rows below that key into
 * this batch, and deletes them from the B-tree after runs_finish(). */
void runs_raise_boundary(struct runs_batch *b, enum lmdb_db table, struct slice key);

/* For runs_recode(): all values now have the encoding of this batch. */
void runs_mark_recoded(struct runs_batch *b);

/* Free the batch. `err` is the caller's own error, or 0. After 0 the transaction is open, and the caller commits or aborts
 * it. After an error there is no transaction, and no row has changed. */
int runs_finish(struct runs_batch *b, int err);

/* Outside of a transaction: merge all runs of a range, and join small ranges that follow it. No row
 * changes. It adds the bytes written to *bytes, and moves *place to the next range. After the last one of all tables,
 * place->table is RUNS_TABLES. */
int runs_merge(struct lmdb_env *e, const struct runs_options *options, struct runs_place *place,
               uint64_t *bytes);

/* The same for a disk that is filling up, whose refused writes bring no batch that would free the garbage. From *place on it
 * skips some ranges, and merges at most one that has enough garbage and whose rows fit in `room` bytes. It returns 1 if it has
 * freed pages. A lack of room is no error, and *place advances then too. */
int runs_reclaim(struct lmdb_env *e, const struct runs_options *options, uint64_t room,
                 struct runs_place *place);

/* Outside of a transaction: let the next batch use the pages that the last one has replaced, or has left by its failure. The
 * reader must give up its snapshot in between. A lack of room is no error. */
int runs_release_pages(struct lmdb_env *e);

/* Outside of a transaction: read about batch_bytes of LMDB_DATA from a key on, and write the values again that the options' encoding
 * may shrink. No row changes. It advances *from, and adds the bytes read to *bytes. The last step raises `least_encoding`. */
int runs_recode(struct lmdb_env *e, const struct runs_options *options, struct run_key *from,
                uint64_t *bytes);

/* A dictionary may hold the text of deleted values. Outside of a transaction, these three steps remove those that a file has now:
 *
 * - After the first, no new row uses one of them, and the writer has forgotten its samples.
 * - The second is like runs_recode(), for the values that use one. It returns -ERR_AGAIN until it has passed all rows.
 * - After a runs_merge() of all ranges, the third returns 0, or -ERR_STALE if the file still has one. */
int runs_distrust_dictionaries(struct lmdb_env *e);
int runs_replace_dictionaries(struct lmdb_env *e, const struct runs_options *options,
                              struct run_key *from, uint64_t *bytes);
int runs_confirm_replacement(struct lmdb_env *e);

/* For the whole process: while an erasure runs, only the files that have taken the first step since its start share dictionaries. */
void runs_begin_erasure(void);
void runs_end_erasure(void);

/* Outside of a transaction: replace each damaged copy of a dictionary. A shortage is no error. -ERR_CORRUPT if both are lost. */
int runs_repair_dictionaries(struct lmdb_env *e);

/* Over all tables. */
struct runs_stats {
    uint64_t runs, bytes;
    bool has_collections;              /* LMDB_COLLECTIONS has runs */
    uint64_t garbage_bytes;            /* the part of `bytes` that merges will free: an estimate */
    uint64_t saved_bytes;              /* by compression: an estimate */
    enum runs_encoding least_encoding; /* as in struct runs_state */
    bool is_converting, is_complete;   /* LMDB_DATA is partly or wholly in runs */
    struct lmdb_size btree;            /* the rest of it */
};

/* Outside of a transaction. What cannot be read counts as 0. */
struct runs_stats runs_measure(struct lmdb_env *e);

static inline enum runs_encoding runs_choose_encoding(bool compresses)
{
    return compresses ? RUNS_COMPRESSED : RUNS_PACKED;
}

#endif
