/* The reader of an LMDB environment, and its snapshot. See lmdb_env.h. */
#include "store/lmdb/lmdb_impl.h"

#include "base/check.h"
#include "base/err.h"
#include "store/fs/file.h"
#include "store/fs/suspect.h"
#include "store/lmdb/lmdb_tree.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>

static _Atomic uint64_t last_serial;

static int take_snapshot(struct lmdb_env *e)
{
    return e->reader.txn == NULL ? mdb_txn_begin(e->env, NULL, MDB_RDONLY, &e->reader.txn)
                                 : mdb_txn_renew(e->reader.txn);
}

/* Another process has let the file grow beyond the map of this one. */
static int follow_growth(struct lmdb_env *e)
{
    uint64_t used = lmdb_env_bytes(e);
    mdb_filehandle_t fd;
    struct stat st;

    if (mdb_env_get_fd(e->env, &fd) != 0 || fstat(fd, &st) != 0)
        return EIO;
    if (used > MAP_TIMES * (uint64_t)st.st_size)
        return MDB_CORRUPTED; /* a damaged meta page */
    lmdb_env_make_room(e, MAP_TIMES * used);
    return take_snapshot(e);
}

static __attribute__((noinline)) int begin_foreign(struct lmdb_env *e)
{
    int err = lmdb_fixed_read_main(e, e->reader.txn);

    e->has_lookahead = true;
    e->lookahead_db = LMDB_DBS;
    if (err != 0)
        lmdb_reader_reset(e);
    return err;
}

/* The reader's transaction, renewed if it was reset. */
static int reader_begin(struct lmdb_env *e)
{
    int rc;

    CHECK_MAGIC(e, MAGIC);
    suspect_reading(e->partition);
    if (e->reading)
        return 0;
    rc = take_snapshot(e);
    if (rc == MDB_MAP_RESIZED && e->foreign)
        rc = follow_growth(e);
    if (rc == 0 && mdb_txn_id(e->reader.txn) == 0) { /* there is none before the first commit */
        mdb_txn_reset(e->reader.txn);
        rc = MDB_BAD_RSLOT;
    }
    if (rc != 0)
        return rc == MDB_BAD_RSLOT ? lmdb_lose_lock(e) : err_from_lmdb(rc);
    e->reading = true;
    return e->foreign ? begin_foreign(e) : 0;
}

bool lmdb_reader_reset(struct lmdb_env *e)
{
    if (!e->reading)
        return false;
    mdb_txn_reset(e->reader.txn);
    memset(e->reader.live, 0, sizeof e->reader.live);
    e->reading = false;
    e->has_root = e->has_run_roots = e->has_hints_root = e->has_leaves_root = false;
    return true;
}

/* LMDB's main database has a row with the root of each named one. */
static int open_tree(struct lmdb_env *e, MDB_txn *txn, enum lmdb_db db, struct lmdb_cursor *cursor)
{
    struct tree_summary tree = {0};
    MDB_envinfo info;
    int rc = lmdb_fixed_tree(e, txn, db, &tree);

    if (rc == 0 && (rc = mdb_env_info(e->env, &info)) == 0)
        lmdb_cursor_open(cursor, &e->file, e->page_bytes, info.me_last_pgno + 1, tree.root);
    return err_from_lmdb(rc);
}

void lmdb_lookahead_begin(struct lmdb_env *e)
{
    residency_check_faults();
    e->has_lookahead = open_tree(e, e->writer.txn, LMDB_DATA, &e->lookahead) == 0;
    e->lookahead_db = LMDB_DBS;
}

/* LMDB rewrites the rows of its main database only at the commit, and keeps the pages to which they lead until then. */
int lmdb_lookahead_move(struct lmdb_env *e, enum lmdb_db db, MDB_cursor_op op, struct slice from)
{
    struct lmdb_cursor *c = &e->lookahead;
    struct slice key, value;
    int rc = 0;

    if (!e->has_lookahead)
        return 0;
    if (db != e->lookahead_db) {
        if (open_tree(e, e->foreign ? e->reader.txn : e->writer.txn, db, c) != 0)
            return 0;
        e->lookahead_db = db;
    }
    if (op == MDB_SET)
        rc = lmdb_cursor_get(c, from, &value);
    else if (op == MDB_SET_RANGE)
        rc = lmdb_cursor_seek(c, from.len > 0 ? from : slice_str(""), &key, &value);
    else if (op == MDB_NEXT)
        rc = lmdb_cursor_step(c, &key, &value);
    else if (op == MDB_PREV)
        rc = lmdb_cursor_back(c, &key, &value);
    return rc == -ERR_NOTFOUND ? 0 : rc;
}

/* What the transaction has written lies outside the map. */
static bool is_cold(const struct lmdb_env *e, struct slice value)
{
    const struct residency *r = &e->lookahead.residency;
    uint64_t offset = (uintptr_t)value.data - (uintptr_t)r->map;

    residency_count_lookup();
    return e->has_lookahead && offset < r->bytes && value.len <= r->bytes - offset &&
           !residency_has_range(r, offset, value.len);
}

/* LMDB finds a large value without touching its pages. So a cached one needs no second search. */
int lmdb_write_get_large(struct lmdb_env *e, enum lmdb_db db, struct slice key, uint32_t ahead,
                         struct slice *value)
{
    int err = lmdb_write_get(e, db, key, value);

    if (err != 0 || residency_thread.deferring || !is_cold(e, *value))
        return err;
    residency_read_ahead(ahead);
    err = lmdb_lookahead_move(e, db, MDB_SET, key);
    residency_end_read_ahead();
    return err;
}

void lmdb_write_prepare_free(struct lmdb_env *e, struct slice value)
{
    if (is_cold(e, slice_of(value.data, 1)))
        posix_fadvise(e->file.fd, value.data - e->file.map, 1, POSIX_FADV_WILLNEED);
}

/* The tables that an event loop reads have cursors that can defer. NULL for the others. */
static struct lmdb_cursor *page_cursor(struct lmdb_env *e, enum lmdb_db db)
{
    return db == LMDB_DATA     ? &e->data
           : db == LMDB_HINTS  ? &e->hints
           : db == LMDB_LEAVES ? &e->leaves
                               : NULL;
}

static int find_root(struct lmdb_env *e, enum lmdb_db db, bool *found)
{
    int err = open_tree(e, e->reader.txn, db, page_cursor(e, db));

    *found = err == 0;
    return err == -ERR_NOTFOUND ? -ERR_CORRUPT : err;
}

static int find_run_roots(struct lmdb_env *e)
{
    e->version = ++last_serial;
    for (enum lmdb_db db = LMDB_RANGES; db < LMDB_DBS; db++) {
        int err = open_tree(e, e->reader.txn, db, &e->runs.cursor);

        if (err == -ERR_NOTFOUND && db == LMDB_RANGES)
            return e->runs.version == 0 ? 0 : -ERR_CORRUPT;
        if (err != 0 && err != -ERR_NOTFOUND)
            return err;
        e->runs.roots[db - LMDB_RANGES] = err == 0 ? e->runs.cursor.root : LMDB_NO_ROOT;
    }
    e->runs.version = e->version;
    e->runs.file = e->runs.file != 0 ? e->runs.file : e->runs.version;
    e->runs.partition = e->partition;
    return 0;
}

int lmdb_reader_run_trees(struct lmdb_env *e, struct lmdb_run_trees **out)
{
    int err = reader_begin(e);

    if (err == 0 && !e->has_run_roots) {
        uint64_t txn = mdb_txn_id(e->reader.txn);

        err = txn == e->runs_txn ? 0 : find_run_roots(e);
        e->runs_txn = err == 0 ? txn : 0;
        e->has_run_roots = err == 0;
    }
    *out = err == 0 && e->runs.version != 0 ? &e->runs : NULL;
    return err;
}

uint64_t lmdb_reader_version(const struct lmdb_env *e)
{
    ASSERT(e->has_run_roots);
    return e->version;
}

void lmdb_reader_skip_values(struct lmdb_env *e, uint32_t above)
{
    e->data.skips_above = above;
}

bool lmdb_reader_skips_value(const struct lmdb_env *e, size_t len)
{
    return e->data.skips_above != 0 && len > e->data.skips_above;
}

void **lmdb_reader_memory(struct lmdb_env *e)
{
    return &e->reader.memory;
}

static int reader_begin_in(struct lmdb_env *e, enum lmdb_db db)
{
    int err = reader_begin(e);

    if (err == 0 && db == LMDB_DATA)
        return e->has_root ? 0 : find_root(e, db, &e->has_root);
    if (err == 0 && db == LMDB_LEAVES)
        return e->has_leaves_root ? 0 : find_root(e, db, &e->has_leaves_root);
    return err == 0 && db == LMDB_HINTS && !e->has_hints_root ? find_root(e, db, &e->has_hints_root)
                                                              : err;
}

int lmdb_reader_get(struct lmdb_env *e, enum lmdb_db db, struct slice key, struct slice *value)
{
    int err = reader_begin_in(e, db);

    if (err != 0 || page_cursor(e, db) != NULL)
        return err != 0 ? err : lmdb_cursor_get(page_cursor(e, db), key, value);
    MDB_val k = val_of(key), v;

    residency_may_wait();
    if (e->foreign && residency_thread.waits &&
        (err = lmdb_lookahead_move(e, db, MDB_SET, key)) != 0)
        return err;
    err =
        e->dbi[db] == 0 ? -ERR_NOTFOUND : err_from_lmdb(mdb_get(e->reader.txn, e->dbi[db], &k, &v));
    if (err == 0)
        *value = slice_of_val(&v);
    return err;
}

int lmdb_reader_get_position(struct lmdb_env *e, struct slice key, struct slice *value)
{
    int err = reader_begin_in(e, LMDB_DATA);

    return err != 0 ? err : lmdb_cursor_get_position(&e->data, key, value);
}

bool lmdb_reader_root(const struct lmdb_env *e, struct lmdb_root *out)
{
    const struct lmdb_cursor *c = &e->data;

    *out = (struct lmdb_root){&c->residency, c->root, c->pages, e->partition};
    return e->has_root && c->root < c->pages && c->page_bytes == FILE_PAGE;
}

struct lmdb_cursor *lmdb_reader_cursor(struct lmdb_env *e)
{
    suspect_reading(e->partition);
    return e->has_root ? &e->data : NULL;
}

int lmdb_reader_seek(struct lmdb_env *e, enum lmdb_db db, struct slice from, struct slice *key,
                     struct slice *value)
{
    int err = reader_begin_in(e, db);

    if (err != 0 || page_cursor(e, db) != NULL)
        return err != 0 ? err : lmdb_cursor_seek(page_cursor(e, db), from, key, value);
    return lmdb_side_fetch(e, &e->reader, db, MDB_SET_RANGE, from, key, value);
}

int lmdb_reader_step(struct lmdb_env *e, enum lmdb_db db, struct slice *key, struct slice *value)
{
    ASSERT(e->reading);
    suspect_reading(e->partition);
    return page_cursor(e, db) != NULL
               ? lmdb_cursor_step(page_cursor(e, db), key, value)
               : lmdb_side_fetch(e, &e->reader, db, MDB_NEXT, (struct slice){0}, key, value);
}

int lmdb_reader_back(struct lmdb_env *e, enum lmdb_db db, struct slice *key, struct slice *value)
{
    ASSERT(e->reading);
    return page_cursor(e, db) != NULL
               ? lmdb_cursor_back(page_cursor(e, db), key, value)
               : lmdb_side_fetch(e, &e->reader, db, MDB_PREV, (struct slice){0}, key, value);
}

uint64_t lmdb_reader_count(struct lmdb_env *e, enum lmdb_db db)
{
    struct tree_summary tree = {0};

    return reader_begin(e) == 0 && lmdb_fixed_tree(e, e->reader.txn, db, &tree) == 0 ? tree.rows
                                                                                     : 0;
}

uint64_t lmdb_reader_snapshot(const struct lmdb_env *e)
{
    ASSERT(e->reading);
    return mdb_txn_id(e->reader.txn);
}

/* The walk reads the file and not the map, so its transaction may outlast a remapping. */
int lmdb_reader_check_step(struct lmdb_env *e, uint64_t pages)
{
    int rc = 0;

    if (e->check_txn == NULL)
        rc = mdb_txn_begin(e->env, NULL, MDB_RDONLY, &e->check_txn) != 0
                 ? -ERR_AGAIN
                 : lmdb_tree_walk_open(lmdb_env_fd(e), mdb_txn_id(e->check_txn), &e->check_walk);
    rc = rc != 0 ? rc : lmdb_tree_walk_step(e->check_walk, pages);
    if (rc != 1)
        lmdb_reader_cancel_check(e);
    return rc;
}

void lmdb_reader_cancel_check(struct lmdb_env *e)
{
    if (e->check_txn != NULL)
        mdb_txn_abort(e->check_txn);
    lmdb_tree_walk_close(e->check_walk);
    e->check_txn = NULL;
    e->check_walk = NULL;
}
