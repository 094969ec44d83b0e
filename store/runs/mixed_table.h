/* A table of either engine. It has its first keys in sorted runs and the others in a B-tree (runs.h). These functions hide
 * which is where, and move rows from the B-tree into runs.
 *
 * Errors, and how long a value stays valid, are as in lmdb_env.h and runs.h. */
#ifndef CLOCKWISE_STORE_RUNS_MIXED_TABLE_H
#define CLOCKWISE_STORE_RUNS_MIXED_TABLE_H

#include "store/runs/runs_write.h"

struct mixed_table {
    struct lmdb_env *env;
    enum lmdb_db db;
    bool writer; /* read in the open write transaction, and not in the reader's snapshot */
};

static inline struct mixed_table mixed_table_of(struct lmdb_env *env, enum lmdb_db db)
{
    return (struct mixed_table){env, db, false};
}

/* For a B-tree of plain rows. */
int mixed_table_get(struct mixed_table t, struct slice key, struct slice *value);

/* A reader's row of LMDB_DATA. In the B-tree it may return LMDB_SIMILAR_ROW: see lmdb_cursor_get_position(). */
int mixed_table_get_position(struct lmdb_env *env, struct slice key, struct slice *value);

/* The rows of the data or of an index by time. What cannot be read counts as 0. */
uint64_t mixed_table_count(struct mixed_table t);

struct mixed_cursor;

/* For a B-tree whose rows are not plain keys and values. A move sets the cursor's key, and its value as stored. */
struct btree_format {
    int (*seek)(struct mixed_cursor *c, struct slice from);
    int (*next)(struct mixed_cursor *c);
    int (*value)(const struct mixed_cursor *c, struct slice *value);
};

/* The caller sets the members up to `arg`. Each side has one cursor on a table at a time. */
struct mixed_cursor {
    struct mixed_table table;
    uint32_t stop_every; /* as in struct runs_cursor */
    bool scrubs;
    bool copies;                       /* its values are read with mixed_table_stored() */
    const struct btree_format *format; /* NULL: plain rows */
    const void *arg;                   /* for the format */

    struct slice key;   /* valid until the cursor moves */
    struct slice value; /* with a format, call mixed_table_value() instead */
    bool in_runs;
    struct runs_cursor runs;
};

/* Move to the first row at or after a key, or to the next row. -ERR_NOTFOUND at the end. After RUNS_DELETED the value is empty. */
int mixed_table_seek(struct mixed_cursor *c, struct slice from);
int mixed_table_next(struct mixed_cursor *c);

/* A cursor with a format reads and verifies a value only on demand. */
static inline int mixed_table_value(struct mixed_cursor *c, struct slice *value)
{
    return c->in_runs ? runs_value(&c->runs, value) : c->format->value(c, value);
}

/* The value as runs_stored_value() gives it. The cursor has a format, or `copies`. */
int mixed_table_stored(struct mixed_cursor *c, struct stored_value *value);

struct mixed_conversion {
    struct mixed_cursor cursor; /* of the writer */
    uint64_t bytes_left;
    bool counts_rows; /* for mixed_table_count() */
    bool (*is_sound)(void *arg, enum lmdb_db db, struct slice key,
                     struct slice value); /* for plain rows */
    void *arg;
    struct run_key boundary; /* the result; empty if the B-tree has no more rows */
};

/* Move the B-tree's first rows into a new batch, and take their size off `bytes_left`. It ends the batch like runs_finish().
 * -ERR_FORMAT: a row is out of order, or `is_sound` has rejected it. */
int mixed_table_convert(struct mixed_conversion *c, struct runs_batch *batch);

#endif
