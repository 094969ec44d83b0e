/* Sorted runs inside an LMDB environment: a log-structured merge tree, partitioned by key range. Both engines keep
 * large tables this way. docs/internals/sorted-runs.md gives the reasons. This header reads, and runs_write.h writes.
 *
 *   table    | range              | range              | ... | boundary | rows that are still in the table's B-tree
 *              run (newest)         run
 *              run                  run (oldest)
 *              run (oldest)
 *
 * A table is one of the first RUNS_TABLES databases of lmdb_env.h. Its keys below the boundary are in runs, and the others
 * are in its B-tree, which this module never touches. So each key has one place.
 *
 * A value of LMDB_DATA or LMDB_COLLECTIONS may be packed (packed_value.h), and then lies in memory of the reading thread. So it also ends when that
 * thread reads another such value, from any file.
 *
 * Every answer is verified, also -ERR_NOTFOUND: damage gives -ERR_CORRUPT, and never an older value or a missing row.
 * A view also returns -ERR_COLD while its thread defers reads (store/lmdb/residency.h). */
#ifndef CLOCKWISE_STORE_RUNS_RUNS_H
#define CLOCKWISE_STORE_RUNS_RUNS_H

#include "base/stored_value.h"
#include "store/lmdb/lmdb_env.h"
#include "store/runs/runs_format.h"

/* The runs of one snapshot. The environment owns it. */
struct runs_view;

/* The view of the environment's reader, which takes a snapshot if it has none. The view, its cursors and its values are
 * valid until lmdb_reader_reset(). *out is NULL if the file has no runs. It is cheap enough for every read. */
int runs_reader(struct lmdb_env *e, struct runs_view **out);

/* The same for the open write transaction. Cursors and values are valid until the next write. */
int runs_writer(struct lmdb_env *e, struct runs_view **out);

/* The boundary and the sizes of a table. All zero if `v` is NULL. */
const struct runs_table *runs_table(const struct runs_view *v, enum lmdb_db table);

/* Is this key's place in the runs? `v` may be NULL. */
static inline bool runs_hold(const struct runs_view *v, enum lmdb_db table, struct slice key)
{
    const struct runs_table *t = v != NULL ? runs_table(v, table) : NULL;

    return t != NULL && (t->complete || slice_compare_short(key, run_key_slice(&t->boundary)) < 0);
}

/* It moves no cursor. */
int runs_get(struct runs_view *v, enum lmdb_db table, struct slice key, struct slice *value);

/* How many bytes at the start of this value does a reader of keys need? 0: all. Any other result may depend only on so many bytes, and
 * on the value's length. */
typedef size_t runs_summary_fn(struct slice key, struct slice value);

/* Until a call with NULL, the calling thread may get only those bytes of a packed value, and zeros up to its length. That spares it the
 * value's pages if the row has a summary (packed_value.h). It spares the decompression also if the plain prefix has those bytes. */
void runs_omit_values(runs_summary_fn *summary_len);

/* Is the value that this thread has just read such a padded one? */
bool runs_is_omitted(struct slice value);

/* Look up at most LIMIT_PREFETCH keys of LMDB_DATA together, each in a reader's view, so that their cache misses overlap.
 * A runs_get() that follows soon needs no search. It never waits for the disk. */
void runs_prefetch(struct runs_view *const *views, const struct slice *keys, uint32_t count);

/* A cursor has stopped at a deleted key, so that its caller can pause. */
#define RUNS_DELETED 1

/* About 12 KiB. The caller sets the first four members before a seek. */
struct runs_cursor {
    struct runs_view *view;
    enum lmdb_db table;
    uint32_t stop_every; /* return RUNS_DELETED after so many deleted keys in a row; 0: never */
    bool scrubs; /* also verify the filters and indexes of each range whose start it passes */

    struct runs_range range;
    struct run_merge merge;
};

/* Move to the first row at or after a key, or to the next row. *key is valid until the cursor moves.
 * -ERR_NOTFOUND: the table's further rows are in its B-tree. After any error, only a seek may follow. */
int runs_seek(struct runs_cursor *c, struct slice from, struct slice *key);
int runs_next(struct runs_cursor *c, struct slice *key);
int runs_value(struct runs_cursor *c, struct slice *value);

/* The value for a copy: verified, but not decompressed. */
int runs_stored_value(struct runs_cursor *c, struct stored_value *value);

/* Verify both copies of each dictionary. After -ERR_CORRUPT all rows may still be readable: see runs_repair_dictionaries(). `v` may be NULL. */
int runs_check_dictionaries(struct runs_view *v);

/* Add up the bytes of the ranges that lie wholly between a key and *end. Once they reach `most`, lower *end to the end of that range. */
int runs_measure_span(struct runs_view *v, enum lmdb_db table, struct slice from,
                      struct run_key *end, uint64_t most, uint64_t *bytes);

/* A range, by one of its keys. All zero is the first range of the first table. */
struct runs_place {
    enum lmdb_db table;
    struct run_key key;
};

/* Have the cursors of this view passed so many deleted keys that a runs_merge() would have cost less? It reports a
 * range once. `v` may be NULL. */
bool runs_take_costly_range(struct runs_view *v, struct runs_place *out);

#endif
