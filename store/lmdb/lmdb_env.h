/* One LMDB environment: the only file that knows lmdb.h is lmdb_impl.h. Default sync mode, no
 * WRITEMAP, no DUPSORT, a map that grows with the file, readers not bound to threads.
 *
 * Databases of an environment (keys are compared as bytes):
 *   data     position (16)                       -> encoded objects, back to back (store/row/bucket.h)
 *   expiry   milliseconds (8, big-end), position -> nothing
 *   tombs    as expiry, of rows in which nothing is alive: their time (core/available/object/horizon.h)
 *   leaves   leaf number (4, big-end)            -> see store/row/merkle_leaf.h
 *            0xff, position (16)                 -> see store/row/summary_row.h
 *   hints    target (16), position (16)          -> time (8), check (8; store/row/index_row.h)
 *   collections  position (16), page ID (16)     -> a collection page (store/pages.h). It has only sorted runs, and no B-tree.
 *   meta     name                                -> see store/vnode/vnode.h
 *   ranges, pages, values, value_pages           -> sorted runs (store/runs/runs_format.h). The first put creates each,
 *                                                   and until then it reads as empty.
 *
 * One thread writes (flush thread) and one reads (loop thread) at any time; each may do so without
 * the other's knowledge. Slices that reading returns point into the map: until lmdb_reader_reset()
 * for the reader, until the next write for the writer. Errors: -ERR_NOTFOUND, -ERR_DISKFULL (also
 * a full map), -ERR_CORRUPT, -ERR_NOMEM, -ERR_IO.
 *
 * LMDB's lock file says which snapshot is the newest. If something has been written over it, the process that writes
 * ends with an obituary: its next start makes another. Who only reads gets -ERR_AGAIN until it has opened the
 * environment again after that. */
#ifndef CLOCKWISE_STORE_LMDB_ENV_H
#define CLOCKWISE_STORE_LMDB_ENV_H

#include "base/slice.h"
#include "store/lmdb/lmdb_cursor.h"
#include "store/lmdb/lmdb_descent.h"

enum lmdb_db {
    LMDB_DATA,
    LMDB_EXPIRY,
    LMDB_TOMBS,
    LMDB_LEAVES,
    LMDB_HINTS,
    LMDB_COLLECTIONS,
    LMDB_META,
    LMDB_RANGES,
    LMDB_PAGES,
    LMDB_VALUES,
    LMDB_VALUE_PAGES,
    LMDB_DBS
};
#define LMDB_DATA_NAME "data"

const char *lmdb_db_name(enum lmdb_db db);

struct lmdb_env;

/* Is the loaded library of the 0.9 line? 0, or -ERR_VERSION with a message for the operator in `why`. */
int lmdb_library_check(char *why, size_t size);
/* Does the library reject the meta pages of the data.mdb in this folder? Writes nothing and ignores the lock file. */
bool lmdb_library_rejects(const char *folder);

/* The map of an environment is a few times as large as its file, and grows with it. A map for
 * all that a file may ever be costs no memory, but with a hundred of them, far apart, reads took a third longer.
 *
 * Open the environment in an existing folder. Checks that the file is as long as its newest snapshot
 * says. Frees reader slots of dead processes. -ERR_VERSION: the file or the library has another format; the file is not
 * damaged. */
int lmdb_env_open(struct lmdb_env **out, const char *path);
/* On a full copy-on-write file system even the lock file cannot be written. lmdb_env_open() then goes without it, and
 * lmdb_write_begin() returns -ERR_DISKFULL. */
bool lmdb_env_is_unlocked(const struct lmdb_env *e);
/* Open such an environment again, with its lock file. Close `e` before the first write to *out. */
int lmdb_env_relock(const struct lmdb_env *e, struct lmdb_env **out);
/* Make one in an empty folder. No commit syncs, and a crash may leave anything, until lmdb_env_settle() has
 * made all of it durable at once. */
int lmdb_env_create(struct lmdb_env **out, const char *path);
int lmdb_env_settle(struct lmdb_env *e);
/* For a process that only reads what another one writes; the lmdb_write_ functions must not be
 * called. Without a writer it uses no lock file. */
int lmdb_env_open_reader(struct lmdb_env **out, const char *path, bool has_writer);
/* Inspect a file that nobody has open, and open it for reading. It changes no file. */
int lmdb_env_open_offline(struct lmdb_env **out, const char *path);
void lmdb_env_close(struct lmdb_env *e);
/* Look at the file in a folder that nobody has open, without LMDB. 0; -ERR_CORRUPT: it is damaged between its rows
 * (lmdb_tree.h); other errors: nobody can say. */
int lmdb_env_inspect(const char *path);

/* What is left of a damaged file when its environment has been closed, and the file perhaps renamed. */
struct lmdb_ruin {
    int fd; /* 0: nothing */
    uint64_t bytes;
};
int lmdb_ruin_open(struct lmdb_ruin *r, const char *folder);
void lmdb_ruin_close(struct lmdb_ruin *r);

/* Make sure that the file can grow to so many bytes. Where all slices that reading
 * has returned are forgotten, and nobody writes: the map moves. */
void lmdb_env_make_room(struct lmdb_env *e, uint64_t bytes);
/* How far it can grow now. */
uint64_t lmdb_env_room(const struct lmdb_env *e);

/* A number that rises with every commit, of whatever process. Cheap: no snapshot is taken. */
uint64_t lmdb_env_commits(struct lmdb_env *e);

/* Which file this is: inode and birth time in nanoseconds. They change when it is copied. */
int lmdb_env_identity(const struct lmdb_env *e, uint64_t *inode, uint64_t *birth_ns);

/* Bytes of the data file in use, rows in `data` as of the newest snapshot. */
uint64_t lmdb_env_bytes(struct lmdb_env *e);
/* Bytes of pages in the data file that hold nothing, and will be used again. Sets *data_bytes to those of the
 * pages that hold the rows of LMDB_DATA and all runs, unless it cannot read them. Takes a snapshot for a moment. */
uint64_t lmdb_env_measure(struct lmdb_env *e, uint64_t *data_bytes);

static inline uint64_t lmdb_env_free_bytes(struct lmdb_env *e)
{
    return lmdb_env_measure(e, &(uint64_t){0});
}

/* The rows of a database, and the bytes of its pages. For the writer, also outside of a transaction. All zero after an error. */
struct lmdb_size {
    uint64_t rows, bytes;
};
struct lmdb_size lmdb_write_size(struct lmdb_env *e, enum lmdb_db db);

/* The descriptor of the data file. */
int lmdb_env_fd(const struct lmdb_env *e);
/* Free reader slots that dead processes left. */
void lmdb_env_check_readers(struct lmdb_env *e);

/* Reading, loop thread. The first call after a reset takes the newest snapshot. Reads of LMDB_DATA also
 * return -ERR_COLD while the thread defers them (residency.h). */
int lmdb_reader_get(struct lmdb_env *e, enum lmdb_db db, struct slice key, struct slice *value);
/* A row of LMDB_DATA, as lmdb_cursor_get_position() finds it. */
int lmdb_reader_get_position(struct lmdb_env *e, struct slice key, struct slice *value);
/* Until it is called with 0, a longer value of LMDB_DATA is neither fetched nor verified, in the B-tree or in runs. The caller
 * may use only its length. */
void lmdb_reader_skip_values(struct lmdb_env *e, uint32_t above);
bool lmdb_reader_skips_value(const struct lmdb_env *e, size_t len);
/* Where the tree of the data is, until the next reset. false: nothing was read there since the last, or it is
 * empty. */
bool lmdb_reader_root(const struct lmdb_env *e, struct lmdb_root *out);
/* The cursor on the data (lmdb_cursor.h), for immediate use. NULL if nothing was read there since the last reset. */
struct lmdb_cursor *lmdb_reader_cursor(struct lmdb_env *e);
/* The first row with a key >= `from`; *key and *value are then its own. */
int lmdb_reader_seek(struct lmdb_env *e, enum lmdb_db db, struct slice from, struct slice *key,
                     struct slice *value);
/* The row after the one that seek or step found. */
int lmdb_reader_step(struct lmdb_env *e, enum lmdb_db db, struct slice *key, struct slice *value);
/* The row before it. After -ERR_NOTFOUND, seek again. */
int lmdb_reader_back(struct lmdb_env *e, enum lmdb_db db, struct slice *key, struct slice *value);
uint64_t lmdb_reader_count(struct lmdb_env *e, enum lmdb_db db);
/* Is the file sound between the rows of the snapshot (lmdb_tree.h)? -ERR_CORRUPT: it must not be written to;
 * -ERR_AGAIN: somebody is writing. Reads all pages but those of large values.
 * Each step reads about so many pages. It returns 1 if another must follow. Until then, or until it is cancelled, it holds a
 * snapshot of its own, so the writer reuses no pages. */
int lmdb_reader_check_step(struct lmdb_env *e, uint64_t pages);
void lmdb_reader_cancel_check(struct lmdb_env *e);
/* The transaction number of the snapshot that the reader holds. */
uint64_t lmdb_reader_snapshot(const struct lmdb_env *e);
/* Let go of the snapshot. Must happen at least once per turn of the loop. True if there was one. */
bool lmdb_reader_reset(struct lmdb_env *e);

/* The reader reaches the databases from LMDB_RANGES on only through this, because the writer may create them at any time. */
struct lmdb_run_trees {
    uint64_t file;    /* unique in the process, for an open environment */
    uint64_t version; /* likewise, for a snapshot in one map */
    uint32_t partition;
    uint64_t roots[LMDB_DBS - LMDB_RANGES];
    struct lmdb_cursor cursor;
};

/* Until the next reset. *out is NULL if the file has never had LMDB_RANGES. */
int lmdb_reader_run_trees(struct lmdb_env *e, struct lmdb_run_trees **out);

/* After that call: as `version` above, also in a file without runs. */
uint64_t lmdb_reader_version(const struct lmdb_env *e);

/* For one seek or get. */
static inline struct lmdb_cursor *lmdb_run_cursor(struct lmdb_run_trees *t, enum lmdb_db db)
{
    t->cursor.root = t->roots[db - LMDB_RANGES];
    return &t->cursor;
}

/* A pointer for the caller's state on each side. It is NULL at first, and is freed with the environment. */
void **lmdb_reader_memory(struct lmdb_env *e);
void **lmdb_write_memory(struct lmdb_env *e);

/* Writing. A transaction is begun, filled, and committed (blocks for syncs) or aborted. After an
 * error from commit other than -ERR_DISKFULL the environment must not be used again. Get, seek, step and back follow the thread's
 * mode of reading (residency.h). */
int lmdb_write_begin(struct lmdb_env *e);
/* The file is about to grow by the rows of a copy. The kernel may then cache its next MiBs in large pieces, which halves the cost of writing them. */
void lmdb_write_expect_copy(struct lmdb_env *e);
/* Does the database exist? Also outside of a transaction. */
bool lmdb_write_has(const struct lmdb_env *e, enum lmdb_db db);
/* It rises with every transaction and every write. */
uint64_t lmdb_write_version(const struct lmdb_env *e);
int lmdb_write_last(struct lmdb_env *e, enum lmdb_db db, struct slice *key, struct slice *value);
int lmdb_write_get(struct lmdb_env *e, enum lmdb_db db, struct slice key, struct slice *value);
/* The same, from the root of the tree on: where a walk has got to says nothing of where the tree leads. */
int lmdb_write_find(struct lmdb_env *e, enum lmdb_db db, struct slice key, struct slice *value);
/* Get a value that has pages of its own. If they are cold, it reads ahead by so many pages, unless the thread has a mode of its own.
 * It retries a failed read until the page counts as damaged (page_read.h). */
int lmdb_write_get_large(struct lmdb_env *e, enum lmdb_db db, struct slice key, uint32_t ahead,
                         struct slice *value);
/* LMDB reads the first page of a large value that it frees. This starts that read, and does not wait. */
void lmdb_write_prepare_free(struct lmdb_env *e, struct slice value);
/* First row with a key >= from, as seen inside the transaction; step as for the reader. */
int lmdb_write_seek(struct lmdb_env *e, enum lmdb_db db, struct slice from, struct slice *key,
                    struct slice *value);
int lmdb_write_step(struct lmdb_env *e, enum lmdb_db db, struct slice *key, struct slice *value);
int lmdb_write_back(struct lmdb_env *e, enum lmdb_db db, struct slice *key, struct slice *value);
int lmdb_write_put(struct lmdb_env *e, enum lmdb_db db, struct slice key, struct slice value);
/* As put, and leaves the bytes to the caller, who must fill *room before the next call. */
int lmdb_write_reserve(struct lmdb_env *e, enum lmdb_db db, struct slice key, size_t len,
                       uint8_t **room);
int lmdb_write_del(struct lmdb_env *e, enum lmdb_db db, struct slice key);
/* The row that seek or step has found, wherever it lies; step then finds the one after it. */
int lmdb_write_del_here(struct lmdb_env *e, enum lmdb_db db);
uint64_t lmdb_write_count(struct lmdb_env *e, enum lmdb_db db);
/* Bytes of the pages that rows share, which leaves out those of large values. */
uint64_t lmdb_write_leaf_bytes(struct lmdb_env *e, enum lmdb_db db);
/* As lmdb_reader_check_step(), all at once, of what was committed last. Outside of a transaction. */
int lmdb_write_check(struct lmdb_env *e);
/* Remove all rows of a database. */
int lmdb_write_clear(struct lmdb_env *e, enum lmdb_db db);
int lmdb_write_commit(struct lmdb_env *e);
/* With one sync instead of two: a power cut may take this commit back, whole, until the next one of either
 * kind or lmdb_write_sync(). For all but the last of a row of commits. */
int lmdb_write_commit_early(struct lmdb_env *e);
int lmdb_write_sync(struct lmdb_env *e);
void lmdb_write_abort(struct lmdb_env *e);

/* Commit if `err` is 0. Otherwise abort, and return `err`. */
static inline int lmdb_write_end(struct lmdb_env *e, int err)
{
    if (err == 0)
        return lmdb_write_commit(e);
    lmdb_write_abort(e);
    return err;
}

/* Hears of every write, in the writing thread. */
struct lmdb_watcher {
    /* The row is about to change. An empty key stands for all rows of the database. */
    void (*changed)(struct lmdb_watcher *w, enum lmdb_db db, struct slice key);
    /* The transaction is over, and the callee may begin another. */
    void (*ended)(struct lmdb_watcher *w, bool committed);
};
/* NULL: none. An environment with a watcher must not be closed. */
void lmdb_env_watch(struct lmdb_env *e, struct lmdb_watcher *w);

/* Bring the next few MiB of the file into the page cache and into the map, so that readers have no
 * faults there. true: none are left, until the file grows or its map does. For the writer, between transactions. Blocks
 * for reading. */
bool lmdb_env_preload(struct lmdb_env *e);
/* The next call of it begins at the beginning. */
void lmdb_env_preload_anew(struct lmdb_env *e);

#endif
